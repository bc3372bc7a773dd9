//! The driver of read leases, after `state/replication/leases/`.

use protocols::base::Millis;
use protocols::shard::read_leases::{GRANT_TIME, Grant, Holders, LEASE_TIME, Lease, RENEWAL_TIME};

use super::log::{Change, EntryId};
use super::node::{Leases, Role, node_id};
use super::rules::Rule;
use super::world::World;

impl World {
    pub fn with_holders<R>(
        &mut self,
        node: usize,
        work: impl FnOnce(&mut Holders, Millis) -> R,
    ) -> R {
        let now = self.lease_time(node);
        let leases = &mut self.nodes[node].leases;
        let result = work(&mut leases.holders, now);
        leases.is_active = leases.holders.update(now);
        leases.covered = leases.holders.covered(now);
        result
    }

    pub fn has_live_grant(&self, node: usize) -> bool {
        self.lease_time(node) < self.nodes[node].leases.holders.last_expiry()
    }

    /// Restarts a node from its files.
    pub fn restart(&mut self, node: usize) {
        let state = &mut self.nodes[node];
        state.started_at = self.now;
        state.held.clear();
        state.leases = Leases::new();
        state.leases.own = Lease::new(self.rng.next_u64());
        self.note_load(node);
        self.set_role(node, Role::Alone);
    }

    pub fn note_load(&mut self, node: usize) {
        self.nodes[node].leases.written.clear();
        if self.has(Rule::LoadAssumesHolder) && !self.nodes[node].is_older_release {
            self.with_holders(node, Holders::on_load);
        }
    }

    pub fn set_role(&mut self, node: usize, role: Role) {
        let was_leader = self.nodes[node].is_leader();
        self.nodes[node].role = role;
        let is_leader = self.nodes[node].is_leader();
        if self.has(Rule::LeaseEndsWithLink) || is_leader {
            self.nodes[node].leases.own = Lease::new(self.rng.next_u64());
        }
        if is_leader && !self.has(Rule::PromotionKeepsGrants) {
            self.nodes[node].leases.holders = Holders::default();
        }
        self.with_holders(node, |holders, _| holders.set_role(is_leader));
        if is_leader != was_leader {
            self.review_output_after_role_change(node);
        }
    }

    pub fn renew_lease(&mut self, node: usize) {
        let now = self.lease_time(node);
        let margin = GRANT_TIME.since(LEASE_TIME);
        let start = if self.has(Rule::LeaseHasMargin) { now } else { now + margin };
        let state = &mut self.nodes[node];
        let is_due = now.since(state.leases.requested_at) >= RENEWAL_TIME;
        if is_due && state.stream().is_some() && !state.is_older_release {
            state.leases.requested_at = now;
            let request = state.leases.own.request(start);
            self.acknowledge(node, Some(request));
        }
    }

    pub fn grant_lease(&mut self, node: usize, replica: usize, request: u64) {
        if !self.may_grant(node, replica) {
            return;
        }
        let (holder, offset) = (node_id(replica), self.nodes[node].log.end());
        let (unix_time, users) = (self.unix_time(node), self.nodes[node].users);
        let grant = Grant { holder, request, offset, unix_time, users };
        let decision = self.with_holders(node, |it, now| it.on_request(now, holder, offset));
        if decision.is_err() {
            if self.has(Rule::HolderMustBePrompt) {
                self.append(node, Change::Nothing);
                return;
            }
            self.with_holders(node, |holders, now| holders.on_grant(now, &grant));
        }
        self.append(node, Change::Grant(grant));
    }

    fn may_grant(&self, node: usize, replica: usize) -> bool {
        let (state, data) = (&self.nodes[node], self.last_entry(node).data);
        let Role::Leader(leader) = &state.role else { return false };
        let is_sole_owner = !data.is_exported || !self.has(Rule::OnlySoleOwnerGrants);
        let are_all_aware = leader.links.iter().flatten().all(|it| !it.is_older_release)
            || !self.has(Rule::OlderReleaseStopsGrants);
        is_sole_owner
            && are_all_aware
            && data.lists(replica)
            && !leader.is_exporting
            && !state.is_older_release
    }

    pub fn settled_offset(&mut self, node: usize) -> u64 {
        let state = &mut self.nodes[node];
        let limit = if state.leases.is_active { state.leases.covered } else { 0 };
        state.leader().map_or(0, |leader| leader.commit.min(limit))
    }

    /// Takes an entry that the node has appended or applied.
    pub fn record_for_leases(&mut self, node: usize, id: EntryId) {
        let entry = self.entries[id];
        let leases = &self.nodes[node].leases;
        match entry.change {
            Change::Write { key, .. } if leases.is_active => {
                leases.written.raise(key, entry.offset)
            }
            Change::Move if leases.is_active => leases.written.raise_all(entry.offset),
            Change::Grant(_) if self.nodes[node].is_leader() => {}
            Change::Grant(grant) if grant.holder == node_id(node) => {
                self.apply_own_grant(node, id, grant);
            }
            Change::Grant(grant) => self.with_holders(node, |it, now| it.on_grant(now, &grant)),
            _ => {}
        }
        if !self.nodes[node].is_leader() {
            self.nodes[node].leases.own.on_settled(entry.settled);
        }
    }

    fn apply_own_grant(&mut self, node: usize, id: EntryId, mut grant: Grant) {
        self.with_holders(node, Holders::on_own_grant);
        if !self.has(Rule::LeaseCountsFromRequest) {
            let now = self.lease_time(node);
            grant.request = self.nodes[node].leases.own.request(now);
        }
        self.nodes[node].leases.own_grants.push(id);
        let users =
            if self.has(Rule::UsersMustBeCurrent) { self.nodes[node].users } else { grant.users };
        self.nodes[node].leases.own.on_grant(&grant, users);
        if !self.has(Rule::GrantMustBeSettled) {
            self.nodes[node].leases.own.on_settled(grant.offset + 1);
        }
    }

    /// Begins a resize, in either direction.
    pub fn resize(&mut self, node: usize) {
        let is_exported = self.last_entry(node).data.is_exported;
        let Some(leader) = self.nodes[node].leader() else { return };
        if is_exported {
            self.append(node, Change::Move);
        } else {
            leader.is_exporting = true;
            self.continue_export(node);
        }
    }

    fn continue_export(&mut self, node: usize) {
        let must_wait = self.has_live_grant(node) && self.has(Rule::ExportWaitsForExpiry);
        if let Some(leader) = self.nodes[node].leader().filter(|it| it.is_exporting && !must_wait) {
            leader.is_exporting = false;
            self.append(node, Change::Move);
        }
    }

    pub fn on_timer(&mut self, node: usize) {
        self.with_holders(node, |_, _| {});
        self.begin_streams(node);
        self.continue_export(node);
    }
}
