//! The hash by which the model checker recognizes a state that it has already explored.

use std::hash::{Hash, Hasher};

use super::{Member, State};
use crate::base::Millis;

impl Member {
    /// Hashes the state that decides this member's votes, commits and membership changes.
    ///
    /// The caller's clock must advance only in steps that let every timer of a cluster's election
    /// expire. It then matters only whether a timer was set since the latest step, and not by what
    /// random delay. The pattern names every field, so that a new one cannot be overlooked.
    pub fn fingerprint(&self, now: Millis, hasher: &mut impl Hasher) {
        let Member {
            me,
            rng: _,
            environment,
            hard_state,
            persisted,
            entry,
            is_intact,
            is_newcomer,
            state,
            term_end,
            seen,
            term_at_start: _, // it only bounds implausible terms
            now: _,
            backoff_until,
            catch_up,
            pause,
            keeps_leading,
            upstream,
            is_barred,
            is_primary_named,
            has_pending_transfer,
            has_foreign_primary,
            holds_commit,
            released,
            ended_by,
            restart_term: _, // the model has no autopilot
            probed_at,
            links,
            marks,
            slots: _, // the model has no slots
            logged: _,
        } = self;
        let coarsen = |time: &mut Millis| *time = Millis(u64::from(*time >= now));
        let mut state = state.clone();
        match &mut state {
            State::Candidate(candidacy) => candidacy.times().for_each(coarsen),
            State::Leader(leadership) => leadership.times().for_each(coarsen),
            State::Idle | State::Follower { .. } => {}
        }
        (me, environment, hard_state, persisted, entry, is_intact, is_newcomer, state).hash(hasher);
        (term_end, seen, *backoff_until > now, catch_up, pause, keeps_leading).hash(hasher);
        (upstream, is_barred, is_primary_named, has_pending_transfer, has_foreign_primary)
            .hash(hasher);
        (holds_commit, released, ended_by, *probed_at >= now, links, marks).hash(hasher);
    }
}
