//! Restarts with the fsync mark and the clean-shutdown mark.

use super::super::MemberEvent;
use super::grouped::{A, ALL, B, P};
use super::world::World;
use crate::shard::{DataFile, Mark, StoredLog};

/// A data file, with the record of the offset that it had reached.
#[derive(Clone)]
struct File(StoredLog, DataFile);

impl World {
    /// The file of a node that has written its whole log.
    fn file(&mut self, node: usize) -> File {
        let replid = format!("{:040x}", 7).parse().expect("an id");
        let end = self.end(node);
        let stored = self.nodes[node].member.stored_log(replid, end).expect("a log state");
        let synced = Some(stored.stamp.position_offset());
        File(stored, DataFile::Aof { synced })
    }

    /// An fsync under `appendfsync always`, and the tick that persists a new mark.
    fn fsync(&mut self, node: usize) -> File {
        let file = self.file(node);
        if file.0.stamp.owner.is_some() {
            self.notify(node, MemberEvent::Fsynced(file.0.stamp.offset));
        }
        self.tick(node);
        file
    }

    /// Restarts a node from a file, and returns whether it is intact.
    fn load(&mut self, node: usize, File(stored, kind): File) -> bool {
        self.restart(node, stored.stamp.offset as usize);
        self.notify(node, MemberEvent::Restored(stored, kind));
        self.nodes[node].member.is_intact
    }

    fn is_committed(&self, node: usize) -> bool {
        self.nodes[node].member.commit_offset() >= Some(self.end(node))
    }

    fn has_mark(&self, node: usize) -> bool {
        self.nodes[node].disk.mark.is_some()
    }
}

/// A shard of three with `appendfsync always`, and each node's file.
fn synced_shard() -> (World, [File; 3]) {
    let mut world = World::grouped(1, 3, 1);
    let files = [P, A, B].map(|node| world.fsync(node));
    assert!([P, A, B].into_iter().all(|node| world.has_mark(node)));
    (world, files)
}

#[test]
fn write_counts_only_once_primary_and_replica_have_fsynced_it() {
    for (first, second) in [(P, B), (B, P)] {
        let (mut world, _) = synced_shard();
        world.write(P);
        world.pull(B, ALL);
        for node in [first, second] {
            assert!(!world.is_committed(P), "node {node} could lose it and still vote");
            world.fsync(node);
            world.pull(B, ALL);
        }
        assert!(world.is_committed(P));
    }
}

#[test]
fn shard_elects_the_replica_with_the_write_after_a_power_cut() {
    let (mut world, [_, lagging, _]) = synced_shard();
    let write = world.write(P);
    world.pull(B, ALL);
    let [_, synced] = [P, B].map(|node| world.fsync(node));
    world.pull(B, ALL);
    assert!(world.acknowledged.contains_key(&write));
    world.failed.push(P);
    assert!(world.load(A, lagging) && world.load(B, synced));
    assert!(!world.elect(A, &[B]));
    world.nodes[A].member.environment.is_primary = false;
    assert!(world.elect(B, &[A]));
    assert_eq!(world.lost(), None);
}

#[test]
fn file_that_does_not_match_the_mark_stays_incomplete_after_a_second_restart() {
    for case in ["shortened", "unrecorded", "foreign", "snapshot"] {
        let (mut world, [_, _, File(earlier, _)]) = synced_shard();
        world.write(P);
        [A, B].into_iter().for_each(|node| world.pull(node, ALL));
        let [foreign, File(own, kind)] = [A, B].map(|node| world.fsync(node));
        let file = match case {
            "shortened" => File(earlier, kind),
            "unrecorded" => File(own, DataFile::Aof { synced: None }),
            "foreign" => foreign,
            _ => File(own, DataFile::Snapshot),
        };
        assert!(!world.load(B, file), "{case}");
        // The node rewrites its file, and crashes before it has cleared the mark.
        let rewritten = world.file(B);
        assert!(world.has_mark(B) && !world.load(B, rewritten), "{case}");
        assert!(world.link(B, P) && !world.has_mark(B), "{case}");
    }
}

