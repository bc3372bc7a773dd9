//! A simulated disk with one file. A write survives a process crash; only a synced write is certain
//! to survive a power failure.

use std::collections::BTreeMap;
use std::ops::Range;

use protocols::base::{ConfigEpoch, Rng, Slot, SlotSet};

/// The slots with these numbers. It fills whole bytes, because it runs for every save and view.
pub fn slots_in(ranges: impl Iterator<Item = Range<usize>>) -> SlotSet {
    let mut bytes = [0; SlotSet::BYTES];
    for range in ranges {
        let whole = bytes.get_mut(range.start.div_ceil(8)..range.end / 8);
        whole.unwrap_or_default().fill(u8::MAX);
        for number in range.clone().take(7).chain(range.rev().take(7)) {
            bytes[number / 8] |= 1 << (number % 8);
        }
    }
    SlotSet::from_bytes(&bytes)
}

/// The slot claims that a node has synced to its `nodes.conf`. They include earlier ones, because a
/// frame may be built just before the save that drops one of its slots.
#[derive(Clone, Debug, Default)]
pub struct SavedClaims {
    by_epoch: BTreeMap<ConfigEpoch, SlotSet>,
    /// The config epoch in the latest synced file.
    pub epoch: ConfigEpoch,
}

impl SavedClaims {
    /// Reads the node's own line, independently of the server's parser.
    fn add(&mut self, file: &str) {
        let line = file.split_once(" myself").and_then(|(_, rest)| rest.lines().next());
        let mut fields = line.unwrap_or_default().split(' ');
        let Some(epoch) = fields.nth(4) else { return };
        self.epoch = ConfigEpoch(epoch.parse().expect("a config epoch"));
        let ranges = fields.skip(1).filter(|field| !field.starts_with('[')).map(|range| {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let [first, last] = [first, last].map(|it| it.parse::<usize>().expect("a slot"));
            first..last + 1
        });
        let slots = self.by_epoch.entry(self.epoch).or_default();
        *slots = slots.union(&slots_in(ranges));
    }

    /// The first of the slots that no synced file had together with this config epoch.
    pub fn first_unsaved(&self, epoch: ConfigEpoch, slots: &SlotSet) -> Option<Slot> {
        match self.by_epoch.get(&epoch) {
            Some(saved) if saved == slots => None,
            Some(saved) => slots.without(saved).iter().next(),
            None => slots.iter().next(),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Disk {
    written: Option<String>,
    durable: Option<String>,
    claims: SavedClaims,
}

impl Disk {
    pub fn write(&mut self, text: String, sync: bool) {
        if sync {
            self.claims.add(&text);
            self.durable = Some(text.clone());
        }
        self.written = Some(text);
    }

    /// The file after a restart. After a power failure it is either the synced or the latest
    /// version, since a rename is atomic.
    pub fn after_crash(&mut self, power_failed: bool, rng: &mut Rng) -> Option<String> {
        if power_failed && rng.chance(0.5) {
            self.written.clone_from(&self.durable);
        }
        self.durable.clone_from(&self.written);
        self.written.clone()
    }

    pub fn text(&self) -> &str {
        self.written.as_deref().unwrap_or_default()
    }

    /// Drops the variables that release 0.7.0 does not know. Returns false if it refuses the file.
    pub fn forget_placement(&mut self) -> bool {
        let is_refused = self
            .text()
            .lines()
            .any(|line| line.starts_with("vars ") && line.split(' ').count() == 2);
        if let Some((known, _)) =
            self.text().split_once(" redpoll-placement ").filter(|_| !is_refused)
        {
            self.write(format!("{known}\n"), true);
        }
        !is_refused
    }

    pub fn claims(&self) -> &SavedClaims {
        &self.claims
    }

    /// The synced values of the current epoch and the last vote epoch.
    pub fn durable_epochs(&self) -> (u64, u64) {
        let vars = self
            .durable
            .as_deref()
            .and_then(|text| text.lines().rfind(|it| it.starts_with("vars currentEpoch")));
        let fields: Vec<&str> = vars.unwrap_or_default().split(' ').collect();
        match fields[..] {
            ["vars", "currentEpoch", current, "lastVoteEpoch", vote, ..] => {
                (current.parse().expect("a number"), vote.parse().expect("a number"))
            }
            _ => (0, 0),
        }
    }
}

#[test]
fn a_power_failure_may_lose_unsynced_writes() {
    let file = |current| format!("vars currentEpoch {current} lastVoteEpoch 0");
    let mut seen = std::collections::BTreeSet::new();
    for seed in 0..20 {
        let mut disk = Disk::default();
        disk.write(file(1), true);
        disk.write(file(2), false);
        assert_eq!(disk.durable_epochs(), (1, 0));
        seen.insert(disk.after_crash(true, &mut Rng::from_seed(seed)));
    }
    assert_eq!(seen, [Some(file(1)), Some(file(2))].into());
    let mut disk = Disk::default();
    disk.write(file(2), false);
    assert_eq!(disk.after_crash(false, &mut Rng::from_seed(1)), Some(file(2)));
}
