//! The source's side of a fenced key-by-key migration. [`crate::cluster::key_transfers`] describes
//! the protocol.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use super::confirmation::confirm;
use super::{Connection, ConnectionPool, converse, failed};
use crate::base::{Millis, Slot};
use crate::cluster::key_transfers::Unresolved;
use crate::cluster::state::State;
use crate::cluster::view::ViewNode;
use crate::keyspace::LockedSlots;
use crate::resp::client::encode_command;
use crate::state::conditions::Condition;
use crate::state::control::migrate_client::{
    Failure, KeyBatch, MigrateOutcome, MigrateTarget, NOT_IMPORTING,
};
use crate::state::replication::durability::Tenure;
use crate::state::{Lane, Server};

/// The timeout of each step of a resolution in the background.
const RESOLUTION_TIMEOUT: Millis = Millis(2000);
/// The number of keys that are revoked before their replies are read.
const REVOKED_MAX: usize = 1000;
/// The reply of a server that does not know RESTORE-ASKING's fencing options.
const UNSUPPORTED: &str = "ERR syntax error";

/// A user, unless it is the default one, and a password.
type Credentials = (Option<Vec<u8>>, Vec<u8>);

/// The state for resolving the keys that interrupted transfers have left in doubt.
#[derive(Debug, Default)]
pub(super) struct Resolver {
    /// Held during a resolution. A second one could revoke a key that is served again already.
    running: Mutex<()>,
    /// The credentials of the MIGRATE that left a slot's keys unresolved.
    credentials: Mutex<BTreeMap<Slot, Credentials>>,
    /// The latest failure of each slot, so that it is logged only once.
    logged: Mutex<BTreeMap<Slot, Failure>>,
}

/// A connection on which this node has requested a slot's fence, and then confirmed its own term.
struct Fenced {
    connection: Connection,
    /// False if the target does not support fencing, or does not import the slot.
    holds_fence: bool,
}

fn request(key: &[u8], option: &str) -> Vec<u8> {
    encode_command(&[b"RESTORE-ASKING", key, b"0", b"", option.as_bytes()])
}

/// Adds `FENCED` to an encoded RESTORE-ASKING. Its number of arguments has one digit.
fn add_fenced_option(request: &mut Vec<u8>) {
    request[1] += 1;
    request.extend_from_slice(b"$6\r\nFENCED\r\n");
}

/// A key name in `slot`. Every slot has one among the first 110,000 numbers.
fn key_in(slot: Slot) -> Vec<u8> {
    let mut digits = itoa::Buffer::new();
    let number = (0..u32::MAX).find(|number| Slot::of(digits.format(*number).as_bytes()) == slot);
    number.unwrap_or_default().to_string().into_bytes()
}

/// The current primary of a MIGRATING slot's target.
fn target_of(server: &Server, slot: Slot) -> Option<ViewNode> {
    let view = server.cluster.as_ref()?.load();
    view.migrating_to(slot).map(|index| view.node(index).clone())
}

/// The unresolved keys, by database.
fn list_keys(server: &Server, slot: Slot, unresolved: &Unresolved) -> Vec<(u8, Vec<Vec<u8>>)> {
    if let Unresolved::Keys { db, keys } = unresolved {
        return vec![(*db, keys.iter().cloned().collect())];
    }
    let keyspace = &server.keyspace;
    let _lane = keyspace.keyspace_lock().enter(server.lane(Lane::Export), false);
    let list = |db| {
        let mut keys = Vec::new();
        LockedSlots::in_background(keyspace, db, |all| {
            all.each_in_slot(slot, usize::MAX, |entry| keys.push(entry.key().to_vec()));
        });
        (db, keys)
    };
    keyspace.database_numbers().filter(|db| keyspace.is_allocated(*db)).map(list).collect()
}

impl ConnectionPool {
    /// Restores a MIGRATE's keys on the target, after resolving the slot's earlier transfers.
    pub(super) fn transfer_batch(
        &self,
        server: &Server,
        to: MigrateTarget<'_>,
        batch: KeyBatch,
    ) -> MigrateOutcome {
        let KeyBatch { key, mut requests } = batch;
        let slot = Slot::of(&key);
        let tenure = server.durability.tenure();
        let resolved = self.resolve(server, &key, to.auth, to.timeout);
        let fenced = resolved.and_then(|()| self.fence(server, to, &key, tenure));
        let Fenced { mut connection, holds_fence } = match fenced {
            Ok(fenced) => fenced,
            Err(failure) => return failed(failure),
        };
        if holds_fence {
            requests.iter_mut().for_each(add_fenced_option);
        }
        // Do not retry on another connection, which would not hold the fence.
        let mut outcome = match converse(&mut connection, &to, &requests) {
            Ok(outcome) => {
                self.keep(&to, connection);
                outcome
            }
            Err(broken) => broken.receipt,
        };
        if !holds_fence {
            outcome.unanswered.clear();
            return outcome;
        }
        outcome.unanswered.extend(outcome.done.len()..requests.len());
        if let Some((user, password)) = to.auth.filter(|_| !outcome.unanswered.is_empty()) {
            let credentials = (user.map(<[u8]>::to_vec), password.to_vec());
            self.resolver.credentials.lock().insert(slot, credentials);
        }
        outcome
    }

