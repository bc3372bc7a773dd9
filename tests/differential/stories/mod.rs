//! Multi-connection scenarios, run on both servers. Each connection must receive the same replies
//! in the same order.
//!
//! A line is `name: COMMAND` to send on the named connection, `name:` to read from it,
//! `name: close`, `sleep SECONDS`, or `outlive KEY` to wait for a key's expiry time. `$name` is the
//! id of a connection. The scenario continues after a short time if a command blocks. The prefix
//! `[7.0]` or `[8.8]` limits a line to one oracle.
//!
//! Each scenario also runs through a replica's gateway, without the lines that it does not offer.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use support::{Client, DEFAULT_TIMEOUT, Oracle, Value, encode, eventually, until};

use crate::differential::gateway::{self, Endpoint, Filter};
use crate::differential::pair::Pair;

const SCENARIOS: &[(&str, &str)] = &[
    ("transactions", include_str!("transactions.txt")),
    ("messages", include_str!("messages.txt")),
    ("monitor", include_str!("monitor.txt")),
    ("waiting", include_str!("waiting.txt")),
    ("shards", include_str!("shards.txt")),
    ("clients", include_str!("clients.txt")),
];

/// A command that has no reply this long after the server has read it counts as blocked.
const REPLY_TIMEOUT: Duration = Duration::from_millis(300);

#[test]
fn scenarios_have_equal_replies() {
    support::run_alone();
    // Scenarios mostly wait, so they run concurrently, each on its own servers.
    let failures: Vec<String> = thread::scope(|scope| {
        let mut all = Vec::new();
        for start in [Pair::start_with, gateway::on_replica] {
            for story in SCENARIOS {
                all.push(scope.spawn(move || failure(&start(Oracle::newest())?, *story)));
            }
        }
        all.into_iter().filter_map(|one| one.join().expect("a story ends")).collect()
    });
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Each connection's first difference in a scenario.
fn failure(pair: &Pair, (name, story): (&str, &str)) -> Option<String> {
    let [reference, subject] = pair.endpoints();
    let mut lines: Vec<&str> = story.lines().filter_map(|line| pair.oracle.select(line)).collect();
    let mut filters = BTreeMap::<&str, Filter>::new();
    lines.retain(|line| match line.split_once(':').filter(|_| subject.is_restricted) {
        Some((name, command)) => filters.entry(name).or_default().offers(&split_args(command)),
        None => true,
    });
    let way = if subject.is_restricted { " through a gateway" } else { "" };
    let story = &lines.join("\n");
    let (reference, subject) = thread::scope(|scope| {
        let reference = scope.spawn(|| Stage::play(&reference, story));
        let subject = Stage::play(&subject, story);
        (reference.join().expect("a story ends"), subject)
    });
    difference(pair.oracle, &reference, &subject).map(|found| format!("{name}{way}: {found}"))
}

/// The replies that each connection received, each with the current scenario line.
type Transcript = BTreeMap<String, Vec<(String, String)>>;

fn difference(oracle: Oracle, reference: &Transcript, subject: &Transcript) -> Option<String> {
    let (none, mut report) = (Vec::new(), String::new());
    for (name, theirs) in reference {
        let mine = subject.get(name).unwrap_or(&none);
        for at in 0..theirs.len().max(mine.len()) {
            let (a, b) = (theirs.get(at), mine.get(at));
            let [expected, found] =
                [a, b].map(|it| it.map(|(_, what)| oracle.comparable(what.clone())));
            if expected != found {
                report += &format!("{name} was told\n  reference {a:?}\n  redpoll   {b:?}\n");
                break;
            }
        }
    }
    (!report.is_empty()).then_some(report)
}

/// Connections to every worker of a server.
struct Barrier(Vec<Client>);

impl Barrier {
    fn new(port: u16) -> Barrier {
        let mut clients = vec![Client::connect(port)];
        let info = clients[0].run("INFO server").text();
        let workers = info.lines().find_map(|line| line.strip_prefix("worker_threads:"));
        let workers: usize = workers.map_or(1, |count| count.parse().expect("a number"));
        // A connection goes to the worker with the fewest, and a closed one may still count.
        clients.resize_with(if workers == 1 { 1 } else { 2 * workers }, || Client::connect(port));
        Barrier(clients)
    }

    /// Waits until the server has handled all input so far. A worker needs one turn to run a
    /// request, one to read the mail that this causes, and one to write.
    fn wait(&mut self) {
        for _ in 0..3 {
            for client in &mut self.0 {
                // MONITOR does not show an unknown command.
                client.send(b"BARRIER\r\n").expect("the server reads");
            }
            for client in &mut self.0 {
                client.read().expect("a reply");
            }
        }
    }
}

/// Waits until all input has passed from the clients' node to the primary, and its effects back.
fn settle(barriers: &mut [Barrier]) {
    barriers[1..].iter_mut().for_each(Barrier::wait);
    barriers.iter_mut().for_each(Barrier::wait);
}

/// Whether a command never blocks in a scenario, but may wait for a thread that is not a worker.
fn is_administrative(command: &str) -> bool {
    ["CONFIG ", "CLIENT ", "FLUSHALL"].iter().any(|name| command.starts_with(*name))
        && !command.starts_with("CLIENT REPLY")
}

/// Waits until the server's clock has passed a key's expiry time, without deleting the key.
fn outlive(server: &Endpoint, key: &str) {
    let mut client = server.client();
    let expiry = client.call(&["PEXPIRETIME", key]).int();
    eventually("the key has expired", || {
        let time = client.run("TIME").items();
        let [seconds, micros] = [0, 1].map(|at| time[at].text().parse::<i64>().expect("a number"));
        seconds * 1000 + micros / 1000 > expiry
    });
}

struct Stage<'a> {
    server: &'a Endpoint,
    /// One for each node.
    barriers: Vec<Barrier>,
    clients: BTreeMap<String, (Client, i64)>,
    transcript: Transcript,
}

