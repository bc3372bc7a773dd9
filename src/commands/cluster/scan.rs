//! CLUSTERSCAN: one scan over the keys of all shards.
//!
//! A cursor is `<node>-{<tag>}-<position>`. The tag hashes to the slot being scanned, so clients
//! route the cursor to that slot's owner as they would a key. The position is valid only on the
//! named node. Any other node restarts the slot from its beginning.

use std::sync::LazyLock;

use super::enabled;
use crate::base::Slot;
use crate::cluster::ClusterView;
use crate::commands::admission::routing;
use crate::commands::scan::{Extra, Options, Page};
use crate::commands::{Args, Command, Ctx, Reply, observers};
use crate::keyspace::{EntryRef, Reservations};
use crate::spec::{
    Arg, ArgKind, Arity, Categories, CmdError, CmdResult, CommandSpec, Event, Flags, Group,
    KeyFlags, KeySpec, Plan, Route,
};

pub const CLUSTERSCAN: Command = Command::new(
    CommandSpec {
        name: "clusterscan",
        summary: "Iterates over the keys in the cluster.",
        since: "9.1.0",
        complexity: "O(N) where N is the number of elements returned.",
        group: Group::Cluster,
        arity: Arity::AtLeast(2),
        flags: Flags::READONLY,
        categories: Some(Categories::KEYSPACE),
        keys: &[KeySpec::one(1, KeyFlags::NOT_KEY)],
        args: &[
            Arg::string("cursor"),
            Arg::new("match-pattern", ArgKind::Pattern).token("MATCH").optional(),
            Arg::int("count").token("COUNT").optional(),
            Arg::string("type").token("TYPE").optional(),
            Arg::int("slot").token("SLOT").optional(),
        ],
        tips: &["nondeterministic_output", "request_policy:special", "response_policy:special"],
        plan: Plan::AllSlots,
        gateway: Some(Route::Refused),
        ..CommandSpec::BASE
    },
    clusterscan,
);

const MISMATCH: CmdError = CmdError::text("ERR Cursor slot mismatch with SLOT argument");
const WHOLE: CmdError = CmdError::text(
    "ERR The database is whole or moving: use SCAN on the gateway, or on the owner of slot 0",
);

/// The node name in a cursor whose position belongs to no node.
const NO_NODE: &str = "0";
/// The number of run ID digits that form a node name.
const NAME_LEN: usize = 8;

fn clusterscan(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    enabled(cx)?;
    let cursor = args.bytes()?;
    let options = Options::read(args, Extra::TypeAndSlot)?;
    let mut page = Page::new(cx.out);
    if cursor == b"0" {
        let first = options.slot.or(Slot::new(0)).expect("slot 0 exists");
        page.finish_at(text_of(NO_NODE, first, 0).as_bytes(), cx.out);
        return Ok(Reply::Written);
    }
    let (node, position) = read(cursor).ok_or(CmdError::InvalidCursor)?;
    let slot = Slot::of(cursor);
    if options.slot.is_some_and(|only| only != slot) {
        return Err(MISMATCH);
    }
    if cx.is_sharded() && cx.view.is_some_and(|view| view.placement.special.contains(cx.client.db))
    {
        return Err(WHOLE);
    }
    routing::check_slot(cx, Flags::READONLY, slot)?;
    if cx.waits_for_reservation(Reservations::first) {
        return Ok(Reply::Written);
    }
    let view = cx.view.ok_or(CmdError::ClusterDisabled)?;
    let last = if options.slot.is_some() { slot } else { last_of_run(view, slot) };
    let own_name = cx.server.identity.run_id.to_string();
    let own_name = &own_name[..NAME_LEN];
    let position = if node == own_name.as_bytes() { position } else { 0 };
    let server = cx.server;
    let show = |entry: EntryRef<'_>| {
        if options.wants(entry.kind()) && options.matches(entry.key()) {
            page.push(entry.key());
        }
    };
    let expired = |place, key: &[u8]| observers::removed(server, place, key, Event::EXPIRED);
    let next = cx.db.all_slots(args.plan())?.scan_slots(
        (slot, position),
        last,
        options.count,
        show,
        expired,
    );
    let next = match (next, Slot::new(last.number() + 1)) {
        (Some((slot, position)), _) => text_of(own_name, slot, position),
        (None, Some(following)) if options.slot.is_none() => text_of(NO_NODE, following, 0),
        (None, _) => "0".to_owned(),
    };
    page.finish_at(next.as_bytes(), cx.out);
    Ok(Reply::Written)
}

/// The last slot of the contiguous range from `first` that has the same owner.
fn last_of_run(view: &ClusterView, first: Slot) -> Slot {
    let run =
        Slot::all().skip(first.index()).take_while(|slot| view.owner(*slot) == view.owner(first));
    run.last().unwrap_or(first)
}

fn text_of(node: &str, slot: Slot, position: u64) -> String {
    let tag = TAGS[slot.index()].escape_ascii();
    format!("{node}-{{{tag}}}-{position}")
}

/// The node and the position in a cursor.
fn read(cursor: &[u8]) -> Option<(&[u8], u64)> {
    let text = std::str::from_utf8(cursor).ok()?;
    let (node, rest) = text.split_once("-{")?;
    let (tag, position) = rest.split_once("}-")?;
    let is_plain = !node.contains('{') && !tag.is_empty() && !tag.contains(['{', '}']);
    let position = position.parse().ok().filter(|_| is_plain)?;
    Some((node.as_bytes(), position))
}

/// For each slot, a hash tag that maps to it.
static TAGS: LazyLock<Vec<[u8; 3]>> = LazyLock::new(|| {
    let messages = || (b'0'..=b'9').chain(b'A'..=b'Z').chain(b'a'..=b'z');
    let mut tags = vec![[0; 3]; Slot::COUNT];
    for one in messages() {
        for two in messages() {
            for three in messages() {
                let tag = [one, two, three];
                tags[Slot::of(&tag).index()] = tag;
            }
        }
    }
    tags
});

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_slot_has_a_tag() {
        for slot in Slot::all() {
            let cursor = text_of("1a2b3c4d", slot, 77);
            assert_eq!(Slot::of(cursor.as_bytes()), slot, "{cursor}");
            assert_eq!(read(cursor.as_bytes()), Some((&b"1a2b3c4d"[..], 77)));
        }
    }

    #[test]
    fn invalid_cursors_are_refused() {
        for text in ["", "5", "foo", "0-{b", "0-{b}-x", "0-{}-1", "{x}-{b}-1", "0-{b}-", "0-{b}-1 "]
        {
            assert_eq!(read(text.as_bytes()), None, "{text}");
        }
    }
}
