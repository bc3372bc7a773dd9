"""The workloads of the `commands` section, and the reasons why some commands have none.

`workload.py` explains the placeholders. `tests/tidy/bench_test.py` compares this file with the
command table.
"""

import hashlib
import json
import re
from dataclasses import replace
from functools import partial

from .page import ROOT
from .workload import Input, Operation, Workload

op = Operation
bulk = partial(Operation, bulk=True)
LATER, LATER_MS = 4_000_000_000, 4_000_000_000_000


def ops(*templates: str) -> list[Operation]:
    return [op(it) for it in templates]


def bulks(*templates: str) -> list[Operation]:
    return [bulk(it) for it in templates]


def sizes(kind: str, add: str, finish: str = "", large: int = 10_000) -> list[Input]:
    small = Input(f"{kind} of 10", add, finish, elements=10)
    return [small, replace(small, label=f"{kind} of {large:,}", elements=large, is_large=True)]


def packed(kind: str, inputs: list[Input]) -> list[Input]:
    """The largest collections that the peers keep in a listpack."""
    return [replace(inputs[0], label=f"{kind} of 100", elements=100, batch=128)]


SET_VALUE = "call('SET', key, v)"
STRINGS = [Input("64 bytes", SET_VALUE), Input("64 KB", SET_VALUE, value_bytes=1 << 16, batch=64)]
HUGE = [Input("512 KB", SET_VALUE, value_bytes=1 << 19, batch=8)]
COUNTERS = [Input("counter", "call('SET', key, 1000000)")]
EXPIRING = [Input("key with a TTL", f"call('SET', key, v, 'EXAT', {LATER})")]
ONES = "call('SET', key, string.rep('\\255', #v))"
BITMAPS = [Input("bitmap of 64 bytes", ONES), Input("bitmap of 1 MB", ONES, "", 1, 1 << 20, True)]
HASHES = sizes("hash", "call('HSET', key, m, 1000 + e)")
FIELD_TTLS = sizes("expiring hash", f"{HASHES[0].add} call('HEXPIREAT', key, {LATER}, 'FIELDS', 1, m)")
LISTS = sizes("list", "call('RPUSH', key, m)")
NUMBERS = sizes("number list", "call('RPUSH', key, e * 7919 % 10007)")
SETS = sizes("set", "call('SADD', key, m)")
INTEGERS = sizes("integer set", "call('SADD', key, e)", large=500)
SORTED = sizes("sorted set", "call('ZADD', key, e, m)")
LEXICAL = sizes("sorted set", "call('ZADD', key, 0, m)")
PLACES = sizes("geo set", "call('GEOADD', key, 10 + scatter(e), 50 + e * 7919 % 1009 / 1009, m)")
SKETCHES = sizes("HyperLogLog", "call('PFADD', key, m)")
# The entries are pending in group g, and undelivered in group unread.
STREAMS = sizes(
    "stream",
    "call('XADD', key, (e + 1)..'-0', 'field', m)",
    """call('XGROUP', 'CREATE', key, 'g', 0) call('XGROUP', 'CREATE', key, 'unread', 0)
    call('XREADGROUP', 'GROUP', 'g', 'c', 'STREAMS', key, '>')""",
)
DATABASES = [
    Input(f"{count:,} keys", "call('SET', m, v)", elements=count, is_large=True, batch=128)
    for count in (100, 10_000)
]
SERVER = [replace(DATABASES[0], label="")]
CLUSTER = [replace(SERVER[0], add="call('SET', '{a}'..m, v)", options="--cluster-enabled yes")]

READ = "return redis.call('GET', KEYS[1])"
READ_SHA = hashlib.sha1(READ.encode()).hexdigest()
WRITE = "return redis.call('SET', KEYS[1], ARGV[1])"
LIBRARY = """#!lua name=bench
redis.register_function('write', function(keys, args) return redis.call('SET', keys[1], args[1]) end)
redis.register_function{function_name='read', flags={'no-writes'},
    callback=function(keys) return redis.call('GET', keys[1]) end}"""
# Each server gets these commands once.
PREPARATION = [["SCRIPT", "LOAD", READ], ["FUNCTION", "LOAD", LIBRARY]]
DOCUMENT = json.dumps([1, list(range(50)), "v" * 100])

