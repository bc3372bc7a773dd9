//! What operators, sources and primaries say about migrations, as data: read from the arguments of
//! their commands.

use super::{JobError, Stage};
use crate::base::number::parse_i64;
use crate::base::{ConfigEpoch, JobId, NodeId, Slot, SlotSet};
use crate::cluster::admin::AdminError;
use crate::cluster::nodes_conf::ranges;

/// Slots that are to go to one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    pub ranges: Vec<(Slot, Slot)>,
    pub slots: SlotSet,
    /// As the operator wrote it.
    pub target: String,
    /// What the migration is to be called; `None`: as chance will have it.
    pub name: Option<JobId>,
}

/// What a source says on its link, besides keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Heard {
    Ack,
    SnapshotEof,
    /// Everything that the source will ever send is here, and safe.
    Paused,
    /// The source's epoch: what the target claims has to beat it.
    Epoch(ConfigEpoch),
    /// The replicas have heard of it, too.
    Granted,
    /// It is gone, or what it has sent could not be run.
    Broken(String),
}

/// What a target tells its replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    Establish { job: JobId, source: NodeId, slots: SlotSet },
    Granted { job: JobId },
    Finish { job: JobId, stage: Stage },
}

/// A CLUSTER subcommand about migrations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    Migrate(Vec<Block>),
    Report,
    /// These, or all.
    Cancel(Vec<String>),
    /// In Redis' way: these slots are to come to this node.
    Import(SlotSet),
    /// Ends what was asked for so: one, or all.
    CancelImports(Option<String>),
    /// What has become of one, or of all.
    ReportImports(Option<String>),
    /// Has these, or all, wait or go on.
    Halt {
        jobs: Vec<String>,
        on: bool,
    },
    /// A source wants to bring slots by this connection.
    Establish {
        client: u64,
        job: JobId,
        source: NodeId,
        slots: SlotSet,
        ranges: Vec<(Slot, Slot)>,
    },
    Heard {
        client: u64,
        word: Heard,
    },
    /// This node's primary tells of a migration to it.
    Follow(Record),
    /// All keys are gone.
    Flushed,
}

impl Record {
    /// The words of the command that has it.
    #[must_use]
    pub fn words(&self, message: &str) -> Vec<String> {
        let mut words = vec!["CLUSTER".to_owned(), "SYNCSLOTS".to_owned()];
        let mut add = |more: &[&str]| words.extend(more.iter().map(|word| (*word).to_owned()));
        match self {
            Record::Establish { job, source, slots } => {
                add(&["ESTABLISH", "SOURCE", &source.to_string(), "NAME", &job.to_string()]);
                add(&["SLOTSRANGE"]);
                for (first, last) in ranges(slots) {
                    add(&[&first.to_string(), &last.to_string()]);
                }
            }
            Record::Granted { job } => {
                add(&["FINISH", "STATE", "GRANTED", "NAME", &job.to_string(), "MESSAGE", message]);
            }
            Record::Finish { job, stage } => {
                let state = if *stage == Stage::Success { "SUCCESS" } else { "FAILED" };
                add(&["FINISH", "STATE", state, "NAME", &job.to_string(), "MESSAGE", message]);
            }
        }
        words
    }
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
    /// If that is not what it says.
    pub fn read(words: &[&[u8]]) -> Result<Fields, AdminError> {
        let (mut job, mut source, mut state) = (None, None, None);
        let (mut found, mut at) = (Vec::new(), 0);
        while let Some(name) = words.get(at) {
            let value = words.get(at + 1);
            at += 2;
            match name.to_ascii_lowercase().as_slice() {
                b"source" if source.is_none() => {
                    source = Some(
                        value
                            .and_then(|id| NodeId::from_text(id).ok())
                            .ok_or(AdminError::Syntax)?,
                    );
                }
                b"name" if job.is_none() => {
                    job = Some(
                        value.and_then(|id| JobId::from_text(id).ok()).ok_or(AdminError::Syntax)?,
                    );
                }
                b"state" if state.is_none() => {
                    state = value.map(|state| state.to_ascii_lowercase())
                }
                b"message" => {}
                b"slotsrange" if found.is_empty() => {
                    let (read, used) = read_ranges(&words[at - 1..])?;
                    (found, at) = (read, at - 1 + used);
                }
                _ => return Err(AdminError::Syntax),
            }
        }
        let job = job.ok_or(AdminError::Syntax)?;
        Ok(Fields { job, source, ranges: found, state })
    }
}

/// Reads pairs of slots up to the next word that is no number; how many words they are.
fn read_ranges(words: &[&[u8]]) -> Result<(Vec<(Slot, Slot)>, usize), AdminError> {
    let numbers = words.iter().take_while(|word| parse_i64(word).is_some()).count();
    let slot = |word: &[u8]| {
        let number = parse_i64(word).and_then(|number| u16::try_from(number).ok());
        number.and_then(Slot::new).ok_or(AdminError::InvalidSlot)
    };
    let mut found: Vec<(Slot, Slot)> = Vec::new();
    let mut seen = SlotSet::empty();
    for pair in words[..numbers].chunks(2) {
        let [first, last] = pair else { return Err(JobError::NoEnd.into()) };
        let (first, last) = (slot(first)?, slot(last)?);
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

/// All slots of some ranges.
#[must_use]
pub fn all_of(ranges: &[(Slot, Slot)]) -> SlotSet {
    let numbers = ranges.iter().flat_map(|(first, last)| first.number()..=last.number());
    numbers.filter_map(Slot::new).collect()
}

impl Command {
    /// Reads `IMPORT s e [s e …]`, `STATUS` or `CANCEL` with `ID id` or `ALL`.
    ///
    /// # Errors
    /// If that is not what it says.
    pub fn pull(words: &[&[u8]]) -> Result<Command, AdminError> {
        let [verb, rest @ ..] = words else { return Err(AdminError::Syntax) };
        if verb.eq_ignore_ascii_case(b"import") {
            let (ranges, used) = read_ranges(rest)?;
            let is_whole = used == rest.len() && used > 0;
            return if is_whole {
                Ok(Command::Import(all_of(&ranges)))
            } else {
                Err(AdminError::InvalidSlot)
            };
        }
        let which = match rest {
            [all] if all.eq_ignore_ascii_case(b"all") => None,
            [word, id] if word.eq_ignore_ascii_case(b"id") => {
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

    /// Reads `SLOTSRANGE s e [s e …] NODE id [NAME id]`, once or more often.
    ///
    /// # Errors
    /// If that is not what it says.
    pub fn migrate(words: &[&[u8]]) -> Result<Command, AdminError> {
        let (mut blocks, mut rest) = (Vec::new(), words);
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
                [word, name, others @ ..] if word.eq_ignore_ascii_case(b"name") => {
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
