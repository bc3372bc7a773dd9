//! Tests of failover elections, as a voter and as a candidate.

use super::*;
use crate::cluster::election::Refusal;

/// b has failed, and its replica e asks for a vote.
fn stage() -> Stage {
    let mut stage = Stage::new();
    stage.pass(Millis(2500), "cde");
    for reporter in ['c', 'd'] {
        stage.ping_from(reporter, vec![gossip('b', NodeFlags::PRIMARY | NodeFlags::PFAIL)]);
    }
    assert!(stage.has('b', NodeFlags::FAIL));
    stage.actions.clear();
    stage
}

fn request(stage: &Stage, epoch: u64) -> Header {
    Header { current_epoch: Epoch(epoch), ..stage.header_of('e') }
}

fn votes(stage: &mut Stage) -> usize {
    let sent = stage.sent_to('e');
    sent.iter().filter(|frame| frame.body == Body::AuthAck).count()
}

#[test]
fn a_vote_is_on_disk_before_it_is_sent() {
    let mut stage = stage();
    // This node already knows the epoch, so only the vote needs to be saved.
    let earlier = Header { current_epoch: Epoch(6), ..stage.header_of('c') };
    stage.hear(earlier, heartbeat(HeartbeatKind::Pong, vec![]));
    stage.actions.clear();
    let header = request(&stage, 6);
    stage.hear(header, Body::AuthRequest);
    assert_eq!(votes(&mut stage), 1);
    assert!(stage.saved_durably_first());
    let text = stage.machine.saved_text();
    assert!(text.ends_with("vars currentEpoch 6 lastVoteEpoch 6\n"), "{text}");
    assert_eq!(stage.machine.last_vote_epoch(), Epoch(6));
}

#[test]
fn a_vote_is_given_once_per_epoch_and_for_a_while_to_one_replica_of_a_primary() {
    let mut stage = stage();
    let first = request(&stage, 6);
    stage.hear(first.clone(), Body::AuthRequest);
    stage.hear(first, Body::AuthRequest);
    assert_eq!(votes(&mut stage), 1);
    let next = request(&stage, 7);
    stage.hear(next, Body::AuthRequest);
    assert_eq!(votes(&mut stage), 2, "the same replica may retry in a new epoch");

    // d becomes another replica of b.
    let sibling = Header { current_epoch: Epoch(8), primary: Some(id('b')), ..request(&stage, 8) };
    let sibling = Header { sender: id('d'), flags: NodeFlags::REPLICA, ..sibling };
    stage.hear(sibling.clone(), heartbeat(HeartbeatKind::Pong, vec![]));
    stage.actions.clear();
    let has_vote =
        |stage: &mut Stage| stage.sent_to('d').iter().any(|frame| frame.body == Body::AuthAck);
    stage.hear(sibling.clone(), Body::AuthRequest);
    assert!(!has_vote(&mut stage), "its sibling has just got one");
    stage.pass(Millis(2 * TIMEOUT.0), "cde");
    stage.hear(sibling, Body::AuthRequest);
    assert!(has_vote(&mut stage));
}

