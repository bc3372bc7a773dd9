"""The throughput of several workers relative to one, measured inside the process without sockets."""

import json
import os
import shlex
import statistics
import subprocess
from typing import Any

from . import tables
from .client import BenchError
from .run import OURS, Run, Section


def measure(run: Run) -> Any:
    arguments = shlex.split(run.templates[OURS])
    # The program may follow a wrapper such as `env`.
    program = arguments[: arguments.index("server") if "server" in arguments else 1]
    options = {
        "threads": max(2, len(os.sched_getaffinity(0))),
        "rounds": run.rounds,
        "millis": run.scaled(1000),
    }
    command = [*program, "bench-threads", *(f"--{name}={it}" for name, it in options.items())]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise BenchError(f"{shlex.join(command)} failed: {done.stderr.strip()}")
    return {"rows": [json.loads(line) for line in done.stdout.splitlines()]}


def speedup(row: Any) -> float:
    return float(statistics.median(many / one for many, one in zip(row["several"], row["one"])))


def headline(data: Any) -> str:
    found = [speedup(row) for row in data["rows"]]
    threads = data["rows"][0]["threads"]
    return f"{threads} workers do {min(found):.2f} to {max(found):.2f} times the work of one"


def render(data: Any) -> list[str]:
    threads = data["rows"][0]["threads"]
    lines = [f"| requests per second | 1 worker | {threads} workers | speedup |", "|---|--:|--:|--:|"]
    for row in data["rows"]:
        one, several = (tables.number(statistics.median(row[it])) for it in ("one", "several"))
        ratio = tables.ratio_text(row["several"], row["one"])
        lines.append(f"| {row['workload']} | {one} | {several} | {ratio} |")
    return [
        *tables.paragraph(f"""
            Without sockets, {headline(data)}. `redpoll bench-threads` feeds pipelines of 16 requests
            directly to the workers' sessions, for random keys among 500,000 with values of 64 bytes.
            The replication log has no reader. With eviction (`allkeys-lru`), one key in 16 fits."""),
        *lines,
        "",
    ]


SECTION = Section("threads", "Scaling with workers", measure, render)
