//! The process's score for the kernel's out-of-memory killer (`oom-score-adj`).

use std::{fs, io};

use crate::config::Settings;
use crate::config::table::OomScoreAdj;

const PATH: &str = "/proc/self/oom_score_adj";

/// Keeps the score in line with the settings and the node's role.
#[derive(Default)]
pub(in crate::server) struct OomScore {
    /// The score before the first adjustment.
    original: Option<i32>,
    /// The adjustment that was last attempted.
    attempted: Option<(OomScoreAdj, i32)>,
}

impl OomScore {
    /// Writes the score if the settings or the role ask for another one.
    pub(in crate::server) fn update(&mut self, settings: &Settings, is_replica: bool) {
        let value = settings.oom_score_adj_values[usize::from(is_replica)];
        let wanted =
            (settings.oom_score_adj != OomScoreAdj::No).then_some((settings.oom_score_adj, value));
        if std::mem::replace(&mut self.attempted, wanted) != wanted
            && let Err(error) = self.write(wanted)
        {
            tracing::warn!(%error, "oom-score-adj: could not write {PATH}");
        }
    }

    fn write(&mut self, wanted: Option<(OomScoreAdj, i32)>) -> io::Result<()> {
        let original = match self.original {
            Some(original) => original,
            None => fs::read_to_string(PATH)?.trim().parse().map_err(io::Error::other)?,
        };
        self.original = Some(original);
        let score = match wanted {
            None => original,
            Some((OomScoreAdj::Absolute, value)) => value,
            Some((_, value)) => original + value,
        };
        fs::write(PATH, score.clamp(-1000, 1000).to_string())
    }
}
