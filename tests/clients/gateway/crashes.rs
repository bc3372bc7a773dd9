//! Client-side caches and socket.io on the recommended cache, while each primary crashes in turn.
//!
//! A *reader* is a program with client-side caching. For each shard's tag, it reads the key of that
//! name, which it caches, and then a new key, which needs the shard. It prints one line for each
//! request: `TAG read VALUE`, `TAG missed`, or `TAG failed ERROR`.

use support::shards::{field, info_number};
use support::{TestServer, client_libraries, eventually, gateway, set_node_timeout, tls};

use super::application::{Part, process};
use super::deployment::{command, manage};

/// A hash tag of each shard.
const TAGS: [&str; 3] = ["b", "c", "a"];
/// The node timeout that postpones a failover until the test lowers it.
const NO_FAILOVER: u32 = 60_000;
/// The requests that each reader sends to the healthy shards between a crash and the failover.
const OUTAGE_REQUESTS: usize = 150;

#[test]
#[ignore = "needs client libraries"]
fn client_side_caches_use_the_healthy_shards_and_keep_no_stale_value() {
    let Some(tools) = client_libraries() else { return };
    let _plain_text = tls::disable();
    let mut cache = Cache::start();
    cache.write(&TAGS);
    let readers = ["python caching_redis_py.py", "node caching_node_redis.js"]
        .map(|name| Reader { name, output: process(&command(&tools, cache.port(), name)) });
    cache.update(&TAGS, &readers);
    for (shard, crashed) in TAGS.into_iter().enumerate() {
        let healthy: Vec<_> = TAGS.into_iter().filter(|tag| *tag != crashed).collect();
        cache.wait_until_cached(shard, &readers);
        let starts = readers.each_ref().map(|reader| reader.results(&healthy).len());
        cache.crash(shard);
        // The readers may be reconnecting, and so miss the invalidations of these writes.
        cache.update(&healthy, &readers);
        readers.iter().for_each(|reader| reader.wait_for_requests(&healthy, OUTAGE_REQUESTS));
        cache.update(&healthy, &readers);
        cache.fail_over(shard);
        // The second update needs an invalidation from the new primary.
        cache.update(&TAGS, &readers);
        cache.update(&TAGS, &readers);
        for (reader, start) in readers.iter().zip(starts) {
            reader.check_completed(&healthy, start);
        }
    }
    for reader in &readers {
        assert!(TAGS.iter().all(|tag| reader.versions(tag).is_sorted()), "{}", reader.name);
    }
}

#[test]
#[ignore = "needs client libraries"]
fn socket_io_server_stays_up() {
    let Some(tools) = client_libraries() else { return };
    let _plain_text = tls::disable();
    let mut cache = Cache::start();
    let output = process(&command(&tools, cache.port(), "node socket_io.js"));
    let wait_for = |event: &str| {
        let earlier = output().matches(event).count();
        eventually(&format!("messages are {event}"), || {
            assert!(!output().contains("exiting"), "the server has ended");
            output().matches(event).count() >= earlier + 5
        });
    };
    wait_for("received");
    for shard in 0..TAGS.len() {
        cache.crash(shard);
        wait_for("published");
        cache.fail_over(shard);
        wait_for("received");
    }
}

#[test]
#[ignore = "needs client libraries"]
fn shared_connection_counts_exactly_on_the_healthy_shards_while_a_primary_hangs_and_dies() {
    let Some(tools) = client_libraries() else { return };
    let _plain_text = tls::disable();
    let mut cache = Cache::start();
    let name = "node shared_ioredis.js";
    let counter = Reader { name, output: process(&command(&tools, cache.port(), name)) };
    counter.wait_for_requests(&TAGS, 30);
    cache.nodes[0].pause();
    counter.wait_for_requests(&TAGS[1..], OUTAGE_REQUESTS);
    cache.nodes[0].kill();
    counter.wait_for_requests(&TAGS[1..], OUTAGE_REQUESTS);
    cache.fail_over(0);
    let earlier = counter.versions(TAGS[0]).len();
    eventually("the shard serves again", || counter.versions(TAGS[0]).len() > earlier);
    assert!(!(counter.output)().contains("connection closed"));
    for tag in &TAGS[1..] {
        let counts = counter.versions(tag);
        assert!(counts.iter().copied().eq(1..=counts.len() as u64), "{counts:?}");
    }
}

/// Three primaries, followed by their replicas. Clients use the last node, which never crashes.
struct Cache {
    nodes: Vec<TestServer>,
    /// The value of the latest write.
    version: u64,
}

