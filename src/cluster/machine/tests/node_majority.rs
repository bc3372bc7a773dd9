//! Tests of the node majority rule: its thresholds, its flag and its pings.

use super::*;

/// The primaries a, b and c, each with one replica.
const SIX: &str = "\
    {a} 10.0.0.1:6379@16379 myself,master - 0 0 1 connected 0-99\n\
    {b} 10.0.0.2:6379@16379 master - 0 0 2 connected 100-199\n\
    {c} 10.0.0.3:6379@16379 master - 0 0 3 connected 200-299\n\
    {d} 10.0.0.4:6379@16379 slave {a} 0 0 1 connected\n\
    {e} 10.0.0.5:6379@16379 slave {b} 0 0 2 connected\n\
    {f} 10.0.0.6:6379@16379 slave {c} 0 0 3 connected\n\
    vars currentEpoch 5 lastVoteEpoch 0\n";

fn settings(gives_up_lost: bool) -> Settings {
    Settings {
        deployment: Deployment::of_cluster(0, gives_up_lost),
        node_timeout: TIMEOUT,
        require_full_coverage: false,
        ..Settings::default()
    }
}

/// A primary whose peers have answered its pings until now.
fn serving(nodes: &str, gives_up_lost: bool) -> Fixture {
    let mut fixture = Fixture::with(nodes, settings(gives_up_lost));
    fixture.step(Input::Loaded { slots: slots(0..1) });
    fixture.advance_clock(Millis(3000), "bcdef");
    fixture
}

#[test]
fn lease_and_cluster_state_need_all_primaries_or_half_of_the_nodes() {
    let seven = format!("{} 10.0.0.7:6379@16379 master - 0 0 0 connected\n{SIX}", id('7'));
    for (nodes, answering, with_rule, without_rule) in [
        (SIX, "b", false, true),
        (SIX, "bf", true, true),
        (SIX, "def", false, false),
        (&seven, "bf", false, true),
        (&seven, "bef", true, true),
        (&seven, "bc", true, true),
    ] {
        for (has_node_majority, expected) in [(true, with_rule), (false, without_rule)] {
            let mut fixture = serving(nodes, has_node_majority);
            fixture.advance_clock(Millis(3000), answering);
            let found = (fixture.now < fixture.machine.lease(), fixture.machine.is_ok());
            assert_eq!(found, (expected, expected), "{answering}, rule: {has_node_majority}");
        }
    }
}

#[test]
fn change_of_the_setting_is_announced_and_applied_at_once() {
    let mut fixture = serving(SIX, false);
    fixture.advance_clock(Millis(3000), "b");
    for has_node_majority in [true, false] {
        fixture.actions.clear();
        fixture.step(Input::Settings(Box::new(settings(has_node_majority))));
        let flags = fixture.sent_to('b').remove(0).header.message_flags;
        assert_eq!(flags.contains(MessageFlags::NODE_MAJORITY), has_node_majority);
        fixture.advance_clock(Millis(2000), "b");
        assert_eq!(fixture.now < fixture.machine.lease(), !has_node_majority);
    }
}

#[test]
fn flag_is_in_the_third_byte_which_redis_and_valkey_do_not_read() {
    let fixture = serving(SIX, true);
    let header = Header { message_flags: MessageFlags::NODE_MAJORITY, ..fixture.header_of('b') };
    let frame = Frame { header, body: Body::MfStart }.encode();
    assert_eq!(frame[frame.len() - 3..], [0, 0, 0x20]);
}

#[test]
fn takeover_by_an_operator_needs_no_confirmation() {
    let nodes = SIX
        .replace("myself,master - 0 0 1 connected 0-99", "myself,slave {b} 0 0 2 connected")
        .replace("slave {a} 0 0 1 connected", "master - 0 0 1 connected 0-99");
    let by_operator = Admin::Failover(crate::cluster::admin::Failover::Takeover);
    for (command, over) in [(by_operator, None), (Admin::ReplaceLostPrimary, Some(id('b')))] {
        let mut fixture = Fixture::with(&nodes, settings(true));
        fixture.admin(&command).expect("a replica");
        assert_eq!(fixture.machine.unconfirmed_over(), over);
    }
}
