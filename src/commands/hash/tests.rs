//! In-process tests of the field expiry commands, with the behaviour of Redis 7.4 and 8.

use crate::base::Millis;
use crate::config::Settings;
use crate::engine::testing::{Local, show};
use crate::keyspace::Expiry;
use crate::state::conditions::Condition;

#[test]
fn expiry_is_set_per_field() {
    Local::default().check(
        "
        HEXPIRE h 10 FIELDS 1 a => [:-2]
        HTTL h FIELDS 2 a b => [:-2 :-2]
        HPERSIST h FIELDS 1 a => [:-2]
        HSET h a 1 b 2 c 3 => :3
        HEXPIRE h 100 FIELDS 3 a b x => [:1 :1 :-2]
        HTTL h FIELDS 4 a b c x => [:100 :100 :-1 :-2]
        HEXPIRE h 200 NX FIELDS 2 a c => [:0 :1]
        HEXPIRE h 300 XX FIELDS 1 x => [:-2]
        HEXPIRE h 50 GT FIELDS 1 a => [:0]
        HEXPIRE h 500 gt FIELDS 1 a => [:1]
        HEXPIRE h 50 LT fields 1 a => [:1]
        HPEXPIREAT h 4102444800500 FIELDS 1 b => [:1]
        HPEXPIRETIME h FIELDS 2 b x => [:4102444800500 :-2]
        HEXPIRETIME h FIELDS 1 b => [:4102444801]
        HEXPIREAT h 4102444800 FIELDS 1 b => [:1]
        HPERSIST h FIELDS 3 b b x => [:1 :-1 :-2]
        HINCRBY h a 1 => :2
        HTTL h FIELDS 1 a => [:50]
        HSET h a 9 => :0
        HTTL h FIELDS 1 a => [:-1]
        OBJECT ENCODING h => \"listpackex\"
        HPERSIST h FIELDS 1 c => [:1]
        OBJECT ENCODING h => \"listpack\"
        ",
    );
}

