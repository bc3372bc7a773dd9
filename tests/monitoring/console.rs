//! The console: logins, what a user sees, where a password goes, and the page in a browser.

use std::assert_matches;
use std::net::TcpListener;
use std::process::Command;

use redpoll::tools::cluster::overview::model::{Level, Mode, Node, Overview};
use support::{
    Kind, TestCluster, TestSentinel, TestServer, encode, eventually, free_port, gateway,
    nodes_seen_by, program_exists, tls,
};

use crate::monitoring::exposition::Metrics;
use crate::monitoring::http::{self, Reply};

/// A cluster of primaries, followed by one replica of the first.
pub fn cluster_with_replica(kind: Kind, primaries: usize) -> TestCluster {
    let mut cluster = TestCluster::of(&vec![kind; primaries]);
    cluster.nodes.push(cluster.start_replica(0, kind));
    cluster
}

#[track_caller]
pub fn run(server: &TestServer, line: &str) {
    let reply = server.client().run(line);
    assert!(!reply.is_error(), "{line}: {reply}");
}

fn info(server: &TestServer) -> String {
    server.client().run("INFO").text()
}

pub fn address(server: &TestServer) -> String {
    format!("127.0.0.1:{}", server.port())
}

pub fn node(overview: &Overview, port: u16) -> Option<&Node> {
    let mut nodes = overview.shards.iter().flat_map(|shard| &shard.nodes);
    nodes.find(|node| node.address == format!("127.0.0.1:{port}"))
}

pub fn is_in_state(overview: &Overview, port: u16, state: &str) -> bool {
    node(overview, port).is_some_and(|node| node.state == state)
}

fn session(port: u16, method: &str, header: &str) -> Reply {
    let start = format!("{method} /console/session HTTP/1.1\r\nHost: localhost");
    http::exchange(port, format!("{start}\r\nConnection: close\r\n{header}\r\n\r\n").as_bytes())
}

/// A browser tab.
struct Viewer {
    port: u16,
    authorization: String,
}

impl Viewer {
    fn anonymous(port: u16) -> Viewer {
        Viewer { port, authorization: "Accept: */*".to_owned() }
    }

    #[track_caller]
    fn log_in(port: u16, user: &str, password: &str) -> Viewer {
        let reply = session(port, "POST", &http::basic(user, password));
        assert_eq!(reply.status, 200, "{reply:?}");
        Viewer { port, authorization: format!("Authorization: Bearer {}", reply.body.trim()) }
    }

    fn get(&self) -> Reply {
        http::get_with(self.port, "/console/overview", &[&self.authorization])
    }

    #[track_caller]
    fn sees(&self, what: &str, holds: impl Fn(&Overview) -> bool) -> Overview {
        let mut latest = None;
        eventually(what, || {
            let reply = self.get();
            assert_matches!(reply.status, 200 | 202, "{reply:?}");
            latest = serde_json::from_str(&reply.body).ok();
            latest.as_ref().is_some_and(&holds)
        });
        latest.expect("an overview")
    }

    /// Waits until the collector has had several chances to dial.
    fn wait_for_rounds(&self) -> Overview {
        let start = self.sees("an overview", |_| true).time;
        self.sees("three more rounds", |overview| overview.time > start + 2500)
    }
}

/// A port on which an impostor would collect passwords.
fn trap(port: u16) -> TcpListener {
    let listener = TcpListener::bind(("127.0.0.1", port)).expect("a free port");
    listener.set_nonblocking(true).expect("a socket");
    listener
}

