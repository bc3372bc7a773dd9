//! Safety checkers: invariants that must hold under any faults.

use std::collections::{BTreeMap, BTreeSet};

use protocols::base::{NodeId, Slot, SlotSet};
use protocols::cluster::frame::{Body, Frame};

use super::disk::SavedClaims;
use crate::shared::history::Key;

/// The description of a violated invariant.
pub type Violation = String;

/// Checks that the epochs in a node's frames never decrease, even across a restart, and are on disk
/// before they are sent.
#[derive(Clone, Debug, Default)]
pub struct Epochs {
    /// Current epoch and config epoch last sent.
    sent: BTreeMap<NodeId, (u64, u64)>,
}

impl Epochs {
    pub fn see(&mut self, frame: &Frame, durable_epoch: u64) -> Result<(), Violation> {
        let header = &frame.header;
        let current = header.current_epoch.0;
        if current > durable_epoch {
            let sender = header.sender;
            return Err(format!("{sender} sent epoch {current} but persisted {durable_epoch}"));
        }
        if let Body::Update { node, config_epoch, .. } = &frame.body
            && *node == header.sender
            && config_epoch.0 > durable_epoch
        {
            return Err(format!("{node} claims slots in unpersisted epoch {config_epoch}"));
        }
        let before = self.sent.entry(header.sender).or_default();
        if current < before.0 {
            return Err(format!("epoch of {} went from {} to {current}", header.sender, before.0));
        }
        before.0 = current;
        // A replica sends its primary's config epoch, and its primary may change. A vote is built
        // before the save that it waits for, so it may follow a frame with a newer config epoch.
        let is_vote = matches!(frame.body, Body::AuthAck | Body::ShardMessage(_));
        if header.primary.is_none() && !is_vote {
            let config = header.config_epoch.0;
            if config < before.1 || config > current {
                let sender = header.sender;
                return Err(format!("config epoch of {sender} went from {} to {config}", before.1));
            }
            before.1 = config;
        }
        Ok(())
    }
}

/// Checks that the slots which a frame claims for its sender were on the sender's disk first.
pub fn announce_saved(frame: &Frame, saved: &SavedClaims) -> Result<(), Violation> {
    let header = &frame.header;
    let in_header = header.primary.is_none().then_some((header.config_epoch, &header.slots));
    let in_body = match &frame.body {
        Body::Update { node, config_epoch, slots } if *node == header.sender => {
            Some((*config_epoch, slots))
        }
        _ => None,
    };
    for (epoch, slots) in in_header.into_iter().chain(in_body) {
        if let Some(slot) = saved.first_unsaved(epoch, slots) {
            return Err(format!("slot {slot} is claimed in epoch {epoch} before that is on disk"));
        }
    }
    Ok(())
}

/// Checks that the slots which a node serves were on its disk first.
pub fn serve_saved(served: &SlotSet, saved: &SavedClaims) -> Result<(), Violation> {
    match saved.first_unsaved(saved.epoch, served) {
        Some(slot) => Err(format!("slot {slot} is served before its claim is on disk")),
        None => Ok(()),
    }
}

/// Checks that a node votes at most once per epoch, and persists the vote before sending it.
#[derive(Clone, Debug, Default)]
pub struct Votes {
    given: BTreeMap<(NodeId, u64), usize>,
}

impl Votes {
    pub fn see(
        &mut self,
        frame: &Frame,
        candidate: usize,
        durable_vote: u64,
    ) -> Result<(), Violation> {
        if frame.body != Body::AuthAck {
            return Ok(());
        }
        let voter = frame.header.sender;
        let epoch = frame.header.current_epoch.0;
        if durable_vote < epoch {
            return Err(format!("{voter} voted in epoch {epoch} but persisted {durable_vote}"));
        }
        match self.given.insert((voter, epoch), candidate) {
            Some(other) => Err(format!("{voter} voted for {other} and {candidate} in {epoch}")),
            None => Ok(()),
        }
    }

