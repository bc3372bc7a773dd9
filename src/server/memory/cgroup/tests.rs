use std::fs;

use super::group::{Limit, UNLIMITED_MIN};
use super::usage::Headroom;
use super::*;
use crate::base::Millis;

/// The limit that a process in `groups` finds in a mount of `root` that holds `contents`.
fn limit(file_system: &str, root: &str, groups: &str, contents: &[(&str, &str)]) -> Option<u64> {
    let dir = tempfile::Builder::new().prefix("with space").tempdir().expect("a directory");
    write(&dir, contents);
    let point = dir.path().display().to_string().replace(' ', "\\040");
    let mountinfo =
        format!("garbage\n - \n40 36 0:36 {root} {point} rw shared:9 - {file_system}\n");
    let mut groups = mounts::mounted(&mountinfo, groups);
    groups.retain(|group| group.dir.starts_with(dir.path()));
    MemoryLimit::of(groups, 0).lowest()
}

fn write(dir: &tempfile::TempDir, contents: &[(&str, &str)]) {
    for (name, text) in contents {
        let file = dir.path().join(name);
        fs::create_dir_all(file.parent().expect("a parent")).expect("the group's directory");
        fs::write(file, text).expect("the file is written");
    }
}

/// The usage of a process in the group `/node`, in a directory that holds `contents`.
fn usage(contents: &[(&str, &str)]) -> (tempfile::TempDir, Usage) {
    let dir = tempfile::tempdir().expect("a directory");
    write(&dir, contents);
    let usage = Usage::of(mounts::under(dir.path(), "4:memory:/node\n0::/node\n"));
    (dir, usage)
}

const V1: &str = "cgroup cgroup rw,cpu,memory";
const V2: &str = "cgroup2 cgroup2 rw";

#[test]
fn limit_files_are_parsed() {
    assert_eq!(Limit::parse("536870912\n"), Limit::Bytes(512 << 20));
    assert_eq!(Limit::parse("4611686018427387903"), Limit::Bytes(UNLIMITED_MIN - 1));
    for text in ["max\n", "9223372036854771712\n", "9223372036854710272", "18446744073709551615"] {
        assert_eq!(Limit::parse(text), Limit::Unlimited, "{text}");
    }
    for text in ["", "0", "-5", "12 34", "1G", "\0", "99999999999999999999999"] {
        assert_eq!(Limit::parse(text), Limit::Invalid, "{text}");
    }
}

#[test]
fn lowest_limit_of_the_group_and_its_ancestors_applies() {
    let contents = [
        ("pods/memory.max", "3000"),
        ("pods/a:1/memory.max", "2000"),
        ("pods/a:1/b/memory.max", "garbage"),
        ("pods/a:1/b/c/memory.max", "max"),
        ("pods/a:1/b/c/d/memory.max", "1000"),
        ("pods/other/memory.max", "5000"),
    ];
    for (group, expected) in [
        ("/", None),
        ("/pods/a:1/b/c", Some(2000)),
        ("/pods/a:1/b/c/d", Some(1000)),
        ("/pods/other", Some(3000)),
    ] {
        let groups = format!("4:memory:/pods/a:1/b/c/d\n0::{group}\n");
        assert_eq!(limit(V2, "/", &groups, &contents), expected, "{group}");
    }
}

#[test]
fn version_1_uses_the_memory_controller_and_hidden_ancestors() {
    let groups = "5:pids:/other\n4:cpu,memory:/docker/a\n0::/\n";
    let own = ("memory.limit_in_bytes", "2000");
    assert_eq!(limit(V1, "/docker/a", groups, &[own]), Some(2000));
    assert_eq!(limit(V1, "/", groups, &[("docker/a/memory.limit_in_bytes", "7")]), Some(7));
    let statistics = ("memory.stat", "rss 5\nhierarchical_memory_limit 1000\n");
    assert_eq!(limit(V1, "/docker/a", groups, &[own, statistics]), Some(1000));
    assert_eq!(limit(V1, "/docker/b", groups, &[own]), None, "another group is mounted");
    assert_eq!(limit("cgroup cgroup rw,pids", "/", groups, &[own]), None);
}

