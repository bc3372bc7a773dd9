use super::*;
use crate::base::Rng;
use crate::keyspace::Expiry;

const NOW: Millis = Millis(5_000);

fn name(seed: u64) -> ReplId {
    ReplId::random(&mut Rng::from_seed(seed))
}

/// Steps the role and returns the actions.
fn step(role: &mut Role, input: Input) -> Vec<Action> {
    let mut actions = Vec::new();
    role.step(NOW, input, &mut actions);
    actions
}

fn follow(end: u64) -> Input {
    Input::ReplicateFrom { host: "primary".to_owned(), port: 1, end, is_same_shard: false }
}

fn named() -> Action {
    Action::NamePrimary(Some(("primary".to_owned(), 1)))
}

/// A primary with replication ID 1 and one replica, whose client ID is 7.
fn primary() -> Role {
    let mut role = Role::new(name(1));
    step(&mut role, Input::CreateBacklog { name: name(1), end: 0 });
    role.add_replica(7, Replica::of_test(7));
    role
}

#[test]
fn demoted_primary_can_request_a_partial_resync() {
    let mut role = primary();
    let actions = step(&mut role, follow(100));
    assert_eq!(
        actions,
        [named(), Action::UpdateLogging, Action::Expire(Expiry::Hide), Action::Demote]
    );
    assert!(role.is_replica() && !role.is_linked() && role.can_partial_resync);
    assert_eq!(role.upstream.as_ref().map(|upstream| upstream.received), Some(100));
    let actions = step(&mut role, follow(100));
    assert_eq!(actions.last(), Some(&Action::Expire(Expiry::Hide)), "no second demotion");

    let mut fresh = Role::new(name(1));
    step(&mut fresh, follow(0));
    assert!(!fresh.can_partial_resync, "no other node knows its replication ID");
}

#[test]
fn promoted_replica_takes_a_new_replication_id() {
    let mut role = primary();
    step(&mut role, follow(100));
    let actions = step(&mut role, Input::Promote { name: name(2), end: 150 });
    let back = [
        Action::NamePrimary(None),
        Action::LeaveStream,
        Action::UpdateLogging,
        Action::Expire(Expiry::Delete),
        Action::Disconnect(vec![7]),
    ];
    assert_eq!(actions, back);
    assert_eq!(role.identity.id, name(2));
    assert!(role.identity.shares(name(1), 151) && !role.identity.shares(name(1), 152));
    assert_eq!(
        step(&mut role, Input::Promote { name: name(3), end: 150 }),
        [],
        "already a primary"
    );
    assert_eq!(role.identity.id, name(2));
}

#[test]
fn replicas_can_resume_from_a_primary_that_wins_its_shard_votes_later() {
    let mut role = primary();
    step(&mut role, follow(100));
    step(&mut role, Input::Promote { name: name(2), end: 150 });
    step(&mut role, Input::BeginTerm { name: name(3), end: 150 });
    assert_eq!(role.identity.id, name(3));
    assert!(role.identity.shares(name(1), 151) && !role.identity.shares(name(1), 152));
    step(&mut role, Input::BeginTerm { name: name(4), end: 160 });
    assert!(role.identity.shares(name(3), 161) && !role.identity.shares(name(3), 162));
}

#[test]
fn aborted_failover_keeps_the_role_and_replication_id() {
    let mut role = primary();
    assert_eq!(step(&mut role, Input::StartFailover), [Action::PauseWrites]);
    assert_eq!(step(&mut role, Input::AbortFailover), [Action::ResumeWrites], "none caught up");
    assert_eq!(role.failover, Failover::None);

    step(&mut role, Input::StartFailover);
    step(&mut role, Input::FailOverTo { host: "primary".to_owned(), port: 1, end: 9 });
    assert_eq!((role.failover, role.is_replica()), (Failover::InProgress, true));
    let actions = step(&mut role, Input::AbortFailover);
    assert_eq!(actions.first(), Some(&Action::NamePrimary(None)));
    assert_eq!(actions.last(), Some(&Action::ResumeWrites), "not before this is a primary again");
    assert!(!role.is_replica());
    assert_eq!(role.identity.id, name(1), "its replicas need no new ID");
}

#[test]
fn completed_failover_releases_paused_writes() {
    let mut role = primary();
    step(&mut role, Input::FailOverTo { host: "primary".to_owned(), port: 1, end: 9 });
    assert_eq!(step(&mut role, Input::FailoverDone), [Action::ResumeWrites]);
    assert!(role.is_replica() && role.failover == Failover::None);
}

