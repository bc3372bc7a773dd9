//! Finding the cause of load: COMMANDLOG, HOTKEYS, and the fields and filters about clients.

use support::{Client, Kind, TestServer, Value, eventually};

use crate::newer_servers::{check, servers};

/// The sizes and command names in a command log, oldest first.
fn logged(client: &mut Client, log: &str) -> Vec<(i64, String)> {
    let entries = client.run(&format!("COMMANDLOG GET -1 {log}")).items();
    let summary = |entry: &Value| (entry.items()[2].int(), entry.items()[3].items()[0].text());
    entries.iter().rev().map(summary).filter(|(_, name)| name != "COMMANDLOG").collect()
}

#[test]
fn the_command_log_records_sizes_from_its_thresholds_on() {
    let limits =
        ["--commandlog-request-larger-than", "228", "--commandlog-reply-larger-than", "208"];
    for server in servers(&[Kind::Valkey91], &limits) {
        let mut client = server.client();
        for length in [199, 200] {
            client.call(&["SET", "k", &"v".repeat(length)]);
            client.run("GET k");
        }
        assert_eq!(logged(&mut client, "large-request"), [(228, "SET".to_owned())]);
        assert_eq!(logged(&mut client, "LARGE-REPLY"), [(208, "GET".to_owned())]);
        check(
            &mut client,
            "COMMANDLOG RESET large-request => +OK
            COMMANDLOG LEN large-request => 0
            COMMANDLOG GET -2 slow => -ERR count should be greater than or equal to -1
            CONFIG SET commandlog-reply-larger-than -1 slowlog-log-slower-than 0 => +OK
            COMMANDLOG RESET large-reply => +OK",
        );
        client.run("GET k");
        assert_eq!(logged(&mut client, "large-reply"), []);
        assert!(logged(&mut client, "slow").iter().any(|(_, name)| name == "GET"));
        assert!(client.run("COMMANDLOG LEN fast").to_string().contains("one of the following"));
    }
}

#[test]
fn large_values_are_logged_in_transactions_and_after_blocking() {
    let server = TestServer::start(&[]);
    let mut client = server.client();
    let mut blocked = server.client();
    let value = "v".repeat(3 << 20);
    blocked.send(b"BLPOP queue 0\r\n").expect("the server reads");
    eventually("the client is blocked", || info(&mut client, "total_blocking_keys") == "1");
    client.run("MULTI");
    client.call(&["SET", "k", &value]);
    client.run("GET k");
    client.run("EXEC");
    client.run("EVAL \"return #redis.call('get', 'k')\" 1 k");
    client.call(&["RPUSH", "queue", &value]);
    blocked.read().expect("the element");
    for (log, expected) in [("large-request", ["SET", "RPUSH"]), ("large-reply", ["GET", "BLPOP"])]
    {
        let (sizes, names): (Vec<_>, Vec<_>) = logged(&mut client, log).into_iter().unzip();
        assert_eq!(names, expected);
        assert!(sizes.iter().all(|size| (0..50).contains(&(size - (3 << 20)))), "{sizes:?}");
    }
}

fn info(client: &mut Client, name: &str) -> String {
    let text = client.run("INFO everything").text();
    let prefix = format!("{name}:");
    text.lines().find_map(|line| line.strip_prefix(&prefix)).unwrap_or("absent").to_owned()
}

/// The fields of HOTKEYS GET, on a RESP2 connection.
fn hot_keys(client: &mut Client) -> Vec<(String, Value)> {
    let fields = client.run("HOTKEYS GET").items()[0].items();
    fields.chunks(2).map(|pair| (pair[0].text(), pair[1].clone())).collect()
}

fn hot_field(client: &mut Client, name: &str) -> Value {
    hot_keys(client).into_iter().find(|field| field.0 == name).expect("the field").1
}

