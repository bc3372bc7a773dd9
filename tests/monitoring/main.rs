//! The HTTP port: its limits and access rules, the probes, the metrics with Prometheus and
//! redis_exporter, and the console.

pub mod http;
