//! INFO's Autopilot section.

use super::field::{Field, text};

pub(super) const FIELDS: &[Field] = &[
    text(
        "autopilot_state",
        "`ok`, `working`, `waiting` (for nodes, or paused) or `blocked` (it needs an operator).",
        |it| it.server.autopilot.verdict(it.settings).map(|it| it.state.name()).into(),
    ),
    text("autopilot_reason", "The reason for that state in one sentence, with the remedy.", |it| {
        it.server.autopilot.verdict(it.settings).map(|it| it.reason).into()
    }),
];
