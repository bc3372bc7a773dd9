//! Tests of the shard protocol. Messages are delayed, duplicated or lost, nodes restart with and
//! without their data, and the cluster may elect any node at any time.

mod any_order;
mod bootstrap;
mod relay;
mod reported_terms;
mod scenarios;
mod texts;
mod world;
