//! Safety checkers: invariants that sentinels must keep under any faults. The tests below feed each
//! checker a violation.

use std::collections::BTreeMap;

use protocols::base::Millis;

/// For this long after a server has lost its data, sentinels may act on its previous INFO.
const NOTICE_TIME: Millis = Millis::from_secs(5);

/// The state of a group when a sentinel sends REPLICAOF to one of its servers.
#[derive(Clone, Copy, Debug)]
pub struct Demotion {
    pub has_only_copy: bool,
    /// For how long the new primary has been empty.
    pub target_empty_for: Option<Millis>,
    pub is_target_elected: bool,
}

/// The checkers' state. They inspect every sentinel's events, votes and saved files.
#[derive(Debug, Default)]
pub struct Checkers {
    /// The elected leader, by group and epoch.
    leaders: BTreeMap<(String, u64), usize>,
    /// Each sentinel's votes by group and epoch, across restarts.
    votes: BTreeMap<(usize, usize, u64), String>,
    /// The host of a group's primary, by config epoch.
    primaries: BTreeMap<(String, u64), String>,
    /// The highest epoch so far, and the highest in which a sentinel may have forgotten a vote.
    latest: u64,
    forgotten: u64,
    /// Epochs in which an operator forced a failover without votes.
    forced: Vec<u64>,
    /// The group for which a sentinel is about to vote for itself.
    starting: BTreeMap<usize, String>,
    /// The latest epoch in which each sentinel was a candidate in each group.
    stood: BTreeMap<(usize, String), u64>,
}

impl Checkers {
    pub fn forced(&mut self, epoch: u64) {
        self.forced.push(epoch);
    }

    /// Records that a sentinel has lost its file or was given an old one.
    pub fn forgot(&mut self, sentinel: usize) {
        self.votes.retain(|(voter, ..), _| *voter != sentinel);
        self.forgotten = self.latest;
    }

    fn may_have_two_leaders(&self, epoch: u64) -> bool {
        epoch <= self.forgotten || self.forced.contains(&epoch)
    }

    /// Checks a vote that a sentinel reports to another: at most one candidate per group and epoch.
    pub fn voted(&mut self, sentinel: usize, group: usize, epoch: u64, candidate: &str) {
        let before = self.votes.insert((sentinel, group, epoch), candidate.to_owned());
        assert!(
            before.is_none_or(|before| before == candidate),
            "sentinel {sentinel} voted twice in epoch {epoch}"
        );
    }

    /// Checks a sentinel's event: at most one leader per group and epoch.
    pub fn event(&mut self, sentinel: usize, name: &str, text: &str) {
        let second = || text.split(' ').nth(1).expect("a group or an epoch").to_owned();
        match name {
            "+try-failover" | "+try-tie-break" => drop(self.starting.insert(sentinel, second())),
            "+vote-for-leader" => {
                let epoch = second().parse().expect("a number");
                self.latest = self.latest.max(epoch);
                if let Some(group) = self.starting.remove(&sentinel) {
                    self.stood.insert((sentinel, group), epoch);
                }
            }
            "+elected-leader" => {
                let epoch = self.stood[&(sentinel, second())];
                let before = self.leaders.insert((second(), epoch), sentinel);
                assert!(
                    self.may_have_two_leaders(epoch) || before.is_none(),
                    "epoch {epoch} has two leaders"
                );
            }
            _ => {}
        }
    }

    /// Checks that a sentinel does not make the only server with data a replica of an empty one.
    pub fn demoted(server: usize, demotion: Demotion) {
        let is_empty = demotion.target_empty_for.is_some_and(|span| span > NOTICE_TIME);
        assert!(
            !(demotion.has_only_copy && is_empty) || demotion.is_target_elected,
            "server {server} has the only copy and is made a replica of an empty server"
        );
    }

    /// Checks a sentinel's saved file: at most one primary per group and config epoch.
    pub fn saved(&mut self, lines: &[String]) {
        let mut primary = "";
        for line in lines {
            match line.split(' ').collect::<Vec<_>>()[..] {
                [_, "monitor", _, host, ..] => primary = host,
                [_, "config-epoch", group, epoch] => {
                    let epoch: u64 = epoch.parse().expect("a number");
                    let before =
                        self.primaries.insert((group.to_owned(), epoch), primary.to_owned());
                    assert!(
                        self.may_have_two_leaders(epoch)
                            || before.is_none_or(|before| before == primary),
                        "epoch {epoch} has made two primaries"
                    );
                }
                _ => {}
            }
        }
    }

    pub fn elections(&self) -> usize {
        self.leaders.len()
    }
}

#[test]
#[should_panic(expected = "voted twice in epoch 3")]
fn a_second_vote_is_noticed() {
    let mut checkers = Checkers::default();
    for (sentinel, candidate) in [(1, "a"), (2, "b"), (1, "a"), (1, "b")] {
        checkers.voted(sentinel, 0, 3, candidate);
    }
}

#[test]
#[should_panic(expected = "epoch 3 has two leaders")]
fn a_second_leader_is_noticed() {
    let mut checkers = Checkers::default();
    for sentinel in [1, 2] {
        checkers.event(sentinel, "+try-failover", "master m");
        checkers.event(sentinel, "+vote-for-leader", &format!("{sentinel} 3"));
        checkers.event(sentinel, "+elected-leader", "master m");
    }
}

#[test]
#[should_panic(expected = "epoch 3 has made two primaries")]
fn a_second_primary_is_noticed() {
    let mut checkers = Checkers::default();
    for host in ["10.0.0.1", "10.0.0.1", "10.0.0.2"] {
        let monitor = format!("sentinel monitor m {host} 6379 2");
        checkers.saved(&[monitor, "sentinel config-epoch m 3".to_owned()]);
    }
}

#[test]
#[should_panic(expected = "server 2 has the only copy")]
fn wiping_the_only_copy_is_noticed() {
    let target_empty_for = Some(Millis::from_secs(9));
    let wipe = Demotion { has_only_copy: true, target_empty_for, is_target_elected: false };
    Checkers::demoted(1, Demotion { is_target_elected: true, ..wipe });
    Checkers::demoted(1, Demotion { has_only_copy: false, ..wipe });
    Checkers::demoted(1, Demotion { target_empty_for: None, ..wipe });
    Checkers::demoted(2, wipe);
}
