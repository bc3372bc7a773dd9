//! Slot ranges as text: `0-5460,5463`.

use crate::base::{Slot, SlotSet};
use crate::cluster::nodes_conf;

/// The ranges of a set, as text; `none` if it is empty.
pub fn show(slots: &SlotSet) -> String {
    let runs = nodes_conf::ranges(slots);
    let shown = runs.iter().map(|(first, last)| match first == last {
        true => first.to_string(),
        false => format!("{first}-{last}"),
    });
    let shown = shown.collect::<Vec<_>>().join(",");
    if shown.is_empty() { "none".to_owned() } else { shown }
}

/// [`show`] for one line: the slots that do not fit are only counted.
pub fn show_short(slots: &SlotSet) -> String {
    /// The most ranges that are shown in full.
    const RUNS: usize = 6;
    let runs = nodes_conf::ranges(slots);
    if runs.len() <= RUNS {
        return show(slots);
    }
    let few = runs[..RUNS - 1].iter().flat_map(|(first, last)| first.number()..=last.number());
    let few: SlotSet = few.filter_map(Slot::new).collect();
    format!("{} and {} more", show(&few), slots.len() - few.len())
}

/// Reads what [`show`] writes.
pub fn parse(text: &str) -> Result<SlotSet, String> {
    let wrong = |part: &str| format!("{part:?} is not a slot or range of slots from 0 to 16383");
    let mut slots = SlotSet::empty();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let slot = |text: &str| text.trim().parse().ok().and_then(Slot::new);
        let (first, last) = slot(first).zip(slot(last)).ok_or_else(|| wrong(part))?;
        if first > last {
            return Err(wrong(part));
        }
        let all = (first.number()..=last.number()).filter_map(Slot::new);
        all.for_each(|slot| slots.insert(slot));
    }
    Ok(slots)
}

/// The ranges as command arguments: the first and last slot of each.
pub fn to_args(slots: &SlotSet) -> Vec<Vec<u8>> {
    let runs = nodes_conf::ranges(slots).into_iter();
    runs.flat_map(|(first, last)| [first, last]).map(|slot| slot.to_string().into_bytes()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_read_as_they_are_shown() {
        for text in ["0-5460,5463", "7", "0-16383", "1,3,5,7,9,11,13"] {
            assert_eq!(show(&parse(text).expect(text)), text);
        }
        assert_eq!(show_short(&parse("1,3,5,7,9,11,13").expect("slots")), "1,3,5,7,9 and 2 more");
        for wrong in ["", "-", "5-4", "16384", "1,,2", "x"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
