"""Latency while a server defragments a gigabyte of memory."""

import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from . import probe, tables
from .client import BenchError, Client
from .run import MB, Rounds, Run, Section, progress, resident_bytes, rotated
from .server import Server

VALUE_BYTES = 700
BASELINE_SECONDS, WINDOW_SECONDS, START_SECONDS = 2, 4, 10
POLL_SECONDS = 0.05
BEFORE, DURING = "p99.9 before, ms", "p99.9 while defragmenting, ms"


def poll(client: Client) -> tuple[bool, int]:
    """Waits briefly; returns whether defragmentation is running, and how much it has moved."""
    time.sleep(POLL_SECONDS)
    info = client.info("memory", "stats")
    return int(info["active_defrag_running"]) > 0, int(info["active_defrag_hits"])


def wait_for_start(client: Client) -> None:
    deadline = time.monotonic() + START_SECONDS
    while poll(client) == (False, 0):
        if time.monotonic() > deadline:
            raise BenchError(f"{client.name} did not start to defragment in {START_SECONDS} s")


def fragment(keys: int, server: Server) -> None:
    with Client(server) as client:
        client.repeat(keys, f"call('SET', padded('key', i), text({VALUE_BYTES}))")
        client.repeat(keys, "if scatter(i) < 0.5 then call('DEL', padded('key', i)) end")


def measure_server(server: Server, keys: int) -> dict[str, float]:
    with Client(server) as client:
        with probe.probing(server, keys) as before:
            for _ in range(int(BASELINE_SECONDS / POLL_SECONDS)):
                poll(client)
        resident = resident_bytes(server)
        client.call("CONFIG", "SET", "activedefrag", "yes")
        wait_for_start(client)
        start = time.monotonic()
        with probe.probing(server, keys) as during:
            while poll(client)[0] and time.monotonic() - start < WINDOW_SECONDS:
                pass
            took = time.monotonic() - start
        return {
            BEFORE: probe.p999(before),
            DURING: probe.p999(during),
            "maximum while defragmenting, ms": during[-1],
            "time measured, s": took,
            "memory released in that time, MB": (resident - resident_bytes(server)) / MB,
        }


def measure(run: Run) -> Any:
    keys = run.scaled(1_400_000, 70_000)
    rows: dict[str, Rounds] = {}
    for number in range(run.rounds):
        progress(f"defrag: round {number + 1}")
        with run.servers("--activedefrag no --active-defrag-ignore-bytes 10mb") as servers:
            with ThreadPoolExecutor(len(servers)) as pool:
                list(pool.map(partial(fragment, keys), servers))
            for server in rotated(servers, number):
                tables.record(rows, server.name, measure_server(server, keys))
                # It may still be defragmenting, which would disturb the next server.
                server.stop()
    return {"keys": keys, "rows": rows}


def render(data: Any) -> list[str]:
    latencies = {label: it for label, it in data["rows"].items() if label.endswith("ms")}
    context = {label: it for label, it in data["rows"].items() if label not in latencies}
    return [
        *tables.comparison("GET latency", latencies),
        *tables.comparison("progress", context, has_ratio=False),
        *tables.paragraph(f"""
            A new server with `activedefrag no` gets {data["keys"]:,} values of {VALUE_BYTES} bytes,
            and half of them are deleted. Latency is measured for {BASELINE_SECONDS} seconds, and
            after `activedefrag yes` until `active_defrag_running` returns to 0, for
            {WINDOW_SECONDS} seconds at most. Each server keeps its default effort, and has
            `active-defrag-ignore-bytes 10mb`."""),
    ]


SECTION = Section("defrag", "Latency during defragmentation", measure, render)
