"""Resident memory: bytes per string key, and whole datasets before and after churn."""

import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from typing import Any

from . import tables
from .client import BenchError, Client
from .run import MB, OURS, Rounds, Run, Section, progress, resident_bytes
from .server import Server, request

# The peers do not defragment by default. These settings make them start early and work quickly.
PEER_DEFRAG = "activedefrag yes active-defrag-ignore-bytes 10mb active-defrag-cycle-min 25"
REST_SECONDS = 25
FILL_BATCH = 100_000


def fill(server: Server, keys: int, length: int, expires: bool) -> None:
    """Sets keys of 16 bytes, in batches so that this process does not hold all requests at once."""
    ttl = ["EX", "1000000"] if expires else []
    front, back = request(["SET", "key:000000000000", "v" * length, *ttl]).split(b"000000000000")
    for start in range(0, keys, FILL_BATCH):
        numbers = range(start, min(start + FILL_BATCH, keys))
        server.load([b"%b%012d%b" % (front, it, back) for it in numbers])


def measure_keys(run: Run) -> Any:
    keys = run.key_count(1_000_000, 10_000)
    rows: dict[str, Rounds] = {}
    cases = [(length, False) for length in (8, 32, 64, 100, 200, 500)] + [(64, True), (200, True)]
    for length, expires in cases:
        for name in run.templates:
            with run.server(name) as server:
                before = server.rss()
                fill(server, keys, length, expires)
                label = f"{length} bytes{', with a TTL' if expires else ''}"
                tables.record(rows, name, {label: (server.rss() - before) / keys})
    return {"keys": keys, "rows": rows}


def render_keys(data: Any) -> list[str]:
    return tables.comparison("value", data["rows"]) + tables.paragraph(f"""
        The growth of a new server's resident memory, divided by its {data["keys"]:,} string keys
        of 16 bytes.""")


@dataclass(frozen=True)
class Shape:
    """A dataset. Each step runs Lua statements a number of times (see `Client.repeat`)."""

    label: str
    steps: list[tuple[int, str]]
    databases: int = 1
    # The dataset has shrunk, so the servers get time to defragment.
    rests: bool = False
    maxmemory_mb: int = 0


def collections(label: str, keys: int, elements: int, add: str) -> Shape:
    """`keys` collections; `add` is the arguments of the command that adds element `e` to `key`."""
    return Shape(label, [(keys, f"local key = 'key:'..i for e = 1, {elements} do call({add}) end")])


def thinned(label: str, keys: int, elements: int, add: str, remove: str) -> Shape:
    """Like `collections`, but `remove` then deletes nine elements in ten."""
    element = f"local key, e = 'key:'..i % {keys}, math.floor(i / {keys})"
    removal = f"{element} if scatter(e) >= 0.1 then call({remove}) end"
    steps = [(keys * elements, f"{element} call({add})"), (keys * elements, removal)]
    return Shape(label, steps, rests=True)


def strings(count: int, length: int | str, prefix: str = "key") -> tuple[int, str]:
    return count, f"call('SET', '{prefix}:'..i, text({length}))"


def keep_tenth(count: int, prefix: str = "key") -> tuple[int, str]:
    return count, f"if scatter(i) >= 0.1 then call('DEL', '{prefix}:'..i) end"


SEVERAL_KB = "2000 + i * 37 % 7000"
SESSION = "call('SET', 'session:'..redis.sha1hex(i), text(100 + scatter(i) * 900), 'EX', 3600)"
JOB = """for e = 1, 8 do call('HSET', 'job:'..i, 'field'..e, i) end
    call('HSET', 'job:'..i, 'data', text(300))"""
FIELD_TTLS = """for e = 1, 10 do call('HSET', 'key:'..i, 'f'..e, 'value'..e)
    call('HEXPIRE', 'key:'..i, 3600, 'FIELDS', 1, 'f'..e) end"""
MIXED_TTLS = """local key, draw = 'key:'..i, scatter(i) call('SET', key, text(100 + i % 300))
    if draw < 0.8 then call('PEXPIRE', key, 2000 + i % 5000)
    elseif draw < 0.9 then call('EXPIRE', key, 3600 + i) end"""
