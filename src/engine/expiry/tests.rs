//! Tests of the active expiry that writers perform. There is no background thread here, and the
//! clock moves only when a test advances it.

use crate::base::Millis;
use crate::engine::testing::Local;
use crate::resp::Value;
use crate::state::conditions::Condition;

/// Runs the Lua statements `body` for each `i` in `range`.
fn each(local: &mut Local, range: std::ops::Range<usize>, body: &str) {
    let script = format!("for i = ARGV[1] + 0, ARGV[2] - 1 do {body} end");
    let reply =
        local.run(&["EVAL", &script, "0", &range.start.to_string(), &range.end.to_string()]);
    assert!(!matches!(reply, Value::Error(_)), "{reply:?}");
}

/// Writes `count` values of 2 KB under `prefix`, one per millisecond, which live for 10 ms. Returns
/// the most keys that the selected database had meanwhile.
fn write_short_lived(local: &mut Local, db: u8, prefix: &str, count: usize) -> usize {
    let value = "v".repeat(2000);
    local.check(&format!("SELECT {db} => +OK"));
    let write = |number| {
        local.run(&["SET", &format!("{prefix}{number}"), &value, "PX", "10"]);
        local.advance_clock(Millis(1));
        local.server.keyspace.counts(db).0
    };
    (0..count).map(write).max().unwrap_or(0)
}

#[test]
fn writers_remove_expired_keys_as_fast_as_they_write() {
    for prefix in ["key:", "{one slot}:"] {
        let most = write_short_lived(&mut Local::default(), 0, prefix, 6000);
        assert!(most < 700, "{prefix} {most}");
    }
}

#[test]
fn expired_keys_stay_a_small_share_next_to_live_data_that_is_also_due() {
    const LIVE: usize = 10_000;
    for db in [0, 5] {
        let mut local = Local::default();
        let set = "redis.call('SET', '{a}' .. i, string.rep('v', 2000), 'EX', 9999)";
        each(&mut local, 0..LIVE, set);
        local.check("SET {a}due v PX 1 => +OK");
        let most = write_short_lived(&mut local, db, "{a}short:", LIVE / 2);
        let expired = most - if db == 0 { LIVE } else { 0 };
        assert!(expired < LIVE / 5, "database {db}: {expired}");
    }
}

#[test]
fn scripts_remove_expired_fields_of_other_hashes() {
    let mut local = Local::default();
    let set = "redis.call('HSETEX', 'h' .. i, 'PX', 1, 'FIELDS', 1, 'f', string.rep('v', 2000))";
    for start in (0..6000).step_by(50) {
        each(&mut local, start..start + 50, set);
        local.advance_clock(Millis(2));
        assert!(local.server.keyspace.counts(0).0 < 700);
    }
}

#[test]
fn writers_do_not_help_while_active_expiry_is_off() {
    for condition in [Condition::NO_ACTIVE_EXPIRE, Condition::CRON_PAUSED, Condition::REPLICA] {
        let mut local = Local::default();
        local.server.conditions.set(condition, true);
        assert_eq!(write_short_lived(&mut local, 0, "key:", 1000), 1000);
        local.server.conditions.set(condition, false);
        write_short_lived(&mut local, 0, "other:", 500);
        assert!(local.server.keyspace.counts(0).0 < 700, "the backlog is worked off");
    }
}

#[test]
fn writes_without_an_expiry_cause_no_backlog() {
    let mut local = Local::default();
    each(&mut local, 0..2000, "redis.call('SET', i, string.rep('v', 2000))");
    assert_eq!(local.server.stats.sum(|it| &it.expiring_growth), 0);
    assert_eq!(local.server.stats.sum(|it| &it.expiry_nanos), 0);
}