    pub fn count(&self) -> usize {
        self.given.len()
    }
}

/// Checks that no two primaries claim a slot in the same config epoch.
#[derive(Clone, Debug, Default)]
pub struct Owners {
    claims: BTreeMap<u64, BTreeMap<NodeId, SlotSet>>,
    /// Each node's latest claim, which most frames repeat.
    latest: BTreeMap<NodeId, (u64, SlotSet)>,
}

impl Owners {
    pub fn see(&mut self, frame: &Frame) -> Result<(), Violation> {
        let header = &frame.header;
        if header.primary.is_some() {
            return Ok(());
        }
        let epoch = header.config_epoch.0;
        let claims = self.claims.entry(epoch).or_default();
        let claim = (epoch, header.slots.clone());
        if self.latest.insert(header.sender, claim.clone()) == Some(claim) {
            return Ok(());
        }
        for (other, slots) in claims.iter().filter(|(other, _)| **other != header.sender) {
            let pairs = slots.as_bytes().iter().zip(header.slots.as_bytes());
            if let Some(byte) = pairs.clone().position(|(one, two)| one & two != 0) {
                let sender = header.sender;
                return Err(format!(
                    "{sender} and {other} both claim a slot of {}.. in epoch {epoch}",
                    byte * 8
                ));
            }
        }
        // Accumulate all slots that the sender has ever claimed in this epoch.
        let all = claims.entry(header.sender).or_insert_with(SlotSet::empty);
        header.slots.iter().for_each(|slot| all.insert(slot));
        Ok(())
    }
}

/// Checks that at most one shard serves a key. `leaders` are the nodes that would serve it, among
/// those that lead their shard's latest term.
pub fn serve_from_one_shard(key: Key, leaders: &[usize]) -> Result<(), Violation> {
    match leaders {
        [] | [_] => Ok(()),
        several => Err(format!("key {key} is served by the shards of the nodes {several:?}")),
    }
}

/// Checks the keys of migrating slots: one node serves them, and none is lost, duplicated or
/// resurrected.
#[derive(Clone, Debug, Default)]
pub struct Keys {
    answered: BTreeMap<Slot, BTreeSet<u64>>,
    count: u64,
}

impl Keys {
    /// Checks that at most one node would accept a write to the slot. `servers` are those that
    /// would.
    pub fn serve(&self, slot: Slot, servers: &[usize]) -> Result<(), Violation> {
        match servers {
            [] | [_] => Ok(()),
            several => Err(format!("slot {slot} is served by the nodes {several:?}")),
        }
    }

    /// Records an acknowledged write, and returns its new key.
    pub fn answer(&mut self, slot: Slot) -> u64 {
        self.count += 1;
        self.answered.entry(slot).or_default().insert(self.count);
        self.count
    }

    /// Checks a slot at the end of a run. `found` has, per node, whether it is the owner and its
    /// keys.
    pub fn settle(&self, slot: Slot, found: &[(bool, BTreeSet<u64>)]) -> Result<(), Violation> {
        let answered = self.answered.get(&slot).cloned().unwrap_or_default();
        for (node, (is_owner, keys)) in found.iter().enumerate() {
            if !is_owner && !keys.is_empty() {
                return Err(format!("node {node} has keys of slot {slot}, which it does not own"));
            }
            let lost = answered.difference(keys).count();
            let resurrected = keys.difference(&answered).count();
            if *is_owner && lost + resurrected > 0 {
                return Err(format!(
                    "slot {slot} at node {node}: {lost} lost, {resurrected} resurrected"
                ));
            }
        }
        Ok(())
    }
}

/// Checks that no slot is served by two primaries at the same time. A slot may be served by none.
pub fn serve_exclusively(serving: &[(usize, SlotSet)]) -> Result<(), Violation> {
    for (at, (one, slots)) in serving.iter().enumerate() {
        for (other, others) in &serving[..at] {
            let bytes = slots.as_bytes().iter().zip(others.as_bytes());
            if let Some(byte) = bytes.into_iter().position(|(one, other)| one & other != 0) {
                return Err(format!("both {other} and {one} serve slots from {}", 8 * byte));
            }
        }
    }
    Ok(())
}

