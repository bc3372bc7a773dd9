//! SCAN for a gateway client: slot by slot, with a cursor that every gateway can continue.

use super::cursor::{Cursor, Forms};
use super::refusals;
use crate::base::Slot;
use crate::cluster::ClusterView;
use crate::commands::admission::routing;
use crate::commands::scan::{Options, Page, process_of};
use crate::commands::{Args, CallContext, Ctx, Reply, observers};
use crate::keyspace::EntryRef;
use crate::spec::{CmdError, CmdResult, Event, Flags};

/// Replies with one page, or refuses while the cursor's slot is elsewhere or on two nodes.
pub(in crate::commands) fn page(
    cx: &mut Ctx<'_>,
    args: &Args<'_>,
    cursor: u64,
    options: &Options<'_>,
) -> CmdResult<Reply> {
    match write_page(cx, args, cursor, options) {
        Err(error)
            if cx.within == CallContext::TopLevel && refusals::is_retryable(&error.wire()) =>
        {
            refusals::refuse(cx, &error);
        }
        other => other?,
    }
    Ok(Reply::Written)
}

fn write_page(
    cx: &mut Ctx<'_>,
    args: &Args<'_>,
    cursor: u64,
    options: &Options<'_>,
) -> CmdResult<()> {
    let server = cx.server;
    let mut page = Page::new(cx.out);
    let (view, published) =
        cx.view.zip(server.cluster.as_ref()).ok_or(CmdError::ClusterDisabled)?;
    // The gateway has converted the cursor, except that of a script or a transaction.
    let (cursor, forms) = match cx.within {
        CallContext::TopLevel => (Cursor::from_number(cursor), Forms::wanted_by(cursor)),
        _ => (Cursor::read(cursor, Forms::of(view)), Forms::of(view)),
    };
    let first = cursor.slot;
    let db = cx.client.db;
    let end_in = |view: &ClusterView| match view.placement.whole.contains(db) {
        true => Slot::all().next_back().filter(|_| view.is_simply_mine(Slot::HOME)),
        false => view.end_of_own_range(first),
    };
    routing::check_slot(cx, Flags::READONLY, view.placement.routing_slot(db, first))?;
    let last = end_in(view).ok_or(refusals::MIGRATING)?;
    let process = process_of(server);
    let show = |entry: EntryRef<'_>| {
        if options.wants(entry.kind()) && options.matches(entry.key()) {
            page.push(entry.key());
        }
    };
    let expired = |place, key: &[u8]| observers::removed(server, place, key, Event::EXPIRED);
    let from = (first, cursor.position_for(process));
    let next = cx.db.all_slots(args.plan())?.scan_slots(from, last, options.count, show, expired);
    // The slots were locked after the view was loaded, so keys may have left in between.
    let latest = published.load();
    let visited = next.map_or(last, |(slot, _)| slot);
    if latest.version != view.version && end_in(&latest) < Some(visited) {
        return Err(refusals::MIGRATING);
    }
    let next = next.or(Slot::new(last.number() + 1).map(|slot| (slot, 0)));
    let next = next.map_or(0, |(slot, at)| Cursor::new(slot, at, process).write(forms));
    page.finish(next, cx.out);
    Ok(())
}
