//! Tests of the shard protocol. Messages are delayed, duplicated or lost, nodes restart with and
//! without their data, and the cluster may elect any node at any time.

mod activation;
mod any_order;
mod bootstrap;
mod grouped;
mod leaving;
mod list_size;
mod marks;
mod relay;
mod replacement;
mod reported_terms;
mod scenarios;
mod texts;
mod world;
