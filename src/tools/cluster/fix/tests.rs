use super::plan::{Kind, Strays, one_sided_imports, plan};
use crate::base::{NodeId, Slot};
use crate::tools::client::{Node, Topology, member, ranges};

fn id(letter: char) -> NodeId {
    letter.to_string().repeat(40).parse().expect("an id")
}

/// A topology from lines of `id epoch slots`, the same on all nodes.
fn topology(lines: &[(char, u64, &str)]) -> Topology {
    let view = |me: char| {
        let line = |(letter, epoch, slots): &(char, u64, &str)| {
            let flags = if *letter == me { "myself,master" } else { "master" };
            // CLUSTER NODES shows MIGRATING and IMPORTING states only on the node's own line.
            let slots = slots.split(' ').filter(|part| *letter == me || !part.starts_with('['));
            let slots = slots.collect::<Vec<_>>().join(" ");
            let id = id(*letter);
            format!("{id} h:{}@1 {flags} - 0 0 {epoch} connected {slots}", *letter as u32)
        };
        let text: Vec<String> = lines.iter().map(line).collect();
        let members = member::parse(&text.join("\n")).expect("lines");
        let (mine, others): (Vec<_>, _) = members.into_iter().partition(|one| one.is_myself);
        Node { me: mine[0].clone(), others }
    };
    Topology { nodes: lines.iter().map(|(me, ..)| view(*me)).collect(), silent: Vec::new() }
}

fn shown(topology: &Topology, strays: &Strays) -> Vec<(Kind, NodeId, String)> {
    let repairs = plan(topology, strays, &crate::base::SlotSet::empty(), None).into_iter();
    repairs.map(|repair| (repair.kind, repair.node, ranges::show(&repair.slots))).collect()
}

fn stray(node: char, slot: u16, keys: u64) -> (NodeId, std::collections::BTreeMap<Slot, u64>) {
    (id(node), [(Slot::new(slot).expect("a slot"), keys)].into())
}

#[test]
fn healthy_cluster_needs_no_repair() {
    let healthy = topology(&[('a', 1, "0-8000"), ('b', 2, "8001-16383")]);
    assert_eq!(shown(&healthy, &Strays::new()), []);
}

#[test]
fn slot_that_is_open_only_on_a_replica_is_closed_through_its_primary() {
    let importing = format!("[7-<-{}]", id('a'));
    let mut cluster = topology(&[('a', 1, "0-8000"), ('b', 2, "8001-16383"), ('c', 3, &importing)]);
    let replica = &mut cluster.nodes[2].me;
    (replica.is_replica, replica.primary) = (true, Some(id('b')));
    assert_eq!(shown(&cluster, &Strays::new()), [(Kind::Close, id('b'), "7".to_owned())]);
}

#[test]
fn slots_without_an_owner_go_to_their_keys() {
    let holes = topology(&[('a', 1, "0-8000"), ('b', 2, "8003-16383")]);
    let strays = Strays::from([stray('a', 8001, 3), stray('b', 8001, 9)]);
    // The slot without keys stays with its neighbour.
    let expected = [
        (Kind::Claim, id('b'), "8001-8002".to_owned()),
        (Kind::Learn(id('b')), id('a'), "8001-8002".to_owned()),
        (Kind::Bring(id('b')), id('a'), "8001".to_owned()),
    ];
    assert_eq!(shown(&holes, &strays), expected);
}

#[test]
fn slots_without_an_owner_go_to_no_spare_in_a_cluster_with_replicas() {
    for (primary, owner) in [(None, 'b'), (Some('a'), 'a'), (Some('b'), 'b')] {
        let mut holes = topology(&[('a', 1, "0-16000"), ('b', 2, ""), ('c', 3, "")]);
        let last = &mut holes.nodes[2].me;
        (last.is_replica, last.primary) = (primary.is_some(), primary.map(id));
        let claim = (Kind::Claim, id(owner), "16001-16383".to_owned());
        assert_eq!(shown(&holes, &Strays::new())[0], claim);
    }
}

#[test]
fn of_two_owners_the_newer_counts_and_gets_all_keys() {
    let both = topology(&[('a', 1, "0-8001"), ('b', 2, "8001-16383")]);
    let strays = Strays::from([stray('a', 8001, 5)]);
    let found = shown(&both, &strays);
    assert!(found.contains(&(Kind::Yield(id('b')), id('a'), "8001".to_owned())), "{found:?}");
    assert!(found.contains(&(Kind::Bring(id('b')), id('a'), "8001".to_owned())), "{found:?}");
}

#[test]
fn open_slots_without_a_move_are_closed_and_moves_go_on() {
    let b = id('b');
    let open = format!("0-8000 [7->-{b}] [9000-<-{}]", id('c'));
    let cluster = topology(&[('a', 1, &open), ('b', 2, "8001-16383"), ('c', 3, "")]);
    let strays = Strays::from([stray('b', 7, 5)]);
    assert_eq!(shown(&cluster, &strays), [(Kind::Close, id('a'), "9000".to_owned())]);
    assert_eq!(cluster.unfinished_moves().len(), 1);
}

#[test]
fn only_an_import_without_a_migrating_owner_can_be_abandoned() {
    let (a, b) = (id('a'), id('b'));
    let lines = [format!("0-8000 [7->-{b}]"), format!("8001-16383 [7-<-{a}] [8-<-{a}]")];
    let cluster = topology(&[('a', 1, &lines[0]), ('b', 2, &lines[1])]);
    let slots: Vec<_> = one_sided_imports(&cluster).iter().map(Slot::number).collect();
    assert_eq!(slots, [8]);
}