TABLE: list[tuple[list[Input], list[Operation]]] = [
    (STRINGS + HUGE, ops("GET {k}", "SET {k} {v}")),
    (STRINGS, [
        *ops("GETSET {k} {v}", "SETEX {k} 3600 {v}", "PSETEX {k} 3600000 {v}", "STRLEN {k}"),
        *ops("SET {k} {v} EX 3600", "GETEX {k} EX 3600", "GETRANGE {k} 8 39", "SUBSTR {k} 8 39"),
        *ops("SETRANGE {k} 8 changed", "DIGEST {k}", "MGET" + " {k} {o}" * 5, "DUMP {k}"),
        *ops("MSET {k} {v} {d} {v}", "MSETEX 2 {k} {v} {d} {v} EX 3600", "COPY {k} {d} REPLACE"),
        *ops("RESTORE {d} 0 {dump} REPLACE"),
        op("APPEND {k} 0123456789", undo="SET {k} {v}"),
        op("SETNX {d} {v}", undo="DEL {d}"),
        op("MSETNX {d} {v} {new} {v}", undo="DEL {d} {new}"),
        *(op(it, undo="SET {k} {v}") for it in ("GETDEL {k}", "DEL {k}", "UNLINK {k}")),
        *(op(it, undo="SET {k} {v}") for it in ("DELEX {k} IFEQ {v}", "DELIFEQ {k} {v}")),
    ]),
    ([STRINGS[0], Input("1 KB", SET_VALUE, value_bytes=1024, is_large=True)], bulks("LCS {k} {o}")),
    (COUNTERS, [
        op(it, undo="SET {k} 1000000")
        for it in ("INCR {k}", "DECR {k}", "INCRBY {k} 7", "DECRBY {k} 7", "INCRBYFLOAT {k} 0.1",
                   "INCREX {k} BYINT 7 EX 3600")
    ]),
    (EXPIRING, [
        *ops("EXISTS {k}", "TYPE {k}", "TOUCH {k}", "EXPIRETIME {k}", "PEXPIRETIME {k}"),
        *ops("EXPIRE {k} 3600", "PEXPIRE {k} 3600000", f"EXPIREAT {{k}} {LATER}"),
        *ops(f"PEXPIREAT {{k}} {LATER_MS}", "OBJECT ENCODING {k}", "OBJECT REFCOUNT {k}"),
        *(op(it, varies=True) for it in ("TTL {k}", "PTTL {k}")),
        op("OBJECT IDLETIME {k}", empty=True, varies=True),
        op("PERSIST {k}", undo=f"EXPIREAT {{k}} {LATER}"),
        *(op(f"{it} {{k}} {{d}}", undo="RENAME {d} {k}") for it in ("RENAME", "RENAMENX")),
        op("MOVE {k} 1", undo="SELECT 1 ; MOVE {k} 0 ; SELECT 0"),
    ]),
    ([replace(STRINGS[0], options="--maxmemory-policy allkeys-lfu")], [
        op("OBJECT FREQ {k}", varies=True),
    ]),
    (BITMAPS, [
        *ops("GETBIT {k} 100", "SETBIT {k} 100 1", "BITFIELD_RO {k} GET u8 100"),
        *ops("BITFIELD {k} SET u8 100 255 INCRBY u8 200 0"),
        *bulks("BITCOUNT {k}", "BITCOUNT {k} 3 -3 BIT", "BITPOS {k} 0", "BITOP NOT {d} {k}"),
        *bulks(*(f"BITOP {it} {{d}} {{k}} {{o}}" for it in ("AND", "OR", "XOR"))),
    ]),
    (HASHES + packed("hash", HASHES), [op("HGET {k} {m}"), bulk("HGETALL {k}")]),
    (HASHES, [
        *ops("HEXISTS {k} {m}", "HLEN {k}", "HSTRLEN {k} {m}", "HMGET {k} {m} m00001 m00009"),
        *ops("HMSET {k} {m} 1234 m00001 1234", "HSCAN {k} 0 COUNT 100"),
        *bulks("HKEYS {k}", "HVALS {k}"),
        op("HSET {k} {m} 1234", empty=True, note="existing field"),
        *(op(f"{it} {{k}} {{new}} 1234", undo="HDEL {k} {new}") for it in ("HSET", "HSETNX")),
        *(op(it, undo="HSET {k} {m} 1234") for it in (
            "HDEL {k} {m}", "HGETDEL {k} FIELDS 1 {m}", "HINCRBY {k} {m} 7",
            "HINCRBYFLOAT {k} {m} 0.1")),
        *(op(it, varies=True) for it in ("HRANDFIELD {k}", "HRANDFIELD {k} 5 WITHVALUES")),
    ]),
    (FIELD_TTLS, [
        *(op(f"{it} FIELDS 1 {{m}}") for it in (
            "HEXPIRE {k} 3600", "HPEXPIRE {k} 3600000", f"HEXPIREAT {{k}} {LATER}",
            f"HPEXPIREAT {{k}} {LATER_MS}", "HEXPIRETIME {k}", "HPEXPIRETIME {k}",
            "HGETEX {k} EX 3600")),
        *(op(f"{it} {{k}} FIELDS 1 {{m}}", varies=True) for it in ("HTTL", "HPTTL")),
        op("HSETEX {k} EX 3600 FIELDS 1 {m} 1234"),
        op("HPERSIST {k} FIELDS 1 {m}", undo=f"HEXPIREAT {{k}} {LATER} FIELDS 1 {{m}}"),
    ]),
    (LISTS, [
        *ops("LLEN {k}", "LINDEX {k} {n}", "LSET {k} {n} {m}", "LRANGE {k} 0 99"),
        *(op(f"{it} {{k}} {{new}}", undo="LPOP {k}") for it in ("LPUSH", "LPUSHX")),
        *(op(f"{it} {{k}} {{new}}", undo="RPOP {k}") for it in ("RPUSH", "RPUSHX")),
        *(op(it, undo="LPUSH {k} m00000") for it in (
            "LPOP {k}", "BLPOP {k} 1", "LMPOP 1 {k} LEFT", "BLMPOP 1 1 {k} LEFT", "LTRIM {k} 1 -1")),
        *(op(it, undo="RPUSH {k} m00000") for it in ("RPOP {k}", "BRPOP {k} 1")),
        *(op(it, undo="LMOVE {o} {k} LEFT RIGHT") for it in (
            "RPOPLPUSH {k} {o}", "BRPOPLPUSH {k} {o} 1", "LMOVE {k} {o} RIGHT LEFT",
            "BLMOVE {k} {o} RIGHT LEFT 1")),
        bulk("LRANGE {k} 0 -1", note="all"),
        bulk("LPOS {k} {m}", empty=True),
        bulk("LINSERT {k} BEFORE {m} {new}", undo="LREM {k} 1 {new}"),
        bulk("LREM {k} 0 {m}", undo="RPUSH {k} {m}"),
        bulk("SORT {k} ALPHA"),
    ]),
    (NUMBERS, bulks("SORT {k}", "SORT_RO {k} LIMIT 0 10", "SORT {k} STORE {d}")),
    (SETS + packed("set", SETS), ops("SISMEMBER {k} {m}")),
    (INTEGERS, [op("SISMEMBER {k} {n}"), op("SADD {k} -1{i}", undo="SREM {k} -1{i}")]),
    (SETS + INTEGERS, [
        *bulks(*(f"{it} {{k}} {{o}}" for it in ("SINTER", "SUNION", "SDIFF"))),
        *bulks(*(f"{it}STORE {{d}} {{k}} {{o}}" for it in ("SINTER", "SUNION", "SDIFF"))),
        *bulks("SMEMBERS {k}", "SINTERCARD 2 {k} {o}"),
    ]),
    (SETS, [
        *ops("SCARD {k}", "SMISMEMBER {k} {m} m00001 {new}", "SSCAN {k} 0 COUNT 100"),
        op("SADD {k} {new}", undo="SREM {k} {new}"),
        op("SREM {k} {m}", undo="SADD {k} {m}"),
        op("SMOVE {k} {d} {m}", undo="SMOVE {d} {k} {m}"),
        op("SPOP {k}", rebuild=True, varies=True),
        op("SRANDMEMBER {k}", varies=True),
        op("SRANDMEMBER {k} 5", varies=True, note="5 members"),
    ]),
    (SORTED + packed("sorted set", SORTED), ops("ZSCORE {k} {m}")),
    (SORTED, [
        *ops("ZCARD {k}", "ZCOUNT {k} {n} +inf", "ZMSCORE {k} {m} m00001 {new}"),
        *ops("ZRANGE {k} 0 99", "ZRANGE {k} 0 99 WITHSCORES", "ZREVRANGE {k} 0 99"),
        *ops("ZRANGEBYSCORE {k} {n} +inf WITHSCORES LIMIT 0 10", "ZSCAN {k} 0 COUNT 100"),
        *ops("ZREVRANGEBYSCORE {k} {n} -inf LIMIT 0 10"),
        *(op(f"{it} {{k}} {{m}}", empty=True) for it in ("ZRANK", "ZREVRANK")),
        *(op(it, varies=True) for it in ("ZRANDMEMBER {k}", "ZRANDMEMBER {k} 5 WITHSCORES")),
        op("ZADD {k} {n}.5 {new}", undo="ZREM {k} {new}"),
        *(op(it, undo="ZADD {k} {n} {m}") for it in (
            "ZADD {k} CH {i}.5 {m}", "ZINCRBY {k} 2.5 {m}", "ZREM {k} {m}",
            "ZREMRANGEBYSCORE {k} {n} {n}")),
        *(op(it, rebuild=True) for it in (
            "ZPOPMIN {k}", "ZPOPMAX {k}", "BZPOPMIN {k} 1", "BZPOPMAX {k} 1", "ZMPOP 1 {k} MIN",
            "BZMPOP 1 1 {k} MIN", "ZREMRANGEBYRANK {k} 2 5")),
        *bulks(*(f"{it} 2 {{k}} {{o}}" for it in ("ZINTER", "ZUNION", "ZDIFF", "ZINTERCARD"))),
        *bulks(*(f"{it}STORE {{d}} 2 {{k}} {{o}}" for it in ("ZINTER", "ZUNION", "ZDIFF"))),
        *bulks("ZRANGESTORE {d} {k} 0 -1"),
    ]),
    (LEXICAL, [
        *ops("ZLEXCOUNT {k} [{m} +", "ZRANGEBYLEX {k} [{m} + LIMIT 0 10"),
        *ops("ZREVRANGEBYLEX {k} [{m} - LIMIT 0 10"),
        op("ZREMRANGEBYLEX {k} [{m} [{m}", undo="ZADD {k} 0 {m}"),
    ]),
    (PLACES, [
        *ops("GEODIST {k} {m} m00001", "GEOHASH {k} {m}", "GEOPOS {k} {m}"),
        op("GEOADD {k} 10.{i} 50.5 {new}", undo="ZREM {k} {new}"),
        *bulks(*(f"GEORADIUS{it} {{k}} 10.5 50.5 40 km ASC COUNT 10" for it in ("", "_RO"))),
        *bulks(*(f"GEORADIUSBYMEMBER{it} {{k}} {{m}} 5 km WITHDIST" for it in ("", "_RO"))),
        *bulks("GEOSEARCH {k} FROMMEMBER {m} BYRADIUS 5 km ASC COUNT 10"),
        *bulks("GEOSEARCH {k} FROMMEMBER {m} BYBOX 10 10 km WITHCOORD"),
        *bulks("GEOSEARCHSTORE {d} {k} FROMMEMBER {m} BYRADIUS 5 km"),
    ]),
    (SKETCHES, [
        op("PFADD {k} {new}", rebuild=True, empty=True),
        op("PFCOUNT {k}", note="cached"),
        *bulks("PFCOUNT {k} {o}", "PFMERGE {d} {k} {o}"),
    ]),
    (STREAMS, [
        *ops("XLEN {k}", "XRANGE {k} {id} + COUNT 10", "XREVRANGE {k} {id} - COUNT 10"),
        *ops("XREAD COUNT 10 STREAMS {k} {n}", "XPENDING {k} g", "XINFO GROUPS {k}"),
        *ops("XINFO STREAM {k}", "XCLAIM {k} g c 0 {id}", "XAUTOCLAIM {k} g c 0 {id} COUNT 10"),
        *ops("XSETID {k} 99999-0", "XGROUP SETID {k} unread {id}"),
        *ops("XCFGSET {k} IDMP-MAXSIZE 100"),
        *(op(it, varies=True) for it in ("XINFO CONSUMERS {k} g", "XPENDING {k} g IDLE 0 - + 10")),
        op("XACK {k} g {id}", undo="XCLAIM {k} g c 0 {id} FORCE JUSTID"),
        op("XNACK {k} g FAIL IDS 1 {id}", undo="XCLAIM {k} g c 0 {id} JUSTID"),
        op("XGROUP CREATE {k} {new} $", undo="XGROUP DESTROY {k} {new}"),
        op("XGROUP CREATECONSUMER {k} g {new}", undo="XGROUP DELCONSUMER {k} g {new}"),
        op("XGROUP DESTROY {k} {new}", undo="XGROUP CREATE {k} {new} $", empty=True),
        op("XGROUP DELCONSUMER {k} g {new}", undo="XGROUP CREATECONSUMER {k} g {new}", empty=True),
        op("XADD {k} * field {m}", rebuild=True, varies=True),
        op("XADD {k} MAXLEN ~ 1000 * field {m}", rebuild=True, varies=True),
        bulk("XTRIM {k} MAXLEN 5", rebuild=True),
        *(op(it, rebuild=True) for it in (
            "XDEL {k} {id}", "XDELEX {k} DELREF IDS 1 {id}", "XACKDEL {k} g IDS 1 {id}",
            "XREADGROUP GROUP unread c COUNT 1 STREAMS {k} >")),
    ]),
    (HASHES + LISTS + SETS + SORTED + STREAMS, [
        *bulks("COPY {k} {d} REPLACE", "RESTORE {d} 0 {dump} REPLACE", "DUMP {k}"),
        bulk("DEL {k}", rebuild=True),
        op("MEMORY USAGE {k}", varies=True),
    ]),
    (DATABASES, [
        *ops("DBSIZE", "SWAPDB 0 1"),
        bulk("KEYS *"),
        bulk("KEYS m0001?", note="10 matches"),
        *(op(it, varies=True) for it in ("RANDOMKEY", "SCAN 0 COUNT 100")),
        op("SCAN 0 MATCH *9 COUNT 1000", varies=True),
    ]),
    ([replace(it, batch=1) for it in DATABASES], [
        op(it, rebuild=True) for it in ("FLUSHDB", "FLUSHDB ASYNC", "FLUSHALL")
    ]),
    (STRINGS[:1], [
        *ops(f'EVAL "{WRITE}" 1 {{k}} {{v}}', f'EVAL_RO "{READ}" 1 {{k}}'),
        *ops(f"EVALSHA {READ_SHA} 1 {{k}}", f"EVALSHA_RO {READ_SHA} 1 {{k}}"),
        *ops("FCALL write 1 {k} {v}", "FCALL_RO read 1 {k}"),
        op("EVAL \"return redis.call('GET', ARGV[1])\" 0 {k}", note="undeclared key"),
        op(f"EVAL 'return cjson.encode(cjson.decode(ARGV[1]))' 0 '{DOCUMENT}'", note="cjson"),
        *ops("MULTI ; GET {k} ; SET {k} {v} ; EXEC", "MULTI ; GET {k} ; DISCARD"),
        *ops("WATCH {k} ; UNWATCH", "WATCH {k} ; MULTI ; SET {k} {v} ; EXEC"),
    ]),
    ([Input(f"{n} subscribers", batch=256, subscribers=n) for n in (2, 50)], [
        *ops("PUBLISH news {v}", "SPUBLISH news {v}"),
    ]),
    ([Input("50 subscribers", batch=128, subscribers=50)], [
        *ops("PUBSUB CHANNELS", "PUBSUB SHARDCHANNELS", "PUBSUB NUMSUB news"),
        *ops("PUBSUB SHARDNUMSUB news"),
        op("PUBSUB NUMPAT", empty=True),
        op("CLIENT LIST", varies=True),
    ]),
    ([Input("")], [
        *ops("PING", "ECHO {v}", "SELECT 0", "HELLO 2", "RESET", "AUTH default any", "CLIENT ID"),
        *ops("CLIENT SETNAME app ; CLIENT GETNAME", "CLIENT SETINFO lib-name app", "ACL WHOAMI"),
        *ops("CLIENT TRACKING on ; CLIENT TRACKING off", "ROLE", "LASTSAVE", "COMMAND COUNT"),
        *ops(f"SCRIPT EXISTS {READ_SHA}", f'SCRIPT LOAD "{READ}"', "COMMAND GETKEYS SET {k} {v}"),
        *ops(*(f"{it}SUBSCRIBE {{k}} ; {it}UNSUBSCRIBE {{k}}" for it in ("", "P", "S"))),
        *ops("WAITAOF 0 0 0"),
        op("WAIT 0 0", empty=True),
        op("TIME", varies=True),
    ]),
    (SERVER, [
        *ops("CONFIG GET maxmemory", "COMMAND INFO get", "FUNCTION LIST", "FUNCTION STATS"),
        *(op(it, varies=True) for it in ("INFO", "CLIENT INFO", "MEMORY STATS")),
        *(op(f"INFO {it}", varies=True, note=it) for it in ("replication", "memory", "all")),
        *(op(it, empty=True, varies=True) for it in (
            "SLOWLOG GET 10", "SLOWLOG LEN", "LATENCY LATEST", "LATENCY HISTOGRAM get", "ACL LOG",
            "MODULE LIST")),
        *(op(it, empty=True, varies=True) for it in ("COMMANDLOG GET 10 slow", "COMMANDLOG LEN slow")),
        bulk("CONFIG GET *", note="all", varies=True),
        *(bulk(it, varies=True) for it in ("COMMAND", "COMMAND DOCS")),
    ]),
    (CLUSTER, [
        *ops("CLUSTER SLOTS", "CLUSTER SHARDS", "CLUSTER MYID", "CLUSTER MYSHARDID", "ASKING"),
        *ops("CLUSTER KEYSLOT {k}", "READONLY", "READWRITE"),
        # The hash tag of the input's keys belongs to slot 15495.
        *ops("CLUSTER COUNTKEYSINSLOT 15495", "CLUSTER GETKEYSINSLOT 15495 10"),
        *ops("CLUSTER SLOT-STATS SLOTSRANGE 15400 15499"),
        *(op(it, varies=True) for it in ("CLUSTER INFO", "CLUSTER NODES")),
        op("CLUSTERSCAN 0 COUNT 100", varies=True),
    ]),
]
WORKLOADS = [Workload(it, data) for inputs, operations in TABLE for it in operations for data in inputs]

