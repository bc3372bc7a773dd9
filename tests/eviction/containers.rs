//! The cgroup memory limit and a relative `maxmemory`, with a directory in place of the mount.

use std::fs;

use support::network::rerun_in_namespaces;
use support::{Client, Kind, TestServer, eventually, run_to_end};

use crate::eviction::{MIB, info_field};

/// Starts a server whose cgroup directory has one file.
pub(super) fn start(file: &str, text: &str, directives: &[&str]) -> TestServer {
    let directives = [&["--cgroup-dir", "cgroup"], directives].concat();
    let mut server = TestServer::stopped(Kind::Redpoll, &directives);
    write_limit(&server, file, text);
    server.restart();
    server
}

pub(super) fn write_limit(server: &TestServer, file: &str, text: &str) {
    let dir = server.directory().join("cgroup");
    fs::create_dir_all(dir.join("memory")).expect("the directory is created");
    fs::write(dir.join(file), text).expect("the file is written");
}

/// The cgroup limit and `maxmemory`.
fn limits(client: &mut Client) -> [u64; 2] {
    ["cgroup_memory_limit", "maxmemory"].map(|name| info_field(client, "memory", name))
}

#[test]
fn start_warns_unless_maxmemory_fits_the_limit() {
    const UNSET: &str = "maxmemory is not set";
    const ABOVE: &str = "maxmemory is above the cgroup memory limit";
    const INVALID: &str = "ignoring an invalid cgroup memory limit";
    let v1 = "memory/memory.limit_in_bytes";
    for (file, text, maxmemory, limit, warning) in [
        ("memory.max", "104857600\n", "0", 100 * MIB, Some(UNSET)),
        ("memory.max", "104857600\n", "104857600", 100 * MIB, None),
        (v1, "104857600\n", "104857601", 100 * MIB, Some(ABOVE)),
        ("memory.max", "max\n", "0", 0, None),
        (v1, "9223372036854771712\n", "0", 0, None),
        ("memory.max", "plenty", "0", 0, Some(INVALID)),
    ] {
        let server = start(file, text, &["--maxmemory", maxmemory]);
        assert_eq!(limits(&mut server.client())[0], limit, "{text}");
        let log = server.log();
        let found: Vec<_> =
            [UNSET, ABOVE, INVALID].into_iter().filter(|it| log.contains(it)).collect();
        assert_eq!(found, warning.as_slice(), "{text} {maxmemory}");
    }
}

#[test]
fn lower_of_the_declared_and_the_visible_limit_applies() {
    for (visible, limit, base) in [
        ("max", 200 * MIB, "container-memory-limit"),
        ("419430400", 200 * MIB, "container-memory-limit"),
        ("104857600", 100 * MIB, "the cgroup memory limit"),
    ] {
        let directives = ["--maxmemory", "50%", "--container-memory-limit", "200mb"];
        let server = start("memory.max", visible, &directives);
        let client = &mut server.client();
        assert_eq!(limits(client), [limit, limit / 2]);
        assert!(server.log().contains(&format!("maxmemory is 50% of {base}")));
        eventually("the budget is on", || info_field(client, "memory", "memory_budget_used") > 0);
    }
}

#[test]
fn percentage_of_the_machine_causes_a_warning_in_a_container() {
    for (maxmemory, declared, warns) in
        [("75%", "0", true), ("75%", "1gb", false), ("1gb", "0", false)]
    {
        let directives =
            ["--cgroup-dir", ".", "--maxmemory", maxmemory, "--container-memory-limit", declared];
        let server = TestServer::start_under(&["env", "container=podman"], &directives);
        assert_eq!(server.log().contains("this container shows no memory limit"), warns);
    }
}

#[test]
fn percentage_follows_the_limit_and_bytes_do_not() {
    let server = start("memory.max", "104857600", &["--maxmemory", "75%"]);
    let client = &mut server.client();
    assert_eq!(limits(client), [100 * MIB, 75 * MIB]);
    assert_eq!(client.run("CONFIG GET maxmemory").items()[1].text(), (75 * MIB).to_string());
    write_limit(&server, "memory.max", "209715200");
    eventually("maxmemory has doubled", || limits(client) == [200 * MIB, 150 * MIB]);

    // An invalid file keeps its previous limit, which applies once the other file's is higher.
    write_limit(&server, "memory.max", "");
    write_limit(&server, "memory/memory.limit_in_bytes", "104857600");
    eventually("the lower limit applies", || limits(client)[0] == 100 * MIB);
    write_limit(&server, "memory/memory.limit_in_bytes", "419430400");
    eventually("the previous limit applies", || limits(client)[0] == 200 * MIB);

    for refused in ["101%", "-1%", "%", "7.5%", "1mb%"] {
        assert!(client.call(&["CONFIG", "SET", "maxmemory", refused]).is_error(), "{refused}");
    }
    assert!(client.run("CONFIG SET maxmemory 100%").is_ok());
    assert_eq!(limits(client), [200 * MIB, 200 * MIB]);
    assert!(client.run("CONFIG SET maxmemory 150mb").is_ok());
    write_limit(&server, "memory.max", "104857600");
    eventually("only the limit has changed", || limits(client) == [100 * MIB, 150 * MIB]);
    eventually("the log warns", || server.log().contains("maxmemory is above"));
}

