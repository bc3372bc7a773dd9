"""CPU time per request of the most common commands, on a million keys."""

import subprocess
from typing import Any

from . import tables
from .client import BenchError, Client
from .load import CLIENTS, GET_AND_SET, MEMBER, VALUE, evalsha
from .run import Rounds, Run, Section, cpu_ns, progress, rotated
from .server import LOAD_CORE, SERVER_CORE, Server, pinned

KEY = "key:__rand_int__"
# The label, pipeline depth, number of requests and command. RPOP removes what LPUSH has added.
CASES: list[tuple[str, int, int, list[str]]] = [
    ("GET, no pipeline", 1, 40_000, ["GET", KEY]),
    ("SET, no pipeline", 1, 40_000, ["SET", KEY, VALUE]),
    ("GET", 16, 320_000, ["GET", KEY]),
    ("SET", 16, 320_000, ["SET", KEY, VALUE]),
    ("INCR", 16, 320_000, ["INCR", "cnt:__rand_int__"]),
    ("MSET of 10 keys", 16, 64_000, ["MSET", *[KEY, VALUE] * 10]),
    ("HSET", 16, 240_000, ["HSET", "hsh:__rand_int__", "field", VALUE]),
    ("LPUSH", 16, 320_000, ["LPUSH", "list", MEMBER]),
    ("RPOP", 16, 320_000, ["RPOP", "list"]),
    ("LRANGE of 100 elements", 16, 40_000, ["LRANGE", "list", "0", "99"]),
    ("SADD", 16, 320_000, ["SADD", "set", MEMBER]),
    ("ZADD", 16, 80_000, ["ZADD", "zset", "__rand_int__", MEMBER]),
    ("EVALSHA with a GET and a SET", 16, 80_000, evalsha(GET_AND_SET, KEY, VALUE)),
]
FILL = """
local member = padded('mbr', i)
call('SET', padded('key', i), text(64)) call('INCR', padded('cnt', i))
call('HSET', padded('hsh', i), 'field', text(64)) call('RPUSH', 'list', member)
call('SADD', 'set', member) call('ZADD', 'zset', math.floor(scatter(i) * KEYS_IN_ALL), member)
"""


def load_command(server: Server, keys: int, options: list[str], command: list[str]) -> list[str]:
    """The redis-benchmark command line that sends `command` with random keys."""
    arguments = ["redis-benchmark", "-p", str(server.port), "-q", "-r", str(keys), *options]
    return list(pinned(LOAD_CORE, [*arguments, *command]))


def sample(server: Server, keys: int, pipeline: int, requests: int, command: list[str]) -> float:
    options = ["-c", str(CLIENTS), "-P", str(pipeline), "-n", str(requests)]
    arguments = load_command(server, keys, options, command)
    before = cpu_ns(server)
    done = subprocess.run(arguments, capture_output=True, text=True, timeout=300)
    if done.returncode:
        raise BenchError(f"redis-benchmark failed on {server.name}: {done.stderr}")
    return (cpu_ns(server) - before) / requests


def selected_cases(run: Run) -> list[tuple[str, int, int, list[str]]]:
    cases = [it for it in CASES if run.selects(it[0])]
    if run.pipelines:
        cases = [
            (row, depth, requests * min(depth, 8) // 8, command)
            for label, default, requests, command in cases
            if default > 1
            for row, depth in run.depths(label, default).items()
        ]
    if not cases:
        raise BenchError(f"no command's label contains {run.only!r}")
    return cases


def measure(run: Run) -> Any:
    keys, cases = run.key_count(1_000_000, 1000), selected_cases(run)
    rows: dict[str, Rounds] = {}
    with run.servers(core=SERVER_CORE) as servers:
        for server in servers:
            with Client(server) as client:
                client.repeat(keys, FILL.replace("KEYS_IN_ALL", str(keys)))
                client.call("SCRIPT", "LOAD", GET_AND_SET)
        for number in range(run.rounds):
            progress(f"cpu: round {number + 1}")
            for label, pipeline, requests, command in cases:
                for server in rotated(servers, number):
                    spent = sample(server, keys, pipeline, run.scaled(requests, 1600), command)
                    tables.record(rows, server.name, {label: spent})
    return {"keys": keys, "rows": rows}


def render(data: Any) -> list[str]:
    return tables.comparison("nanoseconds per request", data["rows"]) + tables.paragraph(f"""
        The server runs on one core and `redis-benchmark` on another, with {CLIENTS} connections and
        pipelines of 16 unless stated. Requests pick at random from {data["keys"]:,} keys with
        64-byte values; the list, the set and the sorted set have as many elements. The table shows
        CPU time, kernel included, because one load generator cannot saturate these servers. Without
        pipelines, [most of that time is the kernel's](decisions/0005-where-the-time-goes.md).""")


SECTION = Section("cpu", "CPU time per request", measure, render)