#[test]
fn overview_needs_a_valid_login_and_a_refusal_reaches_the_acl_log() {
    let _plain = tls::disable();
    let (server, port) = http::start(&["--requirepass", "sesame"]);
    let mut admin = server.client();
    assert!(admin.run("AUTH sesame").is_ok());
    let page = http::get(port, "/");
    let policy = page.header("content-security-policy").expect("a policy");
    assert!(page.status == 200 && policy.contains("script-src 'self';"), "{page:?}");
    assert_eq!(Viewer::anonymous(port).get().status, 401);
    let forged = Viewer { port, authorization: "Authorization: Bearer sesame".to_owned() };
    assert_eq!(forged.get().status, 401);
    assert_eq!(session(port, "GET", &http::basic("default", "sesame")).status, 405);
    assert!(admin.run("ACL LOG").items().is_empty(), "opening the page is no failed login");

    assert_eq!(session(port, "POST", &http::basic("default", "wrong")).status, 401);
    let entry = admin.run("ACL LOG").items().remove(0);
    assert_eq!(entry.field("reason").expect("a reason").text(), "auth");

    let [leaving, staying] = [(); 2].map(|()| Viewer::log_in(port, "default", "sesame"));
    for viewer in [&leaving, &staying] {
        viewer.sees("the node", |overview| overview.totals.keys == Some(0));
    }
    let clients = admin.run("CLIENT LIST").text();
    assert_eq!(clients.matches("name=redpoll-overview").count(), 1, "viewers share a collector");
    assert_eq!(session(port, "DELETE", &leaving.authorization).status, 200);
    assert_eq!((leaving.get().status, staying.get().status), (401, 200));

    assert!(admin.run("CONFIG SET requirepass other").is_ok());
    assert_eq!(staying.get().status, 401);
    eventually("the collector stops", || !admin.run("CLIENT LIST").text().contains("overview"));
}

#[test]
fn user_sees_only_what_its_permissions_allow() {
    let _plain = tls::disable();
    let (server, port) = http::start(&["--slowlog-log-slower-than", "0"]);
    run(&server, "ACL SETUSER watcher on >pw +info +slowlog|get");
    run(&server, "SET secret-key 1");
    run(&server, "CONFIG SET slowlog-log-slower-than -1");
    let viewer = Viewer::log_in(port, "watcher", "pw");
    let names_key = |overview: &Overview| {
        overview.slow_commands.items.iter().any(|entry| entry.command == "SET secret-key 1")
    };
    let overview = viewer.sees("the slow command", names_key);
    assert!(overview.hot_keys.note.is_some_and(|note| note.contains("may not run HOTKEYS")));

    run(&server, "ACL SETUSER watcher -slowlog|get");
    assert!(!viewer.get().body.contains("secret-key"), "a revocation applies at once");
    viewer.sees("the denial", |overview| overview.slow_commands.note.is_some());
    run(&server, "ACL LOG RESET");
    let overview = viewer.wait_for_rounds();
    assert!(!names_key(&overview) && overview.totals.keys == Some(1));
    assert!(server.client().run("ACL LOG").items().is_empty(), "denied commands are not repeated");
    let idle = overview.history.last().expect("a point");
    assert_eq!((idle.commands, idle.p99_micros), (0, None), "the collector is left out");
}

#[test]
fn key_groups_reach_only_viewers_that_may_read_all_keys() {
    let _plain = tls::disable();
    let (server, port) = http::start(&["--key-sampling", "yes", "--availability-zone", "east"]);
    let script = "for i = 1001, 3000 do redis.call('SET', 'secret:' .. i, 'x') end";
    assert!(!server.client().call(&["EVAL", script, "0"]).is_error());
    run(&server, "EXPIRE secret:1001 9000");
    run(&server, "ACL SETUSER reader on >pw +info +keysamples %R~*");
    run(&server, "ACL SETUSER app on >pw +info +keysamples ~app:*");
    let [reader, app] = ["reader", "app"].map(|user| Viewer::log_in(port, user, "pw"));
    let overview = reader.sees("the stored keys", |overview| {
        overview.key_groups.as_ref().is_some_and(|it| it.stored.is_some())
            && !overview.history.is_empty()
    });
    let point = overview.history.last().expect("a point");
    assert_eq!((point.keys, point.keys_without_ttl, point.hit_percent), (2000, 1999, None));
    assert_eq!(overview.shards[0].nodes[0].zone.as_deref(), Some("east"));
    let groups = overview.key_groups.expect("the groups");
    assert_eq!(groups.stored.expect("stored keys").groups[0].group, "secret:*");
    assert_eq!(groups.traffic.expect("traffic").groups[0].group, "secret:*");

    let is_denied = |overview: &Overview| {
        let mut notes = overview.key_groups.iter().flat_map(|it| &it.notes);
        notes.any(|note| note.what.contains("+keysamples %R~*"))
    };
    app.sees("the denial", is_denied);
    assert!(!app.get().body.contains("secret:"));
    let metrics = http::get(port, "/metrics");
    assert!(metrics.status == 200 && !metrics.body.contains("secret:"));
    run(&server, "ACL SETUSER reader resetkeys");
    assert!(!reader.get().body.contains("secret:"), "a revocation applies at once");
    reader.sees("the denial", is_denied);
}

