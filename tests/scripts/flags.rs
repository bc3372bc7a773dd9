//! A script's own flags decide whether it waits, is refused or is redirected. Each test runs on
//! redis-server, too, which shows that the expectations are its behaviour.

use support::formation::{Role, form};
use support::{Client, Kind, TestCluster, TestServer, Value, encode, eventually, start_oracle};

const BODY: &str = "return 'ran'";

/// What a script declares: nothing, or these flags.
const DECLARATIONS: [Option<&str>; 5] =
    [None, Some(""), Some("allow-oom"), Some("no-writes"), Some("no-writes,allow-stale")];

/// One way to run one script.
#[derive(Debug)]
struct Call {
    args: Vec<String>,
    flags: Option<&'static str>,
}

impl Call {
    fn has(&self, flag: &str) -> bool {
        self.flags.is_some_and(|flags| flags.contains(flag))
    }

    fn declares_writes(&self) -> bool {
        self.flags.is_some() && !self.has("no-writes")
    }

    fn is_read_only_command(&self) -> bool {
        self.args[0].ends_with("_RO")
    }

    /// The outcome on a healthy primary.
    fn usual_outcome(&self) -> &'static str {
        if self.declares_writes() && self.is_read_only_command() { "ERR" } else { "ran" }
    }
}

/// Loads the functions on the primary and the scripts on `node`. Returns every way to call them.
fn calls(primary: &TestServer, node: &TestServer) -> Vec<Call> {
    let mut calls = Vec::new();
    for (index, flags) in DECLARATIONS.into_iter().enumerate() {
        let header = flags.map(|flags| format!("#!lua flags={flags}\n")).unwrap_or_default();
        let text = header + BODY;
        let sha = node.client().call(&["SCRIPT", "LOAD", &text]).text();
        let mut ways = vec![("EVAL", text), ("EVALSHA", sha)];
        if let Some(flags) = flags {
            let names = flags.split_terminator(',').map(|flag| format!("'{flag}',"));
            let code = format!(
                "#!lua name=lib{index}\nredis.register_function{{function_name = 'f{index}',
                 flags = {{{}}}, callback = function() {BODY} end}}",
                names.collect::<String>()
            );
            assert!(!primary.client().call(&["FUNCTION", "LOAD", &code]).is_error());
            ways.push(("FCALL", format!("F{index}")));
        }
        for ((command, script), suffix) in ways.iter().flat_map(|way| [(way, ""), (way, "_RO")]) {
            let args = [&format!("{command}{suffix}"), script, "1", "key"].map(str::to_owned);
            calls.push(Call { args: args.to_vec(), flags });
        }
    }
    calls
}

fn kinds() -> Vec<Kind> {
    [Kind::Redpoll].into_iter().chain(start_oracle(&[]).map(|_| Kind::Redis)).collect()
}

/// The script's result, or the code of the error.
fn outcome(reply: &Value) -> String {
    match reply {
        Value::Array(replies) => outcome(&replies[0]),
        _ => reply.text().split(' ').next().unwrap_or_default().to_owned(),
    }
}

/// Checks each call by itself and in a transaction. `refusal` gives the code of an expected error.
fn check(client: &mut Client, calls: &[Call], refusal: impl Fn(&Call) -> Option<&'static str>) {
    for call in calls {
        let expected = refusal(call).unwrap_or(call.usual_outcome());
        assert_eq!(outcome(&client.call(&call.args)), expected, "{call:?}");
        assert!(client.run("MULTI").is_ok());
        let queued = client.call(&call.args);
        let executed = client.run("EXEC");
        if call.flags.is_some() && refusal(call).is_some() {
            assert_eq!([outcome(&queued), outcome(&executed)], [expected, "EXECABORT"], "{call:?}");
        } else {
            assert_eq!(outcome(&executed), expected, "{call:?} in a transaction");
        }
    }
}

fn pair(kind: Kind) -> (TestServer, TestServer) {
    let start = || TestServer::start_kind(kind, &["--repl-diskless-sync-delay", "0"]);
    let (primary, replica) = (start(), start());
    assert!(replica.client().run(&format!("REPLICAOF 127.0.0.1 {}", primary.port())).is_ok());
    wait_for_replica(&primary);
    (primary, replica)
}

fn wait_for_replica(primary: &TestServer) {
    let mut client = primary.client();
    eventually("the replica has everything", || {
        client.run("SET key value").is_ok() && client.run("WAIT 1 100") == Value::Int(1)
    });
}

