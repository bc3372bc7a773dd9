//! Expected replies are those of Redis 8.2.

use crate::engine::testing::Local;

/// Two entries, read by two groups.
const READ_TWICE: &str = "
    XADD s 1 f v => \"1-0\"
    XADD s 2 f v => \"2-0\"
    XGROUP CREATE s one 0 => +OK
    XGROUP CREATE s two 0 => +OK
    XREADGROUP GROUP one a STREAMS s > => \
        [[\"s\" [[\"1-0\" [\"f\" \"v\"]] [\"2-0\" [\"f\" \"v\"]]]]]
    XREADGROUP GROUP two b STREAMS s > => \
        [[\"s\" [[\"1-0\" [\"f\" \"v\"]] [\"2-0\" [\"f\" \"v\"]]]]]
";

fn check(script: &str) {
    let mut local = Local::default();
    local.check(READ_TWICE);
    local.check(script);
}

#[test]
fn options_are_parsed_in_any_order() {
    Local::default().check(
        "
        XDELEX s DELREF => -ERR wrong number of arguments for 'xdelex' command
        XACKDEL s g IDS 1 => -ERR wrong number of arguments for 'xackdel' command
        XDELEX s IDS 2 1-1 2-2 => [:-1 :-1]
        XACKDEL s g IDS 2 1-1 2-2 => [:-1 :-1]
        XADD s 1 f v => \"1-0\"
        XACKDEL s g IDS 2 1 2-2 => [:-1 :-1]
        XDELEX s IDS abc 1-1 => -ERR Number of IDs must be a positive integer
        XDELEX s IDS 0 1-1 => -ERR Number of IDs must be a positive integer
        XDELEX s IDS -5 1-1 => -ERR Number of IDs must be a positive integer
        XDELEX s IDS 3 1-1 2-2 => -ERR The `numids` parameter must match the number of arguments
        XDELEX s IDS 1 1-1 2-2 => -ERR syntax error
        XDELEX s IDS 1 x => -ERR Invalid stream ID specified as stream command argument
        XDELEX s KEEPREF DELREF IDS 1 1-1 => -ERR syntax error
        XDELEX s ACKED ACKED IDS 1 1-1 => -ERR syntax error
        XDELEX s KEEPREF DELREF ACKED => -ERR syntax error
        XDELEX s IDS 1 1 keepref => [:1]
        SET t v => +OK
        XDELEX t IDS 1 1 => -WRONGTYPE Operation against a key holding the wrong kind of value
        ",
    );
}

#[test]
fn entries_may_stay_pending_or_not() {
    check(
        "
        XDELEX s IDS 1 1 => [:1]
        XPENDING s one => [:2 \"1-0\" \"2-0\" [[\"a\" \"2\"]]]
        XDELEX s DELREF IDS 2 1 2 => [:-1 :1]
        XPENDING s one => [:0 nil nil nil]
        XPENDING s two => [:0 nil nil nil]
        ",
    );
    check(
        "
        XACKDEL s one KEEPREF IDS 2 1 2 => [:1 :1]
        XLEN s => :0
        XPENDING s two => [:2 \"1-0\" \"2-0\" [[\"b\" \"2\"]]]
        XACKDEL s two KEEPREF IDS 2 1 2 => [:1 :1]
        XPENDING s two => [:0 nil nil nil]
        ",
    );
    check(
        "
        XACKDEL s one DELREF IDS 2 1 2 => [:1 :1]
        XPENDING s two => [:0 nil nil nil]
        XACKDEL s two DELREF IDS 2 1 2 => [:-1 :-1]
        ",
    );
}

#[test]
fn acked_keeps_entries_that_a_group_needs() {
    check(
        "
        XGROUP CREATE s three 0 => +OK
        XACK s one 1 2 => :2
        XACKDEL s two ACKED IDS 2 1 2 => [:2 :2]
        XDELEX s ACKED IDS 2 1 2 => [:2 :2]
        XREADGROUP GROUP three c COUNT 1 STREAMS s > => [[\"s\" [[\"1-0\" [\"f\" \"v\"]]]]]
        XDELEX s ACKED IDS 2 1 2 => [:2 :2]
        XACKDEL s three ACKED IDS 1 1 => [:1]
        XDELEX s ACKED IDS 3 1 2 3 => [:-1 :2 :2]
        XGROUP DESTROY s three => :1
        XDELEX s ACKED IDS 1 2 => [:1]
        XLEN s => :0
        ",
    );
}

#[test]
fn trims_may_spare_what_groups_need() {
    Local::default().check(
        "
        XADD s 1 f v => \"1-0\"
        XADD s 2 f v => \"2-0\"
        XADD s 3 f v => \"3-0\"
        XADD s 4 f v => \"4-0\"
        XGROUP CREATE s g 0 => +OK
        XADD s MAXLEN = 1 ACKED 5 f v => \"5-0\"
        XLEN s => :5
        XREADGROUP GROUP g c COUNT 1 NOACK STREAMS s > => [[\"s\" [[\"1-0\" [\"f\" \"v\"]]]]]
        XADD s ACKED MAXLEN = 1 6 f v => \"6-0\"
        XLEN s => :5
        XREADGROUP GROUP g c COUNT 1 STREAMS s > => [[\"s\" [[\"2-0\" [\"f\" \"v\"]]]]]
        XREADGROUP GROUP g c COUNT 2 NOACK STREAMS s > => \
            [[\"s\" [[\"3-0\" [\"f\" \"v\"]] [\"4-0\" [\"f\" \"v\"]]]]]
        XTRIM s MAXLEN 4 ACKED => :1
        XRANGE s - 4 => [[\"2-0\" [\"f\" \"v\"]] [\"4-0\" [\"f\" \"v\"]]]
        XTRIM s MINID 4 ACKED => :0
        XTRIM s MINID 5 ACKED => :1
        XTRIM s MAXLEN 1 DELREF => :2
        XPENDING s g => [:0 nil nil nil]
        XTRIM s ACKED KEEPREF => -ERR syntax error
        XTRIM s MAXLEN 1 ACKED DELREF => -ERR syntax error
        XADD s KEEPREF 7 f v => \"7-0\"
        ",
    );
}

#[test]
fn deletions_are_propagated_as_xdel_and_xack() {
    let read = "
        XADD s 1 f v
        XADD s 2 f v
        XADD s 3 f v
        XGROUP CREATE s g 0
        XREADGROUP GROUP g c COUNT 1 STREAMS s >
        XREADGROUP GROUP g c COUNT 1 NOACK STREAMS s >
    ";
    let logged = |script: &str| {
        let before = Local::logged(read).len();
        Local::logged(&format!("{read}{script}")).split_off(before)
    };
    assert_eq!(logged("XADD s KEEPREF 9 f v"), ["XADD s 9-0 f v"]);
    assert_eq!(logged("XTRIM s MAXLEN 1 KEEPREF"), ["XTRIM s MAXLEN = 1"]);
    assert_eq!(
        logged("XTRIM s MAXLEN 1 DELREF"),
        ["MULTI", "XTRIM s MAXLEN = 1", "XACK s g 1-0", "EXEC"]
    );
    assert_eq!(
        logged("XADD s MAXLEN 1 ACKED 9 f v"),
        ["MULTI", "XADD s MAXLEN = 4 9-0 f v", "XDEL s 2-0", "EXEC"]
    );
    assert_eq!(logged("XDELEX s ACKED IDS 3 1 2 3"), ["XDEL s 2-0"]);
    assert_eq!(logged("XACKDEL s g IDS 2 1 2"), ["MULTI", "XDEL s 1-0", "XACK s g 1-0", "EXEC"]);
    assert_eq!(logged("XDELEX s IDS 1 7"), [""; 0]);
}