impl Cache {
    fn start() -> Cache {
        let line = format!(
            "--cluster-enabled yes --cluster-node-timeout {NO_FAILOVER} --worker-threads 1 \
             --repl-diskless-sync-delay 0 --cluster-replica-no-failover yes \
             --cluster-replica-validity-factor 0 --profile cache"
        );
        let directives: Vec<_> = line.split(' ').collect();
        let nodes: Vec<_> = (0..6).map(|_| gateway::node(&directives)).collect();
        let addresses: Vec<_> = nodes.iter().map(|node| node.address().to_string()).collect();
        manage(&format!("create --replicas 1 --yes {}", addresses.join(" ")));
        eventually("every node knows all roles", || {
            nodes.iter().all(|node| {
                node.client().run("CLUSTER NODES").text().matches("slave").count() == 3
                    && field(node, "cluster_slots_ok") == "16384"
                    && field(node, "cluster_state") == "ok"
                    && field(node, "master_link_status") != "down"
            })
        });
        Cache { nodes, version: 0 }
    }

    fn port(&self) -> u16 {
        gateway::port(&self.nodes[5])
    }

    fn write(&mut self, tags: &[&str]) {
        self.version += 1;
        let mut client = gateway::client(&self.nodes[5]);
        tags.iter().for_each(|tag| client.check(&format!("SET {tag} {} => +OK", self.version)));
    }

    /// Writes the keys, and waits until the readers see that. Their cached values never expire, so
    /// a lost invalidation fails the test.
    #[track_caller]
    fn update(&mut self, tags: &[&str], readers: &[Reader]) {
        self.write(tags);
        for reader in readers {
            eventually(&format!("{} reads the new values of {tags:?}", reader.name), || {
                let output = (reader.output)();
                tags.iter().all(|tag| output.contains(&format!("{tag} read {}\n", self.version)))
            });
        }
    }

    fn wait_until_cached(&self, shard: usize, readers: &[Reader]) {
        let hits = || info_number(&self.nodes[shard], "keyspace_hits");
        eventually("the readers use their caches", || {
            let earlier = hits();
            readers.iter().for_each(|reader| reader.wait_for_requests(&[TAGS[shard]], 4));
            hits() == earlier
        });
    }

    /// Kills a primary once its replica has all writes, because a lost write would look stale.
    fn crash(&mut self, shard: usize) {
        let offset = |node: usize| field(&self.nodes[node], "master_repl_offset");
        eventually("the replica has caught up", || offset(shard) == offset(shard + 3));
        self.nodes[shard].kill();
    }

    fn fail_over(&self, shard: usize) {
        let running = &self.nodes[shard + 1..];
        // The other replicas must not take over if a busy machine exceeds the short timeout.
        self.nodes[shard + 3].client().check("CONFIG SET cluster-replica-no-failover no => +OK");
        set_node_timeout(1500, running);
        eventually("the replica takes over", || field(&self.nodes[shard + 3], "role") == "master");
        eventually("every node knows it", || {
            running.iter().all(|node| field(node, "cluster_slots_ok") == "16384")
        });
        set_node_timeout(NO_FAILOVER, running);
    }
}

struct Reader {
    name: &'static str,
    output: Part,
}

impl Reader {
    /// The results of all requests for these tags so far.
    fn results(&self, tags: &[&str]) -> Vec<String> {
        let output = (self.output)();
        let lines = output.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        let requests = lines.filter_map(|line| line.split_once(' '));
        requests.filter(|(tag, _)| tags.contains(tag)).map(|(_, result)| result.into()).collect()
    }

    fn versions(&self, tag: &str) -> Vec<u64> {
        let results = self.results(&[tag]);
        let values = results.iter().filter_map(|result| result.strip_prefix("read "));
        values.map(|value| value.parse().expect("a version")).collect()
    }

    fn wait_for_requests(&self, tags: &[&str], count: usize) {
        let wanted = self.results(tags).len() + count;
        eventually(&format!("{} proceeds", self.name), || self.results(tags).len() >= wanted);
    }

    /// Asserts that at least 95% of the requests from `start` on have succeeded.
    fn check_completed(&self, tags: &[&str], start: usize) {
        let results = self.results(tags).split_off(start);
        let failed: Vec<_> = results.iter().filter(|it| it.starts_with("failed")).collect();
        println!("{}: {} of {} requests failed", self.name, failed.len(), results.len());
        assert!(failed.len() * 20 <= results.len(), "{}: {failed:?}", self.name);
    }
}
