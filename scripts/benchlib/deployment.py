"""CPU time, latency and capacity of the recommended cache, and of the alternatives to it."""

import contextlib
import dataclasses
import itertools
import random
import shutil
import statistics
from collections.abc import Iterable, Iterator
from typing import Any

from . import gateway, probe, recipe, replication, tables, traffic
from .caches import Memcached
from .compression import COMPRESSED
from .recipe import SHARDS
from .run import MB, OURS, Rounds, Run, Section, cpu_ns, on_cores, progress, resident_bytes, rotated
from .server import LOAD_CORE, SERVER_CORE

MAXMEMORY_MB = 64
CLIENTS = 48
HOT_KEYS = 10_000
CONNECTIONS = 600
# The pipelines per second, and in one round, by their depth.
LOADS = {1: (5000, 4000), 16: (1000, 300)}
DIRECT = f"{OURS}, cluster client"
STANDALONE = f"{OURS}, standalone nodes"
# The program that each optional column needs.
PROGRAMS = {"twemproxy": "nutcracker", "memcached": "memcached"}
MEMORY = "resident bytes per value"


@dataclasses.dataclass(frozen=True)
class Deployment:
    # All servers and proxies, starting with the primaries.
    processes: list[Any]
    # Without proxies or gateways, a client connects to every primary.
    proxy_ports: list[int]
    protocol: traffic.Protocol = traffic.RESP
    new_keys: Iterator[int] = dataclasses.field(default_factory=lambda: itertools.count(HOT_KEYS))

    def ports(self, client: int) -> list[int]:
        if self.proxy_ports:
            return [self.proxy_ports[client % len(self.proxy_ports)]]
        return [it.port for it in self.processes[:SHARDS]]

    def cpu_micros(self) -> float:
        return sum(map(cpu_ns, self.processes)) / 1000

    def call(self, command: str, keys: Iterable[int], client: int = 0) -> None:
        """Runs a command for each key, as a new client. Short pipelines keep the buffers small."""
        remaining = iter(keys)
        with contextlib.ExitStack() as stack:
            links = traffic.connect(self.ports(client), stack)
            while part := list(itertools.islice(remaining, 200)):
                traffic.send(self.protocol, [traffic.pipeline(self.protocol, links, command, part)])

    def value_count(self) -> int:
        primaries = self.processes[:SHARDS]
        if self.protocol == traffic.RESP:
            return sum(int(it.call("DBSIZE")[1:]) for it in primaries)
        stats = (it.exchange([b"stats\r\n"]).split() for it in primaries)
        return sum(int(it[it.index(b"curr_items") + 1]) for it in stats)


def start_all(run: Run, megabytes: int, stack: contextlib.ExitStack) -> dict[str, Deployment]:
    def cluster(name: str, more: dict[str, str]) -> Deployment:
        has_gateway = recipe.is_redpoll(name)
        config = recipe.settings(name, megabytes * MB) | more
        if has_gateway:
            config["worker-threads"] = "1"
        formed = stack.enter_context(recipe.cluster(run, name, config))
        ports = [formed.endpoint(it).port for it in formed.nodes if has_gateway]
        return Deployment(formed.nodes, ports)

    found = {name: cluster(name, {}) for name in recipe.server_names(run)}
    found[COMPRESSED] = cluster(OURS, {"value-compression": "yes"})
    if shutil.which(PROGRAMS["twemproxy"]):
        valkey = recipe.valkey(run)
        config = recipe.settings(valkey, megabytes * MB) | {"shutdown-on-sigterm": "now"}
        pairs = (replication.pair(run, valkey, recipe.options(config)) for _ in range(SHARDS))
        primaries, replicas = zip(*map(stack.enter_context, pairs))
        proxy = gateway.proxy("twemproxy", *primaries)
        stack.callback(proxy.stop)
        found["twemproxy"] = Deployment([*primaries, *replicas, proxy], [proxy.port])
    if shutil.which(PROGRAMS["memcached"]):
        options = f"--maxmemory {megabytes}mb --maxmemory-policy allkeys-adaptive"
        nodes = [stack.enter_context(run.server(OURS, options)) for _ in range(SHARDS)]
        found[STANDALONE] = Deployment(nodes, [])
        caches = [Memcached(stack, "-t", "1", "-m", str(megabytes)) for _ in range(SHARDS)]
        found["memcached"] = Deployment(caches, [], traffic.MEMCACHED)
    return found


def fill(deployment: Deployment) -> float:
    """Writes until a fifth of the keys have been evicted; returns the resident bytes per value."""
    before = sum(map(resident_bytes, deployment.processes))
    written = 0
    while deployment.value_count() >= 0.8 * written:
        deployment.call("SET", itertools.islice(deployment.new_keys, 10_000))
        written += 10_000
    return (sum(map(resident_bytes, deployment.processes)) - before) / deployment.value_count()