#[test]
fn removed_file_keeps_its_limit() {
    let v1 = "memory/memory.limit_in_bytes";
    let server = start("memory.max", "209715200", &["--maxmemory", "50%"]);
    let client = &mut server.client();
    fs::remove_file(server.directory().join("cgroup/memory.max")).expect("the file is removed");
    write_limit(&server, v1, "104857600");
    eventually("the files are read again", || limits(client)[0] == 100 * MIB);
    write_limit(&server, v1, "419430400");
    eventually("the previous limit applies", || limits(client) == [200 * MIB, 100 * MIB]);
    write_limit(&server, "memory.max", "max");
    eventually("the limit is lifted", || limits(client)[0] == 400 * MIB);
}

#[test]
fn percentage_without_a_cgroup_is_of_the_machine_and_survives_a_rewrite() {
    // The file must come before the directives that every test server gets.
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("redpoll.conf");
    fs::write(&file, "maxmemory 50%\n").expect("the file is written");
    let script = "file=$1 program=$2 verb=$3; shift 3; exec \"$program\" $verb \"$file\" \"$@\"";
    let wrapper = ["sh", "-c", script, "sh", file.to_str().expect("a UTF-8 path")];
    let server = TestServer::start_under(&wrapper, &["--cgroup-dir", "."]);
    let client = &mut server.client();
    eventually("the first sample is taken", || {
        info_field(client, "memory", "total_system_memory") > 0
    });
    assert_eq!(limits(client), [0, info_field(client, "memory", "total_system_memory") / 2]);
    for (value, line) in [("50%", "50%"), ("25%", "25%"), ("1048576000", "1000mb"), ("0%", "0")] {
        assert!(client.call(&["CONFIG", "SET", "maxmemory", value]).is_ok());
        assert!(client.run("CONFIG REWRITE").is_ok());
        let text = fs::read_to_string(&file).expect("the file is read");
        assert_eq!(text.lines().next(), Some(&*format!("maxmemory {line}")));
    }
}

#[test]
fn percentage_and_warning_follow_memory_high() {
    let server = start("memory.high", "104857600", &[]);
    assert!(server.log().contains("maxmemory is not set, so the kernel throttles"));
    let client = &mut server.client();
    client.check("CONFIG SET maxmemory 75% => +OK");
    assert_eq!(info_field(client, "memory", "maxmemory"), 75 * MIB);
}

#[test]
#[ignore = "needs namespaces"]
fn disable_thp_acts_only_if_the_kernel_always_uses_huge_pages() {
    const MODE: &str = "/sys/kernel/mm/transparent_hugepage/enabled";
    let has_huge_pages = |pid: u32| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("its status");
        status.contains("THP_enabled:\t1")
    };
    if rerun_in_namespaces() || !has_huge_pages(std::process::id()) {
        return;
    }
    let file = tempfile::NamedTempFile::new().expect("a file");
    assert!(run_to_end("mount", &["--bind", &file.path().display().to_string(), MODE]).0);
    for (modes, directives, expected) in [
        ("[always] madvise never", &[][..], false),
        ("[always] madvise never", &["--disable-thp", "no"], true),
        ("always [madvise] never", &[], true),
    ] {
        fs::write(&file, modes).expect("the file is written");
        let server = TestServer::start(directives);
        assert_eq!(has_huge_pages(server.pid()), expected, "{modes} {directives:?}");
    }
}

#[test]
fn short_request_for_a_large_value_needs_room_in_the_container() {
    let server = TestServer::start(&["--container-memory-limit", "300mb", "--maxmemory", "290mb"]);
    server.client().check(
        "SETRANGE a 150000000 x => 150000001
         SETBIT b 1200000000 1 => free memory below the container
         COPY a b => free memory below the container
         SETBIT a 1100000000 1 => 0
         SETBIT b 8000000 1 => 0",
    );
}