#[test]
fn a_time_that_is_past_removes_the_field() {
    Local::default().check(
        "
        HSET h a 1 b 2 => :2
        HEXPIREAT h 1 FIELDS 2 a x => [:2 :-2]
        HGETALL h => [\"b\" \"2\"]
        HPEXPIRE h 0 FIELDS 1 b => [:2]
        EXISTS h => :0
        HSET h a 1 => :1
        HGETEX h PXAT 1 FIELDS 1 a => [\"1\"]
        EXISTS h => :0
        HSETEX h EXAT 1 FIELDS 1 a 1 => :1
        EXISTS h => :0
        ",
    );
}

#[test]
fn invalid_arguments_get_specific_errors() {
    Local::default().check(
        "
        HSET h a 1 => :1
        HEXPIRE h -1 FIELDS 1 a => -ERR invalid expire time, must be >= 0
        HEXPIRE h x FIELDS 1 a => -ERR value is not an integer or out of range
        HPEXPIREAT h 281474976710655 FIELDS 1 a => -ERR invalid expire time in 'hpexpireat' command
        HEXPIRE h 10 FIELDS 2 a => -ERR The `numfields` parameter must match the number of arguments
        HEXPIRE h 10 FIELDS 0 a => -ERR Parameter `numFields` should be greater than 0
        HEXPIRE h 10 NX XX FIELDS 1 a => -ERR Mandatory argument FIELDS is missing or not at the \
            right position
        HTTL h FIELDS 2 a => -ERR The `numfields` parameter must match the number of arguments
        HGETEX h EX 10 PX 10 FIELDS 1 a => -ERR Mandatory argument FIELDS is missing or not at \
            the right position
        HGETEX h EX 9223372036854775807 FIELDS x a => -ERR invalid expire time in 'hgetex' command
        HGETEX h EX x FIELDS 1 a => -ERR value is not an integer or out of range
        HGETEX h EX -1 FIELDS 1 a => -ERR invalid expire time, must be >= 0
        HGETEX h FIELDS 0 a => -ERR Number of fields must be a positive integer
        HGETDEL h FIELDS x a => -ERR Number of fields must be a positive integer
        HTTL h FIELDS x a => -ERR Number of fields must be a positive integer
        HPERSIST h FIELDS 0 a => -ERR Number of fields must be a positive integer
        HSETEX h FNX FXX FIELDS 1 a 1 => -ERR Only one of FXX or FNX arguments can be specified
        HSETEX h EX -1 FIELDS 1 a 1 => -ERR invalid expire time, must be >= 0
        HSETEX h PXAT 70368744177664 FIELDS 1 a 1 => -ERR invalid expire time in 'hsetex' command
        HSETEX h EX 5 EX 5 FIELDS 1 a 1 => -ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL \
            arguments can be specified
        HSETEX h FIELDS 0 a 1 => -ERR invalid number of fields
        HSETEX h FIELDS 2147483648 a 1 => -ERR invalid number of fields
        HSETEX h EX 1 FXX FIELDS => -ERR wrong number of arguments for 'hsetex' command
        HSETEX h KEEPTTL EX 5 FIELDS 1 a 1 => -ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL \
            arguments can be specified
        HGETEX h FOO 1 FIELDS 1 a => -ERR Mandatory argument FIELDS is missing or not at the \
            right position
        HSETEX h FOO 1 FIELDS 1 a => -ERR unknown argument: FOO
        HSETEX h FIELDS 1 a 1 b => -ERR wrong number of arguments for 'hsetex' command
        HPEXPIREAT h 70368744177664 FIELDS 1 a => -ERR invalid expire time in 'hpexpireat' command
        HPEXPIREAT h 70368744177663 FIELDS 1 a => [:1]
        SET s v => +OK
        HSETEX s EX x FIELDS 1 a 1 => -ERR value is not an integer or out of range
        ",
    );
}

#[test]
fn another_kind_of_value_is_refused_before_mistakes_in_the_arguments() {
    let mut local = Local::default();
    local.check("SET s v => +OK");
    for request in [
        "HTTL s FOO 1 a",
        "HPERSIST s FIELDS x a",
        "HEXPIRE s x FIELDS 1 a",
        "HGETEX s EX x FIELDS 1 a",
        "HGETDEL s FOO 1 a",
    ] {
        let refused = "-WRONGTYPE Operation against a key holding the wrong kind of value";
        local.check(&format!("{request} => {refused}"));
    }
}

#[test]
fn hgetdel_deletes_each_field_at_once() {
    Local::default().check(
        "
        HSET h a 1 b 2 c 3 d 4 => :4
        HGETDEL h FIELDS 3 a a z => [\"1\" nil nil]
        HGETEX h PX 0 FIELDS 3 b b z => [\"2\" nil nil]
        HGETEX h EX 100 FIELDS 2 c c => [\"3\" \"3\"]
        HSETEX h EX 0 FIELDS 2 c 5 d 5 => :1
        EXISTS h => :0
        ",
    );
}

#[test]
fn values_and_lifetimes_change_together() {
    Local::default().check(
        "
        HGETEX h EX 10 FIELDS 2 a b => [nil nil]
        HSETEX h FXX FIELDS 1 a 1 => :0
        EXISTS h => :0
        HSETEX h FNX EX 100 FIELDS 2 a 1 b 2 => :1
        HSETEX h FNX FIELDS 2 a 3 c 3 => :0
        HTTL h FIELDS 3 a b c => [:100 :100 :-2]
        HSETEX h KEEPTTL FXX FIELDS 1 a 4 => :1
        HTTL h FIELDS 1 a => [:100]
        HSETEX h FIELDS 1 a 5 => :1
        HTTL h FIELDS 1 a => [:-1]
        HGETEX h PERSIST FIELDS 3 a b x => [\"5\" \"2\" nil]
        HTTL h FIELDS 2 a b => [:-1 :-1]
        HGETEX h EX 60 FIELDS 2 a x => [\"5\" nil]
        HTTL h FIELDS 1 a => [:60]
        HGETDEL h FIELDS 2 a x => [\"5\" nil]
        HGETDEL h FIELDS 1 b => [\"2\"]
        EXISTS h => :0
        HGETDEL h FIELDS 1 b => [nil]
        ",
    );
}

#[test]
fn an_expired_field_is_gone_for_every_command() {
    let mut local = Local::default();
    local.check(
        "
        HSET h a 1 b 2 c 3 => :3
        HPEXPIRE h 1 FIELDS 2 a b => [:1 :1]
        ",
    );
    local.advance_clock(Millis(2));
    local.check(
        "
        HLEN h => :1
        HGETALL h => [\"c\" \"3\"]
        HTTL h FIELDS 2 a c => [:-2 :-1]
        HPEXPIRE h 1 FIELDS 1 c => [:1]
        ",
    );
    local.advance_clock(Millis(2));
    local.check(
        "
        EXISTS h => :0
        HSET h a 1 => :1
        ",
    );
}

#[test]
fn field_expiry_propagates_as_an_absolute_time() {
    let lines = Local::logged(
        "
        HSET h a 1 b 2 c 3
        HPEXPIREAT h 4102444800000 FIELDS 2 a x
        HEXPIREAT h 4102444800 GT FIELDS 1 a
        HEXPIREAT h 1 FIELDS 2 b x
        HGETEX h FIELDS 1 a
        HGETEX h PXAT 4102444800001 FIELDS 2 a x
        HGETEX h PERSIST FIELDS 2 a c
        HSETEX h PXAT 4102444800000 FIELDS 1 a 5
        HGETDEL h FIELDS 2 a x
        HSETEX h FNX FIELDS 1 a 5
        HPEXPIREAT h 4102444800000 FIELDS 1 a
        HINCRBYFLOAT h a 0.5
        HSETEX h KEEPTTL FIELDS 2 a 7 b 8
        ",
    );
    let expected = [
        "SELECT 0",
        "HSET h a 1 b 2 c 3",
        "HPEXPIREAT h 4102444800000 FIELDS 1 a",
        "HDEL h b",
        "HPEXPIREAT h 4102444800001 FIELDS 1 a",
        "HPERSIST h FIELDS 1 a",
        "MULTI",
        "HSET h a 5",
        "HPEXPIREAT h 4102444800000 FIELDS 1 a",
        "EXEC",
        "HDEL h a",
        "HSET h a 5",
        "HPEXPIREAT h 4102444800000 FIELDS 1 a",
        "MULTI",
        "HSET h a 5.5",
        "HPEXPIREAT h 4102444800000 FIELDS 1 a",
        "EXEC",
        "MULTI",
        "HSET h a 7 b 8",
        "HPEXPIREAT h 4102444800000 FIELDS 1 a",
        "EXEC",
    ];
    assert_eq!(lines, expected);
}

#[test]
fn increment_ignores_an_expired_field() {
    for (command, expected) in [("HINCRBY", ":1"), ("HINCRBYFLOAT", "\"1\"")] {
        let mut local = Local::default();
        local.check("HSET h a 41 b 1 => :2\nHPEXPIRE h 1 FIELDS 1 a => [:1]");
        local.advance_clock(Millis(2));
        local.check(&format!("{command} h a 1 => {expected}\nHTTL h FIELDS 1 a => [:-1]"));
    }
}

/// Expected replies are those of Valkey 9.1.
#[test]
fn fields_may_depend_on_their_key() {
    Local::default().check(
        "
        HSETEX h XX FIELDS 1 a 1 => :0
        HSETEX h NX FIELDS 1 a 1 => :1
        HSETEX h NX FIELDS 1 b 1 => :0
        HSETEX h XX FNX FIELDS 1 b 1 => :1
        HSETEX h XX NX FIELDS 1 b 1 => -ERR syntax error
        HLEN h => :2
        ",
    );
}

/// A node that may not delete expired fields. All `expired` fields of `all` have expired, and so
/// have those of `some` except `live`.
fn with_undeleted_fields(expired: usize) -> Local {
    let settings = Settings { replica_read_only: false, save: Vec::new(), ..Settings::default() };
    let mut local = Local::with_settings(settings);
    local.check("HSET some live 1 => :1\nSADD keys some => :1");
    for key in ["some", "all"] {
        (0..expired).for_each(|n| local.check(&format!("HSETEX {key} PX 9 FIELDS 1 {n} 7 => :1")));
    }
    local.server.keyspace.set_expiry(Expiry::Hide);
    local.advance_clock(Millis(9));
    local.check("HGET some 0 => \"7\"");
    local.advance_clock(Millis(1));
    local
}

#[test]
fn replica_omits_expired_fields_from_every_read_but_keeps_them() {
    for expired in [2, 600] {
        let mut local = with_undeleted_fields(expired);
        local.check(
            r#"
            HGET some 0 => nil
            HMGET some 0 live => [nil "1"]
            HEXISTS some 0 => :0
            HSTRLEN some 0 => :0
            HLEN some => :1
            HGETALL some => ["live" "1"]
            HKEYS some => ["live"]
            HVALS some => ["1"]
            HSCAN some 0 COUNT 100000 => ["0" ["live" "1"]]
            HRANDFIELD some => "live"
            HRANDFIELD some 1 => ["live"]
            HRANDFIELD some 9 WITHVALUES => ["live" "1"]
            HRANDFIELD some -2 => ["live" "live"]
            HTTL some FIELDS 2 0 live => [:-2 :-1]
            HPEXPIRETIME some FIELDS 1 0 => [:-2]
            SORT_RO keys ALPHA GET *->0 GET *->live => [nil "1"]
            HLEN all => :0
            HGETALL all => []
            HRANDFIELD all => nil
            HRANDFIELD all -2 => []
            "#,
        );
        // The primary's commands still find the fields.
        local.server.keyspace.set_expiry(Expiry::Show);
        assert_eq!(show(&local.run(&["HLEN", "all"])), format!(":{expired}"));
    }
}

#[test]
fn write_on_a_writable_replica_finds_no_expired_field() {
    for expired in [2, 600] {
        let mut local = with_undeleted_fields(expired);
        local.server.conditions.set(Condition::REPLICA, true);
        local.check(
            "
            HGETEX some FIELDS 1 0 => [nil]
            HINCRBY some 1 1 => :1
            HGETDEL all FIELDS 1 0 => [nil]
            ",
        );
    }
}
