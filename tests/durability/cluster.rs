//! A test cluster in which one shard has the durability guarantee.

use support::formation::{Role, form};
use support::{DEFAULT_TIMEOUT, TestServer, Value, eventually, until};

pub const NODE_TIMEOUT: u64 = 1000;

/// Two primaries that only vote, and the nodes of a shard that has all keys written here.
pub struct Cluster {
    pub shard: Vec<TestServer>,
    pub voters: Vec<TestServer>,
}

pub fn info(node: &TestServer, field: &str) -> String {
    let asked = node.try_client().and_then(|mut client| client.try_call(&["INFO", "replication"]));
    let text = asked.map(|reply| reply.text()).unwrap_or_default();
    let found = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    found.unwrap_or_default().trim().to_owned()
}

/// The directives of a node that votes.
pub fn voter_directives() -> Vec<String> {
    let directives = format!(
        "--cluster-enabled yes --cluster-node-timeout {NODE_TIMEOUT} --repl-diskless-sync-delay 0 \
         --cluster-allow-replica-migration no --worker-threads 1"
    );
    directives.split(' ').map(String::from).collect()
}

/// The directives of a node of the shard.
pub fn member_directives(more: &[&str]) -> Vec<String> {
    let promise = ["--min-replicas-to-ack", "1", "--min-replicas-ack-timeout", "0"];
    let added = promise.iter().chain(more).map(ToString::to_string);
    voter_directives().into_iter().chain(added).collect()
}

impl Cluster {
    pub fn start(more: &[&str]) -> Cluster {
        let start = |directives: Vec<String>| {
            TestServer::start(&directives.iter().map(String::as_str).collect::<Vec<_>>())
        };
        let shard = (0..3).map(|_| start(member_directives(more))).collect();
        Cluster::join(shard, (0..2).map(|_| start(voter_directives())).collect())
    }

    /// Joins new nodes into a cluster. The shard's first node becomes its primary.
    pub fn join(shard: Vec<TestServer>, voters: Vec<TestServer>) -> Cluster {
        let cluster = Cluster { shard, voters };
        let mut roles = vec![Role::Primary(0, 16381)];
        roles.resize(cluster.shard.len(), Role::ReplicaOf(0));
        roles.extend([Role::Primary(16382, 16382), Role::Primary(16383, 16383)]);
        form(cluster.nodes(), &roles);
        // Only the first node could introduce the others, and a test may kill it at once.
        let known = format!("cluster_known_nodes:{}\r", cluster.nodes().count());
        for node in cluster.nodes() {
            let knows_all = || node.client().run("CLUSTER INFO").text().contains(&known);
            eventually("the node knows all others", knows_all);
        }
        cluster
    }

    pub fn nodes(&self) -> impl Iterator<Item = &TestServer> {
        self.shard.iter().chain(&self.voters)
    }

    /// The index of the primary, if all members agree on the term. A node that has just returned
    /// may still consider itself primary.
    pub fn primary(&self) -> Option<usize> {
        let terms: Vec<String> = self.shard.iter().map(|node| info(node, "shard_term")).collect();
        let agree = !terms[0].is_empty() && terms.iter().all(|term| *term == terms[0]);
        let leads = |node: &TestServer| {
            info(node, "role") == "master" && info(node, "shard_promise") == "kept"
        };
        self.shard.iter().position(leads).filter(|_| agree)
    }

    /// Whether the guarantee is active: three intact members, one primary and two linked replicas.
    pub fn is_guaranteed(&self) -> bool {
        let leads = self.primary();
        let members = leads.map(|at| info(&self.shard[at], "shard_members"));
        // An intact member that is not linked yet may be about to replace its data in a full sync.
        let is_linked = |node: &&TestServer| info(node, "master_link_status") == "up";
        members.is_some_and(|members| members.split(',').count() == 3)
            && self.shard.iter().filter(is_linked).count() == 2
            && self.shard.iter().all(|node| info(node, "shard_whole") == "1")
    }

    pub fn wait_until_guaranteed(&self) {
        let is_kept = until(DEFAULT_TIMEOUT, || self.is_guaranteed());
        assert!(is_kept, "the durability guarantee is not active:\n{}", self.state());
    }

    /// Each member's view of the shard, for failure messages.
    fn state(&self) -> String {
        let fields = ["role", "master_port", "master_link_status", "master_repl_offset"];
        let fields =
            [fields, ["shard_promise", "shard_term", "shard_whole", "shard_lacks"]].concat();
        let line = |node: &TestServer| {
            let output_text = fields.iter().map(|field| format!(" {field}:{}", info(node, field)));
            format!("{}{}\n", node.port(), output_text.collect::<String>())
        };
        self.shard.iter().map(line).collect()
    }

    /// Fails if one of these keys is missing.
    pub fn expect_keys(&self, name: &str, answered: &[String]) {
        for keys in answered.chunks(500) {
            let args: Vec<&str> =
                std::iter::once("EXISTS").chain(keys.iter().map(String::as_str)).collect();
            let found = ask(self, &args).int();
            assert_eq!(
                found,
                keys.len() as i64,
                "{name}: of {} acknowledged writes",
                answered.len()
            );
        }
    }
}

/// Retries a command on the shard's primary until it succeeds.
pub fn ask(cluster: &Cluster, args: &[&str]) -> Value {
    let mut reply = None;
    eventually("the shard answers", || {
        let primary = cluster.primary().map(|at| cluster.shard[at].client().call(args));
        reply = primary.filter(|reply| !reply.is_error());
        reply.is_some()
    });
    reply.expect("just seen")
}

/// Whether a cluster node's saved state has the mark of `appendfsync always`.
pub fn has_fsync_mark(node: &TestServer) -> bool {
    let text = std::fs::read_to_string(node.directory().join("nodes.conf")).unwrap_or_default();
    text.contains("@0;")
}
