"""The errors and lost writes that a cache's clients see in a crash and in a rolling update."""

import contextlib
import itertools
import random
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from . import failover, recipe, tables
from .client import BenchError, Client
from .recipe import SHARDS, Cluster
from .replication import wait_until
from .run import MB, OURS, Rounds, Run, Section, progress
from .server import Server, request

MAXMEMORY = 768 * MB
KEYS_PER_SHARD = 20_000
INTERVAL_SECONDS = 0.02
# A stopping Valkey primary can hold writes for about a second, which should count as a wait.
TIMEOUT_SECONDS = 2
ATTEMPTS = 5
ERRORS = "seconds of errors"
LOST = "lost writes"


class Writer:
    """A client that writes new keys to one shard. It follows MOVED, which a gateway never sends."""

    def __init__(self, cluster: Cluster, ready: list[Server], node: Server, prefix: str) -> None:
        self.cluster = cluster
        self.ready = ready
        self.node = node
        self.prefix = prefix
        self.client: Client | None = None
        self.acknowledged: list[str] = []
        # For each acknowledged write: the time of the first attempt since the previous one, the
        # time of the reply, and whether a write failed in between.
        self.waits: list[tuple[float, float, bool]] = []

    def close(self) -> None:
        if self.client:
            self.client.__exit__()
        self.client = None

    def call(self, *arguments: str) -> bytes:
        """Returns the reply's line, or nothing after a timeout or too many attempts."""
        for _ in range(ATTEMPTS):
            reply = b""
            try:
                self.client = self.client or Client(self.cluster.endpoint(self.node))
                self.client.socket.settimeout(TIMEOUT_SECONDS)
                self.client.socket.sendall(request(arguments))
                reply = self.client.replies.readline()
            except TimeoutError:
                self.close()
                break
            except ConnectionError:
                pass
            if reply.startswith(b"-MOVED"):
                port = int(reply.rpartition(b":")[2])
                self.node = next(it for it in self.cluster.nodes if it.port == port)
            elif reply:
                return reply
            else:
                time.sleep(INTERVAL_SECONDS)
                self.node = random.choice([it for it in self.ready if it is not self.node])
            self.close()
        return b""

    def write_until(self, done: threading.Event) -> None:
        keys = (f"{self.prefix}:{it}" for it in itertools.count())
        while not done.wait(INTERVAL_SECONDS):
            began = time.monotonic()
            has_failed = False
            while (reply := self.call("SET", key := next(keys), "v")) != b"+OK\r\n":
                has_failed = True
                if time.monotonic() > began + 60:
                    raise BenchError(f"{self.node.name} has not recovered: {reply!r}")
                time.sleep(INTERVAL_SECONDS)
            self.acknowledged.append(key)
            self.waits.append((began, time.monotonic(), has_failed))

    def lost_writes(self) -> int:
        reply = self.call("EXISTS", *self.acknowledged)
        if not reply.startswith(b":"):
            raise BenchError(f"{self.node.name} replied {reply!r} to EXISTS")
        return len(self.acknowledged) - int(reply[1:])


def covered_seconds(intervals: Iterable[tuple[float, float]]) -> float:
    """The length of the intervals' union."""
    total = reached = 0.0
    for start, end in sorted(intervals):
        total += max(0, end - max(start, reached))
        reached = max(reached, end)
    return total


def is_healthy(cluster: Cluster) -> bool:
    links = [recipe.info(it, "replication").get("master_link_status") for it in cluster.nodes]
    views = (failover.bulk(it, "CLUSTER", "NODES") for it in cluster.nodes)
    return links.count("up") == SHARDS and all(
        it.count("slave") == SHARDS and "fail" not in it for it in views
    )


def rolling_update(cluster: Cluster, ready: list[Server]) -> None:
    for node in reversed(cluster.nodes):
        ready.remove(node)
        node.process.terminate()
        wait_until(f"the shutdown of {node.name}", lambda: node.process.poll() is not None)
        time.sleep(1)
        recipe.start_again(node, recipe.options(cluster.added[node]))
        wait_until(f"the cluster of {node.name}", lambda: is_healthy(cluster))
        time.sleep(1)
        ready.append(node)


