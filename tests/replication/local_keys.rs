//! Writable replicas expire their local keys themselves and do not propagate the deletions.

use support::Kind::{Redis, Redpoll};
use support::{eventually, expect_ok};

use crate::replication::nodes::{info, replicate_from, start, wait_until_in_sync};

#[test]
fn writable_replica_expires_its_local_keys_itself() {
    for kind in [Redis, Redpoll] {
        let primary = start(Redpoll, &[]);
        let replica = start(kind, &["--replica-read-only", "no"]);
        let below = start(Redpoll, &[]);
        replicate_from(&replica, primary.port());
        wait_until_in_sync(&primary, &[&replica]);
        replicate_from(&below, replica.port());
        expect_ok(&primary, "DEBUG SET-ACTIVE-EXPIRE 0");
        for line in ["SET theirs value PX 1", "SET kept value", "SET shared value"] {
            expect_ok(&primary, line);
        }
        wait_until_in_sync(&primary, &[&replica, &below]);
        let size = |expected: &str| replica.client().run("DBSIZE").to_string() == expected;
        assert!(size("(integer) 3"), "only the primary deletes its expired keys");

        expect_ok(&replica, "SET later value EX 1000");
        expect_ok(&replica, "SET lasting value EX 1000");
        assert!(replica.client().run("PERSIST lasting").to_string() == "(integer) 1");
        expect_ok(&replica, "SET own value PX 1");
        replica.client().run("SADD set member");
        replica.client().run("PEXPIRE set 1");
        replica.client().run("PEXPIRE shared 1");
        eventually("what expired here is gone", || size("(integer) 4"));
        assert_eq!(replica.client().run("EXISTS kept later lasting").to_string(), "(integer) 3");
        eventually("one local key with a TTL is tracked", || {
            info(&replica, "slave_expires_tracked_keys") == "1"
        });
        eventually("the expired keys are counted", || info(&replica, "expired_keys") == "3");
        assert_eq!(
            below.client().run("DBSIZE").to_string(),
            "(integer) 3",
            "local deletions must not be propagated"
        );
        wait_until_in_sync(&primary, &[&replica, &below]);

        // Expired keys are no obstacle to writes.
        expect_ok(&replica, "DEBUG SET-ACTIVE-EXPIRE 0");
        expect_ok(&replica, "SET counter 7 PX 1");
        eventually("the key has expired", || {
            replica.client().run("EXISTS counter").to_string() == "(integer) 0"
        });
        assert_eq!(replica.client().run("INCR counter").to_string(), "(integer) 1");
        assert_eq!(replica.client().run("INCR theirs").to_string(), "(integer) 1");
    }
}
