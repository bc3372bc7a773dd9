use super::super::deployment::{Deployment, Kind, RULES};
use super::super::kind::Choices;
use super::*;

/// The directives that the columns of `deployments.txt` stand for.
const COLUMNS: [&str; 6] = [
    "profile",
    "autopilot-seeds",
    "autopilot-give-up-lost",
    "cluster-single-shard",
    "autopilot-shards",
    "min-replicas-to-ack",
];

fn settings_of(text: &str) -> Settings {
    read(text).expect("a valid file").settings
}

/// The settings of a row of `deployments.txt`.
fn settings_of_row(row: &str) -> Settings {
    let values: Vec<&str> = row.split_whitespace().collect();
    let given = COLUMNS.iter().zip(&values).filter(|(_, value)| **value != "-");
    let lines: String = given.map(|(name, value)| format!("{name} {value}\n")).collect();
    let files = match values[COLUMNS.len()] {
        "-" => "",
        "none" => "save \"\"",
        "rdb" => "save 60 1",
        "aof" => "save \"\"\nappendonly yes",
        "signal" => "save \"\"\nshutdown-on-sigterm save",
        other => panic!("unknown persistence {other}"),
    };
    settings_of(&format!("cluster-enabled yes\n{lines}{files}"))
}

fn answers(settings: &Settings) -> String {
    let deployment = settings.deployment();
    let flags = [
        (settings.has_give_up_conflict(), " conflict"),
        (deployment.gives_up_shards(), " gives-up-shards"),
        (deployment.restarts_empty(), " restarts-empty"),
        (settings.ignores_snapshot(), " ignores-snapshot"),
        (settings.removes_sync_files(), " removes-sync-files"),
        (deployment.is_durable_when_sharded(), " durable"),
    ];
    let flags: String = flags.into_iter().filter(|it| it.0).map(|it| it.1).collect();
    format!("{}{flags}", deployment.acks)
}

#[test]
fn every_combination_of_the_settings_has_its_recorded_answers() {
    let rows: Vec<_> =
        include_str!("deployments.txt").lines().filter(|it| !it.starts_with('#')).collect();
    assert_eq!(rows.len(), 2 * 2 * 3 * 2 * 2 * 3 * 5);
    for row in rows {
        let (given, recorded) = row.split_once(" => ").expect("two parts");
        let settings = settings_of_row(given);
        assert_eq!(answers(&settings), recorded, "{given}");
        let Deployment { kind, gives_up_data, .. } = settings.deployment();
        assert!(!gives_up_data || [Kind::ShardedCache, Kind::SingleShardCache].contains(&kind));
    }
}

#[test]
fn deployments_of_the_manual_have_their_kinds() {
    for (row, kind, gives_up_data) in [
        ("- - - - - - -", Kind::PlainCluster, false),
        ("- a - - 3 - aof", Kind::PlainCluster, false),
        ("- a - - 3 1 aof", Kind::Durable, false),
        ("- - - yes - 1 aof", Kind::Durable, false),
        ("cache a - - 3 - -", Kind::ShardedCache, true),
        ("cache a - - 3 - aof", Kind::ShardedCache, false),
        ("cache a - - 3 1 -", Kind::Durable, false),
        ("cache a - yes 1 - -", Kind::SingleShardCache, true),
        ("cache a - yes 1 2 -", Kind::SingleShardCache, true),
        ("cache a - yes 1 - aof", Kind::SingleShardCache, false),
        // Caches in the first stage of a shrink.
        ("cache a yes - 1 1 -", Kind::SingleShardCache, false),
        ("- a yes - 1 1 none", Kind::SingleShardCache, false),
    ] {
        let deployment = settings_of_row(row).deployment();
        assert_eq!((deployment.kind, deployment.gives_up_data), (kind, gives_up_data), "{row}");
        assert_eq!(Kind::named(kind.keyword()), Some(kind));
    }
    assert_eq!(settings_of("profile cache").deployment().kind, Kind::Node);
}

#[test]
fn manual_has_the_table_of_rules() {
    let page = include_str!("../../../docs/internals/deployments.md");
    let table = page.split_once("## The rules").expect("the section").1;
    let rows: Vec<_> = table.lines().filter(|line| line.starts_with("| `")).collect();
    assert_eq!(rows.len(), RULES.len());
    let columns = [(0, false), (0, true), (1, true), (1, false)];
    for (row, (name, applies)) in rows.into_iter().zip(RULES) {
        let cell =
            |(acks, gives_up_data)| match applies(Deployment::of_cluster(acks, gives_up_data)) {
                true => " yes |",
                false => " |",
            };
        let expected = format!("| `{name}` |{}", columns.map(cell).concat());
        assert!(row.starts_with(&expected), "{row}\nshould start with\n{expected}");
    }
}
