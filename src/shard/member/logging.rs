//! Server log lines for changes of the member list and of the durability guarantee.

use std::collections::BTreeSet;

use tracing::{Level, info, warn};

use super::Member;
use crate::base::{Millis, NodeId};
use crate::shard::{Membership, Problem};

/// A problem is logged once it has lasted this long. Elections and restarts cause brief ones.
const PROBLEM_LOGGED_AFTER: Millis = Millis(3000);

/// The state that the server log last reported, so that each change is logged once.
#[derive(Clone, Debug, Default)]
pub(super) struct Logged {
    list: Membership,
    is_active: bool,
    has_group: bool,
}

/// The name of the present problem, when it began, and whether it was logged.
pub(super) type LoggedProblem = Option<(&'static str, Millis, bool)>;

impl Member {
    /// Logs what has changed since the previous call.
    pub(super) fn log_changes(&mut self) {
        if !tracing::enabled!(Level::INFO) {
            return;
        }
        if !self.hard_state.requires_quorum {
            if std::mem::take(&mut self.logged).is_active {
                info!("durability guarantee ended");
            }
            return;
        }
        let Some(entry) = &self.entry else { return };
        let (term, list) = (entry.term.number, &entry.lists.current);
        if list.members.is_empty() {
            return; // the guarantee is still starting
        }
        if *list != self.logged.list {
            let before = &self.logged.list.members;
            let (added, removed) = (only_in(&list.members, before), only_in(before, &list.members));
            info!(
                term,
                members = list.members.len(),
                acks = list.needed,
                added = added.map(tracing::field::display),
                removed = removed.map(tracing::field::display),
                "shard membership changed"
            );
            self.logged.list = list.clone();
        }
        if let Some(group) = self.active_group().filter(|_| !self.logged.has_group) {
            info!(%group, "shard protocol version 2 active");
            self.logged.has_group = true;
        }
        match (self.report().map(|report| report.guarantee), self.logged.is_active) {
            (Some("kept"), false) => info!(term, "durability guarantee active"),
            (Some("acknowledged"), true) => {
                info!("durability guarantee suspended: a node may be promoted without shard votes");
            }
            _ => return,
        }
        self.logged.is_active = !self.logged.is_active;
    }

    /// Logs a lasting problem with its remedy, and later its end.
    pub(super) fn log_problem(&mut self, problem: Option<&Problem>) {
        let problem = problem.filter(|problem| **problem != Problem::Unassigned);
        let name = problem.map(Problem::name);
        if let Some((problem, _, true)) = self.logged_problem.take_if(|it| Some(it.0) != name) {
            info!(problem, "shard problem ended");
        }
        let Some(problem) = problem else { return };
        let (name, since, is_logged) =
            self.logged_problem.get_or_insert((problem.name(), self.now, false));
        if !*is_logged && self.now.since(*since) >= PROBLEM_LOGGED_AFTER {
            let (reason, remedy) = (problem.reason(), problem.remedy(self.environment.is_cluster));
            warn!(problem = *name, reason, remedy, "durability guarantee is not fully in force");
            *is_logged = true;
        }
    }
}

/// The nodes that are in `list` but not in `other`, separated by commas. `None` if there are none.
fn only_in(list: &BTreeSet<NodeId>, other: &BTreeSet<NodeId>) -> Option<String> {
    let ids: Vec<String> = list.difference(other).map(ToString::to_string).collect();
    (!ids.is_empty()).then(|| ids.join(","))
}