#[test]
fn each_voting_rule_has_its_own_refusal() {
    let check =
        |stage: &Stage, header: &Header| stage.machine.check_vote_request(header.sender, header);
    let mut asked = stage();
    asked.machine.current_epoch = Epoch(6);
    let good = request(&asked, 6);
    assert_eq!(check(&asked, &good), Ok(id('b')));

    let old = Header { current_epoch: Epoch(5), ..good.clone() };
    assert_eq!(check(&asked, &old), Err(Refusal::OldEpoch));
    let primary = Header { sender: id('c'), ..good.clone() };
    assert_eq!(check(&asked, &primary), Err(Refusal::NotAReplica));
    let stranger = Header { sender: id('f'), ..good.clone() };
    assert_eq!(check(&asked, &stranger), Err(Refusal::NotAReplica));
    let outdated = Header { slots: slots(200..201), ..good.clone() };
    assert_eq!(check(&asked, &outdated), Err(Refusal::ClaimsOutdated));
    let same_epoch = Header { config_epoch: ConfigEpoch(3), ..outdated };
    assert_eq!(check(&asked, &same_epoch), Ok(id('b')), "an equal epoch is not outdated");

    let mut voted = stage();
    voted.machine.current_epoch = Epoch(6);
    voted.machine.last_vote_epoch = Epoch(6);
    assert_eq!(check(&voted, &good), Err(Refusal::AlreadyVoted));

    let healthy = Stage::new();
    let header = request(&healthy, 5);
    assert_eq!(check(&healthy, &header), Err(Refusal::PrimaryIsFine));
    let forced = Header { message_flags: MessageFlags::FORCE_ACK, ..header };
    assert_eq!(check(&healthy, &forced), Ok(id('b')));

    let slotless = Stage::with(&NODES.replace("connected 0-99", "connected"), Settings::default());
    assert_eq!(check(&slotless, &forced), Err(Refusal::NoVoter));
}

#[test]
fn a_restarted_node_does_not_vote_twice_in_an_epoch() {
    let mut stage = stage();
    let header = request(&stage, 6);
    stage.hear(header, Body::AuthRequest);
    let text = stage.machine.saved_text();
    let mut again = Stage::with(&text, Settings::default());
    let header = Header { message_flags: MessageFlags::FORCE_ACK, ..request(&again, 6) };
    again.hear(header, Body::AuthRequest);
    assert_eq!(votes(&mut again), 0);
}

const AS_REPLICA: &str = "\
    {a} 10.0.0.1:6379@16379 myself,slave {b} 0 0 0 connected\n\
    {b} 10.0.0.2:6379@16379 master - 0 0 2 connected 100-199\n\
    {c} 10.0.0.3:6379@16379 master - 0 0 3 connected 200-299\n\
    {d} 10.0.0.4:6379@16379 master - 0 0 4 connected 300-399\n\
    {e} 10.0.0.5:6379@16379 slave {b} 0 0 2 connected\n\
    vars currentEpoch 5 lastVoteEpoch 0\n";

/// The machine replicates b, which has just failed.
fn candidate(settings: Settings) -> Stage {
    let settings = Settings { can_replicate: true, ..settings };
    let mut stage = Stage::with(AS_REPLICA, settings);
    let header = stage.header_of('c');
    stage.hear(header, Body::Fail(id('b')));
    stage.actions.clear();
    stage
}

fn requests(stage: &mut Stage) -> Vec<Frame> {
    let sent = stage.sent_to('c');
    sent.into_iter().filter(|frame| frame.body == Body::AuthRequest).collect()
}

fn vote(stage: &mut Stage, voter: char) {
    let header = stage.header_of(voter);
    stage.hear(header, Body::AuthAck);
}

/// Like `candidate`, but long after b's last byte and with the sibling's offset known.
fn informed_candidate() -> Stage {
    let mut stage =
        Stage::with(AS_REPLICA, Settings { can_replicate: true, ..Settings::default() });
    stage.step(Input::Replication { offset: 0, data_age: TIMEOUT });
    stage.ping_from('e', vec![]);
    stage.actions.clear();
    let header = stage.header_of('c');
    stage.hear(header, Body::Fail(id('b')));
    stage
}

