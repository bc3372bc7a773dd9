//! The migration commands of operators, sources and primaries, parsed from their arguments.

use super::SourceMessage;
use crate::base::number::parse_i64;
use crate::base::{JobId, NodeId, Slot, SlotSet};
use crate::cluster::error::{AdminError, JobError};
use crate::cluster::io::{ImportEvent, all_of};

/// The slots that MIGRATESLOTS sends to one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    pub ranges: Vec<(Slot, Slot)>,
    pub slots: SlotSet,
    /// The node id as the operator wrote it.
    pub target: String,
    /// The name of the migration; `None` for a random one.
    pub name: Option<JobId>,
}

/// A CLUSTER subcommand about migrations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// MIGRATESLOTS: starts one export for each block.
    Migrate(Vec<Block>),
    /// GETSLOTMIGRATIONS.
    Report,
    /// Cancels the named exports, or all.
    Cancel(Vec<String>),
    /// Cancels exports even if the target's decision is unknown, which may lose acknowledged
    /// writes.
    GiveUp(Vec<String>),
    /// Redis' CLUSTER MIGRATION IMPORT: starts a task in which this node fetches the slots.
    Import(SlotSet),
    /// Cancels one import task, or all.
    CancelImports(Option<String>),
    /// Reports the state of one import task, or of all.
    ReportImports(Option<String>),
    /// Pauses or resumes the named exports, or all.
    Pause { jobs: Vec<String>, on: bool },
    /// A source starts an import on this connection.
    Establish {
        /// The client ID of the connection.
        client: u64,
        job: JobId,
        source: NodeId,
        slots: SlotSet,
        ranges: Vec<(Slot, Slot)>,
    },
    /// A control message on the connection of an import.
    FromSource { client: u64, message: SourceMessage },
    /// This node's primary has propagated an import event.
    Replicated(ImportEvent),
    /// The dataset was flushed.
    Flushed,
    /// The result of [`Order::CountKeys`](super::Order::CountKeys).
    KeysCounted { slot: Slot, is_empty: bool },
}

/// The arguments of SYNCSLOTS that begin or end a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fields {
    pub job: JobId,
    pub source: Option<NodeId>,
    pub ranges: Vec<(Slot, Slot)>,
    pub state: Option<Vec<u8>>,
}

impl Fields {
    /// Reads `SOURCE id NAME id SLOTSRANGE s e …` or `STATE s NAME id MESSAGE text`, each field
    /// once.
    ///
    /// # Errors
    /// If the arguments have another form.
    pub fn read(args: &[&[u8]]) -> Result<Fields, AdminError> {
        let mut job = None;
        let mut source = None;
        let mut state = None;
        let mut found = Vec::new();
        let mut at = 0;
        while let Some(name) = args.get(at) {
            let value = args.get(at + 1);
            let id = value.copied().unwrap_or_default();
            at += 2;
            match name.to_ascii_lowercase().as_slice() {
                b"source" if source.is_none() => {
                    source = Some(NodeId::from_text(id).map_err(|_| AdminError::Syntax)?);
                }
                b"name" if job.is_none() => {
                    job = Some(JobId::from_text(id).map_err(|_| AdminError::Syntax)?);
                }
                b"state" if state.is_none() => {
                    state = value.map(|state| state.to_ascii_lowercase())
                }
                b"message" => {}
                b"slotsrange" if found.is_empty() => {
                    let (read, used) = read_ranges(&args[at - 1..])?;
                    found = read;
                    at = at - 1 + used;
                }
                _ => return Err(AdminError::Syntax),
            }
        }
        let job = job.ok_or(AdminError::Syntax)?;
        Ok(Fields { job, source, ranges: found, state })
    }
}

pub fn read_slot(arg: &[u8]) -> Result<Slot, AdminError> {
    let number = parse_i64(arg).and_then(|number| u16::try_from(number).ok());
    number.and_then(Slot::new).ok_or(AdminError::InvalidSlot)
}