def measure_round(run: Run, deployment: Deployment) -> tuple[dict[str, float], float]:
    """The figures by row, and the percentage of GETs that hit."""
    hot_keys = range(run.scaled(HOT_KEYS, 100))
    rng = random.Random(1)
    keys = {"GET": (rng.choice(hot_keys) for _ in itertools.count()), "SET": deployment.new_keys}
    protocol = deployment.protocol
    figures = {}
    hit_ratios = []
    deployment.call("SET", hot_keys)
    with contextlib.ExitStack() as stack:
        clients = [traffic.connect(deployment.ports(it), stack) for it in range(CLIENTS)]
        for links in clients:
            traffic.send(protocol, [traffic.pipeline(protocol, links, "GET", hot_keys[:16])])
        for command, (depth, (rate, count)) in itertools.product(keys, LOADS.items()):
            pipelines = [
                traffic.pipeline(protocol, links, command, itertools.islice(keys[command], depth))
                for links in rng.choices(clients, k=run.scaled(count, 50))
            ]
            before = deployment.cpu_micros()
            latencies, hits = traffic.send(protocol, pipelines, rate)
            spent = deployment.cpu_micros() - before
            figures[f"CPU per {command}, pipeline {depth}, µs"] = spent / len(latencies)
            if depth == 1:
                figures[f"p99 of {command}, µs"] = 1000 * probe.p99(latencies)
            if command == "GET":
                hit_ratios.append(hits / len(latencies))
    if deployment.proxy_ports:
        count = run.scaled(CONNECTIONS, 50)
        before = deployment.cpu_micros()
        for client in range(count):
            deployment.call("GET", [rng.choice(hot_keys)], client)
        figures["CPU per connection with one GET, µs"] = (deployment.cpu_micros() - before) / count
    return figures, 100 * min(hit_ratios)


def measure(run: Run) -> Any:
    megabytes = run.scaled(MAXMEMORY_MB, 16)
    rows: dict[str, Rounds] = {}
    hits: Rounds = {}
    with contextlib.ExitStack() as stack:
        with on_cores({int(SERVER_CORE)}):
            deployments = start_all(run, megabytes, stack)
        stack.enter_context(on_cores({int(LOAD_CORE)}))
        for name, deployment in deployments.items():
            progress(f"deployment: filling {name}")
            tables.record(rows, name, {MEMORY: fill(deployment)})
        deployments[DIRECT] = dataclasses.replace(deployments[OURS], proxy_ports=[])
        for number in range(run.rounds):
            progress(f"deployment: round {number + 1}")
            for name in rotated(list(deployments), number):
                figures, percent = measure_round(run, deployments[name])
                tables.record(rows, name, figures)
                hits.setdefault(name, []).append(percent)
    return {
        "megabytes": megabytes,
        "value_bytes": statistics.fmean(map(len, traffic.values())),
        "valkey": recipe.valkey(run),
        "rows": dict(sorted(rows.items())),
        "hits": hits,
    }


def rows_against(data: Any, peer: str, *variants: str) -> dict[str, Rounds]:
    return {
        label: {it: rounds[it] for it in (OURS, *variants, peer) if it in rounds}
        for label, rounds in data["rows"].items()
        if peer in rounds
    }


def render(data: Any) -> list[str]:
    lines = tables.paragraph(f"""
        The column *redpoll* is [the recommended cache](operating/autopilot.md#a-cache), with the
        settings of the chart's preset: {SHARDS} shards with one replica each, `allkeys-adaptive`,
        and clients that are spread over all nodes' gateways, so five requests in six are forwarded.
        The Valkey cluster has the same shape, `allkeys-lru` and a cluster client, which sends each
        request directly to its primary. twemproxy is in front of {SHARDS} Valkey primaries with one
        replica each. memcached and the standalone nodes are {SHARDS} servers without replicas,
        among which the client divides the keys.""")
    memory = data["rows"][MEMORY]
    variants = {data["valkey"]: (COMPRESSED, DIRECT), "memcached": (STANDALONE,)}
    for peer in (it for it in memory if not it.startswith(OURS)):
        rows = rows_against(data, peer, *variants.get(peer, ()))
        lines += tables.comparison(f"compared with {peer}", rows)
    for name in (it for it in PROGRAMS if it not in memory):
        lines += [f"{name} was not measured, because `{PROGRAMS[name]}` was not on the PATH.", ""]
    capacity = {
        name: {"values per GB": [1024 * MB / it[0]], "GET hits, %": data["hits"][name]}
        for name, it in memory.items()
    }
    lines += tables.comparison("deployment", capacity, has_ratio=False)
    lines += tables.paragraph(f"""
        CPU time and the growth of resident memory are sums over all processes, replicas and proxy
        included. All servers share one core, so each has one worker. Every cache is full, at
        {data["megabytes"]} MB per node. On another core, {CLIENTS} clients send {LOADS[1][0]:,}
        requests or {LOADS[16][0]:,} pipelines a second without waiting for replies; a request costs
        more at these rates than at saturation. GET reads recently written keys, and each SET adds a
        key. The p99 is without pipelines. The values are generated JSON records of
        {data["value_bytes"]:.0f} bytes on average; the gain of
        [compression](operating/compression.md) depends on the data.""")
    set_micros = data["rows"]["CPU per SET, pipeline 1, µs"]
    busy = {name: statistics.median(it) * LOADS[1][0] / 1e6 for name, it in set_micros.items()}
    return lines + tables.paragraph(f"""
        The p99 includes waiting for the shared core. Unpipelined SETs keep that core
        {busy[OURS]:.0%} busy with redpoll, and {busy[data["valkey"]]:.0%} with the Valkey cluster.
        The column *{DIRECT}* shows the same nodes without the gateway's cost.""")


def headline(data: Any) -> str:
    def span(peer: str, figure: str) -> str:
        return tables.span(it for row, it in rows_against(data, peer).items() if figure in row)

    titles = {data["valkey"]: "a Valkey cluster with a cluster client", "twemproxy": "twemproxy"}
    return "; ".join(
        f"relative to {title}, CPU time is {span(peer, 'CPU')}, p99 {span(peer, 'p99')}, and "
        f"memory {span(peer, MEMORY)}"
        for peer, title in titles.items()
        if peer in data["rows"][MEMORY]
    )


SECTION = Section("deployment", "The recommended cache", measure, render, headline)
