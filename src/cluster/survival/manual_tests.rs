//! Compares the manual's table of losses and outcomes with the rules.

use super::*;

/// A node's shard, and its number in that shard. The primary has the number 0.
type Place = (usize, usize);

/// The deployments: each column's title, rule, number of shards and nodes per shard.
const COLUMNS: [(&str, Rule, usize, usize); 5] = [
    ("sharded cache", Rule::Cache, 3, 2),
    ("cache on one shard", Rule::SingleShardCache { acks: 1 }, 1, 3),
    ("durable shard", Rule::Durable { acks: 1 }, 1, 3),
    ("durable cluster", Rule::Durable { acks: 1 }, 3, 3),
    ("plain cluster", Rule::Primaries, 3, 2),
];

struct Loss {
    title: &'static str,
    hits: fn(Place) -> bool,
    leaves: Liveness,
    needs_shards: bool,
}

const fn loss(title: &'static str, hits: fn(Place) -> bool) -> Loss {
    Loss { title, hits, leaves: Liveness::Down, needs_shards: false }
}

const ROWS: [Loss; 10] = [
    loss("a replica", |place| place == (0, 1)),
    loss("a primary", |place| place == (0, 0)),
    loss("a host", |place| host(place) == 0),
    Loss {
        needs_shards: true,
        ..loss("two primaries, as on one host after a restart", |it| it.0 < 2 && it.1 == 0)
    },
    Loss { needs_shards: true, ..loss("all three primaries", |place| place.1 == 0) },
    loss("two hosts", |place| host(place) > 0),
    loss("all replicas of a shard", |place| place.0 == 0 && place.1 > 0),
    loss("a primary and its replica", is_in_first_pair),
    Loss {
        leaves: Liveness::Empty,
        ..loss("the data of a primary and its replica", is_in_first_pair)
    },
    Loss { leaves: Liveness::Empty, ..loss("the data of all nodes", |_| true) },
];

fn host((shard, number): Place) -> usize {
    (shard + number) % 3
}

fn is_in_first_pair((shard, number): Place) -> bool {
    shard == 0 && number < 2
}

fn deployment(rule: Rule, shards: usize, size: usize) -> Cluster<Place> {
    let shard = |index| Shard {
        primary: Node::new((index, 0), true),
        replicas: (1..size).map(|number| Node::new((index, number), true)).collect(),
    };
    Cluster { rule, shards: (0..shards).map(shard).collect(), spares: Vec::new() }
}

/// The manual's word for what happens to a cluster in which the first shard is hit hardest.
fn word(cluster: &Cluster<Place>) -> &'static str {
    let has_keys = cluster.shards[0].nodes().any(Node::has_data);
    let all_stop = (0..cluster.shards.len()).all(|at| cluster.outcome_of(at).cause().is_some());
    match cluster.outcome() {
        Outcome::Serves if has_keys => "serves",
        Outcome::Elects => "elects",
        Outcome::NeedsAutopilot(Repair::Takeover) => "promotes",
        Outcome::Serves | Outcome::NeedsAutopilot(Repair::EmptyShard) => "starts empty",
        Outcome::Stops(Cause::TooFewAcks { .. }) if !cluster.may_be_replaced(0) => "no writes",
        Outcome::Stops(_) if all_stop => "stops",
        Outcome::Stops(_) => "shard stops",
    }
}

#[test]
fn manual_has_the_outcome_of_each_loss() {
    let mut table = format!("| loss | {} |\n", COLUMNS.map(|column| column.0).join(" | "));
    table += &format!("|{}\n", "---|".repeat(COLUMNS.len() + 1));
    for Loss { title, hits, leaves, needs_shards } in ROWS {
        let cells = COLUMNS.map(|(_, rule, shards, size)| {
            let after = |node: &Node<Place>| if hits(node.place) { leaves } else { Liveness::Up };
            let cluster = deployment(rule, shards, size).with_liveness(after);
            if needs_shards && shards == 1 { "–" } else { word(&cluster) }
        });
        table += &format!("| {title} | {} |\n", cells.join(" | "));
    }
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/operating/failures.md");
    let page = std::fs::read_to_string(page).expect("the manual's page");
    assert!(page.contains(&format!("\n\n{table}\n")), "the page lacks this table:\n{table}");
}
