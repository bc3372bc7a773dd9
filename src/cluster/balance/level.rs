//! Levels the nodes by moving contiguous ranges from those above their share to those below.

use super::{Account, Precision, SizedSlot};
use crate::base::{Slot, SlotSet};

/// Moves slots between the nodes' accounts, unless every node is within the threshold of its share.
pub(super) fn level(accounts: &mut [Account], precision: Precision) {
    set_targets(accounts);
    if !accounts.iter().any(|account| account.is_off_by(precision.threshold)) {
        return;
    }
    // A slot that is larger than every share changes the targets when it moves, so repeat.
    for _ in 0..accounts.len() {
        // Each transfer lowers the sum of the squared surpluses, so this loop ends.
        while transfer(accounts, precision.target) {}
        if !set_targets(accounts) {
            return;
        }
    }
}

/// Sets what each node should have, and returns whether that has changed. A slot that is larger
/// than every share fits nowhere: it is its owner's whole target, and the others share the rest.
fn set_targets(accounts: &mut [Account]) -> bool {
    let heaviest = |account: &Account| account.sizes().max().unwrap_or(0) as f64;
    let mut rest: f64 = accounts.iter().map(|account| account.has).sum();
    let mut open: Vec<(f64, &mut Account)> =
        accounts.iter_mut().filter(|it| it.weight > 0.0).map(|it| (heaviest(it), it)).collect();
    open.sort_by(|a, b| a.0.total_cmp(&b.0));
    let mut has_changed = false;
    let mut set = |account: &mut Account, wants: f64| {
        has_changed |= (account.wants - wants).abs() > 0.5;
        account.wants = wants;
    };
    loop {
        let weights: f64 = open.iter().map(|(_, account)| account.weight).sum();
        let largest = open.iter().map(|(_, account)| account.weight).fold(0.0, f64::max);
        let fits_nowhere = |size: f64| size > rest * (largest / weights);
        let Some((size, account)) = open.pop_if(|(size, _)| fits_nowhere(*size)) else {
            for (_, account) in open {
                let wants = rest * account.weight / weights;
                set(account, wants);
            }
            return has_changed;
        };
        set(account, size);
        rest -= size;
    }
}

/// Moves slots from the node with the largest surplus that can give any. Returns whether it did.
fn transfer(accounts: &mut [Account], percent: f64) -> bool {
    let mut order: Vec<usize> = (0..accounts.len()).collect();
    order.sort_by(|a, b| accounts[*a].surplus().total_cmp(&accounts[*b].surplus()));
    let mut donors = order.iter().rev().filter(|index| accounts[**index].surplus() > 0.0);
    let chosen = donors.find_map(|from| {
        let donor = &accounts[*from];
        let to = *order.iter().find(|index| {
            let recipient = &accounts[**index];
            recipient.surplus() < 0.0 && (donor.is_off_by(percent) || recipient.is_off_by(percent))
        })?;
        let mut slots = fitting_ranges(donor, &accounts[to], percent);
        if slots.is_empty() {
            slots.extend(improving_slot(donor, &accounts[to]));
        }
        (!slots.is_empty()).then_some((*from, to, slots))
    });
    let Some((from, to, slots)) = chosen else { return false };
    let moved: SlotSet = slots.iter().map(|(slot, _)| *slot).collect();
    accounts[from].slots.retain(|(slot, _)| !moved.contains(*slot));
    for (slot, size) in slots {
        accounts[from].has -= size as f64;
        accounts[to].slots.push((slot, size));
        accounts[to].has += size as f64;
    }
    accounts[to].slots.sort();
    true
}

/// How many of a slot's two neighbours the account has.
fn neighbours(account: &Account, slot: Slot) -> usize {
    let numbers = [slot.number().checked_sub(1), slot.number().checked_add(1)];
    let slots = numbers.into_iter().flatten().filter_map(Slot::new);
    slots.filter(|slot| account.slots.binary_search_by_key(slot, |it| it.0).is_ok()).count()
}

/// Slots, in few ranges, that fit into both the donor's surplus and the recipient's deficit.
///
/// Ranges next to the recipient's come first, then short ones, and each is taken from one end. A
/// slot that does not fit ends the search if the result is already within `percent`, and is skipped
/// otherwise.
fn fitting_ranges(donor: &Account, recipient: &Account, percent: f64) -> Vec<SizedSlot> {
    let mut room = donor.surplus().min(-recipient.surplus()) as u64;
    let tolerance = (donor.wants.min(recipient.wants) * percent / 100.0) as u64;
    let mut slots = donor.slots.clone();
    let mut ranges: Vec<&mut [SizedSlot]> =
        slots.chunk_by_mut(|a, b| a.0.index() + 1 == b.0.index()).collect();
    for range in &mut ranges {
        let touches =
            |end: Option<&SizedSlot>| end.is_some_and(|end| neighbours(recipient, end.0) > 0);
        let from_start = (!touches(range.first()), slots_to_fill(range.iter(), room));
        if (!touches(range.last()), slots_to_fill(range.iter().rev(), room)) <= from_start {
            range.reverse();
        }
    }
    ranges.sort_by_cached_key(|range| (neighbours(recipient, range[0].0) == 0, range.len()));
    let mut taken = Vec::new();
    for range in ranges {
        let mut rest: &[SizedSlot] = range;
        while !rest.is_empty() {
            let count = slots_to_fill(rest.iter(), room);
            let piece = trim_empty(&rest[..count], count == rest.len());
            room -= piece.iter().map(|(_, size)| size).sum::<u64>();
            taken.extend_from_slice(piece);
            if count < rest.len() && room <= tolerance {
                return taken;
            }
            rest = rest.get(count + 1..).unwrap_or_default();
        }
    }
    taken
}

/// How many of the first slots fit into `room`.
fn slots_to_fill<'a>(slots: impl Iterator<Item = &'a SizedSlot>, room: u64) -> usize {
    slots.scan(room, |room, (_, size)| room.checked_sub(*size).map(|left| *room = left)).count()
}

/// Drops empty slots from the ends of `piece`. Moving them balances nothing, and only avoids
/// splitting a range. Leading empty slots therefore stay in `piece` only if they do not outnumber
/// the slots from its first to its last non-empty one. Trailing ones must also end the range.
fn trim_empty(piece: &[SizedSlot], ends_range: bool) -> &[SizedSlot] {
    let is_used = |(_, size): &SizedSlot| *size > 0;
    let Some((first, last)) = piece.iter().position(is_used).zip(piece.iter().rposition(is_used))
    else {
        return &[];
    };
    let used = last + 1 - first;
    let start = if first <= used { 0 } else { first };
    let end = if ends_range && piece.len() - (last + 1) <= used { piece.len() } else { last + 1 };
    &piece[start..end]
}

/// A slot that does not fit, but still makes the two nodes more equal: the smallest, and of these
/// the one that splits the fewest ranges.
fn improving_slot(donor: &Account, recipient: &Account) -> Option<SizedSlot> {
    let smallest = donor.sizes().filter(|size| *size > 0).min()?;
    if smallest as f64 >= (donor.surplus() - recipient.surplus()) * (1.0 - 1e-9) - 1e-6 {
        return None;
    }
    let slots = donor.slots.iter().filter(|(_, size)| *size == smallest).map(|(slot, _)| *slot);
    let slot =
        slots.min_by_key(|slot| 2 + neighbours(donor, *slot) - neighbours(recipient, *slot))?;
    Some((slot, smallest))
}
