use super::*;

const NODES_MAX: usize = 9;

/// A cluster whose nodes' places are their numbers. `sizes` has each shard's number of nodes.
fn cluster(rule: Rule, sizes: &[usize], spares: usize) -> Cluster<usize> {
    let mut numbers = 0..;
    let mut next = || Node::new(numbers.next().expect("endless"), true);
    let mut shard = |size: usize| {
        let primary = next();
        Shard { primary, replicas: (1..size).map(|_| next()).collect() }
    };
    let shards = sizes.iter().map(|size| shard(*size)).collect();
    Cluster { rule, shards, spares: (0..spares).map(|_| next()).collect() }
}

/// All ways to write `total` as a descending sum of numbers up to `largest`.
fn partitions(total: usize, largest: usize) -> Vec<Vec<usize>> {
    if total == 0 {
        return vec![Vec::new()];
    }
    let starting_with = |first: usize| {
        partitions(total - first, first).into_iter().map(move |rest| [vec![first], rest].concat())
    };
    (1..=largest.min(total)).flat_map(starting_with).collect()
}

/// Every cluster of up to nine nodes, under every rule.
fn all_clusters() -> Vec<Cluster<usize>> {
    let mut clusters = Vec::new();
    for members in 1..=NODES_MAX {
        for sizes in partitions(members, members) {
            let mut rules = vec![Rule::Primaries];
            for acks in 1..sizes[0] {
                rules.push(Rule::Durable { acks });
                rules.extend((sizes.len() == 1).then_some(Rule::SingleShardCache { acks }));
            }
            clusters.extend(rules.into_iter().map(|rule| cluster(rule, &sizes, 0)));
            // Only the node majority rule counts spares.
            let with_spares = |spares| cluster(Rule::Cache, &sizes, spares);
            clusters.extend((0..=NODES_MAX - members).map(with_spares));
        }
    }
    clusters
}

/// The cluster as the nodes in the bit set `side` see it. Those in `empty` have restarted.
fn seen_by(cluster: &Cluster<usize>, side: u32, empty: u32) -> Cluster<usize> {
    cluster.with_liveness(|node| match (side >> node.place & 1, empty >> node.place & 1) {
        (0, _) => Liveness::Down,
        (_, 0) => Liveness::Up,
        _ => Liveness::Empty,
    })
}

/// The bit set of the shards that take writes, at once or later.
fn served(cluster: &Cluster<usize>) -> u32 {
    let shards = (0..cluster.shards.len()).filter(|at| cluster.outcome_of(*at).cause().is_none());
    shards.map(|at| 1 << at).sum()
}

/// Checks every partition of the cluster. One more live node never stops a shard, so the result
/// also covers partitions in which further nodes have stopped.
fn check_partitions(cluster: &Cluster<usize>, empty: u32) {
    let everyone = (1 << cluster.all().nodes) - 1;
    let by_side: Vec<u32> =
        (0..=everyone).map(|side| served(&seen_by(cluster, side, empty))).collect();
    for (side, shards) in by_side.iter().enumerate() {
        let others = by_side[side ^ everyone as usize];
        assert_eq!(shards & others, 0, "side {side:b} and the rest both serve: {cluster:?}");
        if !matches!(cluster.rule, Rule::Durable { .. }) {
            assert!(*shards == 0 || others == 0, "side {side:b} is no sole majority: {cluster:?}");
        }
        for node in 0..cluster.all().nodes {
            let lost = shards & !by_side[side | 1 << node];
            assert_eq!(lost, 0, "node {node} stops the side {side:b}: {cluster:?}");
        }
    }
}

#[test]
fn two_sides_of_a_partition_never_both_serve() {
    for cluster in all_clusters() {
        check_partitions(&cluster, 0);
    }
}

#[test]
fn two_sides_never_both_serve_whichever_nodes_have_restarted_empty() {
    for cluster in all_clusters().iter().filter(|it| it.all().nodes <= 5) {
        (0..1 << cluster.all().nodes).for_each(|empty| check_partitions(cluster, empty));
    }
}

#[test]
fn each_cause_has_its_numbers() {
    let cause = |rule, sizes: &[usize], lost: &[usize]| {
        cluster(rule, sizes, 0).without(|node| lost.contains(node)).outcome().cause()
    };
    let (cache, durable) = (Rule::Cache, Rule::Durable { acks: 1 });
    let few_primaries = Some(Cause::PrimaryMinority { live: 1, all: 3 });
    assert_eq!(cause(Rule::Primaries, &[2; 3], &[0, 2]), few_primaries);
    assert_eq!(cause(cache, &[2; 3], &[0, 2]), None);
    assert_eq!(cause(cache, &[2; 3], &[0, 2, 5]), few_primaries);
    assert_eq!(cause(cache, &[2; 3], &[0, 3, 5]), None);
    assert_eq!(cause(cache, &[2; 3], &[0, 1]), Some(Cause::LostShard));
    assert_eq!(cause(cache, &[2; 3], &[0, 1, 3, 5]), Some(Cause::NodeMinority { live: 2, all: 6 }));
    assert_eq!(cause(cache, &[3; 3], &[1, 2, 4, 5, 7, 8]), None);
    assert_eq!(cause(durable, &[3], &[0]), None);
    assert_eq!(cause(durable, &[3], &[0, 1]), Some(Cause::TooFewVotes { live: 1, needed: 2 }));
    assert_eq!(cause(durable, &[3], &[1, 2]), Some(Cause::TooFewAcks { live: 1, needed: 2 }));
}

#[test]
fn primary_may_be_replaced_only_if_the_other_side_would_have_a_majority() {
    let is_replaceable = |sizes: &[usize], lost: &[usize]| {
        let cluster = cluster(Rule::Durable { acks: 1 }, sizes, 0);
        cluster.without(|node| lost.contains(node)).may_be_replaced(0)
    };
    assert!(is_replaceable(&[3], &[1, 2]));
    assert!(!is_replaceable(&[3], &[1]));
    assert!(!is_replaceable(&[2], &[1]));
    assert!(!is_replaceable(&[5], &[1, 2, 3]));
    assert!(!is_replaceable(&[3; 3], &[1, 2]));
    assert!(is_replaceable(&[3; 3], &[1, 2, 4, 5]));
}

#[test]
fn cluster_can_serve_without_the_nodes_to_replace_a_primary() {
    let has_nodes = |rule, sizes: &[usize], lost: &[usize]| {
        let rest = cluster(rule, sizes, 0).without(|node| lost.contains(node));
        assert_eq!(rest.outcome(), Outcome::Serves);
        rest.has_nodes_to_replace_primaries()
    };
    let (cache, durable) = (Rule::Cache, Rule::Durable { acks: 1 });
    assert!(has_nodes(cache, &[2; 3], &[1, 3]) && !has_nodes(cache, &[2; 3], &[1, 3, 5]));
    assert!(has_nodes(durable, &[5], &[1]) && !has_nodes(durable, &[5], &[1, 2]));
}