# Commands without a workload, by reason. `HELP` subcommands need no entry.
EXCLUDED = {
    "an operator changes the topology with it; other suites measure failover and migration": """
        CLUSTER ADDSLOTS, CLUSTER ADDSLOTSRANGE, CLUSTER BUMPEPOCH, CLUSTER CANCELSLOTMIGRATIONS,
        CLUSTER DELSLOTS, CLUSTER DELSLOTSRANGE, CLUSTER FAILOVER, CLUSTER FLUSHSLOT,
        CLUSTER FLUSHSLOTS, CLUSTER FORGET, CLUSTER MEET, CLUSTER MIGRATESLOTS, CLUSTER MIGRATION,
        CLUSTER PAUSESLOTMIGRATIONS, CLUSTER REPLICATE, CLUSTER RESET, CLUSTER RESUMESLOTMIGRATIONS,
        CLUSTER SET-CONFIG-EPOCH, CLUSTER SET-SHAPE, CLUSTER SETSLOT, FAILOVER, MIGRATE, REPLICAOF,
        SLAVEOF""",
    "only servers send it, to each other or to their AOF": """
        BLESS, CLUSTER SYNCSLOTS, PEER, PEER LOGIN, PEER NARROW, PEER NEXT, PEER RESUME, PEER STATE,
        PEER GATHER,
        PEER ACKS, PEER COUNTERS, PEER FUNCTIONS, PEER IF, PEER SCRIPT, PEER SHARED, PEER STATUS,
        PEER REVOKE, PEER TRUNK, PEER ROOM, PEER TAKE, PEER PUT, PEER MONITOR, PEER TARGET,
        PSYNC, REPLCONF, RESTORE-ASKING, SYNC, TRIMSLOTS, XIDMPRECORD""",
    "it writes or reads a file; other suites measure snapshots": """
        ACL LOAD, ACL SAVE, BGREWRITEAOF, BGSAVE, CLUSTER SAVECONFIG, CONFIG REWRITE, SAVE""",
    "an operator or a deployment changes the server with it, rarely": """
        ACL DELUSER, ACL SETUSER, ACL UNSET,
        CLIENT KILL, CLIENT PAUSE, CLIENT UNBLOCK, CLIENT UNPAUSE,
        CONFIG RESETSTAT, CONFIG SET, CONFIG UNSET,
        FUNCTION DELETE, FUNCTION FLUSH, FUNCTION KILL, FUNCTION LOAD,
        FUNCTION RESTORE, LATENCY RESET, MEMORY PURGE, SCRIPT FLUSH, SCRIPT KILL, SHUTDOWN,
        SLOWLOG RESET, COMMANDLOG RESET""",
    "a person or a tool inspects the server with it, rarely": """
        ACL CAT, ACL DRYRUN, ACL GENPASS, ACL GETUSER, ACL LIST, ACL USERS, CLIENT GETREDIR,
        CLIENT TRACKINGINFO, CLUSTER COUNT-FAILURE-REPORTS, CLUSTER GETSLOTMIGRATIONS, CLUSTER LINKS,
        CLUSTER REPLICAS, CLUSTER SLAVES, COMMAND GETKEYSANDFLAGS, COMMAND LIST, DEBUG,
        FUNCTION DUMP, LATENCY DOCTOR, LATENCY GRAPH, LATENCY HISTORY, LOLWUT, MEMORY DOCTOR,
        MEMORY MALLOC-STATS, MONITOR, PFDEBUG, PFSELFTEST, SCRIPT SHOW, HOTKEYS GET, HOTKEYS RESET,
        HOTKEYS START, HOTKEYS STOP, KEYSAMPLES, CLUSTER INCOMPATIBLE, CLUSTER PLACE""",
    "it only sets a flag of the connection, or closes it": """
        CLIENT CACHING, CLIENT CAPA, CLIENT INTERNAL-ADDRESSES, CLIENT NO-EVICT, CLIENT NO-TOUCH,
        CLIENT REPLY, QUIT""",
    "the peers need a module for it; the suite `documents` measures the most frequent": """
        JSON.ARRAPPEND, JSON.ARRINDEX, JSON.ARRINSERT, JSON.ARRLEN, JSON.ARRPOP, JSON.ARRTRIM,
        JSON.CLEAR, JSON.DEBUG MEMORY, JSON.DEL, JSON.FORGET, JSON.GET, JSON.MERGE, JSON.MGET,
        JSON.MSET, JSON.NUMINCRBY, JSON.NUMMULTBY, JSON.NUMPOWBY, JSON.OBJKEYS, JSON.OBJLEN,
        JSON.RESP, JSON.SET, JSON.STRAPPEND, JSON.STRLEN, JSON.TOGGLE, JSON.TYPE,
        BF.ADD, BF.CARD, BF.EXISTS, BF.INFO, BF.INSERT, BF.LOADCHUNK, BF.MADD, BF.MEXISTS,
        BF.DEBUG, BF.RESERVE, BF.SCANDUMP""",
    "Redis 8.8 and Valkey 9.1 lack it": "LMOVEM",
    "redpoll loads no modules and has no Lua debugger": """
        MODULE LOAD, MODULE LOADEX, MODULE UNLOAD, SCRIPT DEBUG""",
}


def command_table() -> set[str]:
    """The commands and subcommands in docs/reference/commands.md, which is generated from the table."""
    text = (ROOT / "docs/reference/commands.md").read_text()
    containers = re.findall(r"^### (\S+)\n\n.*\n\nA container for ", text, re.M)
    names = set(re.findall(r"^### (.+)$", text, re.M))
    names -= {it for it in containers if f"{it} HELP" in names}
    return {name for name in names if not name.endswith(" HELP")}


def command_names(workload: Workload, table: set[str]) -> list[str]:
    """The name in `table` of each command that the workload measures."""
    commands = workload.operation.commands()
    return [" ".join(it[:2]) if " ".join(it[:2]) in table else it[0] for it in commands]


def coverage_problems(table: set[str]) -> list[str]:
    measured = {name for it in WORKLOADS for name in command_names(it, table)}
    excluded = {name.strip() for names in EXCLUDED.values() for name in names.split(",")}
    problems = {
        "has neither a workload nor a reason": table - measured - excluded,
        "has both a workload and a reason": measured & excluded,
        "is not in the command table": (measured | excluded) - table,
    }
    return [f"{name} {problem}" for problem, names in problems.items() for name in sorted(names)]
