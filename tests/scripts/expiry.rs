//! Expiry and eviction that must wait for a suspended script.

use std::time::Duration;

use support::{encode, eventually, until};

use crate::scripts::gate::{begin_gated, gated, info, open, start_patient};
use crate::scripts::reply;

#[test]
fn active_expiry_spares_keys_that_an_open_script_may_still_lock() {
    let server = start_patient("1", &[]);
    let script =
        gated("local x = redis.call('exists', 'x') GATE return x + redis.call('exists', 'y')");
    let mut caller = server.client();
    // Time is frozen during a transaction, so the key is alive when the script begins.
    for line in ["MULTI", "SET x 1 PX 50"] {
        caller.run(line);
    }
    caller.call(&["EVAL", &script, "0"]);
    let mut client = server.client();
    caller.send(&encode(&["EXEC"])).expect("sent");
    eventually("the script is at its gate", || crate::scripts::gate::arrivals(&server) == 1);
    client.run("SET y 1 PX 1");
    assert!(!until(Duration::from_millis(500), || info(&server, "expired_keys") != "0"));
    let _gate = open(&server);
    assert_eq!(reply(&mut caller), "[+OK, :2]");
    eventually("both keys expire", || info(&server, "expired_keys") == "2");
}

#[test]
fn writers_wait_instead_of_evicting_new_keys_while_a_script_holds_most_of_the_memory() {
    let limit = ["--maxmemory", "32mb", "--maxmemory-policy", "allkeys-lru"];
    let server = start_patient("1", &limit);
    let mut client = server.client();
    let mut writer = server.client();
    (0..400).for_each(|number| drop(client.run(&format!("SETRANGE {{old}}{number} 100000 x"))));
    let _caller = begin_gated(&server, &["EVAL", &gated("GATE"), "1", "old"]);
    let evicted = info(&server, "evicted_keys");
    let writes = (0..100).map(|number| format!("SETRANGE new:{number} 100000 x\r\n"));
    writer.send(writes.collect::<String>().as_bytes()).expect("sent");
    eventually("the writer waits", || info(&server, "blocked_clients") == "1");
    assert_eq!(info(&server, "evicted_keys"), evicted);
    let _gate = open(&server);
    (0..100).for_each(|_| assert_eq!(reply(&mut writer), ":100001"));
}
