//! The protected mode of the bus, between a node of the test's own host and one of another host.

use std::fs;
use std::time::Duration;

use support::Kind::Redpoll;
use support::network::{HUB, Machine, rerun_in_namespaces};
use support::{Client, Program, TestServer, binary, eventually, formation, nodes_seen_by, tls};

use super::{bus_port, count, field, meet, ok, restart, start};

const SECRET: &str = "0123456789abcdef";
const MODE: &str = "cluster-bus-port-protected-mode";
const FAILURES: &str = "total_cluster_links_auth_failures";

/// The directives of a node that both loopback and other hosts reach.
fn reachable(directives: &str) -> String {
    format!("--bind 127.0.0.1 {HUB} {directives}")
}

/// Starts a node with an open bus on another host.
fn start_remote(machine: &Machine, directives: &str) -> TestServer {
    let mut node = TestServer::stopped(Redpoll, &[]);
    node.set_machine(machine);
    restart(&mut node, directives);
    node
}

fn names_both_remedies(text: &str) -> bool {
    text.contains("cluster-secret") && text.contains(&format!("{MODE} no"))
}

#[track_caller]
fn expect_refusal(client: &mut Client, command: &str) {
    let reply = client.run(command);
    assert!(reply.is_error_of("ERR") && names_both_remedies(&reply.text()), "{command}: {reply}");
}

#[track_caller]
fn wait_until_linked(node: &TestServer, other: &TestServer) {
    let sees = |node, other: &TestServer| {
        nodes_seen_by(node).iter().any(|view| view.id == other.id() && view.connected)
    };
    eventually("the nodes are linked", || sees(node, other) && sees(other, node));
}

#[test]
#[ignore = "needs namespaces"]
fn other_host_joins_a_protected_node_only_with_authentication() {
    if rerun_in_namespaces() {
        return;
    }
    let machine = Machine::new(1);
    let stranger = start_remote(&machine, "");
    let meet_stranger = format!("CLUSTER MEET {} {}", machine.ip(), stranger.port());
    let node = start(Redpoll, &reachable(""));
    assert!(!node.log().contains("the cluster bus is not authenticated"));
    let mut admin = node.client();
    admin.check("ACL SETUSER admin on >pw +@all => OK\nAUTH admin pw => OK");
    ok(&stranger, &format!("CLUSTER MEET {HUB} {}", node.port()));
    for protection in [
        "CONFIG SET protected-mode yes",
        "CONFIG SET protected-mode no requirepass pw",
        "ACL SETUSER default nopass off",
        "ACL SETUSER default on -@admin",
        &format!("CONFIG SET cluster-secret-alternate {SECRET}"),
    ] {
        assert!(admin.run(protection).is_ok());
        expect_refusal(&mut admin, &meet_stranger);
        let before = field(&mut admin, "CLUSTER INFO", FAILURES);
        eventually(protection, || {
            ok(&stranger, &format!("CLUSTER MEET {HUB} {}", node.port()));
            field(&mut admin, "CLUSTER INFO", FAILURES) != before
        });
    }
    assert_eq!(field(&mut admin, "CLUSTER INFO", "cluster_stats_messages_received"), "0");
    assert!(names_both_remedies(&node.log()));

    let secret = format!("--cluster-secret {SECRET}");
    let with_tls = || format!("--tls-cluster yes --tls-port {}", tls::free_port());
    let open = (format!("--{MODE} no"), String::new());
    for (own, remote) in [(secret.clone(), secret), (with_tls(), with_tls()), open] {
        let node = start(Redpoll, &reachable(&own));
        let other = start_remote(&machine, &remote);
        ok(&node, &format!("CLUSTER MEET {} {} {}", machine.ip(), other.port(), bus_port(&other)));
        wait_until_linked(&node, &other);
    }
}

