//! Client-side caching while a shard is unavailable, and with a redirect.

use support::eventually;
use support::gateway::{self, client};
use support::shards::SINGLE;

use super::keyless::CACHE;

#[test]
fn tracking_reaches_a_shard_that_returns() {
    let mut nodes = gateway::primaries(CACHE).nodes;
    nodes[0].kill();
    let [mut reader, mut broadcast, mut writer] = [(); 3].map(|()| client(&nodes[1]));
    reader
        .check("HELLO 3 => proto\nCLIENT TRACKING on PREFIX a => -ERR\nCLIENT TRACKING on => +OK");
    reader.check("CLIENT TRACKINGINFO => \"on\"\nGET a => null");
    broadcast.check("HELLO 3 => proto\nCLIENT TRACKING on BCAST PREFIX c => +OK");
    broadcast.check("CLIENT TRACKING on BCAST PREFIX a => +OK");
    writer.check("SET a 1 => +OK");
    reader.check(r#"=> ["invalidate", ["a"]]"#);
    broadcast.check(r#"=> ["invalidate", ["a"]]"#);
    nodes[0].restart();
    broadcast.check(r#"=> ["invalidate", (null)]"#);
    eventually("the shard serves again", || writer.run("SET b 1").is_ok());
    reader.check("GET b => 1");
    writer.check("SET b 2 => +OK");
    reader.check(r#"=> ["invalidate", ["b"]]"#);
    reader.check("CLIENT TRACKING off => +OK\nGET b => 2\nSET b 3 => +OK\nGET b => 3");
}

#[test]
fn redirect_to_the_own_connection_covers_all_shards() {
    let nodes = gateway::primaries(&[]).nodes;
    for (node, protocol) in nodes.iter().zip([2, 2, 3]) {
        let [mut reader, mut writer] = [(); 2].map(|()| client(node));
        reader.check(&format!("MGET a b c => [\nHELLO {protocol} => proto"));
        let id = reader.run("CLIENT ID").int();
        reader.check(&format!(
            "CLIENT TRACKING on REDIRECT 1{id} => does not exist
            CLIENT TRACKING on REDIRECT {id} BCAST => +OK
            CLIENT GETREDIR => (integer) {id}
            CLIENT TRACKINGINFO => (integer) {id}
            SUBSCRIBE __redis__:invalidate => (integer) 1"
        ));
        let start = if protocol == 2 { r#""message", "__redis__:"# } else { "\"" };
        for key in ["a", "b", "c"] {
            writer.check(&format!("SET {key} 1 => +OK"));
            reader.check(&format!(r#"=> [{start}invalidate", ["{key}"]]"#));
        }
        reader.check(if protocol == 2 { r#"PING => ["pong", ""]"# } else { "PING => +PONG" });
        reader.check("UNSUBSCRIBE => (integer) 0");
        assert_eq!(reader.run("GET {a}missing"), reader.run("CLIENT GETNAME"));
    }
}

#[test]
fn gateway_of_a_replica_sends_each_invalidation_once() {
    let nodes = gateway::shards(1, SINGLE).nodes;
    let [mut reader, mut target, mut writer] = [(); 3].map(|()| client(&nodes[1]));
    reader.check("GET k => null\nHELLO 3 => proto\nCLIENT TRACKING on BCAST => +OK");
    writer.check("SET k 1 => +OK\nWAIT 2 0 => 2");
    reader.check("=> invalidate\nPING => +PONG");
    let id = target.run("CLIENT ID").int();
    target.check("SUBSCRIBE __redis__:invalidate => 1");
    reader
        .check(&format!("CLIENT TRACKING on BCAST REDIRECT {id} => +OK\nCLIENT GETREDIR => {id}"));
    writer.check("SET k 2 => +OK\nWAIT 2 0 => 2");
    target.check(r#"=> ["k"]]"#);
    reader.check("CLIENT TRACKING off => +OK\nCLIENT GETREDIR => -1\nCLIENT TRACKING on => +OK");
}

#[test]
fn silence_of_a_primary_invalidates_the_cache_of_an_idle_client() {
    let directives = ["--gateway-outage-timeout", "500", "--cluster-node-timeout", "3600000"];
    let nodes = gateway::primaries(&directives).nodes;
    let mut reader = client(&nodes[0]);
    reader.check("HELLO 3 => proto\nCLIENT TRACKING ON => +OK\nGET a => (null)");
    nodes[2].pause();
    reader.check(r#"=> ["invalidate", (null)]"#);
}
