//! The text forms of slot entries and of the slot state: printable ASCII, with fields separated by
//! single spaces. `-` stands for an absent value or an empty list.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::str::{FromStr, Split};

use super::{Acquisition, Decision, OpenSlot, Release, SlotEntry, SlotState, TransferId};
use crate::base::{ConfigEpoch, Slot, SlotSet};
use crate::shard::ParseError;
use crate::shard::term::{format_optional, parse, parse_optional, parse_slot};

const PREFIX: &str = "slots";

/// Slots as ranges: `0-99,200-200`.
struct Ranges<'a>(&'a SlotSet);

impl Display for Ranges<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() { f.write_str("-") } else { Display::fmt(self.0, f) }
    }
}

/// MIGRATING (`>`) and IMPORTING (`<`) slots: `5><node>,6<<node>`.
struct OpenSlots<'a>(&'a BTreeMap<Slot, OpenSlot>);

impl Display for OpenSlots<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (slot, open)) in self.0.iter().enumerate() {
            write!(f, "{}{slot}{open}", if at == 0 { "" } else { "," })?;
        }
        if self.0.is_empty() { f.write_str("-") } else { Ok(()) }
    }
}

impl Display for OpenSlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OpenSlot::Migrating(target) => write!(f, ">{target}"),
            OpenSlot::Importing(source) => write!(f, "<{source}"),
        }
    }
}

impl FromStr for OpenSlot {
    type Err = ParseError;
    fn from_str(text: &str) -> Result<OpenSlot, ParseError> {
        match text.split_at_checked(1) {
            Some((">", target)) => parse(target).map(OpenSlot::Migrating),
            Some(("<", source)) => parse(source).map(OpenSlot::Importing),
            _ => Err(ParseError),
        }
    }
}

impl Display for TransferId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}#{}", self.source, self.term, self.number)
    }
}

impl FromStr for TransferId {
    type Err = ParseError;
    fn from_str(text: &str) -> Result<TransferId, ParseError> {
        let (source, rest) = text.split_once('#').ok_or(ParseError)?;
        let (term, number) = rest.rsplit_once('#').ok_or(ParseError)?;
        Ok(TransferId { source: parse(source)?, term: parse(term)?, number: parse(number)? })
    }
}

impl Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let job = format_optional(self.job);
        let slots = Ranges(&self.slots);
        let target_log = format_optional(self.target_log);
        write!(f, "{job} {slots} {} {target_log} {}", self.target, self.epoch)
    }
}

impl Display for Acquisition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let job = format_optional(self.job);
        let slots = Ranges(&self.slots);
        write!(f, "{job} {slots} {} {}", self.source, self.epoch)
    }
}

/// A reader of the fields of a text.
struct Fields<'a>(Split<'a, char>);

impl<'a> Fields<'a> {
    fn text(&mut self) -> Result<&'a str, ParseError> {
        self.0.next().ok_or(ParseError)
    }

    fn value<T: FromStr>(&mut self) -> Result<T, ParseError> {
        parse(self.text()?)
    }

    fn optional<T: FromStr>(&mut self) -> Result<Option<T>, ParseError> {
        parse_optional(self.text()?)
    }

    fn list(&mut self) -> Result<impl Iterator<Item = &'a str> + use<'a>, ParseError> {
        let text = Some(self.text()?).filter(|text| *text != "-");
        Ok(text.into_iter().flat_map(|text| text.split(',')))
    }

    /// Reads ranges. They must ascend, which bounds the work.
    fn slots(&mut self) -> Result<SlotSet, ParseError> {
        let mut ranges = Vec::new();
        let mut end = None;
        for range in self.list()? {
            let (first, last) = range.split_once('-').ok_or(ParseError)?;
            let (first, last) = (parse_slot(first)?, parse_slot(last)?);
            if first > last || end.replace(last) >= Some(first) {
                return Err(ParseError);
            }
            ranges.push((first, last));
        }
        Ok(if ranges.is_empty() { SlotSet::empty() } else { SlotSet::from_ranges(ranges) })
    }

    fn open_slots(&mut self) -> Result<BTreeMap<Slot, OpenSlot>, ParseError> {
        let read = |text: &str| {
            let (slot, open) = text.split_at(text.find(['<', '>']).ok_or(ParseError)?);
            Ok((parse_slot(slot)?, parse(open)?))
        };
        self.list()?.map(read).collect()
    }

    fn release(&mut self) -> Result<Release, ParseError> {
        Ok(Release {
            job: self.optional()?,
            slots: self.slots()?,
            target: self.value()?,
            target_log: self.optional()?,
            epoch: ConfigEpoch(self.value()?),
        })
    }

    /// Reads all remaining fields.
    fn state(&mut self) -> Result<SlotState, ParseError> {
        let mut state = SlotState::new(self.value()?, self.value()?);
        (state.owned, state.given_away) = (self.slots()?, self.slots()?);
        (state.open, state.transfers) = (self.open_slots()?, self.value()?);
        while let Some(tag) = self.0.next() {
            match tag {
                "release" => {
                    state.releases.insert(self.value()?, self.release()?);
                }
                "acquired" => {
                    let id = self.value()?;
                    state.decisions.insert(id, Decision::Acquired(self.acquisition()?));
                }
                "aborted" => {
                    state.decisions.insert(self.value()?, Decision::Aborted(self.value()?));
                }
                "closed" => {
                    let lowest: TransferId = self.value()?;
                    state.closed_below.insert(lowest.source, lowest);
                }
                "unconfirmed" => state.unconfirmed.push(self.acquisition()?),
                _ => return Err(ParseError),
            }
        }
        Ok(state)
    }

    fn acquisition(&mut self) -> Result<Acquisition, ParseError> {
        Ok(Acquisition {
            job: self.optional()?,
            slots: self.slots()?,
            source: self.value()?,
            epoch: ConfigEpoch(self.value()?),
        })
    }
}