#[test]
fn hot_keys_are_tracked_as_in_redis() {
    let mut field_names = Vec::new();
    for server in servers(&[Kind::Redis88], &[]) {
        let mut client = server.client();
        check(
            &mut client,
            "HOTKEYS START => -ERR METRICS parameter is required
            HOTKEYS START METRICS 3 CPU NET CPU => -ERR METRICS count must be > 0 and <= 2
            HOTKEYS START METRICS 2 CPU cpu => -ERR METRICS CPU defined more than once!
            HOTKEYS START METRICS 1 DISK => -ERR METRICS no valid metrics passed. Supported: CPU|NET
            HOTKEYS START METRICS 1 CPU COUNT => -ERR syntax error
            HOTKEYS START METRICS 1 CPU COUNT 65 => -ERR COUNT must be between 1 and 64
            HOTKEYS START METRICS 1 CPU SAMPLE 0 => -ERR SAMPLE ratio must be positive
            HOTKEYS START METRICS 2 CPU NET COUNT 2 => +OK
            HOTKEYS START METRICS 1 NET => -ERR hotkey tracking session already in progress
            HOTKEYS RESET => -ERR hotkey tracking session in progress, stop tracking first",
        );
        // Each connection may be on another worker.
        for mut other in [server.client(), server.client()] {
            for _ in 0..50 {
                other.run("SET a 1");
                other.run("GET b");
            }
            other.run("GET c");
        }
        check(&mut client, "HOTKEYS STOP => +OK");
        client.run("SET a 1");
        assert_eq!(info(&mut client, "hotkeys-tracking-active"), "0");
        let by_bytes = hot_field(&mut client, "by-net-bytes").items();
        let found: Vec<_> = by_bytes.chunks(2).map(|it| (it[0].text(), it[1].int())).collect();
        assert_eq!(found, [("a".to_owned(), 3200), ("b".to_owned(), 2500)]);
        assert_eq!(hot_field(&mut client, "by-cpu-time-us").items().len(), 4);
        field_names.push(hot_keys(&mut client).into_iter().map(|it| it.0).collect::<Vec<_>>());
        check(&mut client, "HOTKEYS RESET => +OK");
        assert_eq!(
            [client.run("HOTKEYS GET"), client.run("HOTKEYS STOP")],
            [Value::NullBulk, Value::NullBulk]
        );
        check(&mut client, "HOTKEYS START METRICS 1 NET DURATION 1 => +OK");
        eventually("the session ends", || hot_field(&mut client, "tracking-active").int() == 0);
    }
    assert!(field_names.iter().all(|names| *names == field_names[0]), "{field_names:?}");
}

#[test]
fn hot_keys_are_sampled_on_the_selected_slots() {
    let server = TestServer::start(&["--cluster-enabled", "yes"]);
    let mut client = server.client();
    client.run("CLUSTER ADDSLOTSRANGE 0 16383");
    eventually("the cluster is up", || client.run("SET a 1").is_ok());
    check(
        &mut client,
        "HOTKEYS START METRICS 1 NET SLOTS 2 1 1 => -ERR duplicate slot number
        HOTKEYS START METRICS 1 NET SAMPLE 4 SLOTS 3 1 2 3300 => +OK",
    );
    client.send(&b"*2\r\n$3\r\nGET\r\n$1\r\nb\r\nGET a\r\n".repeat(2000)).expect("it reads");
    (0..4000).for_each(|_| drop(client.read().expect("a reply")));
    let slots = hot_field(&mut client, "selected-slots").items();
    let numbers = |range: &Value| range.items().iter().map(Value::int).collect::<Vec<_>>();
    assert_eq!(slots.iter().map(numbers).collect::<Vec<_>>(), [vec![1, 2], vec![3300]]);
    assert_eq!(hot_field(&mut client, "net-bytes-all-commands-selected-slots").int(), 50_000);
    let [key, bytes] = &hot_field(&mut client, "by-net-bytes").items()[..] else { panic!("keys") };
    assert_eq!(key.text(), "b");
    assert!((8_000..17_000).contains(&bytes.int()), "{bytes}");
}

/// The names of the named clients that CLIENT LIST shows with these filters.
fn listed(client: &mut Client, filters: &str) -> String {
    let text = client.run(&format!("CLIENT LIST {filters}")).text();
    let mut names: Vec<_> = text.split(' ').filter_map(|it| it.strip_prefix("name=")).collect();
    names.sort_unstable();
    names.concat()
}

