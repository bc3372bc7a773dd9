//! A shard under any order of events: messages come late, twice or never, nodes restart with and
//! without their data, and the cluster may elect anybody at any time.

mod any_order;
mod beginning;
mod reported_terms;
mod stories;
mod texts;
mod world;