    /// Takes the fence of the slot of `key`, and then confirms the term.
    fn fence(
        &self,
        server: &Server,
        to: MigrateTarget<'_>,
        key: &[u8],
        tenure: Tenure,
    ) -> Result<Fenced, Failure> {
        let (connection, outcome) = self.exchange(&to, &[request(key, "FENCE")]);
        let holds_fence = match outcome.failure {
            None => true,
            Some(Failure::Refused(text)) if text == UNSUPPORTED || text == NOT_IMPORTING => false,
            Some(failure) => return Err(failure),
        };
        let connection = connection.ok_or(Failure::Read)?;
        match confirm(server, tenure, to.timeout) {
            true => Ok(Fenced { connection, holds_fence }),
            false => Err(Failure::Unconfirmed),
        }
    }

    /// Revokes the target's copies of the unresolved keys in the slot of `key`, and serves those
    /// keys again. It contacts the slot's migration target, even if MIGRATE named another server.
    fn resolve(
        &self,
        server: &Server,
        key: &[u8],
        auth: Option<(Option<&[u8]>, &[u8])>,
        timeout: Millis,
    ) -> Result<(), Failure> {
        let slot = Slot::of(key);
        if server.unresolved_keys(slot).is_none() {
            return Ok(());
        }
        let _running = self.resolver.running.lock();
        let tenure = server.durability.tenure();
        if server.unresolved_keys(slot).is_none() {
            return Ok(());
        }
        let Some(target) = target_of(server, slot) else { return Ok(()) };
        let is_tls = server.settings().tls_cluster;
        let port = target.client_port(is_tls).to_string();
        let (host, port) = (target.ip.as_bytes(), port.as_bytes());
        let to = MigrateTarget { host, port, is_tls, db: 0, auth, timeout };
        let Fenced { mut connection, holds_fence } = self.fence(server, to, key, tenure)?;
        // Read under the fence, in case an operator has started the migration again meanwhile.
        let Some(unresolved) = server.unresolved_keys(slot) else { return Ok(()) };
        let lists = if holds_fence { list_keys(server, slot, &unresolved) } else { Vec::new() };
        for (db, keys) in &lists {
            let to = MigrateTarget { db: i64::from(*db), ..to };
            for keys in keys.chunks(REVOKED_MAX) {
                let requests: Vec<_> = keys.iter().map(|key| request(key, "REVOKE")).collect();
                let outcome = converse(&mut connection, &to, &requests);
                outcome.unwrap_or_else(|broken| broken.receipt).failure.map_or(Ok(()), Err)?;
            }
        }
        self.keep(&to, connection);
        let mut transfers = server.key_transfers.lock();
        if server.durability.tenure() != tenure {
            return Err(Failure::Unconfirmed);
        }
        transfers.resolve(slot, &unresolved);
        drop(transfers);
        self.resolver.credentials.lock().remove(&slot);
        self.resolver.logged.lock().remove(&slot);
        let keys: usize = lists.iter().map(|(_, keys)| keys.len()).sum();
        tracing::info!(%slot, keys, "interrupted key migration resolved: serving the keys again");
        Ok(())
    }

    /// Makes one attempt to resolve a slot with its target's current primary.
    pub(super) fn resolve_in_background(&self, server: &Server, slot: Slot) {
        let Some(target) = target_of(server, slot) else { return };
        let is_up = server.cluster.as_ref().is_some_and(|view| view.load().state == State::Ok);
        if !is_up || server.conditions.load().intersects(Condition::WRITES_WAIT) {
            return;
        }
        let settings = server.settings();
        let given = self.resolver.credentials.lock().get(&slot).cloned();
        let present = |text: &Option<Vec<u8>>| text.clone().filter(|text| !text.is_empty());
        let credentials =
            given.or_else(|| Some((present(&settings.masteruser), present(&settings.masterauth)?)));
        let auth = credentials.as_ref().map(|(user, password)| (user.as_deref(), &password[..]));
        let key = match server.unresolved_keys(slot) {
            Some(Unresolved::Keys { keys, .. }) => keys.first().cloned(),
            _ => None,
        };
        let key = key.unwrap_or_else(|| key_in(slot));
        let Err(failure) = self.resolve(server, &key, auth, RESOLUTION_TIMEOUT) else { return };
        if self.resolver.logged.lock().insert(slot, failure.clone()).as_ref() != Some(&failure) {
            tracing::warn!(
                %slot,
                target = %target.id,
                error = %failure,
                "could not resolve an interrupted key migration: its keys get TRYAGAIN until the \
                 target answers, or until CLUSTER SETSLOT STABLE"
            );
        }
    }
}
