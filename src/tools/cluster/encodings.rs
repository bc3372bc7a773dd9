//! The check for values that would crash the server that receives them.
//!
//! Servers disagree about the [encoding](BackLengths) of three sizes of elements. The
//! receiver accepts the other encoding, and crashes when a client reads the element.

use super::{databases, show};
use crate::base::{KeyHasher, Rng, Slot};
use crate::persist::rdb::dump;
use crate::resp::Value;
use crate::tools::client::reply::lossy;
use crate::tools::client::{
    Address, Argv, Info, Link, Links, Member, Node, ToolError, discovery, split_args,
};
use crate::types::Limits;
use crate::types::packed::listpack::BackLengths;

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

    /// Checks that this server can read the values that `source` has in `slots`. Reads keys only
    /// if the two servers use different encodings.
    ///
    /// # Errors
    /// If such a value would crash this server, or the source does not answer.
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
                info.contains("redpoll_version:"),
                "move its slot to a node of this redpoll release first",
            ),
            // Only a Valkey replica announces its version.
            Transfer::FullSync => (
                info.contains("redpoll_version:") && self.info.contains("valkey_version:"),
                "add that node as a primary instead, and move the slots to it",
            ),
        };
        match can_convert {
            true => Ok(()),
            false => {
                refuse_ambiguous(source, slots, &format!("would crash {}: {remedy}", self.address))
            }
        }
    }

    /// Checks that this server's replicas can read the values that it receives from `source`.
    /// Unlike redpoll, Redis and Valkey pass a RESTORE on in the encoding that it arrived in.
    ///
    /// # Errors
    /// If such a value could crash a replica, or the source or this server does not answer.
    pub(super) fn check_replicas(
        &self,
        links: &mut Links,
        source: &Address,
        slots: &[Slot],
    ) -> Result<(), ToolError> {
        let Some(sent) = BackLengths::required_by(&self.info) else { return Ok(()) };
        let link = links.to(&self.address)?;
        let Node { me, others } = discovery::ask(link)?;
        let linked = Info::section(link, "replication")?.number("connected_slaves");
        let replicas: Vec<&Member> = others.iter().filter(|it| it.primary == Some(me.id)).collect();
        let mut can_read = |replica: &Member| {
            replica.connected
                && links.to(&replica.address).and_then(server_info).is_ok_and(|info| {
                    BackLengths::required_by(&info).is_none_or(|required| required == sent)
                })
        };
        // A new replica connects before gossip reports its role.
        if replicas.len() as u64 >= linked && replicas.iter().all(|replica| can_read(replica)) {
            return Ok(());
        }
        let harm = format!(
            "could crash a replica of {}: all its replicas must be up, and have its version",
            self.address
        );
        refuse_ambiguous(links.to(source)?, slots, &harm)
    }
}

/// Fails if `source` has a value with an ambiguous element in `slots`.
fn refuse_ambiguous(source: &mut Link, slots: &[Slot], harm: &str) -> Result<(), ToolError> {
    source.name_as_tool()?;
    let Some(key) = find_ambiguous(source, slots)? else { return Ok(()) };
    Err(ToolError::Failed(format!(
        "the key \"{}\" in slot {} of {} has an element of 16,378, 2,097,146 or 268,435,450 bytes, \
         whose encoding {harm}",
        show::escaped(&key),
        Slot::of(&key),
        source.address()
    )))
}

/// The first key in `slots` that has an ambiguous element. The link is left in database 0.
fn find_ambiguous(link: &mut Link, slots: &[Slot]) -> Result<Option<Vec<u8>>, ToolError> {
    // redpoll encodes the other types without listpacks if they have such an element.
    let types: &[&str] = match server_info(link)?.contains("redpoll_version:") {
        true => &["stream"],
        false => &["stream", "list", "hash", "set", "zset"],
    };
    for database in databases::in_use(link)? {
        let counts = databases::count_keys_in(link, database, slots)?;
        for (slot, count) in slots.iter().zip(counts).filter(|(_, count)| *count > 0) {
            link.select(database)?;
            let found = find_in_slot(link, *slot, count, types)?;
            if found.is_some() {
                return link.select(0).map(|()| found);
            }
        }
    }
    link.select(0).map(|()| None)
}

fn find_in_slot(
    link: &mut Link,
    slot: Slot,
    count: u64,
    types: &[&str],
) -> Result<Option<Vec<u8>>, ToolError> {
    // ASKING is for stray keys, whose slot is IMPORTING.
    let asking =
        |command: &str, key: &[u8]| [split_args("ASKING"), vec![command.into(), key.to_vec()]];
    let limits = Limits::new(KeyHasher::seeded(&mut Rng::from_entropy()));
    let listed = link.ask(&split_args(&format!("CLUSTER GETKEYSINSLOT {slot} {count}")))?;
    let keys: Vec<&[u8]> = listed.items().into_iter().flatten().filter_map(Value::text).collect();
    let commands: Vec<Argv> = keys.iter().flat_map(|key| asking("TYPE", key)).collect();
    let kinds = link.call_all(&commands)?.into_iter().skip(1).step_by(2);
    let suspects = keys.into_iter().zip(kinds).filter(|(_, kind)| types.contains(&&*lossy(kind)));
    for (key, _) in suspects {
        let dumped = link.call_all(&asking("DUMP", key))?.pop().unwrap_or(Value::Null);
        if dumped.text().is_some_and(|payload| dump::is_ambiguous(payload, &limits)) {
            return Ok(Some(key.to_vec()));
        }
    }
    Ok(None)
}