ADD_FIELD = "'HSET', key, 'field'..e, 'value'..e"
ADD_MEMBER = "'SADD', key, 'member'..e"
ADD_SCORED = "'ZADD', key, e * 1.5, 'member'..e"
SHAPES = [
    Shape("no keys", []),
    Shape("10 keys in each of 16 databases", [strings(10, 1)], databases=16),
    Shape("20,000 values of 30 bytes", [strings(20_000, 30)]),
    Shape("1,000,000 counters", [(1_000_000, "call('INCRBY', 'user:'..i..':hits', i)")]),
    Shape("400,000 values of 100 to 1,000 bytes with a TTL", [(400_000, SESSION)]),
    Shape("50,000 values of 2 to 9 KB", [strings(50_000, SEVERAL_KB)]),
    collections("200,000 hashes of 10 fields", 200_000, 10, "'HSET', key, 'field'..e, 'value'..i"),
    Shape("100,000 hashes of 9 fields, one of 300 bytes", [(100_000, JOB)]),
    collections("2,000 hashes of 1,000 fields", 2000, 1000, ADD_FIELD),
    Shape("50,000 hashes of 10 fields with TTLs", [(50_000, FIELD_TTLS)]),
    collections("100,000 sets of 20", 100_000, 20, ADD_MEMBER),
    collections("5,000 sorted sets of 200", 5000, 200, ADD_SCORED),
    collections("300,000 lists of 5", 300_000, 5, "'RPUSH', key, 'element'..e"),
    collections("30,000 streams of 5", 30_000, 5, "'XADD', key, '*', 'a', e"),
    Shape(
        "1,500,000 values of 200 bytes, thinned",
        [strings(1_500_000, 200), keep_tenth(1_500_000)],
        rests=True,
    ),
    Shape(
        "50,000 values of 2 to 9 KB, thinned",
        [strings(50_000, SEVERAL_KB), keep_tenth(50_000)],
        rests=True,
    ),
    thinned("2,000 hashes of 1,000 fields, thinned", 2000, 1000, ADD_FIELD, "'HDEL', key, 'field'..e"),
    thinned("10 sets of 200,000, thinned", 10, 200_000, ADD_MEMBER, "'SREM', key, 'member'..e"),
    thinned("1,000 sorted sets of 1,000, thinned", 1000, 1000, ADD_SCORED, "'ZREM', key, 'member'..e"),
    Shape("1,000,000 values with mixed TTLs, 80 % expired", [(1_000_000, MIXED_TTLS)], rests=True),
    Shape(
        "100 MB each of 100, 300 and 700 bytes, thinned in turn",
        [
            step
            for size in (100, 300, 700)
            for count in [100_000_000 // size]
            for step in (strings(count, size, str(size)), keep_tenth(count, str(size)))
        ],
        rests=True,
    ),
    Shape(
        "`maxmemory 200mb`, random eviction, values growing from 100 to 1,500 bytes",
        [strings(300_000_000 // (it + 50), it, str(it)) for it in (100, 250, 500, 900, 1500)],
        maxmemory_mb=200,
    ),
]


def resident_mb(run: Run, shape: Shape, name: str) -> float:
    with run.server(name) as server, Client(server) as client:
        if shape.maxmemory_mb:
            limit = run.scaled(shape.maxmemory_mb * MB, 16 * MB)
            client.call("CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", "allkeys-random")
        if name != OURS and (shape.rests or shape.maxmemory_mb):
            client.call("CONFIG", "SET", *PEER_DEFRAG.split())
        for database in range(shape.databases):
            client.call("SELECT", database)
            for count, body in shape.steps:
                # A script gets a small share of the work, because no server evicts during one.
                client.repeat(run.scaled(count, 10), body, step=min(1000, count // 100 + 1))
        time.sleep((REST_SECONDS if shape.rests else 1) * min(1, run.scale))
        return resident_bytes(server) / MB


def resident_mb_if_supported(run: Run, shape: Shape, name: str) -> float | None:
    """None if a server of `--against` fails, because it may lack a command or `activedefrag`."""
    try:
        return resident_mb(run, shape, name)
    except BenchError as error:
        if name not in run.against:
            raise
        progress(f"shapes: {shape.label}: {error}")
        return None


def measure_shapes(run: Run) -> Any:
    rows: dict[str, Rounds] = {}
    selected = [it for it in SHAPES if run.selects(it.label)]
    if not selected:
        raise BenchError(f"no dataset's label contains {run.only!r}")
    with ThreadPoolExecutor(len(run.templates)) as pool:
        for shape in selected:
            sizes = pool.map(partial(resident_mb_if_supported, run, shape), run.templates)
            rows[shape.label] = {name: [size] for name, size in zip(run.templates, sizes) if size}
            progress(f"shapes: {tables.ratio_cell(rows[shape.label])} {shape.label}")
    return {"rows": rows}


def mean_ratio(data: Any) -> float:
    return statistics.geometric_mean(tables.ratios(data["rows"].values()))


def render_shapes(data: Any) -> list[str]:
    return tables.comparison("resident MB", data["rows"]) + tables.paragraph(f"""
        The geometric mean of the ratios is **{mean_ratio(data):.2f}**. Each figure is the whole
        process of a new server. *Thinned* means that nine in ten keys or elements were deleted.
        After deletions or expiry the servers are idle for {REST_SECONDS} seconds. redpoll has its
        default settings. In the cases with deletions, expiry or eviction, the peers get
        `CONFIG SET {PEER_DEFRAG}`. Every executable is first dropped from the page cache; one that
        was just built or copied can take 2 MB more.""")


KEYS = Section("keys", "Bytes per key", measure_keys, render_keys, is_timed=False)
SECTION = Section("shapes", "Memory by dataset", measure_shapes, render_shapes, is_timed=False)