def crash(cluster: Cluster, _ready: list[Server]) -> None:
    primary = next(it for it in cluster.nodes if recipe.info(it, "replication")["role"] == "master")
    primary.process.kill()


Event = Callable[[Cluster, list[Server]], None]
# The crash comes last, because its node stays down.
EVENTS: dict[str, Event] = {"rolling update": rolling_update, "crash": crash}


def observe(cluster: Cluster, event: str) -> dict[str, float]:
    ready = list(cluster.nodes)
    pairs = itertools.product(cluster.nodes, recipe.TAGS)
    writers = [Writer(cluster, ready, node, f"{tag}{event}:{node.port}") for node, tag in pairs]
    done = threading.Event()
    with ThreadPoolExecutor(len(writers)) as pool:
        tasks = [pool.submit(it.write_until, done) for it in writers]
        try:
            wait_until("the first writes", lambda: all(it.acknowledged for it in writers))
            began = time.monotonic()
            EVENTS[event](cluster, ready)
            time.sleep(1)
        finally:
            done.set()
    lost = 0
    for writer, task in zip(writers, tasks):
        with contextlib.closing(writer):
            task.result()
            lost += writer.lost_writes()
    waits = [it for writer in writers for it in writer.waits if it[1] > began]
    return {
        f"{event}: {ERRORS}": covered_seconds((start, end) for start, end, failed in waits if failed),
        f"{event}: longest wait for a write, ms": 1000 * max(end - start for start, end, _ in waits),
        f"{event}: {LOST}": lost,
    }


def measure(run: Run) -> Any:
    events = run.selected(list(EVENTS))
    keys = run.scaled(KEYS_PER_SHARD)
    rows: dict[str, Rounds] = {}
    for number in range(run.rounds):
        progress(f"outages: round {number + 1}")
        with contextlib.ExitStack() as stack, ThreadPoolExecutor() as pool:
            clusters = {}
            for name in recipe.server_names(run):
                config = recipe.settings(name, MAXMEMORY)
                clusters[name] = stack.enter_context(recipe.cluster(run, name, config))
                for primary, tag in zip(clusters[name].nodes, recipe.TAGS):
                    with Client(primary) as client:
                        client.repeat(keys, "call('SET', KEYS[1]..i, text(500))", keys=(tag,))
            # An event is mostly waiting, so the clusters go through it concurrently.
            for event in events:
                results = pool.map(observe, clusters.values(), itertools.repeat(event))
                for name, figures in zip(clusters, results):
                    tables.record(rows, name, figures)
    timeout = recipe.settings(OURS, MAXMEMORY)["cluster-node-timeout"]
    return {"keys": keys, "node_timeout": timeout, "rows": rows}


def render(data: Any) -> list[str]:
    times = {label: it for label, it in data["rows"].items() if not label.endswith(LOST)}
    # A median would hide an error or a loss that only some rounds have.
    worst = {
        label: {name: [max(it)] for name, it in rounds.items()}
        for label, rounds in data["rows"].items()
        if label.endswith((ERRORS, LOST))
    }
    return [
        *tables.comparison("median round", times),
        *tables.comparison("worst round", worst, has_ratio=False),
        *tables.paragraph(f"""
            The clusters have the settings of the recommended cache, including the chart's
            `cluster-node-timeout {data["node_timeout"]}` and `shutdown-on-sigterm failover`. A shard
            has {data["keys"]:,} keys and is not full, so an acknowledged key that is missing is a
            lost write. In the *crash*, one primary gets SIGKILL and stays down. Its kernel still
            delivers what it has sent, so the loss of a machine can cost more writes. In the *rolling
            update*, each node in turn gets SIGTERM, and starts without data a second after its exit.
            The next node follows a second after all replicas are in sync. twemproxy has no failover."""),
        *tables.paragraph(f"""
            Each shard has {2 * SHARDS} clients, which each write a new key every
            {1000 * INTERVAL_SECONDS:.0f} ms: through the gateways on redpoll, and as cluster clients
            on Valkey. After a broken connection, a client waits that long and tries another node. A write fails
            on an error reply, after {ATTEMPTS} attempts, or after {TIMEOUT_SECONDS} s without a reply.
            *Seconds of errors* is the time during which some client was between a failed write and
            its next successful one."""),
    ]


SECTION = Section("outages", "Crashes and rolling updates", measure, render)
