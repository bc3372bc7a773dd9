//! Sentinel processes: redpoll and redis-sentinel in one quorum, monitoring servers of both kinds.

mod replies;
mod deployment;
mod failover;
mod group;
mod many;
mod names;
mod guarantee;
mod repair;
mod split;
mod takeover;