#[test]
fn the_best_replica_requests_votes_at_once_and_wins_with_a_majority_of_different_voters() {
    let mut stage = informed_candidate();
    let told = stage.sent_to('d');
    let at = |body: &Body| told.iter().position(|frame| frame.body == *body);
    assert!(at(&Body::Fail(id('b'))).expect("told") < at(&Body::AuthRequest).expect("asked"));
    let asked = requests(&mut stage);
    assert_eq!(asked.len(), 1);
    assert_eq!(asked[0].header.current_epoch, Epoch(6));
    assert_eq!(asked[0].header.config_epoch, ConfigEpoch(2), "its primary's");
    assert_eq!(asked[0].header.slots.len(), 100);

    vote(&mut stage, 'c');
    vote(&mut stage, 'c');
    vote(&mut stage, 'e'); // a replica has no vote
    assert!(stage.machine.table().me().is_replica(), "one voter of three");
    stage.actions.clear();
    vote(&mut stage, 'd');
    let me = stage.machine.table().me();
    assert!(me.is_primary() && me.slot_count == 100);
    assert_eq!(me.config_epoch, ConfigEpoch(6));
    assert!(stage.saved_durably_first());
    assert!(stage.actions.iter().any(|action| matches!(action, Action::StopFollowing)));
    let news = stage.sent_to('d').remove(0);
    assert_eq!((news.header.config_epoch, news.header.primary), (ConfigEpoch(6), None));
}

/// The old primary may return, and hold a lease from the voter that has not seen the result.
#[test]
fn a_winner_must_be_confirmed_by_more_than_half_of_the_other_voters() {
    for (first, goes_on) in [("c", false), ("cd", true)] {
        let mut stage = informed_candidate();
        "cd".chars().for_each(|voter| stage.pong_from(voter));
        stage.now = stage.now + Millis(1);
        "cd".chars().for_each(|voter| vote(&mut stage, voter));
        assert!(stage.now < stage.machine.lease(), "votes grant a lease");
        stage.actions.clear();
        (0..10).for_each(|_| stage.pong_from('c'));
        assert!(stage.sent_to('c').is_empty(), "a PONG triggers no further ping");
        stage.pass(Millis(100), first);
        stage.pass(TIMEOUT, "c");
        assert_eq!(stage.now < stage.machine.lease(), goes_on, "{first}");
    }
}

#[test]
fn a_candidate_waits_for_links_to_all_voters() {
    let mut stage =
        Stage::with(AS_REPLICA, Settings { can_replicate: true, ..Settings::default() });
    stage.step(Input::Replication { offset: 0, data_age: TIMEOUT });
    stage.ping_from('e', vec![]);
    let link = stage.machine.table().get(id('d')).and_then(|node| node.outbound).expect("open");
    stage.step(Input::Closed { link });
    stage.actions.clear();
    let header = stage.header_of('c');
    stage.hear(header, Body::Fail(id('b')));
    assert_eq!(requests(&mut stage).len(), 0, "d would miss it, and c's vote be wasted");
    stage.pass(Millis(600), "ce");
    assert_eq!(requests(&mut stage).len(), 1, "the wait for d is bounded");
}

#[test]
fn votes_of_an_older_attempt_do_not_count() {
    let mut stage = candidate(Settings::default());
    stage.pass(Millis(1500), "cde");
    let old = Header { current_epoch: Epoch(5), ..stage.header_of('c') };
    stage.hear(old, Body::AuthAck);
    vote(&mut stage, 'd');
    assert!(stage.machine.table().me().is_replica());
}

#[test]
fn late_votes_count_for_the_epoch_in_which_they_were_given() {
    let mut stage = informed_candidate();
    stage.pass(Millis(900), "cde");
    assert_eq!(requests(&mut stage).len(), 2, "it has asked again");
    for voter in ['c', 'd'] {
        let header = Header { current_epoch: Epoch(6), ..stage.header_of(voter) };
        stage.hear(header, Body::AuthAck);
    }
    let me = stage.machine.table().me();
    assert!(me.is_primary() && me.config_epoch == ConfigEpoch(6));
}

