//! Simulated saves of `nodes.conf`, with latency and failures.

use protocols::base::Millis;
use protocols::cluster::Input;

use super::{Event, World};

/// A request to save `nodes.conf`.
pub(super) struct Save {
    pub number: u64,
    pub text: String,
    pub sync: bool,
}

impl World {
    /// Starts a save. The data may reach the disk before the node learns that the save is done.
    pub(super) fn begin_save(&mut self, node: usize, save: Save) {
        let stands = self.nodes[node].disk_stalls_until.since(self.now);
        // The first save is synchronous, as in the server: no peer sees a node's ID before that.
        if save.number == 1 || (stands == Millis::ZERO && self.rng.chance(0.5)) {
            self.nodes[node].disk.write(save.text.clone(), save.sync);
        }
        let after = stands + Millis(1 + self.rng.below(3));
        let incarnation = self.nodes[node].incarnation;
        self.schedule(after, Event::Saved { node, incarnation, save });
    }

    pub(super) fn save(&mut self, node: usize, Save { number, text, sync }: Save) {
        let is_done = self.now >= self.nodes[node].disk_fails_until;
        if is_done {
            self.tally.syncs += u64::from(sync);
            self.nodes[node].disk.write(text, sync);
        } else {
            self.tally.saves_failed += 1;
        }
        self.nodes[node].saved = number;
        self.step(node, Input::Saved { number, is_done });
    }
}
