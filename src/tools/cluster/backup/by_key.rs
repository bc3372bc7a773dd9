//! Saves slots key by key, for slots that no single snapshot holds completely.
//!
//! Keys move from the owner to the target only. The owner is read first, so a key that the owner no
//! longer has is at the target by the time the target's keys are listed.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt;

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest, checksum_combine};

use super::directory::Directory;
use super::failed;
use super::observation::{Interval, Observation};
use super::plan::{Holders, Obstacle};
use super::save::{Saved, describe};
use super::scan::Scan;
use crate::base::{Slot, SlotSet};
use crate::persist::rdb::{VERSION, VERSION_VALKEY, Writer, dump};
use crate::resp::Value;
use crate::resp::client::{ELEMENTS_MAX, encode_command};
use crate::tools::client::{Direction, Link, Member, ToolError, Topology, ranges};
use crate::tools::cluster::{Session, databases};

/// The number of keys per pipeline. It is small because the node buffers all their values.
const KEYS_TOGETHER: usize = 32;
/// A source that restarts from a file with moved keys marks their slots as IMPORTING. Plain `fix`
/// would make those outdated keys visible again.
const OUTDATED_KEYS_ADVICE: &str =
    ", with --delete-stray-keys if a restart has brought back keys that had moved";

/// Saves `slots` into one file for the owner and one for the target, with the given `names`.
///
/// # Errors
/// If a node fails or refuses, or a file cannot be written.
pub(super) fn save_keys(
    (session, directory, topology): (&Session, &Directory, &Topology),
    holders: &Holders,
    names: &[String],
    slots: &SlotSet,
) -> Result<Saved, ToolError> {
    let member = |id| &topology.node(id).expect("the plan names nodes that answered").me;
    let nodes: Vec<&Member> =
        [holders.owner].into_iter().chain(holders.target).map(member).collect();
    if holders.is_owner_only() {
        // Only INFO is sure to list all databases. If it is denied, the caller takes a snapshot.
        session.link(&nodes[0].address)?.text("INFO keyspace")?;
    }
    let before = nodes.iter().map(|node| Observation::before(session, &node.address));
    let before = before.collect::<Result<Vec<_>, _>>()?;
    let mut reading = Reading { slots: slots.clone(), saved: BTreeSet::new(), obstacle: None };
    let mut files = Vec::new();
    for (node, name) in nodes.iter().zip(names) {
        let path = directory.partial(name);
        let mut file = PayloadFile::new(directory.create(name)?);
        let mut write = |database, key: &[u8], reply: &Value| {
            file.add(database, key, reply).map_err(|cause| failed("write", &path, cause))
        };
        reading.copy(&mut session.link(&node.address)?, node.id != holders.owner, &mut write)?;
        files.push((file, path));
    }
    for bystander in &holders.bystanders {
        reading.check_bystander(&mut session.link(&member(*bystander).address)?)?;
    }
    let observe = |(node, before): (&&Member, Observation)| {
        Ok(Interval { before, after: Observation::after(session, &node.address)? })
    };
    let intervals = nodes.iter().zip(before).map(observe).collect::<Result<Vec<_>, ToolError>>()?;
    let mut stable = stable_slots(holders, &intervals, &reading.slots);
    let placement = intervals[0].before.placement.clone();
    if !placement.has_same_moves(&intervals[0].after.placement) {
        stable = SlotSet::empty();
    }
    if placement.is_in_use() {
        // Only a snapshot says that keys of other slots belong to this one.
        stable.remove(Slot::HOME);
    }
    let mut snapshots = Vec::new();
    for ((node, name), (file, path)) in nodes.iter().zip(names).zip(files) {
        if !stable.is_empty() {
            file.finish().map_err(|cause| failed("write", &path, cause))?;
            snapshots.push(describe(node, name, &stable, Scan::of(&path, &stable, |_, _, _| {})?));
        }
    }
    let moving = ranges::show_short(&slots.without(&stable));
    let obstacle = reading.obstacle.or_else(|| {
        (stable != *slots).then(|| Obstacle::temporary(format!("slots {moving} keep moving")))
    });
    Ok(Saved { snapshots, slots: stable, obstacle, placement })
}

/// The slots whose keys can only have moved from the owner to the target during the read.
fn stable_slots(holders: &Holders, intervals: &[Interval], slots: &SlotSet) -> SlotSet {
    let stable = intervals[0].stable(slots, true, holders.target.map(Direction::To));
    match intervals {
        [owner, target] if target.may_have_sent_to(owner) => SlotSet::empty(),
        [_, target] => target.stable(&stable, false, Some(Direction::From(holders.owner))),
        _ => stable,
    }
}

struct Reading {
    /// The slots that have been read without a problem so far.
    slots: SlotSet,
    /// The databases and names of the saved keys.
    saved: BTreeSet<(u32, Bytes)>,
    obstacle: Option<Obstacle>,
}

