use super::super::rewrite::rewrite;
use super::*;

/// The manual's description of `profile cache`.
fn documented_directives() -> String {
    let page = include_str!("../../../docs/operating/profile.md");
    let section = page.split_once("## What the profile sets\n").expect("the section").1;
    let section = section.split_once("\n## ").expect("the next section").0;
    let rows = section.lines().filter(|line| line.starts_with("| `"));
    let first_cells = rows.map(|row| row.split('|').nth(1).expect("a cell"));
    let directives: Vec<_> = first_cells.flat_map(|it| it.split('`').skip(1).step_by(2)).collect();
    directives.join("\n")
}

fn settings_of(text: &str) -> Settings {
    read(text).expect("a valid file").settings
}

#[test]
fn cache_profile_equals_the_directives_in_the_manual() {
    let spelled_out = Settings { profile: Profile::Cache, ..settings_of(&documented_directives()) };
    assert_eq!(settings_of("profile CACHE"), spelled_out);
    assert_eq!(settings_of("profile cache-v2"), spelled_out);
}

#[test]
fn sharded_cache_serves_its_databases_but_at_least_16() {
    for (lines, served) in [
        ("databases 15", 16),
        ("databases 17", 17),
        ("databases 256", 256),
        ("databases 64\ncluster-databases 2", 2),
    ] {
        assert_eq!(settings_of(&format!("{lines}\nprofile cache")).cluster_databases, served);
    }
    assert_eq!(settings_of("databases 64").cluster_databases, 1);
}

#[test]
fn gateway_of_a_single_shard_is_standalone_by_default() {
    assert!(settings_of("cluster-enabled yes").gateway_cluster_commands);
    assert!(!settings_of("cluster-single-shard yes").gateway_cluster_commands);
    let explicit = "gateway-cluster-commands yes\ncluster-single-shard yes";
    assert!(settings_of(explicit).gateway_cluster_commands);
}

#[test]
fn last_profile_line_wins() {
    assert_eq!(settings_of("profile cache\nprofile none"), Settings::default());
}

#[test]
fn explicit_directive_wins_wherever_it_stands() {
    // These are the built-in defaults, so their values do not show that they were given.
    let directives = [
        "maxmemory 0",
        "maxmemory-policy noeviction",
        "cluster-require-full-coverage yes",
        "gateway-outage-timeout 0",
        "gateway-stepwise no",
        "gateway-local-reads no",
        "cluster-databases 1",
        "repl-diskless-load disabled",
        "repl-diskless-sync-delay 5",
        "shutdown-on-sigterm default",
        "cluster-node-timeout 15000",
        "key-sampling no",
        "gateway-split-transactions no",
        "save 3600 1 300 100 60 10000",
        "autopilot-give-up-lost no",
    ];
    let all = directives.join("\n");
    let expected = Settings { profile: Profile::Cache, ..Settings::default() };
    assert_eq!(settings_of(&format!("{all}\nprofile cache")), expected);
    assert_eq!(settings_of(&format!("profile cache\n{all}")), expected);
    let arguments = arguments::Arguments::parse(&["--profile", "cache"]).overrides();
    let loaded = load(&[part(&all), arguments], &mut |_| Ok(Vec::new()));
    assert_eq!(loaded.expect("valid").settings, expected);
    let included = settings_of("include a.conf\nprofile cache");
    assert_eq!(get(&included, "save"), "save 2 2");
    assert_eq!(get(&included, "maxmemory-policy"), "maxmemory-policy allkeys-adaptive");
}

#[test]
fn cache_with_persistence_loads_its_snapshot_and_gives_up_no_shard() {
    let lines = [
        "save 60 1",
        "appendonly yes",
        "min-replicas-to-ack 1",
        "shutdown-on-sigterm save",
        "shutdown-on-sigint save now",
    ];
    for line in lines {
        let settings = settings_of(&format!("profile cache\n{line}"));
        assert!(!settings.autopilot_give_up_lost && !settings.ignores_snapshot(), "{line}");
    }
    let without = settings_of("profile cache\nsave \"\"\nappendonly no");
    assert!(without.autopilot_give_up_lost && without.ignores_snapshot());
    assert!(!settings_of(&documented_directives()).ignores_snapshot());
    let both = settings_of("profile cache\nappendonly yes\nautopilot-give-up-lost yes");
    assert!(both.has_give_up_conflict());
}

#[test]
fn unknown_profile_and_change_at_runtime_are_refused() {
    let error = read("profile fast").expect_err("no such profile").to_string();
    assert!(error.ends_with("must be one of the following: none, cache"), "{error}");
    assert_eq!(set(&[("profile", "cache")]), Err(SetError::Immutable("profile".to_owned())));
}