/// The offsets that determine how many writes a failover lost.
#[derive(Clone, Copy, Debug)]
pub struct Loss {
    /// The offset of the most up-to-date replica when the primary failed.
    pub replicated: u64,
    /// The primary's acknowledged offset when it failed, and at the end of the run.
    pub answered: (u64, u64),
    /// The promoted replica's offset.
    pub inherited: u64,
}

impl Loss {
    /// Checks the loss without the durability guarantee. It is at most the replication lag at the
    /// failure, plus the `unaware` writes that the primary could acknowledge before its lease
    /// expired.
    pub fn is_bounded(&self, unaware: u64) -> Result<(), Violation> {
        let lag = self.answered.0.saturating_sub(self.replicated);
        let lost = self.answered.1.saturating_sub(self.inherited);
        match self.inherited >= self.replicated && lost <= lag + unaware {
            true => Ok(()),
            false => Err(format!("{lost} writes lost with a lag of {lag}: {self:?}")),
        }
    }
}

/// All checkers.
#[derive(Clone, Debug, Default)]
pub struct Checkers {
    pub epochs: Epochs,
    pub votes: Votes,
    pub owners: Owners,
    pub keys: Keys,
}

#[cfg(test)]
mod tests {
    use protocols::base::{ConfigEpoch, Epoch, Rng};
    use protocols::cluster::frame::{Header, MessageFlags, NodeFlags};

    use super::*;
    use crate::cluster::disk::Disk;

    fn frame(sender: u64, current: u64, config: u64, slot: u16, body: Body) -> Frame {
        let header = Header {
            port: 1,
            placement_version: 0,
            other_port: 0,
            bus_port: 2,
            current_epoch: Epoch(current),
            config_epoch: ConfigEpoch(config),
            offset: 0,
            sender: NodeId::random(&mut Rng::from_seed(sender)),
            slots: Slot::new(slot).into_iter().collect(),
            primary: None,
            ip: String::new(),
            flags: NodeFlags::PRIMARY,
            cluster_ok: true,
            message_flags: MessageFlags::empty(),
        };
        Frame { header, body }
    }

    #[test]
    fn epochs_that_go_back_or_are_not_durable_are_found() {
        let mut epochs = Epochs::default();
        assert!(epochs.see(&frame(1, 5, 3, 0, Body::MfStart), 5).is_ok());
        assert!(epochs.see(&frame(2, 4, 3, 0, Body::MfStart), 4).is_ok());
        assert!(epochs.see(&frame(1, 4, 3, 0, Body::MfStart), 5).is_err());
        assert!(epochs.see(&frame(1, 6, 3, 0, Body::MfStart), 5).is_err());
        assert!(epochs.see(&frame(1, 6, 2, 0, Body::MfStart), 6).is_err());
        assert!(epochs.see(&frame(1, 6, 7, 0, Body::MfStart), 6).is_err());
    }

    #[test]
    fn slots_that_are_announced_or_served_before_their_fsync_are_found() {
        let file = |slots| format!("a :1@2 myself,master - 0 0 3 connected {slots}\nvars\n");
        let mut disk = Disk::default();
        disk.write(file("1-4 7 [8-<-b]"), true);
        disk.write(file("1-9"), false);
        let saved = disk.claims();
        for (slot, is_saved) in [(0, false), (1, true), (4, true), (7, true), (8, false)] {
            let claim = frame(1, 5, 3, slot, Body::MfStart);
            assert_eq!(announce_saved(&claim, saved).is_ok(), is_saved);
            let Header { sender: node, config_epoch, slots, .. } = claim.header;
            assert_eq!(serve_saved(&slots, saved).is_ok(), is_saved);
            let update = frame(1, 5, 3, 1, Body::Update { node, config_epoch, slots });
            assert_eq!(announce_saved(&update, saved).is_ok(), is_saved);
        }
        assert!(announce_saved(&frame(1, 5, 4, 1, Body::MfStart), saved).is_err(), "a new epoch");
    }