impl Display for SlotEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX} ")?;
        match self {
            SlotEntry::State(state) => write!(f, "state {state}"),
            SlotEntry::Add(slots) => write!(f, "add {}", Ranges(slots)),
            SlotEntry::Import(slots) => write!(f, "import {}", Ranges(slots)),
            SlotEntry::Remove(slots) => write!(f, "remove {}", Ranges(slots)),
            SlotEntry::GiveAway(slots) => write!(f, "give-away {}", Ranges(slots)),
            SlotEntry::SetOpen(slot, open) => write!(f, "open {slot} {}", format_optional(*open)),
            SlotEntry::TargetShard(target, shard) => write!(f, "target-shard {target} {shard}"),
            SlotEntry::Release(id, release) => write!(f, "release {id} {release}"),
            SlotEntry::Finish(id) => write!(f, "finish {id}"),
            SlotEntry::Reclaim(id) => write!(f, "reclaim {id}"),
            SlotEntry::Acquire(id, acquisition) => write!(f, "acquire {id} {acquisition}"),
            SlotEntry::Abort(id, source) => write!(f, "abort {id} {source}"),
            SlotEntry::Forget(lowest) => write!(f, "forget {lowest}"),
            SlotEntry::AcquireUnconfirmed(acquisition) => write!(f, "unconfirmed {acquisition}"),
            SlotEntry::Confirm(slots) => write!(f, "confirm {}", Ranges(slots)),
            SlotEntry::Return(slots) => write!(f, "return {}", Ranges(slots)),
            SlotEntry::Barrier => f.write_str("barrier"),
        }
    }
}

impl FromStr for SlotEntry {
    type Err = ParseError;
    fn from_str(text: &str) -> Result<SlotEntry, ParseError> {
        let mut fields = Fields(text.split(' '));
        if fields.text()? != PREFIX {
            return Err(ParseError);
        }
        let entry = match fields.text()? {
            "state" => SlotEntry::State(Box::new(fields.state()?)),
            "add" => SlotEntry::Add(fields.slots()?),
            "import" => SlotEntry::Import(fields.slots()?),
            "remove" => SlotEntry::Remove(fields.slots()?),
            "give-away" => SlotEntry::GiveAway(fields.slots()?),
            "open" => SlotEntry::SetOpen(parse_slot(fields.text()?)?, fields.optional()?),
            "target-shard" => SlotEntry::TargetShard(fields.value()?, fields.value()?),
            "release" => SlotEntry::Release(fields.value()?, fields.release()?),
            "finish" => SlotEntry::Finish(fields.value()?),
            "reclaim" => SlotEntry::Reclaim(fields.value()?),
            "acquire" => SlotEntry::Acquire(fields.value()?, fields.acquisition()?),
            "abort" => SlotEntry::Abort(fields.value()?, fields.value()?),
            "forget" => SlotEntry::Forget(fields.value()?),
            "unconfirmed" => SlotEntry::AcquireUnconfirmed(fields.acquisition()?),
            "confirm" => SlotEntry::Confirm(fields.slots()?),
            "return" => SlotEntry::Return(fields.slots()?),
            "barrier" => SlotEntry::Barrier,
            _ => return Err(ParseError),
        };
        if fields.0.next().is_some() { Err(ParseError) } else { Ok(entry) }
    }
}

/// The form for snapshots: six fixed fields, then any number of records that begin with a tag.
impl Display for SlotState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let owned = Ranges(&self.owned);
        let given_away = Ranges(&self.given_away);
        write!(f, "{} {} ", self.id, self.group)?;
        write!(f, "{owned} {given_away} {} {}", OpenSlots(&self.open), self.transfers)?;
        for (id, release) in &self.releases {
            write!(f, " release {id} {release}")?;
        }
        for (id, decision) in &self.decisions {
            match decision {
                Decision::Acquired(acquisition) => write!(f, " acquired {id} {acquisition}")?,
                Decision::Aborted(source) => write!(f, " aborted {id} {source}")?,
            }
        }
        self.closed_below.values().try_for_each(|lowest| write!(f, " closed {lowest}"))?;
        self.unconfirmed.iter().try_for_each(|it| write!(f, " unconfirmed {it}"))
    }
}

impl FromStr for SlotState {
    type Err = ParseError;
    fn from_str(text: &str) -> Result<SlotState, ParseError> {
        Fields(text.split(' ')).state()
    }
}
