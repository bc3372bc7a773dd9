//! SCAN for a gateway client: slot by slot, with a cursor that every gateway can continue.

use super::fence;
use crate::base::Slot;
use crate::commands::admission::routing;
use crate::commands::scan::{Options, PROCESS_BITS, Page, process_of};
use crate::commands::{Args, CallContext, Ctx, Reply, observers};
use crate::keyspace::{EntryRef, POSITION_BITS};
use crate::spec::{CmdError, CmdResult, Event, Flags};

const HASH_BITS: u32 = 27;

/// A cursor. As a number it stays below 2^53, so that JavaScript and Lua represent it exactly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    pub slot: Slot,
    /// The process that issued the cursor. Any other process scans the slot from its start.
    process: u64,
    /// The high bits of the lowest hash that is still to be returned.
    hash: u64,
}

impl Cursor {
    #[must_use]
    pub fn from_number(number: u64) -> Cursor {
        let slot = (number >> (PROCESS_BITS + HASH_BITS)) % Slot::COUNT as u64;
        Cursor {
            slot: Slot::new(slot as u16).expect("it is below the number of slots"),
            process: (number >> HASH_BITS) % (1 << PROCESS_BITS),
            hash: number % (1 << HASH_BITS),
        }
    }

    /// The cursor at which the scan of a slot begins.
    #[must_use]
    pub fn start_of(slot: Slot) -> u64 {
        Cursor { slot, process: 0, hash: 0 }.number()
    }

    /// Whether a part of its slot has been scanned.
    #[must_use]
    pub fn is_within_slot(self) -> bool {
        self.hash > 0
    }

    fn number(self) -> u64 {
        (u64::from(self.slot.number()) << PROCESS_BITS | self.process) << HASH_BITS | self.hash
    }
}

/// Replies with one page, or refuses while the cursor's slot is elsewhere or on two nodes.
pub(in crate::commands) fn page(
    cx: &mut Ctx<'_>,
    args: &Args<'_>,
    cursor: u64,
    options: &Options<'_>,
) -> CmdResult<Reply> {
    match write_page(cx, args, Cursor::from_number(cursor), options) {
        Err(error) if cx.within == CallContext::TopLevel && fence::is_retryable(&error.wire()) => {
            fence::refuse(cx, &error);
        }
        other => other?,
    }
    Ok(Reply::Written)
}

fn write_page(
    cx: &mut Ctx<'_>,
    args: &Args<'_>,
    cursor: Cursor,
    options: &Options<'_>,
) -> CmdResult<()> {
    let server = cx.server;
    let first = cursor.slot;
    let mut page = Page::new(cx.out);
    let (view, published) =
        cx.view.zip(server.cluster.as_ref()).ok_or(CmdError::ClusterDisabled)?;
    routing::check_slot(cx, Flags::READONLY, first)?;
    let last = view.end_of_own_range(first).ok_or(fence::MIGRATING)?;
    let process = process_of(server);
    let hash = if cursor.process == process { cursor.hash } else { 0 };
    // Skip keys below the cursor's hash: the scan may resume in a bucket that an earlier page has
    // already returned.
    let mut show = |entry: EntryRef<'_>| {
        let key = entry.key();
        let is_old = server.keyspace.hash(key) >> (64 - HASH_BITS) < hash && Slot::of(key) == first;
        if !is_old && options.wants(entry.kind()) && options.matches(key) {
            page.push(key);
        }
    };
    let expired = |place, key: &[u8]| observers::removed(server, place, key, Event::EXPIRED);
    let mut slots = cx.db.all_slots(args.plan())?;
    let shift = POSITION_BITS - HASH_BITS;
    let mut next = Some((first, hash << shift));
    while let Some(from) = next.filter(|&(slot, at)| (slot, at >> shift) == (first, hash)) {
        next = slots.scan_slots(from, last, options.count, &mut show, expired);
    }
    // The slots were locked after the view was loaded, so keys may have left in between.
    let latest = published.load();
    let visited = next.map_or(last, |(slot, _)| slot);
    if latest.version != view.version && latest.end_of_own_range(first) < Some(visited) {
        return Err(fence::MIGRATING);
    }
    let next = next.or(Slot::new(last.number() + 1).map(|slot| (slot, 0)));
    let next = next.map(|(slot, at)| Cursor { slot, process, hash: at >> shift });
    page.finish(next.map_or(0, Cursor::number), cx.out);
    Ok(())
}
