//! Replay of the append-only file.
//!
//! The commands skip admission checks, get no replies, and see expired keys. A write that fails
//! ends the replay only if this node does not support it: see `commands/propagation_error.rs`.

use std::sync::Arc;

use super::{Progress, Session, Worker, unix_millis};
use crate::base::Rng;
use crate::commands::Table;
use crate::state::clients::client::Origin;
use crate::state::{Client, ClientFlags, ClientShared, Server};

/// Runs commands on the calling thread.
pub struct Replay {
    worker: Worker,
    session: Session,
}

/// The reason why the replay cannot continue.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// A command would have to wait, for the control plane or for a key, which a replay cannot do.
    #[error("a blocking command cannot be replayed")]
    Waits,
    #[error(
        "{0} does not take such arguments here: a newer server wrote it, or a server with more \
        databases"
    )]
    Foreign(String),
}

impl Replay {
    /// A replay for the thread that uses `lane` of the keyspace lock.
    #[must_use]
    pub fn new(lane: usize, server: Arc<Server>) -> Replay {
        let session = session(&server);
        Replay { worker: Worker::new(lane, server, Rng::from_entropy()), session }
    }

    /// Starts the next file, in database 0 and outside any transaction.
    pub fn restart(&mut self) {
        self.session = session(&self.worker.server);
    }

    /// The replay's lane of the keyspace lock.
    #[must_use]
    pub fn lane(&self) -> usize {
        self.worker.index
    }

    /// Whether there is a command of that name.
    #[must_use]
    pub fn has_command(name: &[u8], subcommand: Option<&[u8]>) -> bool {
        let table = Table::get();
        let Some(command) = table.find(name) else { return false };
        command.subcommands.is_empty()
            || subcommand.is_none_or(|name| table.find_subcommand(command, name).is_some())
    }

    /// The type that a write command of Redis or Valkey works on, if redpoll does not have that
    /// type.
    #[must_use]
    pub fn unsupported_type(command: &[u8]) -> Option<&'static str> {
        match command.to_ascii_uppercase().as_slice() {
            b"ARSET" | b"ARMSET" | b"ARINSERT" | b"ARRING" | b"ARSEEK" | b"ARDEL"
            | b"ARDELRANGE" => Some("array"),
            b"VADD" | b"VREM" | b"VSETATTR" => Some("vectorset"),
            b"BITCONVERT" => Some("bitmap"),
            b"SADDEX" | b"SEXPIRE" | b"SEXPIREAT" | b"SPEXPIRE" | b"SPEXPIREAT" | b"SPERSIST" => {
                Some("set with expiring members")
            }
            _ => None,
        }
    }

    /// Runs complete commands.
    ///
    /// # Errors
    /// If a command cannot be completed.
    pub fn run(&mut self, commands: &[u8]) -> Result<(), ReplayError> {
        self.feed(commands);
        while self.run_turn(None)? {}
        Ok(())
    }

    /// Takes complete commands for [`Replay::run_turn`].
    pub fn feed(&mut self, commands: &[u8]) {
        self.session.parser().feed(commands);
    }

    /// Runs some of the commands, and stops early once they have allocated `bytes_max`. Returns
    /// whether commands remain.
    ///
    /// # Errors
    /// If a command cannot be completed.
    pub fn run_turn(&mut self, bytes_max: Option<u64>) -> Result<bool, ReplayError> {
        self.session.limit_allocation(bytes_max);
        match self.session.run(&mut self.worker) {
            Progress::NeedsInput => Ok(false),
            Progress::Yielded => {
                self.worker.clock.resync();
                Ok(true)
            }
            Progress::Waiting | Progress::Closing | Progress::BecomesReplica => {
                let foreign = self.worker.server.replication.lock().unrunnable.take();
                Err(foreign.map_or(ReplayError::Waits, ReplayError::Foreign))
            }
        }
    }
}

