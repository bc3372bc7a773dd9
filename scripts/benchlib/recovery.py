"""The durations of SAVE, of loading the snapshot, and of a full sync."""

import statistics
import time
from typing import Any

from . import recipe, replication, tables, traffic
from .client import BenchError, Client
from .run import Rounds, Run, Section, progress, rotated
from .server import Server

KEYS = 300_000


def require_keys(server: Server, keys: int) -> None:
    if (reply := server.call("DBSIZE")) != b":%d" % keys:
        raise BenchError(f"{server.name} replied {reply!r} to DBSIZE after loading {keys} keys")


def measure_round(run: Run, server: Server, keys: int) -> dict[str, float]:
    seconds = {}
    with Client(server) as client:
        began = time.monotonic()
        client.call("SAVE")
        seconds["SAVE"] = time.monotonic() - began
    server.process.kill()
    server.process.wait()
    began = time.monotonic()
    recipe.start_again(server)
    seconds["starting and loading"] = time.monotonic() - began
    require_keys(server, keys)
    with run.server(server.name, "--repl-diskless-load on-empty-db") as replica, Client(replica) as it:
        began = time.monotonic()
        it.call("REPLICAOF", "127.0.0.1", server.port)
        replication.wait_until("the sync", lambda: it.info("replication")["master_link_status"] == "up")
        replication.wait_until("the load", lambda: replica.call("DBSIZE").startswith(b":"))
        seconds["full sync"] = time.monotonic() - began
        require_keys(replica, keys)
    return {label: 1000 * it for label, it in seconds.items()}


def measure(run: Run) -> Any:
    keys = run.key_count(KEYS, 1000)
    writes = [traffic.encode(traffic.RESP, "SET", it) for it in range(keys)]
    rows: dict[str, Rounds] = {}
    with run.servers(replication.OPTIONS) as servers:
        for server in servers:
            server.load(writes)
        for number in range(run.rounds):
            progress(f"recovery: round {number + 1}")
            for server in rotated(servers, number):
                tables.record(rows, server.name, measure_round(run, server, keys))
    return {"keys": keys, "value_bytes": statistics.fmean(map(len, traffic.values())), "rows": rows}


def render(data: Any) -> list[str]:
    return tables.comparison("milliseconds", data["rows"]) + tables.paragraph(f"""
        One idle node has {data["keys"]:,} generated JSON records of {data["value_bytes"]:.0f} bytes
        on average, and may use all cores. It saves them to the disk of `TMPDIR`, and loads them
        from the page cache. The full sync is diskless on both sides, as in the recommended cache,
        and counts from REPLICAOF until the new replica serves the data. In such a sync, redpoll and
        Redis 8.8 send the values uncompressed, which is fast on the loopback interface. Valkey
        compresses them, because `rdbcompression` is on by default.""")


SECTION = Section("recovery", "Snapshot and sync times", measure, render)
