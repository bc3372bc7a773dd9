//! The model of the requests for all slots. Each hash tag stands for one key.

use std::collections::{BTreeMap, BTreeSet};

use super::cluster::{Obstacle, TAGS};
use super::flushes::cursor_after;
use super::world::{Environment, Flaw};
use crate::base::Slot;
use crate::commands::gateway::scope::{self, OpenSlots, Scope, Standing};
use crate::resp::{Encoder, Value};

pub const COMMANDS: [&str; 3] = ["DBSIZE", "KEYS", "FLUSHDB"];

#[derive(Debug, Default)]
pub struct Sweeps {
    /// The number of nodes' replies that have left slots to other nodes.
    pub divisions: usize,
    /// The keys that each client's current flush has deleted.
    flushed: BTreeMap<usize, BTreeSet<usize>>,
}

impl Sweeps {
    /// Checks the reply to a client's command, which is no error.
    pub fn on_reply(&mut self, client: usize, command: &str, reply: &Value) {
        let mut tags: Vec<_> = match (command, reply) {
            ("DBSIZE", Value::Int(count)) => {
                return assert!(*count == TAGS.len() as i64, "DBSIZE has counted {count} keys");
            }
            ("KEYS", Value::Array(keys)) => {
                let tag_of =
                    |key: &Value| TAGS.iter().position(|it| key.text() == Some(it.as_bytes()));
                keys.iter().filter_map(tag_of).collect()
            }
            ("FLUSHDB", Value::Simple(_)) => {
                self.flushed.remove(&client).into_iter().flatten().collect()
            }
            _ => panic!("{reply:?} is another request's reply"),
        };
        tags.sort_unstable();
        assert!(tags.iter().copied().eq(0..TAGS.len()), "{command} has covered {tags:?}");
    }
}

/// The page of SCAN with the slots of one tag.
pub fn page(tag: usize) -> Value {
    let cursor = Value::bulk(cursor_after(tag).to_string().as_bytes());
    Value::Array(vec![cursor, Value::Array(vec![Value::bulk(TAGS[tag].as_bytes())])])
}

/// The tag whose range of slots has this one.
fn tag_of(slot: Slot, starts: &[Slot]) -> usize {
    starts.iter().rposition(|&start| start <= slot).unwrap_or(0)
}

/// A session that runs a request for all slots.
pub struct Caller<'a> {
    pub client: usize,
    pub node: usize,
    pub scope: &'a Scope,
    pub is_asking: bool,
}

/// Runs a command on a node.
///
/// # Errors
/// If the node refuses it.
pub fn run(
    command: &[u8],
    Caller { client, node, scope, is_asking }: Caller<'_>,
    env: &mut Environment,
    out: &mut Encoder,
) -> Result<(), Obstacle> {
    let cluster = &env.cluster;
    let starts = TAGS.map(|tag| Slot::of(tag.as_bytes()));
    let first = tag_of(scope.first_slot(), &starts);
    let redirect = cluster.obstacle(node, Some(first), is_asking);
    if let Some(obstacle) = redirect.filter(|it| !it.0.starts_with("ASK")) {
        return Err(obstacle);
    }
    let standings: Vec<_> = (0..TAGS.len()).map(|tag| cluster.standing(node, tag)).collect();
    let standing = |slot| match standings[tag_of(slot, &starts)] {
        Standing::Migrating if env.flaw == Some(Flaw::TargetsAreSkipped) => Standing::Owned,
        standing => standing,
    };
    let open_slots = if command == b"FLUSHDB" { OpenSlots::SourceFirst } else { OpenSlots::Wait };
    let division = match scope.divide(cluster.nodes[node].id, open_slots, standing) {
        Ok(division) => division,
        Err(scope::Obstacle::AskTarget) => return Err(redirect.expect("the slot migrates")),
        Err(scope::Obstacle::Moving) => return Err(("TRYAGAIN migrating", None)),
    };
    let before = out.len();
    if env.flaw != Some(Flaw::MovedSlotsAreSkipped) {
        division.write_head(out);
    }
    let sweeps = &mut env.checker.sweeps;
    sweeps.divisions += usize::from(out.len() > before);
    let held = (0..TAGS.len()).filter(|&tag| cluster.holder(tag) == node);
    let ignores_scope = env.flaw == Some(Flaw::ScopesAreIgnored);
    let served =
        held.clone().filter(|&it| ignores_scope || division.served.slots().contains(starts[it]));
    match command {
        b"DBSIZE" => out.int(served.count() as i64),
        b"KEYS" => {
            out.value(&Value::Array(served.map(|tag| Value::bulk(TAGS[tag].as_bytes())).collect()));
        }
        _ => {
            sweeps.flushed.entry(client).or_default().extend(held);
            out.ok();
        }
    }
    Ok(())
}