fn session(server: &Server) -> Session {
    let id = server.clients.next_id();
    let now = unix_millis();
    let shared = Arc::new(ClientShared::new(id, Origin::here(), now));
    let mut client = Client::new(shared, true);
    client.set(ClientFlags::PRIMARY.union(ClientFlags::REPLY_OFF), true);
    Session::new(client)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::base::Millis;
    use crate::config::Settings;
    use crate::engine::testing::Local;
    use crate::resp::client::encode_command;
    use crate::state::conditions::Condition;

    #[test]
    fn replay_skips_admission_checks() {
        let mut local = Local::default();
        local.server.conditions.set(Condition::LOADING, true);
        local.server.conditions.set(Condition::PAUSE_ALL, true);
        let mut replay = Replay::new(0, Arc::clone(&local.server));
        let commands = [
            &["SELECT", "1"][..],
            &["SET", "gone", "1", "PXAT", "1"],
            &["INCR", "gone"],
            &["MULTI"],
            &["SET", "a", "1"],
            &["EXEC"],
            &["LPUSH", "a", "wrong type"],
            &["MULTI"],
            &["SET", "half", "1"],
        ];
        for command in commands {
            replay.run(&encode_command(command)).expect("it runs");
        }
        replay.restart();
        replay.run(&encode_command(&["SET", "b", "0"])).expect("it runs");
        local.server.conditions.set(Condition::LOADING, false);
        local.server.conditions.set(Condition::PAUSE_ALL, false);
        local.check("KEYS * => [\"b\"]\nSELECT 1 => +OK\nDBSIZE => :2\nGET a => \"1\"");
        local.check("EXISTS gone => :0\nDBSIZE => :1\nEXISTS half => :0");
    }

    /// The limits may have been lowered after the AOF was written, or not have applied to its
    /// writer.
    #[test]
    fn replay_ignores_client_request_limits() {
        let settings = Settings {
            proto_max_bulk_len: 1 << 20,
            proto_max_multibulk_len: 1024,
            client_query_buffer_limit: 1 << 20,
            ..Settings::default()
        };
        let mut local = Local::with_settings(settings);
        let large = "x".repeat(3 << 20);
        let many = vec!["member"; 2000];
        let commands = [&["SET", "large", &large][..], &[&["SADD", "many"], &*many].concat()];
        let mut worker = Worker::new(1, Arc::clone(&local.server), Rng::from_seed(1));
        let shared = Arc::new(ClientShared::new(7, Origin::here(), Millis(1)));
        let mut link = Session::of_primary(Client::new(shared, true));
        for command in commands {
            let command = encode_command(command);
            Replay::new(0, Arc::clone(&local.server)).run(&command).expect("it runs");
            local.check("UNLINK large many => :1");
            link.feed(&command);
            assert_eq!(link.run(&mut worker), Progress::NeedsInput);
            local.check("UNLINK large many => :1");
        }
        let grown = [&["MULTI"][..], &["APPEND", "s", &large], &["APPEND", "s", &large], &["EXEC"]];
        grown.iter().for_each(|command| link.feed(&encode_command(command)));
        assert_eq!(link.run(&mut worker), Progress::NeedsInput);
        local.check(&format!("STRLEN s => :{}", 6 << 20));
    }

    /// The keys `b`, `c` and `a` are in the slots 3300, 7365 and 15495.
    #[test]
    fn trimslots_deletes_the_keys_of_its_ranges() {
        let mut local = Local::default();
        local.check("MSET a 1 b 1 {b}2 1 c 1 => +OK");
        local.check("TRIMSLOTS RANGES 1 0 9999 => -ERR This instance has cluster support disabled");
        let server = Arc::clone(&local.server);
        let trim = |ranges: &str| {
            let command: Vec<&str> = ["TRIMSLOTS"].into_iter().chain(ranges.split(' ')).collect();
            Replay::new(0, Arc::clone(&server)).run(&encode_command(&command))
        };
        for malformed in [
            "SLOTS 1 0 16383",
            "RANGES 0 0 16383",
            "RANGES 2 0 16383",
            "RANGES 1 0 16384",
            "RANGES 2 0 16383 2 1",
        ] {
            assert_matches!(trim(malformed), Err(ReplayError::Foreign(_)), "{malformed}");
        }
        local.check("DBSIZE => :4");
        trim("RANGES 2 7366 15495 3300 7364").expect("it runs");
        local.check("KEYS * => [\"c\"]");
    }

    #[test]
    fn commands_are_known_by_their_full_names() {
        assert!(Replay::has_command(b"set", Some(b"key")));
        assert!(Replay::has_command(b"XGROUP", Some(b"create")));
        assert!(!Replay::has_command(b"XGROUP", Some(b"nonsense")));
        assert!(!Replay::has_command(b"nonsense", None));
    }
}