#[test]
fn partial_resync_may_change_the_replication_id() {
    let mut role = primary();
    step(&mut role, follow(100));
    assert_eq!(step(&mut role, Input::Resumed { id: None, end: 100 }), []);
    assert_eq!(step(&mut role, Input::Resumed { id: Some(name(1)), end: 100 }), []);
    let renamed = step(&mut role, Input::Resumed { id: Some(name(2)), end: 120 });
    assert_eq!(renamed, [Action::Disconnect(vec![7])]);
    assert!(role.identity.shares(name(1), 121));
    assert_eq!(role.upstream.as_ref().map(|upstream| upstream.received), Some(120));

    let mut restored = Role::new(name(1));
    step(&mut restored, follow(0));
    step(&mut restored, Input::Restored { id: name(2), offset: 50, new_name: name(3) });
    assert!(restored.can_partial_resync && restored.identity.id == name(2));
    assert_eq!(restored.backlog_after, None, "what came before the stream is not here");
    step(&mut restored, Input::Resumed { id: None, end: 50 });
    assert_eq!(restored.backlog_after, Some(50));
}

#[test]
fn full_sync_adopts_the_replication_id_of_the_primary() {
    let mut role = primary();
    step(&mut role, follow(100));
    assert_eq!(step(&mut role, Input::Dropped), [Action::Disconnect(vec![7])]);
    assert!(!role.can_partial_resync && role.backlog_after.is_none());
    step(&mut role, Input::FullSyncDone { id: name(2), is_shared: true, offset: 900 });
    assert!(role.can_partial_resync);
    assert_eq!((role.identity.id, role.backlog_after), (name(2), Some(900)));
    step(&mut role, Input::FullSyncDone { id: name(3), is_shared: false, offset: 900 });
    assert!(!role.can_partial_resync, "the primary sent no replication ID");
}

#[test]
fn restarted_primary_takes_a_new_replication_id() {
    let mut role = Role::new(name(1));
    let restored = Input::Restored { id: name(2), offset: 50, new_name: name(3) };
    assert_eq!(step(&mut role, restored), [Action::UpdateLogging]);
    assert_eq!((role.identity.id, role.backlog_after), (name(3), Some(50)));
    assert!(role.identity.shares(name(2), 51) && !role.identity.shares(name(2), 52));
}

#[test]
fn replication_id_changes_when_the_backlog_is_created_or_dropped() {
    let mut role = Role::new(name(1));
    let keep = |seed| Input::CreateBacklog { name: name(seed), end: 30 };
    assert_eq!(step(&mut role, keep(2)), [Action::UpdateLogging]);
    assert_eq!((role.identity.id, role.backlog_after), (name(2), Some(30)));
    assert_eq!(step(&mut role, keep(3)), [], "the backlog exists already");
    assert_eq!(role.identity.id, name(2));

    role.add_replica(7, Replica::of_test(7));
    assert_eq!(step(&mut role, Input::DropBacklog { name: name(4) }), [], "a replica needs it");
    role.remove_replica(7, NOW);
    assert_eq!(role.alone_since, Some(NOW));
    assert_eq!(step(&mut role, Input::DropBacklog { name: name(4) }), [Action::UpdateLogging]);
    assert_eq!((role.identity.id, role.backlog_after), (name(4), None));
}

#[test]
fn commands_are_logged_only_when_they_have_a_consumer() {
    let mut role = Role::new(name(1));
    assert_eq!(role.logging(false, false), Logging::Off);
    assert_eq!(role.logging(true, false), Logging::On);
    assert_eq!(role.logging(false, true), Logging::On, "an offset is what writes wait for");
    step(&mut role, Input::CreateBacklog { name: name(1), end: 0 });
    assert_eq!(role.logging(false, false), Logging::On);
    step(&mut role, follow(0));
    assert_eq!(role.logging(false, true), Logging::Off, "the log is the primary's");
    assert_eq!(role.logging(true, true), Logging::Local);
}

#[test]
fn a_link_is_down_since_it_was_last_up() {
    let mut role = Role::new(name(1));
    step(&mut role, follow(0));
    let mut set = |link, at| {
        role.set_link(link, Millis(at));
        role.upstream.as_ref().expect("a replica").down_since
    };
    assert_eq!(set(LinkStatus::Connecting, 1), None, "it never was up");
    assert_eq!(set(LinkStatus::Connected, 2), None);
    assert_eq!(set(LinkStatus::Connect, 3), Some(Millis(3)));
    assert_eq!(set(LinkStatus::Sync, 4), Some(Millis(3)));
    assert_eq!(set(LinkStatus::Connected, 5), None);
}

#[test]
fn data_keeps_its_age_until_the_shard_changes_or_it_is_dropped() {
    let follow = |is_same_shard| Input::ReplicateFrom {
        host: "elsewhere".to_owned(),
        port: 1,
        end: 0,
        is_same_shard,
    };
    for (inputs, age) in [
        (vec![follow(true), follow(true)], Millis(300)),
        (vec![follow(false), follow(true)], Millis::MAX),
        (vec![follow(true), Input::Dropped], Millis::MAX),
    ] {
        let mut role = Role::new(ReplId::random(&mut crate::base::Rng::from_seed(1)));
        role.step(Millis(100), follow(true), &mut Vec::new());
        role.set_link(LinkStatus::Connected, Millis(200));
        inputs.into_iter().for_each(|input| role.step(Millis(400), input, &mut Vec::new()));
        assert_eq!(role.upstream.expect("a replica").data_age(Millis(500)), age);
    }
}
