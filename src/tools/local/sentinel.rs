//! `redpoll local up --sentinel`: a primary, its replicas, and sentinels that monitor them.

use std::fs;
use std::path::Path;

use super::node::{Data, Node, failed};
use super::{LocalError, nodes, prepare_certificates, print_http_hint, print_stop_hint, stop};

const SERVERS: usize = 3;
const SENTINELS: usize = 3;
/// The name under which the sentinels monitor the primary.
const PRIMARY_NAME: &str = "mymaster";

/// Starts the nodes that are not running. A restarted node reads its current role from its own
/// configuration file.
///
/// # Errors
/// If a node fails to start, or the sentinels do not discover all nodes in time.
pub(super) fn up(port: u16, dir: &Path, tls: bool) -> Result<(), LocalError> {
    let nodes = nodes(dir, port, (SERVERS + SENTINELS) as u16)?;
    let to_start: Vec<&Node> = nodes.iter().filter(|node| !node.is_running()).collect();
    to_start.iter().try_for_each(|node| node.check_ports_are_free())?;
    let options = prepare_certificates(dir, tls)?.options();
    let started = to_start.iter().try_for_each(|node| start(node, port));
    if let Err(error) = started.and_then(|()| wait_until_monitored(&nodes)) {
        stop(&to_start, Data::Discard)?;
        return Err(error);
    }
    let servers = &nodes[..SERVERS];
    let sentinels = &nodes[SERVERS..];
    let (first, last) = (sentinels[0].port(), sentinels[SENTINELS - 1].port());
    println!("a primary and its replicas are up, ports {port} to {}", servers[SERVERS - 1].port());
    println!("sentinels watch them as {PRIMARY_NAME}, ports {first} to {last}");
    println!(
        "  primary:  redis-cli -p {first}{options} SENTINEL GET-MASTER-ADDR-BY-NAME {PRIMARY_NAME}"
    );
    println!("  replace:  redis-cli -p {first}{options} SENTINEL FAILOVER {PRIMARY_NAME}");
    print_http_hint(servers);
    print_stop_hint(dir);
    Ok(())
}

fn start(node: &Node, first: u16) -> Result<(), LocalError> {
    let port = node.port();
    let is_server = usize::from(port - first) < SERVERS;
    let (command, more) = match is_server {
        true if port == first => ("server", String::new()),
        true => ("server", format!("replicaof 127.0.0.1 {first}\n")),
        false => {
            let more = format!(
                "sentinel monitor {PRIMARY_NAME} 127.0.0.1 {first} 2\n\
                 sentinel down-after-milliseconds {PRIMARY_NAME} 5000\n\
                 sentinel failover-timeout {PRIMARY_NAME} 30000\n"
            );
            ("sentinel", more)
        }
    };
    let file = node.dir().join("redpoll.conf");
    if !file.exists() {
        let listen = node.listen_directives().into_iter();
        let text: String =
            listen.map(|(name, value)| format!("{name} {value}\n")).chain([more]).collect();
        let written = fs::create_dir_all(node.dir()).and_then(|()| fs::write(&file, text));
        written.map_err(|cause| failed(format!("could not write {}", file.display()), cause))?;
    }
    node.start(&[command, "redpoll.conf"])
}

/// Waits until each sentinel has discovered all servers and all sentinels.
fn wait_until_monitored(nodes: &[Node]) -> Result<(), LocalError> {
    let all = format!(",slaves={},sentinels={SENTINELS}\r\n", SERVERS - 1);
    for sentinel in &nodes[SERVERS..] {
        sentinel.wait("the sentinel to discover all nodes", |node| {
            // A sentinel that has just started may not accept connections yet.
            let Ok(info) = node.query("INFO", "sentinel") else { return Ok(false) };
            Ok(info.contains("status=ok") && info.contains(&all))
        })?;
    }
    Ok(())
}
