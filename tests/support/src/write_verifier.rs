//! Recorded random writes, for checking after a crash that every acknowledged write survived.
//!
//! Each writer has its own database and sends commands generated from a seed. Afterwards a twin, a
//! server that never crashes, replays them: first all acknowledged commands, then the
//! unacknowledged ones one at a time, until both datasets are equal. Commands whose effect depends
//! on randomness or the clock are left out.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use fastrand::Rng;

use crate::contents::{Contents, contents_without, differences};
use crate::script::{Generator, How, Step};
use crate::{Client, TestServer, encode, grammar, until};

/// The maximum number of commands in flight.
const PIPELINE_MAX: usize = 20;

/// Commands that depend on randomness, the clock or other databases. XSETID is also left out: it
/// can overflow a stream's entry count, which no command can recreate.
const LEFT_OUT: &[&str] =
    &["FLUSHALL", "MOVE", "SELECT", "SPOP", "SWAPDB", "XAUTOCLAIM", "XCLAIM", "XSETID"];

/// Stream fields that may differ on a node that was loaded from commands.
const IGNORED_FIELDS: [&str; 4] = ["entries-read", "lag", "radix-tree-keys", "radix-tree-nodes"];

/// The commands that one connection has sent, and how many were acknowledged.
#[derive(Default)]
pub struct Sent {
    commands: Vec<Vec<u8>>,
    pub acknowledged: usize,
}

/// The command generator and the twin server.
pub struct WriteVerifier {
    generator: Generator,
    twin: TestServer,
}

impl WriteVerifier {
    /// Reads the command grammars from the reference server.
    ///
    /// # Panics
    /// If a server does not start.
    #[must_use]
    #[track_caller]
    pub fn with_grammars_of(reference: &TestServer) -> WriteVerifier {
        let grammars = grammar::all(&mut reference.client());
        let twin = TestServer::start(&["--enable-debug-command", "yes"]);
        WriteVerifier { generator: Generator::new(&grammars, |_| true), twin }
    }

    /// Runs writers, each in its own database, and returns what each has sent. `end` is called
    /// after the first reply and must stop the server.
    ///
    /// # Panics
    /// If no write is answered.
    pub fn write_until(
        &self,
        port: u16,
        writers: u8,
        rng: &mut Rng,
        end: impl FnOnce(&mut Rng),
    ) -> Vec<Sent> {
        let answers = AtomicU64::new(0);
        std::thread::scope(|scope| {
            let writers: Vec<_> = (0..writers)
                .map(|db| {
                    let mut rng = rng.fork();
                    let answers = &answers;
                    scope.spawn(move || self.write(port, db, &mut rng, answers))
                })
                .collect();
            let is_answered = || answers.load(Ordering::Relaxed) > 0;
            let begun = until(Duration::from_secs(120), is_answered);
            end(rng);
            assert!(begun, "no write was acknowledged");
            writers.into_iter().map(|writer| writer.join().expect("a writer")).collect()
        })
    }

    /// Writes to database `db` until the connection ends, and counts the replies in `answers`.
    fn write(&self, port: u16, db: u8, rng: &mut Rng, answers: &AtomicU64) -> Sent {
        let mut sent = Sent::default();
        let Ok(mut client) = Client::try_connect(port) else { return sent };
        if !client.try_call(&["SELECT", &db.to_string()]).is_ok_and(|reply| reply.is_ok()) {
            return sent;
        }
        loop {
            let script = self.generator.script(rng.u64(..));
            let mut commands = script.iter().filter(|step| is_deterministic(step)).peekable();
            while commands.peek().is_some() {
                let count = rng.usize(1..=PIPELINE_MAX);
                let next: Vec<Vec<u8>> =
                    commands.by_ref().take(count).map(|step| encode(&step.args)).collect();
                let bytes = next.concat();
                let count = next.len();
                sent.commands.extend(next);
                if client.send(&bytes).is_err() {
                    return sent;
                }
                for _ in 0..count {
                    if client.read().is_err() {
                        return sent;
                    }
                    sent.acknowledged += 1;
                    answers.fetch_add(1, Ordering::Relaxed);
                }
            }
        }
    }

    /// Replays on the twin the acknowledged commands, and as many further ones as `subject` has
    /// executed.
    ///
    /// # Errors
    /// If no prefix matches. The text lists the differences after the acknowledged commands and
    /// after all commands.
    pub fn verify(&self, subject: &mut Client, db: u8, sent: &Sent) -> Result<(), String> {
        let found = everything(subject, db);
        let (mut writer, mut reader) = (self.twin.client(), self.twin.client());
        writer.run(&format!("SELECT {db}"));
        let (answered, more) = sent.commands.split_at(sent.acknowledged);
        for command in answered.chunks(PIPELINE_MAX) {
            run_all(&mut writer, command);
        }
        let first = differences(&everything(&mut reader, db), &found);
        let mut last = first.clone();
        for command in more {
            if last.is_empty() {
                return Ok(());
            }
            run_all(&mut writer, std::slice::from_ref(command));
            last = differences(&everything(&mut reader, db), &found);
        }
        if last.is_empty() {
            return Ok(());
        }
        let count = answered.len();
        let more = more.len();
        Err(format!("db {db}, {count} answered: {first:#?}\nand {more} more: {last:#?}"))
    }
}

fn run_all(client: &mut Client, commands: &[Vec<u8>]) {
    client.send(&commands.concat()).expect("the twin reads");
    for _ in commands {
        client.read().expect("the twin answers");
    }
}

/// The contents of a database without exact expiry times, which depend on when a key was written.
fn everything(client: &mut Client, db: u8) -> Contents {
    let timeless = |text: String| match text.split_once(" until ") {
        Some((value, rest)) if !rest.starts_with("(integer) -1,") => {
            let rest = rest.split_once(',').map_or(rest, |(_, rest)| rest);
            format!("{value} until some time,{rest}")
        }
        _ => text,
    };
    let found = contents_without(&IGNORED_FIELDS, db..db + 1, client);
    found.into_iter().map(|(key, text)| (key, timeless(text))).collect()
}

/// Whether a step is deterministic.
fn is_deterministic(step: &Step) -> bool {
    let has = |arg: &[u8]| step.args.iter().any(|own| own.eq_ignore_ascii_case(arg));
    let name = step.args[0].to_ascii_uppercase();
    let is_left_out = LEFT_OUT.iter().any(|known| known.as_bytes() == name);
    let leaves = name == b"COPY" && has(b"DB");
    !is_left_out && !leaves && !has(b"~") && step.how != How::UntilExpired && !step.is_lex_range()
}
