//! The random faults and operations.

use super::clock::MILLISECOND;
use super::log::Nodes;
use super::node::NODES;
use super::rules::Rule;
use super::world::{Event, Input, World};
use protocols::config::shared::Version;

/// What can happen to one node.
#[derive(Clone, Copy, Debug)]
pub enum Mishap {
    Restart { is_older_release: bool },
    Campaign,
    CloseLink { replica: usize },
    ChangeMembers,
    Resize,
    CopyUsers(Version),
}

impl World {
    /// Separates a minority in some way, and lets more happen to the other nodes meanwhile.
    pub fn inject_fault(&mut self) {
        let usual = [20, 150, 400, 700][self.rng.index(4)];
        let time = usual * MILLISECOND / 2 + self.up_to(usual);
        let victim = self.random_member();
        let second = if self.rng.below(3) == 0 { self.random_member() } else { victim };
        let side = (1 << victim) | (1 << second);
        self.unwritten = if self.rng.below(2) == 0 { side } else { 0 };
        match self.rng.below(6) {
            0 | 1 => {
                self.cut(side, !side, time);
                self.cut(!side, side, time);
            }
            2 => self.cut(!side, side, time),
            3 => self.cut(side, !side, time),
            4 => self.pause(victim, time),
            _ => {}
        }
        self.plan_mishaps(victim);
        if self.rng.below(4) == 0 {
            self.change_users(victim);
        }
        let delay = self.up_to(800);
        self.after(delay, Event::Fault);
    }

    /// Changes the shared configuration without one node, which copies it later.
    fn change_users(&mut self, absent: usize) {
        let mut users = self.nodes.iter().map(|node| node.users).max().unwrap_or_default();
        users.0 += 1;
        (0..NODES).filter(|&it| it != absent).for_each(|node| self.nodes[node].users = users);
        self.plan(100, 600, absent, Mishap::CopyUsers(users));
    }

    fn random_member(&mut self) -> usize {
        let data = self.entries[self.committed.last()].data;
        let members: Vec<_> = (0..NODES).filter(|&it| data.lists(it)).collect();
        members[self.rng.index(members.len())]
    }

    fn cut(&mut self, senders: Nodes, recipients: Nodes, time: u64) {
        let nodes = |set: Nodes| (0..NODES).filter(move |it| set & (1 << it) != 0);
        for (from, to) in
            nodes(senders).flat_map(|from| nodes(recipients).map(move |to| (from, to)))
        {
            self.free_at[from][to] = self.free_at[from][to].max(self.now + time);
        }
    }

    /// Pauses a node. Its clients reach it a little earlier than the other nodes afterwards.
    fn pause(&mut self, node: usize, time: u64) {
        if self.is_paused(node) {
            return;
        }
        self.nodes[node].paused_until = self.now + time;
        if !self.has(Rule::ClockCountsPauses) {
            self.nodes[node].clock.lost += time;
        }
        let longer = time + self.up_to(20);
        self.cut(Nodes::MAX, 1 << node, longer);
    }

    fn plan_mishaps(&mut self, victim: usize) {
        let node = self.random_member();
        let is_older_release = self.rng.below(4) == 0;
        self.plan(30, 40, node, Mishap::Restart { is_older_release });
        self.plan(50, 80, node, Mishap::Campaign);
        for node in 0..NODES {
            if self.nodes[node].is_older_release {
                self.plan(40, 80, node, Mishap::Campaign);
                self.plan(40, 400, node, Mishap::Restart { is_older_release: false });
            }
            if self.nodes[node].is_leader() {
                let is_exported = self.last_entry(node).data.is_exported;
                let replica = if self.rng.below(2) == 0 { victim } else { self.random_member() };
                self.plan(20, 40, node, Mishap::CloseLink { replica });
                self.plan(30, 80, node, Mishap::ChangeMembers);
                self.plan(if is_exported { 90 } else { 8 }, 80, node, Mishap::Resize);
            }
        }
    }

    fn plan(&mut self, percent: u64, within_milliseconds: u64, node: usize, mishap: Mishap) {
        if self.rng.below(100) < percent {
            let delay = self.up_to(within_milliseconds);
            self.after(delay, Event::On(node, Input::Mishap(mishap)));
        }
    }

    pub fn on_mishap(&mut self, node: usize, mishap: Mishap) {
        match mishap {
            Mishap::Restart { is_older_release } => {
                self.nodes[node].is_older_release = is_older_release;
                self.restart(node);
            }
            Mishap::Campaign => self.campaign(node),
            Mishap::CloseLink { replica } => self.close_link(node, replica),
            Mishap::ChangeMembers => self.change_members(node),
            Mishap::Resize => self.resize(node),
            Mishap::CopyUsers(users) => self.nodes[node].users = self.nodes[node].users.max(users),
        }
    }
}
