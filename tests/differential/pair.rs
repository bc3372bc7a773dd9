//! Two servers that are given the same scripts: the reference and the one under test.

use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};

use support::{Kind, Oracle, TestCluster, TestServer};

use crate::differential::coverage::Coverage;
use crate::differential::gateway::{Cluster, Endpoint, TAGS};
use crate::differential::known::Known;
use crate::differential::run::Run;
use support::script::{Generator, Step};

pub struct Pair {
    pub oracle: Oracle,
    pub reference: TestServer,
    pub subject: TestServer,
    /// Set if clients use the subject's gateway.
    pub cluster: Option<Cluster>,
    pub known: Known,
    pub coverage: Coverage,
    /// The subject stopped replying and must be restarted before the next script.
    silent: bool,
    /// The commands that are counted.
    pub names: BTreeSet<String>,
}

/// A function that starts a pair, or skips the test.
pub type Start = fn(Oracle) -> Option<Pair>;

/// The mismatch text for a subject that does not reply.
const BROKEN: &str = "the connection broke";

/// The time spent shrinking a script that broke the subject.
const BROKEN_SHRINK_TIME: Duration = Duration::from_secs(240);

/// How a script is run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mode {
    pub protocol: u8,
    /// An LFU policy is set, so that OBJECT FREQ works.
    pub counts_uses: bool,
    /// A client subscribes to all keyspace notifications, which are also compared.
    pub listens: bool,
    /// At the end each server reads the other's DUMP payloads.
    pub crosses: bool,
}

/// The first difference between the two servers.
#[derive(Clone, Debug)]
pub struct Mismatch {
    pub step: usize,
    pub what: String,
    pub reference: String,
    pub subject: String,
}

impl Mode {
    /// The mode for a seed. Consecutive seeds cycle through the options.
    pub fn of(seed: u64) -> Mode {
        Mode {
            protocol: if seed.is_multiple_of(2) { 3 } else { 2 },
            counts_uses: seed % 8 == 3,
            listens: seed % 3 == 1,
            crosses: seed % 4 == 2,
        }
    }

    pub fn plain(protocol: u8) -> Mode {
        Mode { protocol, counts_uses: false, listens: false, crosses: false }
    }
}

impl Pair {
    /// Starts redpoll and the newest oracle. Returns `None` if tests run without an oracle.
    #[must_use]
    pub fn start() -> Option<Pair> {
        Pair::start_with(Oracle::newest())
    }

    /// For behavior that has changed since Redis 7.0; `None` without a newer oracle.
    #[must_use]
    pub fn start_newer() -> Option<Pair> {
        Pair::start_with(Some(Oracle::newest()).filter(|&oracle| oracle != Oracle::Redis70)?)
    }

    #[must_use]
    pub fn start_with(oracle: Oracle) -> Option<Pair> {
        const DEBUG: [&str; 2] = ["--enable-debug-command", "yes"];
        Some(Pair::of(oracle, oracle.start(&DEBUG)?, TestServer::start(&DEBUG)))
    }

    /// Two clusters of one node each, which has all slots.
    #[must_use]
    pub fn start_clusters() -> Option<Pair> {
        let oracle = Oracle::newest();
        drop(oracle.start(&[])?);
        let one = |kind| TestCluster::of(&[kind]).nodes.remove(0);
        Some(Pair::of(oracle, one(oracle.kind()), one(Kind::Redpoll)))
    }

    /// A standalone oracle, and a cluster of one node with `cluster-single-shard`.
    #[must_use]
    pub fn start_single_shard() -> Option<Pair> {
        const DEBUG: [&str; 2] = ["--enable-debug-command", "yes"];
        let oracle = Oracle::newest();
        let cluster = ["--cluster-enabled", "yes", "--cluster-single-shard", "yes"];
        let subject = TestServer::start(&[&DEBUG[..], &cluster].concat());
        assert!(subject.client().run("CLUSTER ADDSLOTSRANGE 0 16383").is_ok());
        support::wait_until_up(&[&subject]);
        Some(Pair::of(oracle, oracle.start(&DEBUG)?, subject))
    }

    #[must_use]
    pub fn of(oracle: Oracle, reference: TestServer, subject: TestServer) -> Pair {
        Pair {
            oracle,
            reference,
            subject,
            cluster: None,
            known: Known::of(oracle),
            coverage: Coverage::default(),
            silent: false,
            names: BTreeSet::new(),
        }
    }