    #[test]
    fn keys_that_are_lost_duplicated_or_resurrected_are_found() {
        let mut keys = Keys::default();
        let slot = Slot::new(7).expect("a slot");
        assert!(keys.serve(slot, &[]).is_ok() && keys.serve(slot, &[3]).is_ok());
        assert!(keys.serve(slot, &[0, 1]).is_err());
        let all: BTreeSet<u64> = (0..3).map(|_| keys.answer(slot)).collect();
        let none = BTreeSet::new;
        assert!(keys.settle(slot, &[(true, all.clone()), (false, none())]).is_ok());
        assert!(keys.settle(slot, &[(true, all.clone()), (false, all.clone())]).is_err());
        assert!(keys.settle(slot, &[(true, none()), (false, none())]).is_err());
        let resurrected = all.iter().copied().chain([99]).collect();
        assert!(keys.settle(slot, &[(true, resurrected), (false, none())]).is_err());
    }

    #[test]
    fn a_key_that_two_shards_serve_is_found() {
        assert!(serve_from_one_shard(0, &[]).is_ok() && serve_from_one_shard(0, &[3]).is_ok());
        assert!(serve_from_one_shard(0, &[1, 3]).is_err());
    }

    #[test]
    fn a_loss_beyond_the_lag_is_found() {
        let loss = Loss { replicated: 7, answered: (10, 12), inherited: 7 };
        assert!(loss.is_bounded(2).is_ok());
        assert!(loss.is_bounded(1).is_err(), "the primary kept writing for too long");
        assert!(
            Loss { inherited: 6, ..loss }.is_bounded(9).is_err(),
            "another replica was more up to date"
        );
    }

    #[test]
    fn a_slot_that_two_primaries_serve_is_found() {
        let slots = |range: std::ops::Range<u16>| range.filter_map(Slot::new).collect::<SlotSet>();
        assert!(serve_exclusively(&[(1, slots(0..9)), (2, slots(9..20))]).is_ok());
        assert!(
            serve_exclusively(&[(1, slots(0..9)), (2, slots(30..40)), (3, slots(8..20))]).is_err()
        );
    }

    #[test]
    fn double_and_unpersisted_votes_are_found() {
        let mut votes = Votes::default();
        assert!(votes.see(&frame(1, 5, 3, 0, Body::AuthAck), 7, 5).is_ok());
        assert!(votes.see(&frame(2, 5, 3, 0, Body::AuthAck), 8, 5).is_ok());
        assert!(votes.see(&frame(1, 6, 3, 0, Body::AuthAck), 8, 6).is_ok());
        assert!(votes.see(&frame(1, 5, 3, 0, Body::AuthAck), 8, 6).is_err());
        assert!(votes.see(&frame(3, 6, 3, 0, Body::AuthAck), 8, 5).is_err());
        assert_eq!(votes.count(), 3);
    }

    #[test]
    fn two_claims_of_a_slot_in_one_epoch_are_found_whenever_they_are_made() {
        let mut owners = Owners::default();
        assert!(owners.see(&frame(1, 5, 3, 10, Body::MfStart)).is_ok());
        assert!(owners.see(&frame(1, 5, 3, 11, Body::MfStart)).is_ok());
        assert!(owners.see(&frame(2, 5, 3, 12, Body::MfStart)).is_ok());
        assert!(owners.see(&frame(2, 5, 4, 10, Body::MfStart)).is_ok());
        assert!(owners.see(&frame(2, 5, 3, 10, Body::MfStart)).is_err());
        assert!(owners.see(&frame(3, 5, 4, 10, Body::MfStart)).is_err());
    }
}
