"""Throughput over sockets by the number of workers, compared with Valkey's `io-threads`."""

import contextlib
import os
import resource
import statistics
import subprocess
import time
from typing import Any

from . import recipe, replication, tables
from .client import BenchError, Client
from .cpu import KEY
from .load import VALUE
from .run import OURS, Run, Section, on_cores, progress, rotated
from .server import Server, pinned

MIN_CORES = 8
KEYS = 200_000
SECONDS = 0.7
# Load generators that are busier than this may be what limits the throughput.
SATURATED_PERCENT = 90
WORKLOADS = {
    f"{command[0]}, pipeline {depth}": (depth, command)
    for depth in (1, 16)
    for command in (["GET", KEY], ["SET", KEY, VALUE])
}


def thread_counts(cores: int) -> list[int]:
    most = min(cores, 128)  # Valkey limits `io-threads`
    return sorted({most, *(1 << it for it in range(most.bit_length()))})


def children_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def sample(server: Server, load: list[str], cores: list[int], seconds: float) -> tuple[float, float]:
    """The requests per second with a load generator on each core, and the generators' CPU in %."""
    cpu_before = children_cpu_seconds()
    launched = time.monotonic()
    with contextlib.ExitStack() as stack, Client(server) as client:
        generators = []
        for core in cores:
            generator = subprocess.Popen(pinned(str(core), load), stdout=subprocess.DEVNULL)
            generators.append(stack.enter_context(generator))
            stack.callback(generator.kill)
        time.sleep(0.2)
        before = int(client.info("stats")["total_commands_processed"])
        began = time.monotonic()
        time.sleep(seconds)
        requests = int(client.info("stats")["total_commands_processed"]) - before
        ended = time.monotonic()
        if any(it.poll() is not None for it in generators):
            raise BenchError(f"redis-benchmark failed on {server.name}")
    busy = (children_cpu_seconds() - cpu_before) / len(cores) / (ended - launched)
    return requests / (ended - began), 100 * busy


def measure(run: Run) -> Any:
    cores = sorted(os.sched_getaffinity(0))
    keys = run.key_count(KEYS, 1000)
    workloads: Any = {it: {"rate": {}, "busy": {}} for it in run.selected(list(WORKLOADS))}
    for threads in thread_counts(len(cores)):
        progress(f"scaling: {threads} of {len(cores)} cores")
        load_cores = cores[min(threads, len(cores) // 2) :]
        with contextlib.ExitStack() as stack:
            servers = []
            for name in recipe.server_names(run):
                setting = "worker-threads" if recipe.is_redpoll(name) else "io-threads"
                with on_cores(set(cores[:threads])):
                    servers.append(stack.enter_context(run.server(name, f"--{setting} {threads}")))
                with Client(servers[-1]) as client:
                    client.repeat(keys, "call('SET', padded('key', i), text(64))")
            for number in range(run.rounds):
                for label, figures in workloads.items():
                    for server in rotated(servers, number):
                        load = replication.load(server, 2 * 10**9, keys, *WORKLOADS[label])
                        rate, busy = sample(server, load, load_cores, SECONDS * run.scale)
                        tables.record(figures["rate"], server.name, {str(threads): rate})
                        tables.record(figures["busy"], server.name, {str(threads): busy})
    return {"cores": len(cores), "keys": keys, "valkey": recipe.valkey(run), "workloads": workloads}


def is_saturated(figures: Any, threads: str) -> bool:
    return any(statistics.median(it) > SATURATED_PERCENT for it in figures["busy"][threads].values())


def table(data: Any, label: str) -> list[str]:
    figures = data["workloads"][label]
    rows = {}
    for threads, rounds in figures["rate"].items():
        row = f"{threads} thread{'s' * (threads != '1')}"
        if 2 * int(threads) > data["cores"]:
            row += ", cores shared with the load"
        elif is_saturated(figures, threads):
            row += ", load generators saturated"
        rows[row] = rounds
    return tables.comparison(f"{label}, requests per second", rows, has_ratio=False)


def headline(data: Any) -> str:
    if data["cores"] < MIN_CORES:
        return f"no conclusion, because that needs {MIN_CORES} cores and the run had {data['cores']}"
    threads = str(max(it for it in thread_counts(data["cores"]) if 2 * it <= data["cores"]))
    results = []
    for label, figures in data["workloads"].items():
        rates = figures["rate"][threads]
        speedup = tables.ratio_text(rates[OURS], figures["rate"]["1"][OURS])
        lead = tables.ratio_text(rates[OURS], rates[data["valkey"]])
        caveat = ", with saturated load generators" * is_saturated(figures, threads)
        results.append(f"{speedup} times one worker's and {lead} times Valkey's for {label}{caveat}")
    return f"with {threads} threads, the throughput is {'; '.join(results)}"


def render(data: Any) -> list[str]:
    return [
        *tables.paragraph(f"Result: {headline(data)}."),
        *(line for label in data["workloads"] for line in table(data, label)),
        *tables.paragraph(f"""
            A server has {data["keys"]:,} values of 64 bytes, and one core for each of its
            `worker-threads` or `io-threads`. Each remaining core, and at least half of all cores,
            runs a `redis-benchmark` with 20 connections. The result leaves out rows in which the
            two share cores. *Saturated* load generators were over {SATURATED_PERCENT} % busy with
            one of the servers, which may therefore be faster than its figure."""),
    ]


SECTION = Section("scaling", "Scaling over sockets", measure, render, is_optional=True)
