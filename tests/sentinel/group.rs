//! A group of servers and the sentinels that watch it, as processes.

use support::{Client, Kind, TestSentinel, TestServer, Value, eventually};

/// A primary with two replicas, and their sentinels.
pub struct Group {
    pub servers: Vec<TestServer>,
    pub sentinels: Vec<TestSentinel>,
}

impl Group {
    /// Starts a group. No server is marked as down before [`Group::shorten_down_after`].
    pub fn start(servers: Kind, directives: &[&str], sentinels: [Kind; 3]) -> Group {
        let primary = TestServer::start_kind(servers, directives);
        let port = primary.port();
        let replicaof = ["--replicaof", "127.0.0.1", &port.to_string()];
        let directives = [&replicaof, directives].concat();
        let replicas = [(); 2].map(|()| TestServer::start_kind(servers, &directives));
        let servers: Vec<TestServer> = std::iter::once(primary).chain(replicas).collect();
        let lines = format!(
            "sentinel monitor m 127.0.0.1 {port} 2\nsentinel down-after-milliseconds m 600000\n\
             sentinel failover-timeout m 60000\nsentinel parallel-syncs m 2"
        );
        let sentinels = sentinels.map(|kind| TestSentinel::start(kind, &lines)).into();
        let group = Group { servers, sentinels };
        eventually("the sentinels know all nodes, and the replicas are in sync", || {
            let links = group.servers[1..].iter().all(|server| {
                server.client().run("INFO replication").text().contains("master_link_status:up")
            });
            links
                && group.all(|client| {
                    let master = client.run("SENTINEL MASTER m");
                    let counts =
                        ["num-slaves", "num-other-sentinels"].map(|name| master.field(name));
                    counts
                        .iter()
                        .all(|count| count.as_ref().is_some_and(|count| count.text() == "2"))
                })
        });
        group
    }

    pub fn all(&self, mut is_so: impl FnMut(&mut Client) -> bool) -> bool {
        self.sentinels.iter().all(|sentinel| is_so(&mut sentinel.client()))
    }

    pub fn shorten_down_after(&self) {
        for sentinel in &self.sentinels {
            let set = sentinel.client().run("SENTINEL SET m down-after-milliseconds 2000");
            assert!(set.is_ok(), "{set}");
        }
    }

    /// The port that all sentinels send clients to, if they agree.
    pub fn named(&self) -> Option<u16> {
        let port_of = |sentinel: &TestSentinel| {
            let address = sentinel.client().run("SENTINEL GET-MASTER-ADDR-BY-NAME m").items();
            address[1].text().parse().expect("a port")
        };
        let ports: Vec<u16> = self.sentinels.iter().map(port_of).collect();
        ports.iter().all(|port| *port == ports[0]).then_some(ports[0])
    }

    /// Kills the primary and returns the port of the promoted replica.
    pub fn replace_primary(&mut self) -> u16 {
        self.shorten_down_after();
        let old = self.servers[0].port();
        self.servers[0].kill();
        self.wait_for_new_primary(old)
    }

    /// Waits until a server other than `old` is the primary, and returns its port.
    pub fn wait_for_new_primary(&self, old: u16) -> u16 {
        let mut new = old;
        eventually("all sentinels report a new primary", || {
            new = self.named().unwrap_or(old);
            new != old
        });
        eventually("the new primary accepts writes", || takes_writes(new));
        new
    }
}

/// Sends a command on a new connection. It can fail, because a role change disconnects clients.
fn ask(port: u16, args: &[&str]) -> std::io::Result<Value> {
    Client::try_connect(port)?.try_call(args)
}

pub fn takes_writes(port: u16) -> bool {
    ask(port, &["SET", "key", "value"]).is_ok_and(|reply| reply.is_ok())
}

pub fn is_replica_of(port: u16, primary: u16) -> bool {
    let role = ask(port, &["ROLE"]);
    role.is_ok_and(|role| {
        let role = role.items();
        role[0].text() == "slave" && role[2].int() == i64::from(primary)
    })
}
