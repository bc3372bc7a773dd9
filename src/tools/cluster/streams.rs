//! The check for streams that would crash the server that receives them.
//!
//! Servers disagree about the [encoding](BackLengths) of three sizes of stream elements. The
//! receiver accepts the other encoding, and crashes when a client reads the element.

use super::{databases, show};
use crate::base::{KeyHasher, Rng, Slot};
use crate::persist::rdb::dump;
use crate::resp::Value;
use crate::tools::client::reply::lossy;
use crate::tools::client::{
    Address, Argv, Link, Links, Member, Node, ToolError, discovery, split_args,
};
use crate::types::Limits;
use crate::types::packed::listpack::BackLengths;

/// A setting that came with the release whose MIGRATE converts streams. A build between releases
/// has the version number of the earlier one.
const NEWER_SETTING: &str = "gateway-contain-outages";

/// How the keys reach the receiver.
#[derive(Clone, Copy)]
pub(super) enum Transfer {
    Migrate,
    FullSync,
}

/// A server that is about to receive keys.
pub(super) struct Receiver {
    address: Address,
    /// Its reply to `INFO server`.
    info: String,
}

/// A server's reply to `INFO server`; empty if it refuses the command.
fn server_info(link: &mut Link) -> Result<String, ToolError> {
    link.call(&["INFO", "server"]).map(|reply| lossy(&reply))
}

impl Receiver {
    /// # Errors
    /// If the server does not answer.
    pub(super) fn ask(link: &mut Link) -> Result<Receiver, ToolError> {
        Ok(Receiver { address: link.address().clone(), info: server_info(link)? })
    }

    /// Checks that this server can read the streams that `source` has in `slots`. Reads keys only
    /// if the two servers use different encodings.
    ///
    /// # Errors
    /// If such a stream would crash this server, or the source does not answer.
    pub(super) fn check(
        &self,
        source: &mut Link,
        slots: &[Slot],
        transfer: Transfer,
    ) -> Result<(), ToolError> {
        let Some(required) = BackLengths::required_by(&self.info) else { return Ok(()) };
        let info = server_info(source)?;
        let sent = BackLengths::required_by(&info).unwrap_or(BackLengths::Long);
        if info.is_empty() || sent == required {
            return Ok(());
        }
        let (can_convert, remedy) = match transfer {
            Transfer::Migrate => (
                source.setting(NEWER_SETTING).is_ok_and(|value| !value.is_empty()),
                "move its slot to a node of this redpoll release first",
            ),
            // Only a Valkey replica announces its version.
            Transfer::FullSync => (
                info.contains("redpoll_version:") && self.info.contains("valkey_version:"),
                "add that node as a primary instead, and move the slots to it",
            ),
        };
        if can_convert { Ok(()) } else { self.refuse_ambiguous(source, slots, remedy) }
    }

    /// Checks that this server's replicas can read the streams that it receives from `source`.
    /// Unlike redpoll, Redis and Valkey pass a RESTORE on in the encoding that it arrived in.
    ///
    /// # Errors
    /// If such a stream would crash a replica that answers, or another server does not answer.
    pub(super) fn check_replicas(
        &self,
        links: &mut Links,
        source: &Address,
        slots: &[Slot],
    ) -> Result<(), ToolError> {
        let Some(sent) = BackLengths::required_by(&self.info) else { return Ok(()) };
        let Node { me, others } = discovery::ask(links.to(&self.address)?)?;
        let is_replica = |it: &&Member| it.primary == Some(me.id) && it.connected;
        for member in others.iter().filter(is_replica) {
            let Ok(replica) = links.to(&member.address).and_then(Receiver::ask) else { continue };
            if BackLengths::required_by(&replica.info).is_some_and(|required| required != sent) {
                let remedy = "give that replica and its primary the same version first";
                return replica.refuse_ambiguous(links.to(source)?, slots, remedy);
            }
        }
        Ok(())
    }

    /// Fails if `source` has a stream with an ambiguous element in `slots`.
    fn refuse_ambiguous(
        &self,
        source: &mut Link,
        slots: &[Slot],
        remedy: &str,
    ) -> Result<(), ToolError> {
        let Some(key) = find_ambiguous(source, slots)? else { return Ok(()) };
        Err(ToolError::Failed(format!(
            "the stream \"{}\" in slot {} of {} has an element of 16,378, 2,097,146 or \
             268,435,450 bytes, whose encoding would crash {}: {remedy}",
            show::escaped(&key),
            Slot::of(&key),
            source.address(),
            self.address
        )))
    }
}

/// The first stream in `slots` that has an ambiguous element. The link is left in database 0.
fn find_ambiguous(link: &mut Link, slots: &[Slot]) -> Result<Option<Vec<u8>>, ToolError> {
    for database in databases::in_use(link)? {
        let counts = databases::count_keys_in(link, database, slots)?;
        for (slot, count) in slots.iter().zip(counts).filter(|(_, count)| *count > 0) {
            link.select(database)?;
            let found = find_in_slot(link, *slot, count)?;
            if found.is_some() {
                return link.select(0).map(|()| found);
            }
        }
    }
    link.select(0).map(|()| None)
}

fn find_in_slot(link: &mut Link, slot: Slot, count: u64) -> Result<Option<Vec<u8>>, ToolError> {
    // ASKING is for stray keys, whose slot is IMPORTING.
    let asking =
        |command: &str, key: &[u8]| [split_args("ASKING"), vec![command.into(), key.to_vec()]];
    let limits = Limits::new(KeyHasher::seeded(&mut Rng::from_entropy()));
    let listed = link.ask(&split_args(&format!("CLUSTER GETKEYSINSLOT {slot} {count}")))?;
    let keys: Vec<&[u8]> = listed.items().into_iter().flatten().filter_map(Value::text).collect();
    let commands: Vec<Argv> = keys.iter().flat_map(|key| asking("TYPE", key)).collect();
    let types = link.call_all(&commands)?.into_iter().skip(1).step_by(2);
    for (key, _) in keys.into_iter().zip(types).filter(|(_, kind)| lossy(kind) == "stream") {
        let dumped = link.call_all(&asking("DUMP", key))?.pop().unwrap_or(Value::Null);
        if dumped.text().is_some_and(|payload| dump::is_ambiguous_stream(payload, &limits)) {
            return Ok(Some(key.to_vec()));
        }
    }
    Ok(None)
}
