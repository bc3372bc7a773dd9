//! Sentinel processes: redpoll and redis-sentinel in one quorum, monitoring servers of both kinds.

mod busy;
mod deployment;
mod failover;
mod group;
mod guarantee;
mod many;
mod names;
mod repair;
mod replies;
mod split;
mod takeover;
