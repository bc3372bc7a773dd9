//! Tests of the exchange of releases.

use super::*;
use crate::base::Release;

const CURRENT: Extension = Extension::Release(Release::CURRENT);

/// The oldest release in the latest view that the machine has published.
fn published(fixture: &Fixture) -> Option<Release> {
    fixture.actions.iter().rev().find_map(|action| match action {
        Action::ViewChanged(view) => Some(view.oldest_release),
        _ => None,
    })
}

fn has_announced_to(fixture: &mut Fixture, peer: char) -> bool {
    let pong = fixture.sent_to(peer).pop().expect("a pong");
    matches!(pong.body, Body::Heartbeat(pong) if pong.extensions.contains(&CURRENT))
}

#[test]
fn only_redpoll_nodes_get_the_release() {
    let mut fixture = Fixture::new();
    fixture.ping_from('b', vec![]);
    assert!(!has_announced_to(&mut fixture, 'b'));
    fixture.ping_with('b', 0, vec![]);
    assert!(has_announced_to(&mut fixture, 'b'));
}

#[test]
fn view_has_the_current_release_only_while_all_nodes_announce_it() {
    let mut fixture = Fixture::new();
    for peer in "bcd".chars() {
        fixture.ping_with(peer, 0, vec![CURRENT]);
    }
    assert_eq!(fixture.machine.view().oldest_release, Release::V0_7);
    fixture.ping_with('e', 0, vec![Extension::Release(Release { major: 1, minor: 0 })]);
    assert_eq!(published(&fixture), Some(Release::CURRENT));

    // A restarted node pings before it knows that this node reads the extension.
    fixture.ping_with('c', 0, vec![]);
    assert_eq!(fixture.machine.view().oldest_release, Release::CURRENT);
    fixture.pong_from('c');
    assert_eq!(published(&fixture), Some(Release::V0_7));
}

#[test]
fn failed_node_of_an_unknown_release_does_not_count() {
    let mut fixture = Fixture::new();
    for peer in "bcd".chars() {
        fixture.ping_with(peer, 0, vec![CURRENT]);
    }
    fixture.receive(fixture.header_of('b'), Body::Fail(id('e')));
    assert_eq!(published(&fixture), Some(Release::CURRENT));
}
