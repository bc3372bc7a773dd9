//! Sentinels as processes: ours and the reference's, in one quorum, over servers of both kinds.

mod answers;
mod deployment;
mod failover;
mod group;
mod many;
mod names;
mod promise;
mod repair;
mod split;
mod takeover;