#[test]
fn cgroup_namespace_is_understood() {
    let contents = [("memory.max", "2000")];
    assert_eq!(limit(V2, "/", "0::/\n", &contents), Some(2000));
    assert_eq!(limit(V2, "/", "garbage", &contents), Some(2000));
    assert_eq!(limit(V2, "/../..", "0::/\n", &contents), Some(2000), "an ancestor is mounted");
    assert_eq!(limit(V2, "/", "0::/../other\n", &contents), None, "the process has left it");
}

#[test]
fn version_2_usage_omits_caches_that_no_socket_pins() {
    let statistics = "file 35000\nshmem 5000\ninactive_file 20000\nactive_file 10000\n\
                      slab_reclaimable 4048\n";
    let (_dir, mut usage) = usage(&[
        ("memory.max", "100000"),
        ("memory.current", "90000\n"),
        ("memory.stat", statistics),
    ]);
    assert_eq!(usage.read(Millis(0), 0, 2), Headroom { hard: Some(42_000), any: Some(42_000) });
    assert_eq!(usage.read(Millis(1), 0, u64::MAX).hard, Some(40_000));
}

#[test]
fn version_1_usage_pairs_with_the_hidden_limit_and_estimates_kernel_memory() {
    let statistics = "active_file 1\nhierarchical_memory_limit 100000\n\
                      total_inactive_file 20000\ntotal_active_file 10000\n";
    let (_dir, mut usage) = usage(&[
        ("memory/node/memory.usage_in_bytes", "90000"),
        ("memory/node/memory.kmem.usage_in_bytes", "9106"),
        ("memory/node/memory.stat", statistics),
    ]);
    assert_eq!(usage.read(Millis(0), 5120, 1).hard, Some(45_000));
}

#[test]
fn fullest_level_decides_and_memory_high_is_not_a_hard_limit() {
    let (dir, mut usage) = usage(&[
        ("memory.max", "9000"),
        ("memory.current", "8500"),
        ("memory.stat", "anon 8500"),
        ("node/memory.max", "3000"),
        ("node/memory.high", "1100"),
        ("node/memory.current", "1000"),
        ("node/memory.stat", "anon 1000"),
    ]);
    assert_eq!(usage.read(Millis(0), 0, 0), Headroom { hard: Some(500), any: Some(100) });
    write(&dir, &[("memory.max", "max"), ("node/memory.high", "900")]);
    assert_eq!(usage.read(Millis(1), 0, 0), Headroom { hard: Some(2000), any: Some(0) });
    let limit = MemoryLimit::of(mounts::under(dir.path(), "0::/node"), 0);
    assert_eq!((limit.hard(), limit.lowest()), (Some(3000), Some(900)));
}

#[test]
fn level_far_below_its_limit_is_read_rarely() {
    let (dir, mut usage) = usage(&[
        ("memory.max", "1000000500"),
        ("memory.current", "500"),
        ("memory.stat", "anon 5"),
    ]);
    assert_eq!(usage.read(Millis(0), 100, 0).hard, Some(1_000_000_000));
    write(&dir, &[("memory.current", "1000000000")]);
    assert_eq!(usage.read(Millis(99), 101, 0).hard, Some(999_999_999), "own growth counts");
    assert_eq!(usage.read(Millis(100), 101, 0).hard, Some(500));
}

#[test]
fn usage_may_appear_late_and_be_unreadable_briefly() {
    let (dir, mut usage) = usage(&[("memory.max", "1000"), ("memory.current", "900")]);
    assert_eq!(usage.read(Millis(0), 0, 0), Headroom::default(), "the caches are unknown");
    write(&dir, &[("memory.stat", "active_file 200")]);
    assert_eq!(usage.read(Millis(1000), 0, 0).hard, Some(300));
    write(&dir, &[("memory.stat", ""), ("memory.max", "")]);
    assert_eq!(usage.read(Millis(1001), 0, 0).hard, Some(300));
    assert_eq!(usage.read(Millis(2001), 0, 0), Headroom::default());
}
