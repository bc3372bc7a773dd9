"""The number of values that a gigabyte holds in the recommended cache, and in a Valkey cluster."""

import statistics
from typing import Any

from . import deployment, recipe, tables, traffic
from .compression import COMPRESSED
from .run import MB, OURS, Run, Section, progress

# Large enough that a node's buffers and unreturned pages, a few MB, hardly count.
MAXMEMORY_MB = 512


def measure(run: Run) -> Any:
    megabytes = run.scaled(MAXMEMORY_MB, 16)
    valkey = recipe.valkey(run)
    sizes = {}
    for name in (OURS, COMPRESSED, valkey):
        progress(f"capacity: {name}")
        with deployment.running(run, deployment.CLUSTER, name, megabytes) as cache:
            sizes[name] = deployment.fill(cache)
    return {
        "megabytes": megabytes,
        "value_bytes": statistics.fmean(map(len, traffic.values())),
        "valkey": valkey,
        "bytes_per_value": sizes,
    }


def values_per_gigabyte(data: Any, name: str) -> int:
    return round(int(1024 * MB / data["bytes_per_value"][name]), -3)


def render(data: Any) -> list[str]:
    rows = {deployment.MEMORY: {name: [it] for name, it in data["bytes_per_value"].items()}}
    return tables.comparison("a full cache", rows) + tables.paragraph(f"""
        The clusters are those of [the recommended cache](#the-recommended-cache), with
        {data["megabytes"]} MB per node. A client writes generated JSON records of
        {data["value_bytes"]:.0f} bytes on average, until a fifth of them have been evicted. The
        figure is the growth of all six nodes' resident memory, divided by the values that remain, so
        it counts each value twice.""")


SECTION = Section("capacity", "Values per gigabyte", measure, render)