/// Reads slot pairs up to the first non-numeric argument, and counts the arguments used.
fn read_ranges(args: &[&[u8]]) -> Result<(Vec<(Slot, Slot)>, usize), AdminError> {
    let numbers = args.iter().take_while(|arg| parse_i64(arg).is_some()).count();
    let mut found: Vec<(Slot, Slot)> = Vec::new();
    let mut seen = SlotSet::empty();
    for pair in args[..numbers].chunks(2) {
        let [first, last] = pair else { return Err(JobError::NoEnd.into()) };
        let (first, last) = (read_slot(first)?, read_slot(last)?);
        if first > last {
            return Err(JobError::RangeOrder(first, last).into());
        }
        let mut own = (first.number()..=last.number()).filter_map(Slot::new);
        if own.any(|slot| seen.contains(slot)) {
            let meets = |range: &&(Slot, Slot)| range.0 <= last && first <= range.1;
            let (start, end) = *found.iter().find(meets).expect("its slots were seen");
            return Err(JobError::Overlap(first, last, start, end).into());
        }
        (first.number()..=last.number()).filter_map(Slot::new).for_each(|slot| seen.insert(slot));
        found.push((first, last));
    }
    Ok((found, numbers))
}

impl Command {
    /// Reads `IMPORT s e [s e …]`, `STATUS` or `CANCEL` with `ID id` or `ALL`.
    ///
    /// # Errors
    /// If the arguments have another form.
    pub fn parse_migration(args: &[&[u8]]) -> Result<Command, AdminError> {
        let [verb, rest @ ..] = args else { return Err(AdminError::Syntax) };
        if verb.eq_ignore_ascii_case(b"import") {
            let (ranges, used) = read_ranges(rest)?;
            let is_complete = used == rest.len() && used > 0;
            return if is_complete {
                Ok(Command::Import(all_of(&ranges)))
            } else {
                Err(AdminError::InvalidSlot)
            };
        }
        let which = match rest {
            [all] if all.eq_ignore_ascii_case(b"all") => None,
            [arg, id] if arg.eq_ignore_ascii_case(b"id") => {
                Some(String::from_utf8_lossy(id).into_owned())
            }
            _ => return Err(AdminError::Syntax),
        };
        match verb.to_ascii_lowercase().as_slice() {
            b"status" => Ok(Command::ReportImports(which)),
            b"cancel" => Ok(Command::CancelImports(which)),
            _ => Err(AdminError::Syntax),
        }
    }

    /// Reads `SLOTSRANGE s e [s e …] NODE id [NAME id]`, one or more times.
    ///
    /// # Errors
    /// If the arguments have another form.
    pub fn migrate(args: &[&[u8]]) -> Result<Command, AdminError> {
        let mut blocks = Vec::new();
        let mut rest = args;
        while let Some((first, more)) = rest.split_first() {
            // valkey-cli 9.1 sends this keyword with its terminating zero byte.
            if !first.strip_suffix(b"\0").unwrap_or(first).eq_ignore_ascii_case(b"slotsrange") {
                return Err(AdminError::Syntax);
            }
            let (ranges, used) = read_ranges(more)?;
            let [node, target, others @ ..] = &more[used..] else {
                return Err(AdminError::Syntax);
            };
            if !node.eq_ignore_ascii_case(b"node") {
                return Err(AdminError::Syntax);
            }
            if ranges.is_empty() {
                return Err(JobError::NoRanges.into());
            }
            let target = String::from_utf8_lossy(target).into_owned();
            let (name, others) = match others {
                [arg, name, others @ ..] if arg.eq_ignore_ascii_case(b"name") => {
                    (Some(JobId::from_text(name).map_err(|_| AdminError::Syntax)?), others)
                }
                others => (None, others),
            };
            blocks.push(Block { slots: all_of(&ranges), ranges, target, name });
            rest = others;
        }
        if blocks.is_empty() { Err(AdminError::Syntax) } else { Ok(Command::Migrate(blocks)) }
    }
}
