//! Simulated saves of `nodes.conf`, with latency and failures.

use protocols::base::Millis;
use protocols::cluster::Input;

use super::{Event, World};
use crate::cluster::checkers;
use crate::cluster::disk::slots_in;

/// A request to save `nodes.conf`.
#[derive(Clone)]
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

    /// Checks the slots that the node's view gives to it, and that are not paused.
    pub(super) fn check_served_slots(&self, node: usize) {
        let sim = &self.nodes[node];
        let Some(view) = sim.view.as_ref().filter(|view| view.my_primary.is_none()) else { return };
        let Some(machine) = &sim.machine else { return };
        let saved = sim.disk.claims();
        // The view is slow to scan, so skip it in the usual case.
        if saved.first_unsaved(saved.epoch, &machine.table().me().slots).is_none() {
            return;
        }
        let own = view.runs().filter(|(first, ..)| view.is_mine(*first));
        let own = slots_in(own.map(|(first, count, _)| first.index()..first.index() + count));
        let served = own.without(&sim.paused_slots.all);
        if let Err(violation) = checkers::serve_saved(&served, saved) {
            self.fail(&format!("node {node}: {violation}"));
        }
    }
}
