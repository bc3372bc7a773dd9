use super::*;

/// The limit that a process in `groups` finds in a mount of `root` that holds `contents`.
fn limit(file_system: &str, root: &str, groups: &str, contents: &[(&str, &str)]) -> Option<u64> {
    let dir = tempfile::Builder::new().prefix("with space").tempdir().expect("a directory");
    for (name, text) in contents {
        let file = dir.path().join(name);
        fs::create_dir_all(file.parent().expect("a parent")).expect("the group's directory");
        fs::write(file, text).expect("the file is written");
    }
    let point = dir.path().display().to_string().replace(' ', "\\040");
    let mountinfo =
        format!("garbage\n - \n40 36 0:36 {root} {point} rw shared:9 - {file_system}\n");
    let files = files::mounted(&mountinfo, groups).into_iter();
    let files = files.filter(|file| file.starts_with(dir.path())).map(|file| (file, None));
    let mut limit = MemoryLimit { files: files.collect(), system: 0, ticks: 0, checked: None };
    limit.read(|_| true);
    limit.lowest()
}

const V1: &str = "cgroup cgroup rw,cpu,memory";
const V2: &str = "cgroup2 cgroup2 rw";

#[test]
fn limit_files_are_parsed() {
    assert_eq!(parse_limit("536870912\n"), Limit::Bytes(512 << 20));
    assert_eq!(parse_limit("4611686018427387903"), Limit::Bytes(UNLIMITED_MIN - 1));
    for text in ["max\n", "9223372036854771712\n", "9223372036854710272", "18446744073709551615"] {
        assert_eq!(parse_limit(text), Limit::Unlimited, "{text}");
    }
    for text in ["", "0", "-5", "12 34", "1G", "\0", "99999999999999999999999"] {
        assert_eq!(parse_limit(text), Limit::Invalid, "{text}");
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
