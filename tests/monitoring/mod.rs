//! The HTTP port: its limits and access rules, the probes, the metrics with Prometheus and
//! redis_exporter, and the console.

mod console;
mod exposition;
pub mod http;
mod metrics;
mod port;
mod probes;
mod prometheus;
mod top;