#[test]
fn member_acknowledges_unsynced_writes_only_after_its_mark_is_cleared_on_disk() {
    let (mut world, [.., file]) = synced_shard();
    world.notify(B, MemberEvent::FsyncRelaxed);
    world.write(P);
    world.fsync(P);
    world.pull(B, ALL);
    assert!(world.has_mark(B) && !world.is_committed(P));
    world.tick(B);
    world.pull(B, ALL);
    assert!(world.is_committed(P) && !world.load(B, file));
}

#[test]
fn mark_is_set_only_when_earlier_acknowledgements_are_fsynced() {
    let mut world = World::grouped(1, 3, 1);
    let before = world.end(B);
    assert!(world.commits(P, &[B]));
    world.notify(B, MemberEvent::Fsynced(before));
    world.tick(B);
    assert!(!world.has_mark(B));
    world.fsync(B);
    assert!(world.has_mark(B));
}

#[test]
fn old_file_keeps_a_member_intact_until_its_full_sync_is_durable() {
    let (mut world, [.., old]) = synced_shard();
    world.write(P);
    let File(stored, _) = world.fsync(P);
    world.notify(B, MemberEvent::FullSync);
    world.nodes[B].log = world.nodes[P].log.clone();
    world.notify(B, MemberEvent::FullSyncLoaded(Some(stored.state)));
    world.tick(B);
    world.pull(B, ALL);
    assert!(world.nodes[B].member.is_intact && !world.is_committed(P));
    let new = world.file(B);
    assert!(world.load(B, new) && world.load(B, old));
}

#[test]
fn mark_of_the_old_release_counts_for_an_aof_that_it_has_continued() {
    let mut world = World::grouped(1, 3, 1);
    let outdated = world.file(B);
    assert!(world.commits(P, &[B]));
    let offset = world.end(B);
    let entry = world.nodes[B].member.entry.clone().expect("an entry");
    world.nodes[B].disk.mark = Some(Mark { replid: None, offset, entry });
    assert!(world.load(B, outdated));
    assert_eq!(world.nodes[B].member.log_position(0).offset, offset);
}

#[test]
fn leaving_the_group_clears_the_mark() {
    let (mut world, [.., file]) = synced_shard();
    world.leave(B);
    assert!(!world.has_mark(B) && !world.load(B, file));
}

#[test]
fn writes_outside_a_term_do_not_raise_the_position_across_clean_restarts() {
    let mut world = World::grouped(1, 3, 1);
    let position = world.nodes[P].member.log_position(world.end(P));
    for _ in 0..2 {
        world.restart_cleanly(P);
        world.ping(P);
        let member = &world.nodes[P].member;
        assert!(member.is_intact);
        assert_eq!(member.log_position(world.end(P)), position);
    }
}

#[test]
fn recovering_node_takes_its_stored_state_only_at_a_partial_resync() {
    let mut world = World::grouped(1, 3, 1);
    let file = world.file(B);
    let group = world.group(B);
    assert!(!world.load(B, file) && world.group(B).is_none());
    assert!(world.link(B, P));
    assert_eq!(world.group(B), group);
}

#[test]
fn member_that_becomes_intact_during_its_shutdown_saves_a_mark() {
    let mut world = World::grouped(1, 2, 1);
    world.restart(A, 0);
    world.notify(A, MemberEvent::ShutdownStarted);
    world.settle(P, &[A]);
    assert!(world.report(A).is_intact);
    world.notify(A, MemberEvent::DataSaved);
    assert!(world.nodes[A].member.final_hard_state().mark.is_some());
}

#[test]
fn fsyncs_of_the_old_data_do_not_count_after_a_full_sync() {
    let (mut world, _) = synced_shard();
    assert_eq!(world.nodes[B].member.fsync_limit(), Some(world.end(B)));
    world.notify(B, MemberEvent::FullSync);
    world.notify(B, MemberEvent::FullSyncLoaded(None));
    assert_eq!(world.nodes[B].member.fsync_limit(), Some(0));
}

#[test]
fn leader_activates_a_group_only_after_it_has_fsynced_the_proposal() {
    let mut world = World::upgraded(1, 2, 1);
    world.fsync(P);
    world.settle(P, &[A]);
    assert!(world.has_mark(P) && world.group(P).is_none());
    world.fsync(P);
    world.settle(P, &[A]);
    assert!(world.group(P).is_some());
}
