"""The `replication` section: a replica that catches up, and one that is paused most of the time."""

import contextlib
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from typing import Any

from . import tables
from .client import BenchError, Client
from .run import MB, OURS, Rounds, Run, Section, cpu_ns, progress, rotated
from .server import Server

OPTIONS = "--repl-diskless-sync-delay 0"
WRITES = {
    "SET": ["SET", "key:__rand_int__", "v" * 64],
    "ZADD": ["ZADD", "zset:__rand_int__", "__rand_int__", "member"],
}
PERIOD_SECONDS, PAUSED_SHARE = 1.0, 0.8
VALUE_SIZES = {"64 bytes": 64, "64 KB": 64 << 10}


def wait_until(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        if time.monotonic() > deadline:
            raise BenchError(f"timed out waiting for {what}")
        time.sleep(0.01)


def offset(client: Client) -> int:
    return int(client.info("replication")["master_repl_offset"])


@contextlib.contextmanager
def pair(run: Run, name: str, options: str = OPTIONS) -> Iterator[tuple[Server, Server]]:
    """A primary and its online replica."""
    with run.server(name, options) as primary, run.server(name, options) as replica:
        with Client(primary) as writer, Client(replica) as reader:
            reader.call("REPLICAOF", "127.0.0.1", primary.port)
            wait_until("the link", lambda: reader.info("replication")["master_link_status"] == "up")
            writer.call("SET", "first", 1)
            wait_until("the first write", lambda: reader.call("EXISTS", "first") == 1)
        try:
            yield primary, replica
        finally:
            replica.process.send_signal(signal.SIGCONT)


def load(primary: Server, requests: int, keys: int, pipeline: int, command: list[str]) -> list[str]:
    """The command line of the load generator."""
    options = {"-p": primary.port, "-n": requests, "-r": keys, "-P": pipeline, "-c": 20}
    return ["redis-benchmark", "-q", *(str(it) for item in options.items() for it in item), *command]


def catch_up(primary: Server, replica: Server, write: str, requests: int) -> tuple[float, float]:
    """The elapsed time and the replica's CPU time per command that it had missed, in ns."""
    with Client(primary) as writer, Client(replica) as reader:
        replica.process.send_signal(signal.SIGSTOP)
        command = load(primary, requests, requests // 2, 64, WRITES[write])
        subprocess.run(command, check=True, capture_output=True)
        end, cpu, began = offset(writer), cpu_ns(replica), time.monotonic_ns()
        replica.process.send_signal(signal.SIGCONT)
        wait_until("the replica", lambda: offset(reader) >= end)
        return (time.monotonic_ns() - began) / requests, (cpu_ns(replica) - cpu) / requests


def measure_catch_up(run: Run, name: str, elapsed: dict[str, Rounds], cpu: dict[str, Rounds]) -> None:
    requests = run.scaled(2_000_000, 100_000)
    variants = {f"{OURS}, {it} thread{'s' * (it > 1)}": it for it in (1, 2)}
    with pair(run, name) as (primary, replica):
        with Client(primary) as writer:
            writer.call("CONFIG", "SET", "client-output-buffer-limit", "replica 0 0 0")
        for write in WRITES:
            catch_up(primary, replica, write, requests)  # creates most keys
            for number in range(run.rounds):
                for column in rotated(list(variants), number) if name == OURS else [name]:
                    if name == OURS:
                        with Client(replica) as reader:
                            reader.call("CONFIG", "SET", "replica-apply-threads", variants[column])
                    nanos, cpu_nanos = catch_up(primary, replica, write, requests)
                    tables.record(elapsed, column, {write: nanos})
                    tables.record(cpu, column, {write: cpu_nanos})


def pause_repeatedly(replica: Server, periods: int) -> None:
    for _ in range(periods):
        replica.process.send_signal(signal.SIGSTOP)
        time.sleep(PERIOD_SECONDS * PAUSED_SHARE)
        replica.process.send_signal(signal.SIGCONT)
        time.sleep(PERIOD_SECONDS * (1 - PAUSED_SHARE))


def measure_paused(run: Run, name: str, size: int) -> dict[str, float]:
    """What happens under a saturating writer to a replica that is paused most of the time."""
    periods = run.scaled(10, 2)
    with pair(run, name) as (primary, replica), Client(primary) as writer:
        command = load(primary, 2_000_000_000, 64 * MB // size, 16, ["-d", str(size), "-t", "set"])
        before = offset(writer)
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as generator:
            try:
                pause_repeatedly(replica, periods)
            finally:
                generator.terminate()
        end = offset(writer)
        with Client(replica) as reader:
            wait_until("the replica", lambda: offset(reader) >= end)
        stats = writer.info("stats")
        return {
            "full syncs": int(stats["sync_full"]) - 1,
            "partial resyncs": int(stats["sync_partial_ok"]),
            "written, MB/s": (end - before) / MB / (periods * PERIOD_SECONDS),
        }


def measure(run: Run) -> Any:
    data: dict[str, dict[str, Rounds]] = {"elapsed": {}, "cpu": {}, "paused": {}}
    for name in run.templates:
        if run.selects("catching up"):
            progress(f"replication: {name} catches up")
            measure_catch_up(run, name, data["elapsed"], data["cpu"])
        for label, size in VALUE_SIZES.items() if run.selects("paused replica") else ():
            progress(f"replication: {name} with a paused replica, {label}")
            values = measure_paused(run, name, size)
            tables.record(data["paused"], name, {f"{label}: {k}": v for k, v in values.items()})
    return data


def render(data: Any) -> list[str]:
    gains = "; ".join(
        f"{tables.ratio_text(it[f'{OURS}, 1 thread'], it[f'{OURS}, 2 threads'])} for {write}"
        for write, it in data["elapsed"].items()
    )
    return [
        *tables.comparison("catching up, ns per command", data["elapsed"], has_ratio=False),
        *tables.comparison("the replica's CPU, ns per command", data["cpu"], has_ratio=False),
        *tables.paragraph(f"""
            The replica is stopped with SIGSTOP while the primary takes the writes, and timed from
            SIGCONT until it has the primary's offset. The primary shares the machine. The speedup
            of two apply threads over one: {gains or "not measured"}."""),
        *tables.comparison("a paused replica", data["paused"], has_ratio=False),
        *tables.paragraph(f"""
            The replica is stopped for {PAUSED_SHARE:.0%} of every second, while redis-benchmark
            sends SET with 20 connections at pipeline 16. All limits have their defaults. Each case
            runs once."""),
    ]


SECTION = Section("replication", "Replicas that fall behind", measure, render)