#[test]
fn a_candidate_retries_soon_after_a_rival_and_shards_fail_over_in_id_order() {
    let mut stage = informed_candidate();
    let rival = Header { current_epoch: Epoch(6), ..stage.header_of('e') };
    stage.hear(rival, Body::AuthRequest);
    stage.pass(Millis(300), "cde");
    assert_eq!(requests(&mut stage).len(), 2);

    // b and c have failed; their replicas are e and this node.
    let mine = AS_REPLICA.replace("myself,slave {b}", "myself,slave {c}");
    let mut stage = Stage::with(&mine, Settings { can_replicate: true, ..Settings::default() });
    stage.step(Input::Replication { offset: 0, data_age: TIMEOUT });
    for failed in ['b', 'c'] {
        let header = stage.header_of('d');
        stage.hear(header, Body::Fail(id(failed)));
    }
    let asked = |stage: &mut Stage| {
        stage.sent_to('d').iter().filter(|frame| frame.body == Body::AuthRequest).count()
    };
    stage.pass(Millis(200), "de");
    assert_eq!(asked(&mut stage), 0, "b's shard fails over first");
    let new_primary =
        Header { config_epoch: ConfigEpoch(7), primary: None, ..stage.header_of('e') };
    let new_primary = Header { flags: NodeFlags::PRIMARY, current_epoch: Epoch(7), ..new_primary };
    stage.hear(new_primary, heartbeat(HeartbeatKind::Pong, vec![]));
    assert_eq!(asked(&mut stage), 1);
}

#[test]
fn a_candidate_with_less_data_waits_longer() {
    let mut stage = candidate(Settings::default());
    let ahead = Header { offset: 50, ..stage.header_of('e') };
    stage.hear(ahead, heartbeat(HeartbeatKind::Ping, vec![]));
    stage.pass(Millis(900), "cd");
    assert!(requests(&mut stage).is_empty());
    stage.pass(Millis(200), "cd");
    assert_eq!(requests(&mut stage).len(), 1);
}

#[test]
fn replicas_with_stale_data_or_no_failover_set_start_no_election() {
    let mut old = candidate(Settings { replica_validity_factor: 1, ..Settings::default() });
    let limit = 10_000 + 2 * TIMEOUT.0;
    old.step(Input::Replication { offset: 0, data_age: Millis(limit + 1) });
    old.pass(Millis(3000), "cde");
    assert!(requests(&mut old).is_empty());
    old.step(Input::Replication { offset: 0, data_age: Millis(limit) });
    old.pass(Millis(3000), "cde");
    assert!(!requests(&mut old).is_empty());

    let mut told = candidate(Settings { replica_no_failover: true, ..Settings::default() });
    told.pass(Millis(3000), "cde");
    assert!(requests(&mut told).is_empty());
}

#[test]
fn a_replica_with_stale_data_may_replace_an_empty_primary() {
    let mut stage = candidate(Settings { replica_validity_factor: 1, ..Settings::default() });
    let campaigns = |stage: &mut Stage| {
        stage.step(Input::Replication { offset: 0, data_age: Millis(1 << 40) });
        stage.pass(Millis(3000), "cde");
        !requests(stage).is_empty()
    };
    stage.step(Input::Loaded { slots: slots(100..101) });
    assert!(!campaigns(&mut stage), "its primary may have better data");
    let header = stage.header_of('b');
    stage.step(Input::Loaded { slots: SlotSet::empty() });
    stage.hear(header.clone(), Body::Fail(id('b')));
    assert!(!campaigns(&mut stage), "it has no more than its primary");
    stage.step(Input::Loaded { slots: slots(100..101) });
    stage.hear(header, Body::Fail(id('b')));
    assert!(campaigns(&mut stage));
}

#[test]
fn the_longest_node_timeout_does_not_overflow_the_age_limit() {
    let mut stage = informed_candidate();
    let longest =
        Settings { node_timeout: Millis(i64::MAX as u64), ..stage.machine.settings.clone() };
    stage.step(Input::Settings(Box::new(longest)));
    stage.pass(Millis(100), "");
    assert_eq!(requests(&mut stage).len(), 1);
}
