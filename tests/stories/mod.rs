//! Multi-connection scenarios that run on redis-server and on redpoll. Both must reply the same.
//!
//! A line is a connection's name and its command: `ann: GET k`. `ann?` reads the messages that have
//! arrived since, `ann!` checks whether the connection was closed, and `$ann` stands for its id. A
//! connection opens at its first line and speaks RESP2 unless it sends HELLO 3. The prefix `[7.0]`
//! or `[8.8]` limits a line to one oracle.

mod caching;
mod invalidation_order;
mod users;

use std::collections::BTreeMap;

use support::{Client, Oracle, TestServer, Value};

/// Runs the scenarios on a new pair of servers with these directives, and compares the replies.
fn compare(directives: &[&str], stories: &[&str]) {
    compare_with(Oracle::newest(), directives, stories);
}

fn compare_with(oracle: Oracle, directives: &[&str], stories: &[&str]) {
    let Some(reference) = oracle.start(directives) else { return };
    let subject = TestServer::start(directives);
    for story in stories {
        let [ours, theirs] =
            [&subject, &reference].map(|server| run_scenario(oracle, server, story));
        assert_eq!(ours.len(), theirs.len());
        let differ: Vec<String> = ours
            .iter()
            .zip(&theirs)
            .filter(|(ours, theirs)| ours != theirs)
            .map(|(ours, theirs)| format!("redpoll: {ours}\n  redis: {theirs}"))
            .collect();
        assert!(differ.is_empty(), "{story}\n{}", differ.join("\n"));
    }
}

/// Runs a scenario and returns what the connections read, line by line.
fn run_scenario(oracle: Oracle, server: &TestServer, story: &str) -> Vec<String> {
    let mut people: BTreeMap<&str, (i64, Client)> = BTreeMap::new();
    let mut reported = Vec::new();
    let lines = story.lines().map(str::trim).filter(|line| !line.is_empty());
    for line in lines.filter_map(|line| oracle.select(line)) {
        let end = line.find([':', '?', '!']).expect("a name and what happens");
        let (name, what) = (&line[..end], &line[end..]);
        if !people.contains_key(name) {
            let mut client = server.client();
            // An unauthenticated client cannot get its id, and no scenario needs it.
            let id = client.run("CLIENT ID");
            let id = if id.is_error() { 0 } else { id.int() };
            people.insert(name, (id, client));
        }
        let mut sent = what[1..].trim().to_owned();
        for (name, (id, _)) in &people {
            sent = sent.replace(&format!("${name}"), &id.to_string());
        }
        let (_, client) = people.get_mut(name).expect("it has begun");
        let read = match &what[..1] {
            ":" => client.run(&sent).to_string(),
            "?" => pending(client),
            _ => format!("closed {}", client.is_closed_after_draining()),
        };
        reported.push(format!("{line} => {}", oracle.comparable(without_ids(read, &people))));
    }
    reported
}

/// Masks client ids and HELLO replies, which differ between servers.
fn without_ids(read: String, people: &BTreeMap<&str, (i64, Client)>) -> String {
    if read.contains("\"proto\"") {
        return "greeted".to_owned();
    }
    let mut read = read;
    for (name, (id, _)) in people {
        for before in ["redirect\": (integer)", "redirect\", (integer)", "broken\", (integer)"] {
            for after in [",", "]"] {
                let (with, without) =
                    (format!("{before} {id}{after}"), format!("{before} ${name}"));
                read = read.replace(&with, &without);
            }
        }
    }
    read
}

/// The messages that arrive before the reply to a PING.
fn pending(client: &mut Client) -> String {
    client.send(b"*1\r\n$4\r\nPING\r\n").expect("it is connected");
    let mut read = Vec::new();
    loop {
        let value = client.read().expect("an answer to PING at last");
        let is_pong = match &value {
            Value::Simple(text) => text == b"PONG",
            Value::Array(parts) => parts.first() == Some(&Value::Bulk(b"pong".to_vec())),
            _ => false,
        };
        if is_pong {
            return read.join(", ");
        }
        read.push(value.to_string());
    }
}