#[test]
#[ignore = "slow"]
fn age_of_the_key_groups_is_that_of_the_oldest_count() {
    let _plain = tls::disable();
    let (primary, port) = http::start(&["--repl-diskless-sync-delay", "0"]);
    run(&primary, "SET key value");
    let age = |it: &Overview| it.key_groups.as_ref().and_then(|it| it.counted_seconds_ago);
    let viewer = Viewer::anonymous(port);
    let before = viewer.sees("an old count", |overview| age(overview) >= Some(4));
    let replica = TestServer::start(&["--replicaof", "127.0.0.1", &primary.port().to_string()]);
    let after = viewer.sees("the replica", |overview| node(overview, replica.port()).is_some());
    // The next count is due 30 seconds after the first.
    assert!(age(&after) >= age(&before) || after.time > before.time + 20_000, "{after:?}");
}

#[test]
fn refused_requests_are_findings_whose_keys_reach_only_readers_of_all_keys() {
    let _plain = tls::disable();
    let node = gateway::node(&["--cluster-enabled", "yes"]);
    let cluster = TestCluster::joined(vec![node]);
    let server = &cluster.nodes[0];
    let port = http::enable(server);
    run(server, "ACL SETUSER reader on >pw +info +cluster %R~*");
    run(server, "ACL SETUSER app on >pw +info +cluster ~app:*");
    let [reader, app] = ["reader", "app"].map(|user| Viewer::log_in(port, user, "pw"));
    reader.sees("an overview", |_| true);
    gateway::client(server).check("RENAMENX secret:a secret:b => CROSSSLOT");
    let shows = |overview: &Overview, text: &str| {
        overview.findings.items.iter().any(|finding| finding.what.contains(text))
    };
    reader.sees("the keys", |it| shows(it, r#"Example keys: "secret:a", "secret:b""#));
    app.sees("the refusal", |it| shows(it, r#"RENAMENX, by user "default" in database 0"#));
    assert!(!app.get().body.contains("secret:"));
    let metrics = http::get(port, "/metrics").body;
    assert!(metrics.contains("\nredis_cluster_refused_ops 1\n"), "{metrics}");
    assert!(!metrics.contains("secret:"));
    run(server, "CONFIG RESETSTAT");
    reader.sees("no refusal", |it| !shows(it, "sharding"));
}

#[test]
fn collectors_and_sessions_are_bounded() {
    let _plain = tls::disable();
    let (server, port) = http::start(&[]);
    let status = |number: usize| {
        run(&server, &format!("ACL SETUSER user{number} on >pw +info"));
        Viewer::log_in(port, &format!("user{number}"), "pw").get().status
    };
    assert_eq!((0..9).map(status).collect::<Vec<_>>(), [&[202; 8][..], &[503]].concat());

    let log_in = || Viewer::log_in(port, "user8", "pw");
    let sessions: Vec<Viewer> = (0..17).map(|_| log_in()).collect();
    assert_eq!((sessions[0].get().status, sessions[1].get().status), (401, 503));
}

#[test]
fn password_is_not_sent_to_an_address_that_a_replica_announces() {
    let _plain = tls::disable();
    let (server, port) = http::start(&["--repl-diskless-sync-delay", "0"]);
    run(&server, "ACL SETUSER admin on >sesame +@all");
    let announced = free_port();
    let trap = trap(announced);
    let mut replica = server.client();
    assert!(replica.run(&format!("REPLCONF listening-port {announced}")).is_ok());
    replica.send(&encode(&["PSYNC", "?", "-1"])).expect("sent");
    let viewer = Viewer::log_in(port, "admin", "sesame");
    viewer.sees("the replica", |overview| node(overview, announced).is_some());
    viewer.wait_for_rounds();
    assert!(trap.accept().is_err());
    drop(replica);
    viewer.sees("the replica is gone", |overview| is_in_state(overview, announced, "down"));
}

#[test]
#[ignore = "slow"]
fn password_is_sent_only_to_nodes_with_a_bus_link() {
    let _plain = tls::disable();
    let mut cluster = TestCluster::start(3);
    let [_, failing, other] = cluster.ports()[..] else { panic!("three nodes") };
    cluster.nodes[..2].iter().for_each(|node| run(node, "ACL SETUSER admin on >sesame +@all"));
    let viewer = Viewer::log_in(http::enable(&cluster.nodes[0]), "admin", "sesame");
    viewer.sees("a node with the user and one without", |overview| {
        node(overview, failing).is_some_and(|node| node.keys.is_some())
            && is_in_state(overview, other, "no access")
    });

    cluster.nodes[1].kill();
    eventually("the bus link is down", || {
        nodes_seen_by(&cluster.nodes[0]).iter().any(|node| !node.connected)
    });
    viewer.sees("the node is down", |overview| {
        let detail = node(overview, failing).and_then(|node| node.detail.as_ref());
        detail.is_some_and(|detail| detail.contains("bus link"))
    });
    let stranger = free_port();
    let traps = [trap(failing), trap(stranger)];
    run(&cluster.nodes[0], &format!("CLUSTER MEET 127.0.0.1 {stranger} {}", free_port()));
    viewer.wait_for_rounds();
    assert!(traps.iter().all(|trap| trap.accept().is_err()));
    let overview = viewer.sees("the finding", |overview| {
        let what = format!("127.0.0.1:{failing}, which owns");
        overview.findings.items.iter().any(|finding| finding.what.starts_with(&what))
    });
    assert_eq!((overview.health, overview.totals.nodes_down), (Level::Error, 1));
    assert!(info(&cluster.nodes[2]).contains("acl_access_denied_auth:1\r"), "one login attempt");
}

#[test]
fn password_is_not_sent_in_plain_text_if_links_use_tls() {
    let _plain = tls::disable();
    let cluster = TestCluster::start(2);
    let own = &cluster.nodes[0];
    let peer = &cluster.nodes[1];
    run(own, "ACL SETUSER admin on >sesame +@all");
    let port = http::enable(own);
    let certificates = tls::certificate_directives().join(" ").replace("--tls", "tls");
    run(own, &format!("CONFIG SET {certificates} tls-http no tls-replication yes"));
    let overview = Viewer::log_in(port, "admin", "sesame").wait_for_rounds();
    assert!(node(&overview, own.port()).is_some_and(|node| node.keys.is_some()));
    assert!(node(&overview, peer.port()).is_some());
    assert!(info(peer).contains("acl_access_denied_auth:0\r"), "the peer has received a login");
}

#[test]
#[ignore = "slow"]
fn collector_uses_tls_and_not_the_user_of_the_node_certificate() {
    let _tls = tls::enable();
    let cluster = TestCluster::start(2);
    for node in &cluster.nodes {
        run(node, "ACL SETUSER node on ~* +@all");
        run(node, "CONFIG SET tls-auth-clients-user CN tls-http no");
        run(node, "ACL SETUSER default -slowlog");
    }
    assert_eq!(cluster.nodes[0].client().run("ACL WHOAMI").text(), "node");
    let viewer = Viewer::anonymous(http::enable(&cluster.nodes[0]));
    let overview = viewer.sees("both nodes", |overview| {
        let has_numbers = |port: &u16| node(overview, *port).is_some_and(|it| it.memory.is_some());
        cluster.ports().iter().all(has_numbers)
    });
    let note = overview.slow_commands.note.expect("a denial");
    assert!(note.starts_with("this user may not run SLOWLOG"), "{note}");
}

#[test]
fn console_works_on_a_node_that_trusts_no_certificate() {
    let _tls = tls::enable();
    let (primary, port) = http::start(&["--tls-http", "no", "--repl-diskless-sync-delay", "0"]);
    let replica = TestServer::start(&["--replicaof", "127.0.0.1", &primary.port().to_string()]);
    eventually("the replica is online", || info(&primary).contains("state=online"));
    let settings = "CONFIG SET tls-auth-clients no tls-cluster no tls-replication no";
    run(&primary, settings);
    assert!(primary.client().call(&["CONFIG", "SET", "tls-ca-cert-file", ""]).is_ok());
    let overview = Viewer::anonymous(port).sees("the node, and its replica", |overview| {
        node(overview, primary.port()).is_some_and(|node| node.memory.is_some())
            && overview.notices.iter().any(|notice| notice.contains("TLS"))
            && overview.health == Level::Ok
    });
    assert!(is_in_state(&overview, replica.port(), "up"), "{overview:?}");
}

#[test]
fn sentinel_shows_the_primaries_that_it_monitors() {
    let _plain = tls::disable();
    let primary = TestServer::start(&[]);
    let port = free_port();
    let lines =
        format!("http-port {port}\nsentinel monitor cache 127.0.0.1 {} 1\n", primary.port());
    let _sentinel = TestSentinel::start(Kind::Redpoll, &lines);
    eventually("the HTTP port", || http::connect(port).is_ok());
    let overview = Viewer::anonymous(port).sees("the primary", |it| it.shards.len() == 2);
    assert_eq!(
        (overview.mode, overview.shards[1].name.as_deref()),
        (Mode::Sentinel, Some("cache"))
    );
    assert_eq!(overview.shards[1].nodes[0].address, address(&primary));

    let viewer = Viewer::anonymous(http::enable(&primary));
    let mut application = primary.client();
    let mut list = || application.run("CLIENT LIST").text();
    eventually("the sentinel has connected", || list().matches("name=sentinel-").count() == 2);
    viewer.sees("only the application", |overview| overview.totals.clients == Some(1));
}

#[test]
fn sentinel_shows_a_missing_quorum_and_the_refusals_of_a_primary() {
    let _plain = tls::disable();
    let alone = TestServer::start(&[]);
    let full = TestServer::start(&["--maxmemory", "1"]);
    let port = free_port();
    let lines = format!(
        "http-port {port}\nsentinel monitor alone 127.0.0.1 {} 2\n\
         sentinel monitor full 127.0.0.1 {} 1\n",
        alone.port(),
        full.port()
    );
    let sentinel = TestSentinel::start(Kind::Redpoll, &lines);
    eventually("the HTTP port", || http::connect(port).is_ok());
    let viewer = Viewer::anonymous(port);
    viewer.sees("both findings", |overview| {
        finds(overview, &alone, "NOQUORUM")
            && finds(overview, &full, "(OOM)")
            && !finds(overview, &full, "NOQUORUM")
            && is_in_state(overview, full.port(), "refusing")
            && overview.health == Level::Error
    });
    assert!(sentinel.client().run("SENTINEL SET alone quorum 1").is_ok());
    viewer.sees("the quorum, but no replica", |overview| {
        !finds(overview, &alone, "NOQUORUM") && finds(overview, &alone, "cannot fail over: no")
    });
}

#[test]
fn sentinel_shows_a_group_whose_replica_may_not_be_promoted() {
    let _plain = tls::disable();
    let primary = TestServer::start(&["--repl-diskless-sync-delay", "0"]);
    let replicaof = ["--replicaof", "127.0.0.1", &primary.port().to_string()];
    let replica = TestServer::start(&[&replicaof[..], &["--replica-priority", "0"]].concat());
    eventually("the replica is linked", || info(&replica).contains("master_link_status:up"));
    let port = free_port();
    let lines = format!("http-port {port}\nsentinel monitor m 127.0.0.1 {} 1", primary.port());
    let sentinel = TestSentinel::start(Kind::Redpoll, &lines);
    eventually("the HTTP port", || http::connect(port).is_ok());
    let viewer = Viewer::anonymous(port);
    let sees = |what, can_fail_over| {
        viewer.sees(what, |overview| {
            is_in_state(overview, replica.port(), "up")
                && finds(overview, &primary, "cannot fail over") != can_fail_over
        })
    };
    sees("the finding", false);
    run(&replica, "CONFIG SET replica-priority 100");
    // The sentinel would otherwise read the replica's INFO only after ten seconds.
    assert_eq!(sentinel.client().run("SENTINEL RESET m").int(), 1);
    sees("its end", true);
}

fn finds(overview: &Overview, server: &TestServer, text: &str) -> bool {
    let mut findings = overview.findings.items.iter();
    findings.any(|it| it.what.contains(&address(server)) && it.what.contains(text))
}

#[test]
#[ignore = "slow"]
fn nodes_at_maxclients_are_limited_and_not_down() {
    let _plain = tls::disable();
    let cluster = TestCluster::start(2);
    let own = &cluster.nodes[0];
    let peer = &cluster.nodes[1];
    let viewer = Viewer::anonymous(http::enable(own));
    let mut clients = [own.client(), peer.client()];
    for client in &mut clients {
        assert!(client.run("CONFIG SET maxclients 1").is_ok());
    }
    viewer.sees("both limits", |overview| {
        cluster.ports().iter().all(|port| is_in_state(overview, *port, "limited"))
            && node(overview, own.port()).is_some_and(|node| node.memory.is_some())
            && finds(overview, own, "maxclients")
            && finds(overview, peer, "max number of clients")
    });
    assert!(clients[1].run("CONFIG SET maxclients 100").is_ok());
    viewer.sees("the recovery", |overview| is_in_state(overview, peer.port(), "up"));
}

#[test]
#[ignore = "slow"]
fn node_with_a_bus_link_is_not_down_when_a_new_handshake_fails() {
    let _tls = tls::enable();
    let cluster = TestCluster::start(2);
    let own = &cluster.nodes[0];
    let peer = &cluster.nodes[1];
    let mut admin = peer.client();
    eventually("both links are open", || admin.run("CLUSTER LINKS").items().len() == 2);
    run(own, "CONFIG SET tls-http no tls-protocols TLSv1.3");
    assert!(admin.run("CONFIG SET tls-protocols TLSv1.2").is_ok());
    let viewer = Viewer::anonymous(http::enable(own));
    viewer.sees("the refusal", |overview| is_in_state(overview, peer.port(), "no access"));
}

/// A primary with one key, its replica, and two sentinels of which the first has this HTTP port.
fn sentinel_group(http_port: u16) -> ([TestServer; 2], [TestSentinel; 2]) {
    let primary = TestServer::start(&["--repl-diskless-sync-delay", "0"]);
    run(&primary, "SET key value");
    let replica = TestServer::start(&["--replicaof", "127.0.0.1", &primary.port().to_string()]);
    eventually("the replica is linked", || info(&replica).contains("master_link_status:up"));
    let monitor = format!("sentinel monitor cache 127.0.0.1 {} 1", primary.port());
    // Only the first sentinel notices a failure soon, so the two never split their votes.
    let first =
        format!("{monitor}\nsentinel down-after-milliseconds cache 2000\nhttp-port {http_port}");
    let sentinels = [first, monitor].map(|lines| TestSentinel::start(Kind::Redpoll, &lines));
    ([primary, replica], sentinels)
}

/// Runs `browser.cjs`, which has the steps.
#[test]
#[ignore = "needs client libraries"]
fn page_shows_clusters_sentinels_denials_and_lost_sessions_in_chromium() {
    let Some(tools) = support::client_libraries() else { return };
    let modules = tools.join("node_modules");
    assert!(
        modules.join("playwright-core").is_dir() && program_exists("chromium"),
        "no browser: run scripts/test --setup, or set REDPOLL_CLIENTS=none"
    );
    let _plain = tls::disable();
    let cluster = cluster_with_replica(Kind::Redpoll, 3);
    let sentinel_http = free_port();
    let ([primary, replica], sentinels) = sentinel_group(sentinel_http);
    let restricted = TestCluster::start(1);
    let certificates = tls::certificate_directives();
    let mut directives: Vec<&str> = certificates.iter().map(String::as_str).collect();
    directives.extend(["--tls-http", "yes", "--tls-auth-clients", "no"]);
    let (standalone, https) = http::start(&directives);
    let texts = |ports: &[u16]| ports.iter().map(u16::to_string).collect::<Vec<_>>();
    let ports = serde_json::json!({
        "cluster": texts(&[vec![http::enable(&cluster.nodes[1])], cluster.ports()].concat()),
        "sentinel": texts(&[sentinel_http, primary.port(), replica.port(), sentinels[1].port()]),
        "restricted": texts(&[http::enable(&restricted.nodes[0]), restricted.nodes[0].port()]),
        "standalone": texts(&[https, standalone.port()]),
    });
    let output = Command::new("node")
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/monitoring/browser.cjs"))
        .arg(ports.to_string())
        .env("NODE_PATH", modules)
        .output()
        .expect("Node.js runs");
    let [out, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(output.status.success() && out.contains("all steps passed"), "{out}\n{errors}");
}

#[test]
fn compressed_bytes_reach_the_metrics_and_the_console() {
    let _plain = tls::disable();
    let (server, port) = http::start(&["--value-compression", "yes"]);
    let mut client = server.client();
    let value = "a compressible value ".repeat(500);
    eventually("it compresses", || {
        assert!(client.call(&["SET", "key", &value]).is_ok());
        info(&server).contains("compressed_values:1")
    });
    assert_eq!(Metrics::scrape(port).get("compressed_original_bytes"), Some(10_500.0));
    Viewer::anonymous(port).sees("the sizes", |overview| {
        let sizes = overview.totals.compression.as_ref();
        sizes.is_some_and(|it| it.original_bytes == 10_500 && it.stored_bytes < 100)
    });
}

#[test]
#[ignore = "slow"]
fn hit_ratio_estimates_reach_info_metrics_and_the_console() {
    let _plain = tls::disable();
    let (server, port) = http::start(&["--maxmemory", "16mb", "--worker-threads", "2"]);
    assert!(!info(&server).contains("\nhit_ratio"));
    run(&server, "CONFIG SET maxmemory-policy allkeys-adaptive");
    let twice = || Metrics::scrape(port).get("hit_ratio_at_2x_memory");
    assert!(info(&server).contains("hit_ratio_at_2x_memory:unknown") && twice().is_none());
    let script = "for key = ARGV[1], ARGV[1] + 49 do \
        if not redis.call('GET', key) then redis.call('SETRANGE', key, 7000, 'v') end end";
    let mut client = server.client();
    for first in (0..15_000).step_by(50) {
        assert!(!client.call(&["EVAL", script, "0", &(first % 3000).to_string()]).is_error());
    }
    assert!(twice().is_some_and(|ratio| ratio > 0.8), "{}", info(&server));
    Viewer::anonymous(port).sees("the estimates", |overview| {
        let percents = overview.totals.hit_estimate.as_ref().and_then(|it| it.percents);
        percents.is_some_and(|it| it.is_sorted() && it[1] < 70.0 && it[2] > 80.0)
    });
    run(&server, "CONFIG RESETSTAT");
    assert!(info(&server).contains("hit_ratio:unknown"));
}
