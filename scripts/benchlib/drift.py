"""Resident memory over time at `maxmemory`, while value sizes and TTLs drift."""

import contextlib
import math
import random
import time
from typing import Any

from . import charts, tables
from .client import BenchError, Client
from .footprint import PEER_DEFRAG
from .run import MB, OURS, Run, Section, resident_bytes
from .server import request

SECONDS = 600
MAXMEMORY = 200 * MB
BYTES_PER_SECOND = 5 * MB
# The approximate cost of a key besides its value, so that the memory turns over at an even rate.
KEY_BYTES = 70
TICKS_PER_SECOND = 10
SAMPLES = 200


def swing(low: float, high: float, cycles: float) -> float:
    """A value that moves from `low` to `high` and back once per cycle, on a logarithmic scale."""
    return low * math.pow(high / low, (1 - math.cos(2 * math.pi * cycles)) / 2)


def mean_size(elapsed_share: float) -> float:
    return swing(100, 4000, 2 * elapsed_share)


def writes(rng: random.Random, elapsed_share: float, budget: int, scale: float) -> list[bytes]:
    """SET requests for new keys that take about `budget` bytes. Half of the keys get a TTL."""
    size, ttl_ms = mean_size(elapsed_share), swing(300_000, 10_000, 3 * elapsed_share) * scale
    requests = []
    while budget > 0:
        value = b"v" * int(size * rng.uniform(0.75, 1.25))
        ttl = ["PX", str(1 + int(ttl_ms * rng.uniform(0.5, 1.5)))] if rng.random() < 0.5 else []
        requests.append(request(["SET", f"{rng.getrandbits(64):016x}", value, *ttl]))
        budget -= len(value) + KEY_BYTES
    return requests


def measure(run: Run) -> Any:
    seconds, limit = run.scaled(SECONDS, 5), run.scaled(MAXMEMORY, 16 * MB)
    peer = next((it for it in run.templates if it.startswith("Valkey")), list(run.templates)[-1])
    defragmenting = f"{peer} with activedefrag"
    options = f"--maxmemory {limit} --maxmemory-policy allkeys-random"
    ticks, rng = seconds * TICKS_PER_SECOND, random.Random(1)
    with contextlib.ExitStack() as stack:
        names = {OURS: OURS, peer: peer, defragmenting: peer} | {it: it for it in run.against}
        servers = {it: stack.enter_context(run.server(name, options)) for it, name in names.items()}
        clients = {it: stack.enter_context(Client(server)) for it, server in servers.items()}
        clients[defragmenting].call("CONFIG", "SET", *PEER_DEFRAG.split())
        series: dict[str, list[tuple[float, float]]] = {label: [] for label in servers}
        start = time.monotonic()
        for tick in range(ticks):
            requests = writes(rng, tick / ticks, BYTES_PER_SECOND // TICKS_PER_SECOND, run.scale)
            for label, server in servers.items():
                clients[label].send_all(requests)
                series[label].append((time.monotonic() - start, resident_bytes(server) / MB))
            time.sleep(max(0, start + (tick + 1) / TICKS_PER_SECOND - time.monotonic()))
        took = time.monotonic() - start
    if took > 1.1 * seconds + 10:
        raise BenchError(f"the machine is too busy: {seconds} s of writes took {took:.0f} s")
    return {"seconds": seconds, "limit_mb": limit / MB, "series": series}


def summary(data: Any) -> dict[str, dict[str, list[float]]]:
    sizes = {label: [mb for _, mb in points] for label, points in data["series"].items()}
    return {"peak": {label: [max(it)] for label, it in sizes.items()}, "median": sizes}


def render(data: Any) -> list[str]:
    return [
        "![Resident memory over time at maxmemory](benchmarks-drift.svg)",
        "",
        *tables.comparison("resident MB", summary(data), has_ratio=False),
        *tables.paragraph(f"""
            The three servers run at the same time with `maxmemory {data["limit_mb"]:.0f}mb` and
            `allkeys-random`, and receive the same new keys at {BYTES_PER_SECOND // MB} MB a second.
            The mean value size moves from 100 bytes to 4 KB and back twice. Half of the keys have a
            TTL, whose mean moves between 5 minutes and 10 seconds. Valkey's `activedefrag` has the
            settings of [memory by dataset](#memory-by-dataset)."""),
    ]


def chart(data: Any) -> str:
    """Each plotted point is the peak of the samples that it stands for."""
    series = {}
    for label, points in data["series"].items():
        step = max(1, len(points) // SAMPLES)
        groups = (points[at : at + step] for at in range(0, len(points), step))
        series[label] = [(group[0][0], max(mb for _, mb in group)) for group in groups]
    sizes = [f"{mean_size(quarter / 4):,.0f} B" for quarter in range(5)]
    return charts.memory_over_time(series, data["seconds"], data["limit_mb"], sizes)


SECTION = Section("drift", "Memory at maxmemory", measure, render, chart, is_timed=False)
