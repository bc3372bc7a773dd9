//! Script classes: whether a call needs the script token, decided while its batch is planned.
//!
//! | class | scripts | token |
//! |---|---|---|
//! | closed | proved to use only their declared keys | no |
//! | optimistic | have so far stayed within their declared slots; see [`may_be_optimistic`] | no |
//! | open | all others, and all functions | yes |
//!
//! The token is a node-wide lock, so only one open script runs at a time. Closed scripts never wait
//! for a lock. So a deadlock needs an optimistic script that leaves its slots, and that script gets
//! the error.

use std::sync::Arc;

use super::cache::{digest, parse_sha};
use super::proof::prove;
use crate::base::number::parse_i64;
use crate::base::{Millis, same_bytes};
use crate::commands::{Registered, Table};
use crate::config::Settings;
use crate::config::table::ScriptLocking;
use crate::resp::RawRequest;
use crate::script::header::{self, ScriptFlags};
use crate::spec::Properties;
use crate::state::Server;
use crate::state::scripting::scripts::CachedScript;

/// The index of a call's first key.
const FIRST_KEY: usize = 3;

/// How the engine must run one call of a script or function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallPlan {
    pub needs_token: bool,
    /// The script is as fast as an ordinary command, so it may share a batch.
    pub is_quick: bool,
}

/// Plans the calls of one batch. It remembers the latest script, which most pipelines repeat.
#[derive(Default)]
pub struct Classifier<'a> {
    latest: Option<Call<'a>>,
}

/// The command's index, the script's text or digest, and what is known of the script.
type Call<'a> = (usize, &'a [u8], Option<Arc<CachedScript>>);

/// Whether the settings allow the optimistic class. In a cluster, a call that leaves its slot can
/// fail anyway in a spread database, because the other slot may be on another node.
pub(super) fn may_be_optimistic(server: &Server, settings: &Settings, db: u8) -> bool {
    match settings.script_locking {
        ScriptLocking::Auto => {
            server.cluster.is_some()
                && !settings.cluster_single_shard
                && !server.keyspace.hidden_slots().is_whole(db)
        }
        ScriptLocking::Strict => false,
        ScriptLocking::Optimistic => true,
    }
}

impl<'a> Classifier<'a> {
    /// Plans a request whose command has [`Plan::Script`](crate::spec::Plan::Script).
    pub fn plan(
        &mut self,
        (server, settings, table): (&Server, &Settings, &Table),
        db: u8,
        command: &Registered,
        request: RawRequest<'a>,
    ) -> CallPlan {
        const OPEN: CallPlan = CallPlan { needs_token: true, is_quick: false };
        let Some(name) = request.get(1) else { return OPEN };
        let is_same = |(index, latest, _): &(usize, &[u8], _)| {
            *index == command.index && same_bytes(latest, name)
        };
        if !self.latest.as_ref().is_some_and(is_same) {
            if command.spec.has(Properties::RUNS_FUNCTION) {
                return CallPlan { is_quick: server.functions.profile.is_quick(), ..OPEN };
            }
            let has_text = command.spec.has(Properties::RUNS_TEXT);
            let sha = if has_text { Some(digest(name)) } else { parse_sha(name) };
            let script = sha.and_then(|sha| server.scripts.find(&sha, Millis::ZERO));
            // Analyze an uncached script now. Otherwise the first EVAL of a closed script would
            // take the token and make all open scripts wait.
            let script = script.or_else(|| {
                let (flags, start) = header::read(name).ok().filter(|_| has_text)?;
                let mut script = CachedScript::new(sha?, &[], flags, 0);
                script.proof = prove(table, &name[start..]);
                Some(Arc::new(script))
            });
            self.latest = Some((command.index, name, script));
        }
        let Some((_, _, Some(script))) = &self.latest else { return OPEN };
        let needs_token = is_open(script, request, may_be_optimistic(server, settings, db));
        CallPlan { needs_token, is_quick: script.profile.is_quick() }
    }
}

/// Whether a call of a cached script is in the open class.
fn is_open(script: &CachedScript, request: RawRequest<'_>, may_be_optimistic: bool) -> bool {
    let count = request.get(FIRST_KEY - 1).and_then(parse_i64);
    let count = count.and_then(|count| usize::try_from(count).ok());
    let Some(keys) = count.filter(|&keys| keys <= request.len().saturating_sub(FIRST_KEY)) else {
        return true;
    };
    if script.profile.has_left_slots() {
        return true;
    }
    let is_closed = script.proof.is_closed(request.part(FIRST_KEY + keys..request.len()));
    let is_optimistic = may_be_optimistic
        && keys > 0
        && script.profile.stays_in_slots()
        && !script.flags.contains(ScriptFlags::ALLOW_CROSS_SLOT)
        && !script.proof.names_whole_keyspace_command();
    !is_closed && !is_optimistic
}