    /// The reference's endpoint and the subject's.
    pub fn endpoints(&self) -> [Endpoint; 2] {
        let is_restricted = self.cluster.is_some();
        let endpoint = |node: &TestServer, others: &[TestServer]| Endpoint {
            port: if others.is_empty() { node.port() } else { support::gateway::port(node) },
            nodes: others.iter().chain([node]).map(TestServer::port).collect(),
            is_restricted,
        };
        let cluster = self.cluster.as_ref();
        [
            endpoint(&self.reference, cluster.map_or(&[], |it| &it.reference_others)),
            endpoint(&self.subject, cluster.map_or(&[], |it| &it.others)),
        ]
    }

    /// The current hash tag, if the subject has several shards.
    pub fn tag(&self) -> Option<&'static str> {
        self.cluster.as_ref()?.tag
    }

    /// Generates the script of a seed. With several shards, the seed also selects the hash tag, and
    /// so the shard, independently of [`Mode::of`].
    pub fn script(&mut self, generator: &mut Generator, seed: u64) -> Vec<Step> {
        if let Some(Cluster { tag: Some(tag), .. }) = &mut self.cluster {
            *tag = TAGS[(seed + seed / 3) as usize % TAGS.len()];
            generator.in_cluster = true;
            generator.tag = *tag;
        }
        generator.script(seed)
    }

    /// Runs a script on both, from empty databases; compares each reply, then all that is stored.
    ///
    /// # Errors
    /// The first difference that is not [`Known`].
    pub fn run(&mut self, steps: &[Step], mode: Mode) -> Result<(), Mismatch> {
        let found = self.try_run(steps, mode);
        self.silent = found.as_ref().is_err_and(|found| found.subject.starts_with(BROKEN));
        found
    }

    fn try_run(&mut self, steps: &[Step], mode: Mode) -> Result<(), Mismatch> {
        if self.subject.has_exited() || std::mem::take(&mut self.silent) {
            self.subject.kill();
            self.subject.restart();
        }
        // The exchange of DUMP payloads needs DEBUG on the reference, which a gateway refuses.
        let has_debug = self.cluster.as_ref().is_none_or(|it| it.reference_others.is_empty());
        let mode = Mode { crosses: mode.crosses && has_debug, ..mode };
        let mut run = Run::begin(self, mode).map_err(|error| closed(0, "beginning", &error))?;
        for (index, step) in steps.iter().enumerate() {
            let found = run.compared(step).map_err(|error| closed(index, &step.show(), &error))?;
            if let Some((reference, subject)) = found {
                return Err(Mismatch { step: index, what: step.show(), reference, subject });
            }
        }
        let found =
            run.compare_data().map_err(|error| closed(steps.len(), "at the end", &error))?;
        match found {
            Some((what, (reference, subject))) => {
                let what = format!("{what} (afterwards)");
                Err(Mismatch { step: usize::MAX - 1, what, reference, subject })
            }
            None => Ok(()),
        }
    }

    /// Shrinks a failing script by removing steps, for the given time, or for at least four minutes
    /// if the subject broke.
    pub fn shrink(
        &mut self,
        steps: &[Step],
        failed: &Mismatch,
        mode: Mode,
        time_limit: Duration,
    ) -> Vec<Step> {
        let is_broken = failed.subject.starts_with(BROKEN);
        let time_limit = if is_broken { time_limit.max(BROKEN_SHRINK_TIME) } else { time_limit };
        let deadline = Instant::now() + time_limit;
        let mut shortest = steps[..steps.len().min(failed.step + 1)].to_vec();
        let mut chunk = shortest.len() / 2;
        while chunk > 0 {
            let mut from = 0;
            while from < shortest.len() && Instant::now() < deadline {
                let mut without = shortest.clone();
                without.drain(from..(from + chunk).min(shortest.len()));
                match self.run(&without, mode) {
                    Err(found) if found.what == failed.what => shortest = without,
                    _ => from += chunk,
                }
            }
            chunk /= 2;
        }
        shortest
    }
}

fn closed(step: usize, what: &str, error: &io::Error) -> Mismatch {
    let subject = format!("{BROKEN}: {error}");
    Mismatch { step, what: what.into(), reference: "a reply".into(), subject }
}
