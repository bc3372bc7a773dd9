//! The findings of the nodes' autopilots.

use super::Finding;
use crate::tools::cluster::show::escaped;
use crate::tools::cluster::status::Statuses;

/// The most serious state that a node reports, unless all are `ok`.
pub(super) fn examine(statuses: &Statuses) -> Option<Finding> {
    ["blocked", "waiting", "working"].into_iter().find_map(|state| {
        let mut infos = statuses.values().filter_map(|status| status.info.as_ref().ok());
        let reason = infos.find(|it| it.text("autopilot_state") == state)?.text("autopilot_reason");
        let finding =
            Finding::warning(format!("the autopilot is {state}"), escaped(reason.as_bytes()));
        Some(Finding { is_error: state == "blocked", ..finding })
    })
}
