//! The nodes under test: a primary with an AOF, its replica, and a target for MIGRATE.

use support::formation::add_replica;
use support::{
    Client, Contents, DEFAULT_TIMEOUT, TestServer, Value, call_pipelined, contents_without,
    differences, eventually, until,
};

use crate::combinations::case::Case;
use crate::combinations::context::{LIBRARY, borrowed};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mode {
    Standalone,
    Cluster,
}

const SETTINGS: &str = "--enable-debug-command yes --worker-threads 2 --databases 4 \
    --repl-diskless-sync-delay 0 --repl-backlog-size 64mb --notify-keyspace-events KEA \
    --proto-max-bulk-len 4mb --busy-reply-threshold 0 --script-memory-max 64mb \
    --cluster-node-timeout 120000 --appendfsync no";
const LOG_LINES_SHOWN: usize = 15;

pub struct Nodes {
    pub mode: Mode,
    pub primary: TestServer,
    replica: TestServer,
    pub target: TestServer,
    /// The connection that runs the cases.
    pub client: Client,
}

#[track_caller]
fn expect_ok(client: &mut Client, line: &str) {
    let reply = client.run(line);
    assert!(reply.is_ok(), "{line}: {reply}");
}

fn info(client: &mut Client, field: &str) -> String {
    let text = client.run("INFO replication stats persistence").text();
    let value = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    value.unwrap_or_default().to_owned()
}

impl Nodes {
    pub fn start(mode: Mode) -> Nodes {
        let mut settings: Vec<&str> = SETTINGS.split_whitespace().collect();
        settings.extend(["--client-output-buffer-limit", "normal 32mb 0 0"]);
        settings.extend(["--cluster-enabled", if mode == Mode::Cluster { "yes" } else { "no" }]);
        let replica = TestServer::start(&settings);
        let primary = TestServer::start(&[&settings[..], &["--appendonly", "yes"]].concat());
        let mut client = primary.client();
        let mut of_replica = replica.client();
        if mode == Mode::Cluster {
            expect_ok(&mut client, "CLUSTER ADDSLOTSRANGE 0 16383");
            add_replica(&replica, &primary);
            support::wait_until_up(&[&primary, &replica]);
        } else {
            expect_ok(&mut of_replica, &format!("REPLICAOF 127.0.0.1 {}", primary.port()));
        }
        eventually("the replica is online", || info(&mut of_replica, "master_link_status") == "up");
        expect_ok(&mut client, "DEBUG SET-ACTIVE-EXPIRE 0");
        let target =
            TestServer::start(&["--maxmemory", "64mb", "--maxmemory-policy", "allkeys-lru"]);
        Nodes { mode, primary, replica, target, client }
    }

    /// The DUMP payload of a string.
    pub fn dump_of(&self, value: &[u8]) -> Vec<u8> {
        let requests = [vec![&b"SET"[..], b"dumped", value], vec![b"DUMP", b"dumped"]];
        match call_pipelined(&mut self.target.client(), &requests).remove(1) {
            Value::Bulk(payload) => payload,
            other => panic!("no payload: {other}"),
        }
    }

    /// Puts the keys of the cases into their states.
    pub fn prepare(&mut self, cases: &[Case]) {
        let client = &mut self.client;
        if client.run("FUNCTION LIST LIBRARYNAME combinations").items().is_empty() {
            assert_eq!(client.call(&["FUNCTION", "LOAD", LIBRARY]).text(), "combinations");
        }
        for case in cases {
            for reply in call_pipelined(client, &borrowed(&case.preparation)) {
                assert!(!reply.is_error(), "{case}: {reply}");
            }
        }
        if cases.iter().any(|case| !case.preparation.is_empty()) {
            // When this key has expired, so have all earlier keys with a TTL of one millisecond.
            expect_ok(client, "SET clock 1 PX 1");
            let began = std::time::Instant::now();
            while client.run("EXISTS clock").int() == 1 {
                assert!(began.elapsed() < DEFAULT_TIMEOUT, "keys do not expire");
            }
        }
    }

    /// The node closed the test's connection: only the output limit is a valid reason.
    pub fn expect_client_over_output_limit(&self) {
        let mut client = self.primary.client();
        assert_eq!(info(&mut client, "client_output_buffer_limit_disconnections"), "1");
        expect_ok(&mut client, "CONFIG RESETSTAT");
    }

    /// Asserts that the replica and the reloaded AOF have the primary's data, then deletes it.
    pub fn compare_and_flush(&mut self) {
        let mut replica = self.replica.client();
        self.wait_for_equal_data(&mut replica, "the replica");
        eventually("the AOF is reloaded", || self.client.run("DEBUG LOADAOF").is_ok());
        self.wait_for_equal_data(&mut replica, "the reloaded AOF");
        let syncs = info(&mut self.client, "sync_full");
        assert!(syncs == "0" || syncs == "1", "the replica needed another full sync");
        expect_ok(&mut self.client, "FLUSHALL");
        // Rewrite the AOF, so that the next reload reads only the next cases. BGREWRITEAOF may fail
        // because a case has started a rewrite, which serves as well.
        self.client.run("BGREWRITEAOF");
        eventually("the rewrite ends", || {
            let fields = ["aof_rewrite_in_progress", "aof_rewrite_scheduled"];
            fields.iter().all(|field| info(&mut self.client, field) == "0")
        });
    }

    /// Waits until the replica has the primary's data. A comparison that fails is repeated, because
    /// a short-lived key may expire between the two reads.
    fn wait_for_equal_data(&mut self, replica: &mut Client, what: &str) {
        let databases = if self.mode == Mode::Cluster { 0..1 } else { 0..4 };
        if self.mode == Mode::Cluster {
            expect_ok(replica, "READONLY");
        }
        let client = &mut self.client;
        let mut found = Vec::new();
        let read =
            |client: &mut Client| -> Contents { contents_without(&[], databases.clone(), client) };
        let is_equal = until(DEFAULT_TIMEOUT, || {
            let of_primary = read(client);
            expect_ok(client, "SELECT 0");
            // A read may have deleted expired data, which the replica must apply, too.
            let offset = info(client, "master_repl_offset").parse::<u64>().expect("an offset");
            eventually("the replica catches up", || {
                info(replica, "slave_repl_offset").parse::<u64>().is_ok_and(|own| own >= offset)
            });
            found = differences(&of_primary, &read(replica));
            found.is_empty()
        });
        found.iter_mut().for_each(|text| *text = text.chars().take(600).collect());
        assert!(is_equal, "{what} differs:\n{}", found.join("\n"));
    }

    /// Ends the nodes, which may hang, and returns the ends of their logs.
    pub fn kill(&mut self) -> String {
        let tail = |node: &mut TestServer| {
            node.kill();
            let log = node.log();
            let lines: Vec<&str> = log.lines().collect();
            lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n")
        };
        format!(
            "--- primary\n{}\n--- replica\n{}",
            tail(&mut self.primary),
            tail(&mut self.replica)
        )
    }
}