#[test]
fn state_of_the_node_refuses_scripts_by_their_flags() {
    for kind in kinds() {
        let (mut primary, replica) = pair(kind);
        let calls = calls(&primary, &replica);
        wait_for_replica(&primary);
        let client = &mut replica.client();
        let read_only = |call: &Call| call.declares_writes().then_some("READONLY");
        check(client, &calls, read_only);

        assert!(client.run("CONFIG SET replica-serve-stale-data no").is_ok());
        primary.kill();
        eventually("the replica is stale", || client.run("GET key").is_error_of("MASTERDOWN"));
        let stale = |call: &Call| (!call.has("allow-stale")).then_some("MASTERDOWN");
        check(client, &calls, |call| read_only(call).or(stale(call)));

        assert!(client.run("REPLICAOF NO ONE").is_ok());
        assert!(client.run("CONFIG SET min-replicas-to-write 1").is_ok());
        eventually("writes are refused", || client.run("DEL key").is_error_of("NOREPLICAS"));
        check(client, &calls, |call| call.declares_writes().then_some("NOREPLICAS"));
    }
}

#[test]
fn cluster_replica_redirects_scripts_that_declare_writes() {
    for kind in kinds() {
        let cluster = TestCluster::unjoined(&[kind; 2]);
        let [primary, replica] = &cluster.nodes[..] else { panic!("two nodes") };
        form(&cluster.nodes, &[Role::Primary(0, 16383), Role::ReplicaOf(0)]);
        cluster.wait_until_up();
        wait_for_replica(primary);
        let calls = calls(primary, replica);
        wait_for_replica(primary);
        let client = &mut replica.client();
        assert!(client.run("READONLY").is_ok());
        check(client, &calls, |call| call.declares_writes().then_some("MOVED"));
    }
}

/// Commands that pause writes while the replica lags, and those that end the pause.
const PAUSES: [(&str, &str); 3] = [
    ("CLIENT PAUSE 3600000 WRITE", "CLIENT UNPAUSE"),
    ("FAILOVER", "FAILOVER ABORT"),
    ("SHUTDOWN", "SHUTDOWN ABORT"),
];

fn blocked_clients(admin: &mut Client) -> usize {
    let info = admin.run("INFO clients").text();
    let count = info.lines().find_map(|line| line.strip_prefix("blocked_clients:")?.parse().ok());
    count.expect("INFO has the field")
}

/// Opens two connections per call: one with the call queued in MULTI, and a plain one. Returns each
/// with the request that runs the call.
fn prepare<'a>(node: &TestServer, calls: &'a [Call]) -> Vec<(&'a Call, Client, Vec<u8>)> {
    let mut prepared = Vec::new();
    for call in calls {
        let mut client = node.client();
        assert!(client.run("MULTI").is_ok());
        assert_eq!(client.call(&call.args).text(), "QUEUED");
        prepared.push((call, client, encode(&["EXEC"])));
        prepared.push((call, node.client(), encode(&call.args)));
    }
    prepared
}

#[test]
fn pauses_of_writes_hold_only_scripts_that_may_write() {
    for kind in kinds() {
        let (primary, replica) = pair(kind);
        let calls = calls(&primary, &primary);
        let mut admin = primary.client();
        assert!(admin.run("CONFIG SET shutdown-timeout 3600 repl-timeout 3600").is_ok());
        replica.pause();
        assert!(admin.run("SET key lagging").is_ok());
        for (pause, end) in PAUSES {
            let prepared = prepare(&primary, &calls);
            let mut pauser = primary.client();
            // SHUTDOWN is answered only when it is aborted.
            let is_shutdown = pause == "SHUTDOWN";
            pauser.send(format!("{pause}\r\n").as_bytes()).expect("the node reads");
            assert!(is_shutdown || pauser.read().expect("a reply").is_ok());
            eventually("the pause begins", || {
                !is_shutdown || admin.run("INFO server").text().contains("shutdown_in_milliseconds")
            });
            let before = blocked_clients(&mut admin);
            let mut waiting = Vec::new();
            for (call, mut client, request) in prepared {
                client.send(&request).expect("the node reads");
                if call.declares_writes() || (call.flags.is_none() && !call.is_read_only_command())
                {
                    waiting.push((call, client));
                } else {
                    let reply = client.read().unwrap_or_else(|_| panic!("{pause} holds {call:?}"));
                    assert_eq!(outcome(&reply), "ran", "{pause}: {call:?}");
                }
            }
            eventually("the others wait", || blocked_clients(&mut admin) == before + waiting.len());
            assert!(admin.run(end).is_ok(), "{end}");
            for (call, mut client) in waiting {
                let reply = client.read().expect("a reply");
                assert_eq!(outcome(&reply), call.usual_outcome(), "{pause}: {call:?}");
            }
        }
        replica.resume();
    }
}
