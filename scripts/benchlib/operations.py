"""Short measurements of a snapshot, a failover and a slot migration."""

import contextlib
import pathlib
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from . import failover, migration, probe, tables
from .client import BenchError, Client
from .cpu import KEY, load_command
from .load import VALUE
from .run import MB, Rounds, Run, Section, progress, rotated
from .server import Server

DURATION, EXTRA_MEMORY = "duration, s", "peak of additional memory, MB"
NODE_TIMEOUT_MS = 1000
FIRST_WRITE = "from the kill to the first acknowledged write, ms"


def proportional_bytes(pid: int) -> int:
    """The proportional set size of a process and its children, so a shared page counts once."""
    total = 0
    children = pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    for process in [str(pid), *children]:
        # A child can exit at any moment.
        with contextlib.suppress(OSError):
            rollup = pathlib.Path(f"/proc/{process}/smaps_rollup").read_text()
            total += int(rollup.split("\nPss:")[1].split()[0]) * 1024
    return total


def snapshot_round(server: Server, keys: int) -> dict[str, float]:
    load = load_command(server, keys, ["-c", "5", "-n", "1000000000"], ["SET", KEY, VALUE])
    with Client(server) as client, subprocess.Popen(load, stdout=subprocess.DEVNULL) as writer:
        try:
            time.sleep(0.2)
            before = peak = proportional_bytes(server.process.pid)
            with probe.probing(server, keys) as latencies:
                start = time.monotonic()
                client.call("BGSAVE")
                while (info := client.info("persistence"))["rdb_bgsave_in_progress"] == "1":
                    peak = max(peak, proportional_bytes(server.process.pid))
                    time.sleep(0.05)
                took = time.monotonic() - start
            if info["rdb_last_bgsave_status"] != "ok" or writer.poll() is not None:
                raise BenchError(f"the snapshot of {server.name} or its write load failed")
        finally:
            writer.kill()
    return {
        DURATION: took,
        EXTRA_MEMORY: (peak - before) / MB,
        "p99.9 of GET, ms": probe.p999(latencies),
        "maximum of GET, ms": latencies[-1],
    }


def measure_snapshot(run: Run) -> Any:
    keys = run.key_count(2_000_000, 1000)
    rows: dict[str, Rounds] = {}
    with run.servers() as servers:
        for server in servers:
            with Client(server) as client:
                client.repeat(keys, "call('SET', padded('key', i), text(64))")
        for number in range(run.rounds):
            for server in rotated(servers, number):
                tables.record(rows, server.name, snapshot_round(server, keys))
    return {"keys": keys, "rows": rows}


def render_snapshot(data: Any) -> list[str]:
    return tables.comparison("BGSAVE", data["rows"]) + tables.paragraph(f"""
        The server has {data["keys"]:,} keys with 64-byte values, and five connections overwrite
        random keys. Memory is the proportional set size of the server and its forked child, if it
        has one. redpoll [does not fork](decisions/0007-snapshot-walk.md); its additional memory
        depends on how much is overwritten during the snapshot.""")


def measure_failover(run: Run) -> Any:
    rows: dict[str, Rounds] = {}
    for number in range(run.rounds):
        progress(f"failover: round {number + 1}")
        with contextlib.ExitStack() as stack:
            # Forming a cluster is mostly waiting, so the clusters of a round form concurrently.
            def form(name: str) -> Any:
                cluster = failover.Cluster(name, run.templates[name], NODE_TIMEOUT_MS)
                stack.callback(cluster.stop)
                return cluster

            with ThreadPoolExecutor(len(run.templates)) as pool:
                clusters = dict(zip(run.templates, pool.map(form, run.templates)))
            for name in rotated(list(clusters), number):
                took = failover.first_write_ms(clusters[name])
                if took == float("inf"):
                    raise BenchError(f"the cluster of {name} did not fail over")
                tables.record(rows, name, {FIRST_WRITE: took})
    return {"rows": rows}


def render_failover(data: Any) -> list[str]:
    return tables.comparison("failover", data["rows"]) + tables.paragraph(f"""
        A new cluster has {failover.SHARDS} primaries with one replica each, and
        `cluster-node-timeout {NODE_TIMEOUT_MS}`. One primary is killed with SIGKILL, and a client
        retries a write on its replica every 2 ms.""")


def move_slots(pair: Any) -> None:
    """Moves half of the slots with the server's own form of atomic slot migration, if it has one."""
    source, target = pair.nodes
    last = migration.HALF - 1
    with Client(source) as sender, Client(target) as receiver:
        if pair.is_atomic:
            node = receiver.call("CLUSTER", "MYID")
            sender.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, last, "NODE", node)
        elif receiver.call("COMMAND", "INFO", "cluster|migration")[0]:
            receiver.call("CLUSTER", "MIGRATION", "IMPORT", 0, last)
        else:
            progress(f"slots: {source.name} has no atomic slot migration; redis-cli moves the keys")
            failover.reshard(source, target, migration.HALF)
    key, deadline = failover.key_between(0, 0), time.monotonic() + 120
    while not target.call("EXISTS", key).startswith(b":"):
        if time.monotonic() > deadline:
            raise BenchError(f"the slots of {source.name} did not move")
        time.sleep(0.01)
    pair.nodes.reverse()
    pair.staying.reverse()


def migration_round(pair: Any) -> dict[str, float]:
    took, (moving, staying, *_) = migration.watch(pair, lambda: move_slots(pair))
    for node in pair.nodes:
        node.wait_until_idle()
    return {
        DURATION: took,
        "maximum of SET on a moving slot, ms": moving[-1],
        "maximum of SET on another slot of the source, ms": staying[-1],
    }


def measure_migration(run: Run) -> Any:
    keys = run.key_count(500_000, 20_000)
    rows: dict[str, Rounds] = {}
    with contextlib.ExitStack() as stack:
        pairs = {name: migration.Pair(name, it, stack) for name, it in run.templates.items()}
        for pair in pairs.values():
            migration.fill_strings(pair.nodes[0], keys)
        for number in range(run.rounds):
            for name in rotated(list(pairs), number):
                tables.record(rows, name, migration_round(pairs[name]))
    return {"keys": keys, "rows": rows}


def render_migration(data: Any) -> list[str]:
    return tables.comparison("migration", data["rows"]) + tables.paragraph(f"""
        A node has {data["keys"]:,} incompressible values of {migration.VALUE_BYTES:,} bytes, and
        half of its slots move to a second node by [atomic slot migration](reference/slot-migration.md):
        `CLUSTER MIGRATESLOTS` on redpoll and Valkey, `CLUSTER MIGRATION IMPORT` on Redis. Each node
        has one core. Clients send a SET every half millisecond, until one second after the move.""")


SNAPSHOT = Section("snapshot", "Snapshots", measure_snapshot, render_snapshot)
FAILOVER = Section("takeover", "Failover", measure_failover, render_failover)
MIGRATION = Section("slots", "Slot migration", measure_migration, render_migration)