#[test]
fn rewrite_writes_only_what_differs_from_the_profile() {
    // The file, the command line, and the arguments of CONFIG SET.
    let cases = [
        ("profile cache\n", "", ""),
        ("profile cache-v2\ndatabases 64\n", "", ""),
        ("profile cache\ngateway-shared-info no\n", "", "autopilot-avoid-stalls yes\n"),
        ("profile cache\nappendonly yes\n", "", ""),
        ("maxmemory-policy noeviction\nsave \"\"\nmaxmemory 0\nprofile cache\n", "", ""),
        ("hz 5\n", "profile cache\n", ""),
        ("profile cache\n", "maxmemory 0\n", ""),
        ("profile cache\n", "save 60 1\n", ""),
        ("profile cache\n", "", "gateway-outage-timeout 0\n"),
        ("profile cache\n", "", "autopilot-give-up-lost no\n"),
    ];
    for (file, arguments, change) in cases {
        let mut settings = settings_of(&format!("{file}{arguments}"));
        if let Some((name, value)) = change.trim().split_once(' ') {
            settings.set(&[(name.as_bytes(), value.as_bytes())], Caller::Local).expect("valid");
        }
        let after = text(&rewrite(file.as_bytes(), &settings, &[]));
        let unmarked = after.replace("\n# Generated by CONFIG REWRITE\n", "");
        assert_eq!(unmarked, format!("{file}{arguments}{change}"));
        assert_eq!(settings_of(&after), settings, "{after}");
    }
}

const SINGLE_SHARD: &str =
    "autopilot-seeds a\nautopilot-shards 1\nautopilot-replicas 2\ncluster-single-shard yes\n";

/// Asserts that the profile with the directives `given` sets exactly the directives `implied`.
#[track_caller]
fn assert_implies(given: &str, implied: &str) {
    let spelled_out = settings_of(&format!("{implied}\n{given}"));
    let expected = Settings { profile: Profile::Cache, ..spelled_out };
    assert_eq!(settings_of(&format!("profile cache\n{given}")), expected);
}

fn single_shard_cache(further: &str) -> Settings {
    settings_of(&format!("profile cache\n{SINGLE_SHARD}{further}"))
}

#[test]
fn cache_selects_the_single_shard_settings_only_under_the_autopilot() {
    let sharded = documented_directives();
    for given in ["", "autopilot-seeds a\n", "cluster-single-shard yes\n"] {
        assert_implies(given, &sharded);
    }
    assert_implies(SINGLE_SHARD, &format!("{sharded}\nmin-replicas-to-ack 1"));
    let settings = single_shard_cache("");
    assert!(settings.deployment().restarts_empty() && settings.ignores_snapshot());
    assert!(!settings.deployment().gives_up_shards(), "those rules assume no guarantee");
}

#[test]
fn single_shard_with_persistence_or_without_the_setting_keeps_its_data() {
    let lines =
        ["save 60 1", "appendonly yes", "shutdown-on-sigint save", "autopilot-give-up-lost no"];
    for line in lines {
        let settings = single_shard_cache(line);
        assert_eq!(settings.min_replicas_to_ack, 1, "{line}");
        assert!(!settings.autopilot_give_up_lost && !settings.ignores_snapshot(), "{line}");
    }
}

#[test]
fn explicit_directives_override_the_single_shard_settings() {
    let settings = single_shard_cache("min-replicas-to-ack 2\ngateway-cluster-commands yes");
    assert_eq!(settings.min_replicas_to_ack, 2);
    assert!(settings.gateway_cluster_commands && settings.deployment().restarts_empty());
}

#[test]
fn only_a_single_shard_without_files_may_give_up_with_the_guarantee() {
    let cache =
        format!("{SINGLE_SHARD}save \"\"\nmin-replicas-to-ack 1\nautopilot-give-up-lost yes\n");
    let allowed = settings_of(&cache);
    assert!(!allowed.has_give_up_conflict());
    assert!(allowed.deployment().restarts_empty() && allowed.ignores_snapshot());
    for line in ["cluster-single-shard no", "appendonly yes", "save 60 1"] {
        let settings = settings_of(&format!("{cache}{line}"));
        assert!(settings.has_give_up_conflict(), "{line}");
        assert!(
            !settings.deployment().restarts_empty() && !settings.deployment().gives_up_shards(),
            "{line}"
        );
    }
}

#[test]
fn single_shard_cache_restarts_with_the_settings_that_it_has_rewritten() {
    let single = format!("profile cache\n{SINGLE_SHARD}");
    let sharded = "profile cache\nautopilot-seeds a\n";
    let growth = "cluster-single-shard no,autopilot-shards 3,min-replicas-to-ack 0";
    // The file, the arguments of CONFIG SET, and the lines that CONFIG REWRITE appends.
    let cases = [
        (&single[..], "hz 10", ""),
        (&single, growth, "gateway-cluster-commands no\n"),
        (&single, &format!("{growth},gateway-cluster-commands yes"), ""),
        (&single, "autopilot-give-up-lost no", "autopilot-give-up-lost no\n"),
        (&single, "autopilot-give-up-lost no,appendonly yes", "appendonly yes\n"),
        (
            sharded,
            "cluster-single-shard yes",
            "min-replicas-to-ack 0\ncluster-single-shard yes\ngateway-cluster-commands yes\n",
        ),
    ];
    for (file, changes, appended) in cases {
        let pairs = changes.split(',').map(|it| it.split_once(' ').expect("a name and a value"));
        let pairs: Vec<_> =
            pairs.map(|(name, value)| (name.as_bytes(), value.as_bytes())).collect();
        let mut settings = settings_of(file);
        settings.set(&pairs, Caller::Local).expect("valid");
        let after = text(&rewrite(file.as_bytes(), &settings, &[]));
        let generated = after.split_once("# Generated by CONFIG REWRITE\n").unwrap_or_default().1;
        assert_eq!(generated, appended, "{changes}");
        assert_eq!(settings_of(&after), settings, "{after}");
    }
}