#[test]
#[ignore = "needs namespaces"]
fn first_password_closes_the_link_of_a_stranger() {
    if rerun_in_namespaces() {
        return;
    }
    for command in ["CONFIG SET requirepass pw", "ACL SETUSER default >pw"] {
        let node = start(Redpoll, &reachable("--protected-mode no"));
        let bus = format!("{HUB}:{}", bus_port(&node)).parse().expect("an address");
        let mut link = Client::try_connect_to(bus).expect("open");
        link.set_read_limit(Duration::from_millis(100));
        assert!(!link.is_closed_after_draining());
        ok(&node, command);
        eventually(command, || link.is_closed_after_draining());
    }
}

#[test]
#[ignore = "needs namespaces"]
fn change_or_start_that_would_refuse_a_member_fails() {
    if rerun_in_namespaces() {
        return;
    }
    let machine = Machine::new(1);
    let member = start_remote(&machine, "");
    let mut node = TestServer::stopped(Redpoll, &[]);
    let acl_file = node.directory().join("users.acl");
    fs::write(&acl_file, "").expect("a file");
    restart(&mut node, &reachable("--protected-mode no --aclfile users.acl"));
    formation::meet(&node, &member);
    wait_until_linked(&node, &member);

    let mut admin = node.client();
    fs::write(&acl_file, "user default on >pw +@all\n").expect("a file");
    for command in [
        "CONFIG SET requirepass pw",
        "CONFIG SET protected-mode yes",
        "ACL SETUSER default >pw",
        "ACL SETUSER default off",
        "ACL LOAD",
    ] {
        expect_refusal(&mut admin, command);
    }
    node.client().check("ACL SETUSER app on >pw => OK\nCONFIG GET protected-mode => no");

    // The rounds that add a secret. The mode may apply only once the member's link has a proof.
    ok(&node, &format!("CONFIG SET protected-mode yes {MODE} no"));
    let protect = format!("CONFIG SET {MODE} auto");
    expect_refusal(&mut admin, &protect);
    let use_secret = format!("CONFIG SET cluster-secret {SECRET} cluster-secret-required no");
    ok(&member, &format!("CONFIG SET cluster-secret-alternate {SECRET}"));
    ok(&node, &use_secret);
    eventually("one link has a proof", || count(&node, "cluster_links_without_secret") == 1);
    expect_refusal(&mut admin, &protect);
    ok(&member, &use_secret);
    eventually("both links have a proof", || count(&node, "cluster_links_without_secret") == 0);
    ok(&node, &protect);
    assert_eq!(count(&node, FAILURES) + count(&member, FAILURES), 0);

    // A member that is down has no link, but must be able to return.
    drop(member);
    eventually("the links are closed", || admin.run("CLUSTER LINKS").items().is_empty());
    let reply = admin.call(&["CONFIG", "SET", "cluster-secret", ""]);
    assert!(names_both_remedies(&reply.text()), "{reply}");

    node.stop();
    let port = node.port().to_string();
    let args = [&binary(), "server", "--port", &port, "--cluster-enabled", "yes"];
    let mut refused = Program::start(node.directory(), &args);
    assert!(!refused.wait().success());
    assert!(names_both_remedies(&refused.output()) && refused.output().contains(&machine.ip()));
    for remedy in [format!("--{MODE} no"), format!("--cluster-secret {SECRET}")] {
        restart(&mut node, &remedy);
        assert_eq!(nodes_seen_by(&node).len(), 2);
    }
}

#[test]
fn cluster_on_loopback_takes_a_password_and_restarts() {
    let directives = "--protected-mode no --cluster-announce-ip localhost";
    let mut node = start(Redpoll, directives);
    let other = start(Redpoll, directives);
    meet(&node, &other);
    wait_until_linked(&node, &other);
    // The node dials again when it learns the name, and only a link shows that it is loopback.
    eventually("the node has a link to the name", || {
        let address = format!(" localhost:{}@", other.port());
        let table = node.client().run("CLUSTER NODES").text();
        table.lines().any(|line| line.contains(&address) && line.contains(" connected"))
    });
    ok(&node, "CONFIG SET requirepass pw");
    restart(&mut node, "");
    wait_until_linked(&node, &other);
}
