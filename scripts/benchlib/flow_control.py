"""The recommended cache with one slow replica, with and without `repl-flow-control`."""

import re
import subprocess
import time
from typing import Any

from . import probe, recipe, replication, tables
from .client import BenchError, Client
from .recipe import info
from .run import MB, OURS, Rounds, Run, Section, progress, rotated
from .server import Server, request

MAXMEMORY = 256 * MB
PERIODS = 5
PIPELINE = 16
VALUE_SIZES = {"1 KB": 1 << 10, "64 KB": 64 << 10}
COLUMNS = {"with flow control": "yes", "without": "no"}
WRITTEN = "written, MB/s"
FULL_SYNCS = "full syncs"


def write_count(primary: Server) -> int:
    return int(re.findall(r"^calls=(\d+)", info(primary, "commandstats")["cmdstat_set"])[0])


def wait_for_replica(primary: Server, replica: Server) -> None:
    end = int(info(primary, "replication")["master_repl_offset"])

    def has_caught_up() -> bool:
        state = info(replica, "replication")
        return state["master_link_status"] == "up" and int(state["master_repl_offset"]) >= end

    replication.wait_until("the replica", has_caught_up)


def writers(primary: Server, size: int, requests: int) -> list[str]:
    return replication.load(primary, requests, 10**9, PIPELINE, ["-d", str(size), "-t", "set"])


def measure_round(primary: Server, replica: Server, size: int, periods: int) -> dict[str, float]:
    before = info(primary, "stats")
    writes_before = write_count(primary)
    with (
        probe.open_loop(primary, request(["SET", "probe", "v"])) as (start, latencies),
        subprocess.Popen(writers(primary, size, 2 * 10**9), stdout=subprocess.DEVNULL) as generator,
    ):
        try:
            start()
            began = time.monotonic()
            replication.pause_repeatedly(replica, periods)
            if generator.poll() is not None:
                raise BenchError("redis-benchmark failed while a replica was slow")
        finally:
            generator.terminate()
        ended = time.monotonic()
    writes = write_count(primary) - writes_before - len(latencies)
    wait_for_replica(primary, replica)
    after = info(primary, "stats")
    return {
        WRITTEN: writes * size / MB / (ended - began),
        "p99 of SET, ms": probe.p99(latencies),
        FULL_SYNCS: int(after["sync_full"]) - int(before["sync_full"]),
        "partial resyncs": int(after["sync_partial_ok"]) - int(before["sync_partial_ok"]),
        "catching up afterwards, s": time.monotonic() - ended,
        "values left in the cache": int(primary.call("DBSIZE")[1:]),
    }


def measure(run: Run) -> Any:
    maxmemory = run.scaled(MAXMEMORY, 64 * MB)
    options = recipe.options(recipe.settings(OURS, maxmemory))
    periods = run.scaled(PERIODS, 2)
    sizes: dict[str, dict[str, Rounds]] = {it: {} for it in run.selected(list(VALUE_SIZES))}
    for label, rows in sizes.items():
        size = VALUE_SIZES[label]
        with replication.pair(run, OURS, options) as (primary, replica):
            fill = writers(primary, size, maxmemory // size)
            if subprocess.run(fill, stdout=subprocess.DEVNULL, check=False).returncode:
                raise BenchError("redis-benchmark failed to fill the cache")
            wait_for_replica(primary, replica)
            for number in range(run.rounds):
                progress(f"flow-control: {label}, round {number + 1}")
                for column in rotated(list(COLUMNS), number):
                    with Client(primary) as client:
                        client.call("CONFIG", "SET", "repl-flow-control", COLUMNS[column])
                    tables.record(rows, column, measure_round(primary, replica, size, periods))
    return {"maxmemory": maxmemory, "periods": periods, "sizes": sizes}


def render(data: Any) -> list[str]:
    lines = []
    for label, rows in data["sizes"].items():
        lines += tables.comparison(f"values of {label}", rows, has_ratio=False)
    return lines + tables.paragraph(f"""
        A primary and its replica have the settings of [the recommended
        cache](operating/cache.md), and are full at {data["maxmemory"] // MB} MB. They
        run without a cluster, so that this one shard gets all the load that the machine can
        generate. For {data["periods"]} seconds, the replica is stopped for
        {replication.PAUSED_SHARE:.0%} of every second, while 20 connections write new keys as fast
        as they can, in pipelines of {PIPELINE}. The p99 is that of one more writer, which sends
        {probe.OPEN_LOOP_RATE:,} small SETs a second without waiting for replies. Syncs count until
        the replica has caught up.
        The columns differ only in [`repl-flow-control`](operating/replication.md#flow-control).""")


SECTION = Section("flow-control", "A cache with a slow replica", measure, render)