#[test]
fn clients_are_filtered_as_in_valkey() {
    for server in servers(&[Kind::Valkey91], &[]) {
        let mut clients = ["a", "b", "c"].map(|name| {
            let mut client = server.client();
            client.call(&["CLIENT", "SETNAME", name]);
            client
        });
        let [id_a, id_b, _] = clients.each_mut().map(|client| client.run("CLIENT ID").int());
        let [a, b, c] = &mut clients;
        check(b, "SELECT 3 => +OK\nCLIENT SETINFO LIB-NAME lib => +OK\nWATCH x y => +OK");
        check(c, "CLIENT SETINFO LIB-VER 7 => +OK");
        c.run("SUBSCRIBE news");
        for (filter, expected) in [
            ("NAME b", "b"),
            ("DB 3", "b"),
            ("LIB-NAME lib", "b"),
            ("LIB-VER 7", "c"),
            ("FLAGS P", "c"),
            ("TYPE pubsub", "c"),
            ("TYPE primary", ""),
            ("USER default", "abc"),
            ("IP 127.0.0.1", "abc"),
            (&format!("ID {id_a} {id_b}"), "ab"),
        ] {
            assert_eq!(listed(a, filter), expected, "{filter}");
            let others: String = "abc".chars().filter(|it| !expected.contains(*it)).collect();
            assert_eq!(listed(a, &format!("NOT-{filter}")), others, "NOT-{filter}");
        }
        assert_eq!(listed(a, &format!("ID {id_a} {id_b} SKIPME yes")), "b");
        assert_eq!(listed(a, "IDLE 100000") + &listed(a, "MAXAGE 100000"), "");
        let mut unnamed = server.client();
        check(&mut unnamed, "PING => +PONG");
        for filter in ["NAME", "LIB-NAME", "LIB-VER"] {
            assert_eq!(a.call(&["CLIENT", "KILL", filter, ""]).int(), 0, "{filter}");
        }
        let counts = ["pubsub_clients", "watching_clients", "total_watched_keys"];
        assert_eq!(counts.map(|name| info(a, name)), ["1", "1", "2"]);
        assert!(a.run("CLIENT LIST NAME b").text().contains(" watch=2 "));
        check(b, "MULTI => +OK");
        b.run("EXEC");
        assert_eq!(counts.map(|name| info(a, name)), ["1", "0", "0"]);
        check(
            a,
            "CLIENT LIST DB 16 => -ERR DB number should be between 0 and 15
            CLIENT LIST IDLE 0 => -ERR idle should be greater than 0
            CLIENT LIST FLAGS Q => -ERR Unknown flags found in the provided filter: Q
            CLIENT LIST NOT-IDLE 1 => -ERR syntax error
            CLIENT KILL DB 3 NOT-NAME b => 0
            CLIENT KILL LIB-NAME lib NOT-DB 0 => 1
            CLIENT PAUSE 3600000 WRITE => +OK",
        );
        let pause = ["paused_reason", "paused_actions"].map(|name| info(a, name));
        assert_eq!(pause, ["client_pause", "write"]);
        assert!(info(a, "paused_timeout_milliseconds").parse::<u64>().expect("a number") > 1000);
        check(a, "CLIENT UNPAUSE => +OK");
        assert_eq!(info(a, "paused_reason"), "none");
    }
}

#[test]
fn a_client_has_totals_of_its_commands_and_bytes() {
    for server in servers(&[Kind::Redis88, Kind::Valkey91], &[]) {
        let mut client = server.client();
        let mut observer = server.client();
        let id = client.run("CLIENT ID").int();
        let mut totals = || {
            let line = observer.run(&format!("CLIENT LIST ID {id}")).text();
            ["tot-cmds=", "tot-net-in=", "tot-net-out="].map(|name| {
                let value = line.split_whitespace().find_map(|it| it.strip_prefix(name));
                value.expect("the field").parse::<usize>().expect("a number")
            })
        };
        eventually("the first reply is counted", || totals()[2] > 0);
        let [commands, bytes_in, bytes_out] = totals();
        (0..3).for_each(|_| drop(client.run("PING")));
        eventually("all is counted", || totals() == [commands + 3, bytes_in + 42, bytes_out + 21]);
    }
}