impl Reading {
    /// Passes the node's unsaved keys to `write`, each with the replies to DUMP and PEXPIRETIME.
    fn copy(
        &mut self,
        link: &mut Link,
        is_target: bool,
        write: &mut impl FnMut(u32, &[u8], &Value) -> Result<(), ToolError>,
    ) -> Result<(), ToolError> {
        link.name_as_tool()?;
        for database in databases::in_use(link)? {
            link.select(database)?;
            let mut keys = Vec::new();
            for slot in self.slots.iter() {
                keys.extend(self.unsaved_keys(link, database, slot)?);
            }
            for keys in keys.chunks(KEYS_TOGETHER) {
                let requests: Vec<_> = keys.iter().map(|key| request(key, is_target)).collect();
                link.send(&requests.concat().concat())?;
                for (key, commands) in keys.iter().zip(requests) {
                    let reply = link.read_last(commands.len())?;
                    match reply.error() {
                        // The key is at the target, or has been deleted.
                        Some(text) if text.starts_with(b"ASK ") && !is_target => {}
                        Some(text) if text.starts_with(b"MOVED ") || text.starts_with(b"ASK ") => {
                            self.slots.remove(Slot::of(key));
                        }
                        Some(text) => return Err(link.refusal(&["DUMP"], text)),
                        None if matches!(reply.items(), Some([Value::Null, _])) => {}
                        None => {
                            write(database, key, &reply)?;
                            self.saved.insert((database, key.clone()));
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Skips the slots of which a bystander (see [`Holders::bystanders`]) has keys. Clients cannot
    /// reach those keys, and the backup cannot tell whether they are the only copies or outdated.
    fn check_bystander(&mut self, link: &mut Link) -> Result<(), ToolError> {
        for database in databases::in_use(link)? {
            link.select(database)?;
            for slot in self.slots.clone().iter() {
                let count = self.unsaved_keys(link, database, slot)?.len();
                if count > 0 {
                    let node = link.address();
                    let detail = format!("{node} has {count} keys that clients cannot reach");
                    let mut obstacle = Obstacle::broken_migration(slot, &detail);
                    obstacle.reason += OUTDATED_KEYS_ADVICE;
                    self.obstacle = Some(obstacle);
                    self.slots.remove(slot);
                }
            }
        }
        Ok(())
    }

    fn unsaved_keys(
        &self,
        link: &mut Link,
        database: u32,
        slot: Slot,
    ) -> Result<Vec<Bytes>, ToolError> {
        // Request one key more than the reply decoder accepts: a slot with too many keys then
        // causes an error, instead of a truncated list and an incomplete backup.
        let count = (ELEMENTS_MAX + 1).to_string();
        let reply = link.ask(&["CLUSTER", "GETKEYSINSLOT", &slot.to_string(), &count])?;
        let keys = reply.items().ok_or_else(|| link.strange("CLUSTER GETKEYSINSLOT"))?.iter();
        let keys = keys.filter_map(Value::text).map(Bytes::copy_from_slice);
        Ok(keys.filter(|key| !self.saved.contains(&(database, key.clone()))).collect())
    }
}

/// The commands that read a key's value and expiry at one moment.
fn request(key: &[u8], asking: bool) -> Vec<Vec<u8>> {
    let commands: [&[&[u8]]; 5] =
        [&[b"ASKING"], &[b"MULTI"], &[b"DUMP", key], &[b"PEXPIRETIME", key], &[b"EXEC"]];
    commands.into_iter().skip(usize::from(!asking)).map(encode_command).collect()
}

/// An RDB file made of DUMP payloads. It needs no decoding, so it can hold any type.
struct PayloadFile {
    out: BufWriter<File>,
    /// The checksum and the length of what follows the header.
    digest: Digest,
    bytes: u64,
    database: Option<u32>,
    /// The highest version among the payloads.
    version: u16,
}

impl PayloadFile {
    const HEADER_BYTES: usize = 9;
    const EXPIRY: u8 = 252;
    const SELECT: u8 = 254;
    const END: u8 = 255;

    fn new(file: File) -> PayloadFile {
        let out = BufWriter::new(file);
        let digest = Digest::new(CrcAlgorithm::Crc64Redis);
        PayloadFile { out, digest, bytes: 0, database: None, version: VERSION }
    }

    fn add(&mut self, database: u32, key: &[u8], reply: &Value) -> io::Result<()> {
        let parse = || {
            let [dumped, expiry] = reply.items()? else { return None };
            let (value, version) = dump::open(dumped.text()?)?;
            Some((value.split_first()?, version.number, expiry.as_int()?))
        };
        let ((value_type, value), version, expiry) =
            parse().ok_or_else(|| io::Error::other("the reply to DUMP is invalid"))?;
        let mut record = Writer::new(false);
        if self.database.replace(database) != Some(database) {
            record.byte(Self::SELECT);
            record.length(u64::from(database));
        }
        if expiry >= 0 {
            record.byte(Self::EXPIRY);
            record.out.extend(expiry.to_le_bytes());
        }
        record.byte(*value_type);
        record.string(key);
        self.version = self.version.max(version);
        self.write(&record.out)?;
        self.write(value)
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.bytes == 0 {
            self.out.write_all(&[0; Self::HEADER_BYTES])?;
        }
        self.digest.update(bytes);
        self.bytes += bytes.len() as u64;
        self.out.write_all(bytes)
    }

    /// Writes the checksum and the header, and syncs the file.
    fn finish(mut self) -> io::Result<()> {
        self.write(&[Self::END])?;
        let header = match self.version {
            version @ VERSION_VALKEY.. => format!("VALKEY{version:03}"),
            version => format!("REDIS{version:04}"),
        };
        let first = dump::checksum(header.as_bytes());
        let rest = self.digest.finalize();
        let checksum = checksum_combine(CrcAlgorithm::Crc64Redis, first, rest, self.bytes);
        self.out.write_all(&checksum.to_le_bytes())?;
        let file = self.out.into_inner()?;
        file.write_all_at(header.as_bytes(), 0)?;
        file.sync_all()
    }
}
