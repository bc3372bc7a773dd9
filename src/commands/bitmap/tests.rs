//! In-process tests of the bitmap commands' surprising cases. The expected replies are those of
//! redis-server 7.0.

use super::bits;
use crate::config::Settings;
use crate::engine::testing::Local;
use crate::resp::Value;

#[test]
fn errors_are_reported_in_the_order_of_redis() {
    Local::default().check(
        "
        BITCOUNT none 0 x bogus => -ERR value is not an integer or out of range
        BITPOS none 2 => -ERR The bit argument must be 1 or 0.
        BITPOS none 1 x y => -ERR value is not an integer or out of range
        SET k abc => +OK
        BITCOUNT k 0 => -ERR syntax error
        BITCOUNT k x 1 bogus => -ERR value is not an integer or out of range
        BITCOUNT k -1 -2 bogus => -ERR syntax error
        BITCOUNT k 0 1 bogus => -ERR syntax error
        BITCOUNT k x 1 BIT y => -ERR syntax error
        BITPOS k 1 0 x bogus => -ERR syntax error
        BITPOS k 1 x 0 bogus => -ERR value is not an integer or out of range
        GETBIT k -1 => -ERR bit offset is not an integer or out of range
        SETBIT k x 2 => -ERR bit offset is not an integer or out of range
        SETBIT k 0 2 => -ERR bit is not an integer or out of range
        BITOP bogus d k => -ERR syntax error
        BITOP NOT d k k => -ERR BITOP NOT must be called with a single source key.
        BITFIELD k GET u64 x => -ERR Invalid bitfield type. Use something like i16 u8. Note that \
            u64 is not supported but i64 is.
        BITFIELD k OVERFLOW bogus => -ERR Invalid OVERFLOW type specified
        BITFIELD k SET u8 0 => -ERR syntax error
        BITFIELD_RO k SET u8 0 1 => -ERR BITFIELD_RO only supports the GET subcommand
        BITFIELD_RO k OVERFLOW SAT GET u8 #1 => [:98]
        ",
    );
}

#[test]
fn ranges_may_extend_past_the_end() {
    Local::default().check(
        "
        BITFIELD k SET u16 0 65535 => [:0]
        BITPOS k 0 => :16
        BITPOS k 0 0 => :16
        BITPOS k 0 0 -1 => :-1
        BITPOS k 0 2 => :-1
        BITPOS k 1 -100 -200 => :0
        BITCOUNT k -100 -200 => :0
        BITCOUNT k 3 12 BIT => :10
        BITPOS k 1 9 -1 BIT => :9
        APPEND empty '' => :0
        BITPOS empty 0 => :-1
        GETBIT k 4294967295 => :0
        ",
    );
}

#[test]
fn joining_strings_of_different_lengths() {
    Local::default().check(
        "
        MSET a abc b 11 => +OK
        BITOP AND d a b => :3
        GET d => \"! \\x00\"
        BITOP OR d a b none => :3
        GET d => \"qsc\"
        BITOP XOR d b b => :2
        GET d => \"\\x00\\x00\"
        BITOP NOT d b => :2
        GET d => \"\\xce\\xce\"
        OBJECT ENCODING d => \"raw\"
        BITOP AND d none => :0
        EXISTS d => :0
        ",
    );
}

#[test]
fn fields_obey_the_overflow_policy() {
    Local::default().check(
        "
        BITFIELD k OVERFLOW FAIL INCRBY u8 0 300 => [nil]
        STRLEN k => :1
        BITFIELD k INCRBY u8 0 300 OVERFLOW SAT INCRBY u8 0 300 GET u8 0 => [:44 :255 :255]
        BITFIELD k OVERFLOW SAT SET i8 0 -129 GET i8 0 => [:-1 :-128]
        BITFIELD k SET u4 #1 15 GET u8 0 => [:0 :143]
        BITFIELD none GET i64 0 => [:0]
        EXISTS none => :0
        BITFIELD none => []
        ",
    );
}

#[test]
fn offsets_are_limited_by_the_maximum_string_length() {
    let settings = Settings { proto_max_bulk_len: 1 << 20, ..Settings::default() };
    Local::with_settings(settings).check(
        "
        SETBIT k 8388608 1 => -ERR bit offset is not an integer or out of range
        SETBIT k 8388607 1 => :0
        SETBIT k 8388607 1 => :1
        STRLEN k => :1048576
        BITCOUNT k => :1
        BITFIELD k GET u8 #1048576 => -ERR bit offset is not an integer or out of range
        HSET h f v => :1
        SETBIT h 0 1 => -WRONGTYPE Operation against a key holding the wrong kind of value
        BITOP OR d k h => -WRONGTYPE Operation against a key holding the wrong kind of value
        EXISTS d => :0
        ",
    );
}

#[test]
fn bits_are_joined_as_redis_8_joins_them() {
    let mut local = Local::default();
    let sources: [&[u8]; 3] = [b"\xf0\x5a\x3c", b"\xcc\x0f", b"\xaa\x96\xff\x81"];
    for (name, value) in ["x", "y", "z"].into_iter().zip(sources) {
        local.run(&[&b"SET"[..], name.as_bytes(), value]);
    }
    type Rule = fn(bool, bool, bool) -> bool;
    let rules: [(&str, Rule); 5] = [
        ("DIFF", |x, y, z| x && !(y || z)),
        ("DIFF1", |x, y, z| !x && (y || z)),
        ("ANDOR", |x, y, z| x && (y || z)),
        ("ONE", |x, y, z| u8::from(x) + u8::from(y) + u8::from(z) == 1),
        ("XOR", |x, y, z| x ^ y ^ z),
    ];
    for (name, rule) in rules {
        assert_eq!(local.run(&["BITOP", name, "to", "x", "y", "z"]), Value::Int(4));
        let Value::Bulk(joined) = local.run(&["GET", "to"]) else { panic!("a string") };
        for at in 0..32 {
            let [x, y, z] = sources.map(|source| bits::get(source, at));
            assert_eq!(bits::get(&joined, at), rule(x, y, z), "{name}: bit {at}");
        }
    }
    local.check(
        "
        BITOP DIFF to x => -ERR BITOP DIFF must be called with at least two source keys.
        BITOP diff1 to x => -ERR BITOP DIFF1 must be called with at least two source keys.
        BITOP ANDOR to x => -ERR BITOP ANDOR must be called with at least two source keys.
        BITOP NOT to x y => -ERR BITOP NOT must be called with a single source key.
        BITOP ONE to x => :3
        BITOP DIFF to none x => :3
        BITCOUNT to => :0
        BITOP DIFF to none none => :0
        EXISTS to => :0
        ",
    );
    let logged = Local::logged("SET a 3\nSET b 1\nBITOP DIFF c a b\nBITOP AND c a b");
    assert_eq!(logged[3..], ["SET c \u{2}", "BITOP AND c a b"]);
}