impl Stage<'_> {
    fn play(server: &Endpoint, story: &str) -> Transcript {
        let (clients, reported) = (BTreeMap::new(), Transcript::new());
        let barriers = server.nodes.iter().copied().map(Barrier::new).collect();
        let mut stage = Stage { server, barriers, clients, transcript: reported };
        let lines = story.lines().map(str::trim);
        for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            match (line.strip_prefix("sleep "), line.split_once(':')) {
                (Some(seconds), _) => {
                    let seconds = seconds.parse().expect("a number of seconds");
                    until(Duration::from_secs_f64(seconds), || false);
                }
                (None, Some((name, command))) => stage.act(name, command.trim(), line),
                (None, None) => outlive(server, line.strip_prefix("outlive ").expect(line)),
            }
            settle(&mut stage.barriers);
            stage.listen(line, Duration::from_millis(1));
        }
        stage.listen("the end", REPLY_TIMEOUT);
        stage.transcript
    }

    fn act(&mut self, name: &str, command: &str, line: &str) {
        if command == "close" {
            self.clients.remove(name);
            return;
        }
        if !self.clients.contains_key(name) {
            let mut client = self.server.client();
            let id = client.run("CLIENT ID").int();
            self.clients.insert(name.to_string(), (client, id));
        }
        let args: Vec<String> =
            split_args(command).into_iter().map(|arg| self.named(arg)).collect();
        let (client, _) = self.clients.get_mut(name).expect("it was just connected");
        if self.server.is_for_nodes(&args) {
            let reply = self.server.call(client, &args).expect("a reply").to_string();
            self.transcript.entry("the operator".into()).or_default().push((line.into(), reply));
            return;
        }
        if !args.is_empty() && client.send(&encode(&args)).is_err() {
            return;
        }
        settle(&mut self.barriers);
        let limit = if is_administrative(command) { DEFAULT_TIMEOUT } else { REPLY_TIMEOUT };
        client.set_read_limit(limit);
        if let Some(what) = read(client) {
            self.transcript.entry(name.to_string()).or_default().push((line.to_string(), what));
        }
    }

    /// Replaces an argument `$name` by the ID of that connection.
    fn named(&self, arg: String) -> String {
        let named = arg.strip_prefix('$').and_then(|name| self.clients.get(name));
        named.map_or(arg.clone(), |(_, id)| id.to_string())
    }

    /// Reads the pending replies of all connections.
    fn listen(&mut self, line: &str, limit: Duration) {
        for (name, (client, _)) in &mut self.clients {
            client.set_read_limit(limit);
            while let Some(what) = read(client) {
                let reported = self.transcript.entry(name.clone()).or_default();
                let closed = what == CLOSED;
                if !closed || reported.last().is_none_or(|(_, last)| last != CLOSED) {
                    reported.push((line.to_string(), what));
                }
                if closed {
                    break;
                }
            }
        }
    }
}

const CLOSED: &str = "closed";

/// The next reply or message, with server-specific parts masked.
fn read(client: &mut Client) -> Option<String> {
    let value = match client.read() {
        Ok(value) => value,
        Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => return None,
        Err(_) => return Some(CLOSED.into()),
    };
    if matches!(&value, Value::Map(_)) && value.field("server").is_some() {
        return Some("what HELLO says".into());
    }
    let text = value.to_string();
    // Remove the time and the client's address from a MONITOR line.
    let seen = text.split_once(" [").filter(|(time, _)| time.starts_with("+1"));
    Some(match seen.and_then(|(_, rest)| rest.split_once("] ")) {
        Some((place, command)) => {
            format!("seen in {}: {command}", place.split(' ').next().unwrap_or_default())
        }
        None => text,
    })
}

/// Splits a line at spaces, except inside quotes.
fn split_args(line: &str) -> Vec<String> {
    let (mut args, mut quoted, mut arg) = (Vec::new(), false, None::<String>);
    for c in line.chars() {
        match c {
            '"' => {
                quoted = !quoted;
                arg.get_or_insert_default();
            }
            ' ' if !quoted => args.extend(arg.take()),
            other => arg.get_or_insert_default().push(other),
        }
    }
    args.extend(arg);
    args
}
