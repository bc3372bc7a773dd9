"""The `guarantee` section: the cost of `min-replicas-to-ack` and of `linearizable-reads`."""

import contextlib
import csv
import shlex
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from . import tables
from .client import BenchError, Client
from .replication import wait_until
from .run import OURS, Rounds, Run, Section, cpu_ns, progress, rotated
from .server import Server

OPTIONS = "--cluster-enabled yes --min-replicas-to-ack 1 --repl-diskless-sync-delay 0"
KEYS, CLIENTS = 100_000, 50
GET = ("GET", "key:__rand_int__")
SET = ("SET", "key:__rand_int__", "v" * 64)


@dataclass(frozen=True)
class Case:
    """One run of the load generator."""

    name: str
    command: tuple[str, ...]
    is_linearizable: bool
    clients: int
    pipeline: int
    requests: int

    @property
    def label(self) -> str:
        load = "1 connection" if self.clients == 1 else f"pipeline {self.pipeline}"
        return f"{self.name}, {load}"


CASES = [
    Case(name, command, is_linearizable, *load)
    for load in ((1, 1, 4_000), (CLIENTS, 1, 60_000), (CLIENTS, 16, 400_000))
    for name, command, is_linearizable in (
        ("GET", GET, False),
        ("linearizable GET", GET, True),
        ("SET", SET, False),
    )
]
FIGURES = {
    "rate": "requests per second",
    "p50": "median latency, µs",
    "p99": "99th percentile, µs",
    "cpu": "the primary's CPU, ns per request",
}


@contextlib.contextmanager
def shard(run: Run, name: str) -> Iterator[Server]:
    """The primary of a cluster's only shard, with one replica and an active guarantee."""
    with run.server(name, OPTIONS) as primary, run.server(name, OPTIONS) as replica:
        with Client(primary) as writer, Client(replica) as reader:
            node = writer.call("CLUSTER", "MYID")
            writer.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
            reader.call("CLUSTER", "MEET", "127.0.0.1", primary.port)
            wait_until("the handshake", lambda: node in reader.call("CLUSTER", "NODES"))
            reader.call("CLUSTER", "REPLICATE", node)
            wait_until("the guarantee", lambda: writer.info().get("shard_promise") == "kept")
            wait_until("the cluster", lambda: b"state:ok" in writer.call("CLUSTER", "INFO"))
        generate_load(primary, Case("SET", SET, False, CLIENTS, 16, 0), run.scaled(3 * KEYS, 1000))
        yield primary


def generate_load(primary: Server, case: Case, requests: int) -> dict[str, float]:
    """Runs redis-benchmark, and returns the values of `FIGURES`."""
    options = {"-p": primary.port, "-n": requests, "-r": KEYS, "-P": case.pipeline}
    arguments = [str(it) for item in (options | {"-c": case.clients}).items() for it in item]
    with Client(primary) as client:
        errors, cpu = client.error_count(), cpu_ns(primary)
        command = ["redis-benchmark", "--csv", *arguments, *case.command]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        cpu = cpu_ns(primary) - cpu
        if done.returncode != 0 or client.error_count() != errors:
            raise BenchError(f"{primary.name} failed {case.label}: {done.stderr.strip()}")
    row = next(csv.DictReader(done.stdout.splitlines()))
    return {
        "rate": float(row["rps"]),
        "p50": float(row["p50_latency_ms"]) * 1000,
        "p99": float(row["p99_latency_ms"]) * 1000,
        "cpu": cpu / requests,
    }


def set_linearizable(primary: Server, is_on: bool) -> bool:
    """Returns False if the server is too old for the wanted setting."""
    with Client(primary) as client:
        if not client.call("CONFIG", "GET", "linearizable-reads"):
            return not is_on
        client.call("CONFIG", "SET", "linearizable-reads", "yes" if is_on else "no")
        return True


def measure(run: Run) -> Any:
    data: dict[str, dict[str, Rounds]] = {figure: {} for figure in FIGURES}
    # Redis and Valkey have no such guarantee. Only redpoll's command line has a subcommand.
    names = [name for name, it in run.templates.items() if shlex.split(it)[1] == "server"]
    cases = [case for case in CASES if run.selects(case.label)]
    with contextlib.ExitStack() as stack:
        primaries = [stack.enter_context(shard(run, name)) for name in names]
        for number in range(run.rounds):
            progress(f"guarantee: round {number + 1}")
            for case in cases:
                for primary in rotated(primaries, number):
                    if not set_linearizable(primary, case.is_linearizable):
                        continue
                    values = generate_load(primary, case, run.scaled(case.requests, 1000))
                    for figure, value in values.items():
                        tables.record(data[figure], primary.name, {case.label: value})
    return data


def render(data: Any) -> list[str]:
    return [
        *tables.paragraph(f"""
            A cluster shard of a primary and one replica with `min-replicas-to-ack 1`, without an
            AOF. Both share the machine with redis-benchmark, which uses {CLIENTS} connections
            unless stated otherwise, {KEYS:,} random keys and values of 64 bytes. Linearizable GET
            has `linearizable-reads yes`."""),
        *(
            line
            for figure, heading in FIGURES.items()
            for line in tables.comparison(heading, data[figure], has_ratio=False)
        ),
        "| requests per second | linearizable GET / GET |",
        "|---|--:|",
        *(f"| {label} | {tables.ratio_text(*it)} |" for label, it in read_rates(data).items()),
        "",
    ]


def read_rates(data: Any) -> dict[str, tuple[list[float], list[float]]]:
    """The rates of linearizable and of plain GET, under each load for which both were measured."""
    rates = data["rate"]
    return {
        label.removeprefix("GET, "): (rates[f"linearizable {label}"][OURS], rounds[OURS])
        for label, rounds in rates.items()
        if f"linearizable {label}" in rates
    }


SECTION = Section("guarantee", "The durability guarantee", measure, render)
