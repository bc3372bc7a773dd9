"""redpoll beside several servers in one run: CPU per request, the floor below all of them, memory
and latency."""

import random
import statistics
import subprocess
import sys

from . import load
from .lengths import fill as fill_length
from .load import COLLECTIONS, KEYS, MEMBER, STRINGS, VALUE, Workload
from .page import ROOT
from .server import LOAD_CORE, Server, pinned, request

WORKLOADS = {
    **{name: STRINGS[name] for name in ("SET", "GET", "INCR", "HSET", "MSET(10)")},
    "LPUSH": COLLECTIONS["LPUSH"],
    "RPOP": COLLECTIONS["RPOP"],
    "SADD": Workload(["SADD", "set", MEMBER]),
    "ZADD": Workload(["ZADD", "zset", "__rand_int__", MEMBER]),
    "LRANGE 0 99": COLLECTIONS["LRANGE 0 99"],
}
CPU = [
    ("SET", 1),
    ("GET", 1),
    ("SET", 16),
    ("GET", 16),
    ("GET", 64),
    ("INCR", 16),
    ("HSET", 16),
    ("MSET(10)", 16),
    ("LPUSH", 16),
    ("RPOP", 16),
    ("SADD", 16),
    ("ZADD", 16),
    ("LRANGE 0 99", 16),
]
FLOOR = (1, 16)
BYTES = (8, 32, 64, 100, 200, 500)
RATE = 50_000
CONNECTIONS = (50, 1000)
SECONDS = 1


def measure(templates, rounds, scale):
    """The lines of all tables; `templates` begins with redpoll."""
    lines = throughput(templates, rounds, scale)
    lines += workers(templates[0][1], rounds, scale)
    lines += lengths(templates, max(1000, int(KEYS * scale)))
    return lines


def throughput(templates, rounds, scale):
    build = ["cargo", "build", "--release", "--quiet", "--package", "bench-net"]
    subprocess.run(build, cwd=ROOT, check=True)
    servers, floors = [], []
    try:
        servers += [Server(name, template) for name, template in templates]
        fill(servers)
        for kind in ("epoll", "io-uring"):
            floors.append(Server(kind, f"{ROOT}/target/release/floor {kind} {{port}}"))
        # Much shorter runs than for the other tables: there are many, and only their medians count.
        results = load.measure(servers, WORKLOADS, CPU, rounds, scale * 0.3)
        cells = [("GET", pipeline) for pipeline in FLOOR]
        beside = load.measure([servers[0], *floors], WORKLOADS, cells, rounds, scale * 0.3)
        times = latency(servers, rounds)
    finally:
        for server in servers + floors:
            server.stop()
    others = [name for name, _ in templates[1:]]
    return cpu_table(results, others) + floor_table(beside) + latency_table(times)


def fill(servers):
    """The same keys for all, encoded once."""
    order, score = load.shuffled(), random.Random(2)
    kinds = [
        lambda n: ["SET", f"key:{n:012}", VALUE],
        lambda n: ["INCR", f"cnt:{n:012}"],
        lambda n: ["HSET", f"hsh:{n:012}", "field", VALUE],
        lambda n: ["RPUSH", "list", f"mbr:{n:012}"],
        lambda n: ["SADD", "set", f"mbr:{n:012}"],
        lambda n: ["ZADD", "zset", str(score.randrange(KEYS)), f"mbr:{n:012}"],
    ]
    for words in kinds:
        commands = [request(words(n)) for n in order]
        for server in servers:
            server.load(commands)


def cpu_table(results, others):
    heads = " | ".join(f"of {name}" for name in others)
    lines = [
        "### CPU per request",
        "",
        "Nanoseconds; beside the others' how much of them redpoll takes.",
        "",
        f"| command | pipeline | redpoll | {heads} |",
        "|---" * (len(others) + 3) + "|",
    ]
    for (name, pipeline), cell in results.items():
        ours = load.median(cell["redpoll"], 0)
        share = lambda it: f"{load.ratio(cell['redpoll'], cell[it]):.2f} ({load.median(cell[it], 0):,.0f})"
        ratios = " | ".join(map(share, others))
        lines.append(f"| {name} | {pipeline} | {ours:,.0f} | {ratios} |")
    return lines + [""]


def floor_table(results):
    lines = [
        "### The floor",
        "",
        "GET, nanoseconds of CPU. The others count requests and answer them (`benches/net/floor`):",
        "with the system calls that every server makes, and with one for all connections.",
        "",
        "| pipeline | epoll | io_uring | redpoll | of io_uring |",
        "|---|---|---|---|---|",
    ]
    for (_, pipeline), cell in results.items():
        epoll, uring, ours = (load.median(cell[it], 0) for it in ("epoll", "io-uring", "redpoll"))
        lines.append(
            f"| {pipeline} | {epoll:,.0f} | {uring:,.0f} | {ours:,.0f} "
            f"| {load.ratio(cell['redpoll'], cell['io-uring']):.2f} |"
        )
    return lines + [""]


def latency(servers, rounds):
    """{(connections, server): [(p50, p99, p99.9) in µs, …]}"""
    results = {}
    for turn in range(rounds):
        for connections in CONNECTIONS:
            for server in servers if turn % 2 == 0 else reversed(servers):
                command = [f"{ROOT}/target/release/pace", server.port, connections, RATE, SECONDS]
                command = pinned(LOAD_CORE, [str(word) for word in command])
                done = subprocess.run(command, capture_output=True, text=True, timeout=300)
                if done.returncode != 0:
                    sys.exit(f"{server.name} did not answer at a fixed rate:\n{done.stderr}")
                times = [float(word) for word in done.stdout.split()[:3]]
                results.setdefault((connections, server.name), []).append(times)
                note = f"{connections} connections  {server.name:14} {done.stdout.strip()}"
                print(note, file=sys.stderr)
    return results


def latency_table(results):
    lines = [
        "### Latency at a fixed rate",
        "",
        f"{RATE:,} GETs a second, one at a time; microseconds from the moment at which each was due.",
        "",
        "| connections | server | p50 | p99 | p99.9 |",
        "|---|---|---|---|---|",
    ]
    for (connections, name), rounds in results.items():
        cells = " | ".join(f"{statistics.median(column):,.0f}" for column in zip(*rounds))
        lines.append(f"| {connections} | {name} | {cells} |")
    return lines + [""]


def workers(template, rounds, scale):
    """CPU per request of one worker and of two; writes that others follow in servers of their own."""
    kinds = {
        "GET": WORKLOADS["GET"],
        "GET of one key": Workload(["GET", "key:000000000000"]),
        "SET": WORKLOADS["SET"],
        "SET, followed": WORKLOADS["SET"],
    }
    lines = [
        "### Two workers",
        "",
        "Nanoseconds of CPU, no server pinned: two workers share a core with the load. Who is followed has a replica and an",
        "append-only file. A turn is a thread's being given a core, after a sleep or after somebody else had it.",
        "",
        "| command | pipeline | one worker | two | of one | turns per 1,000 requests: one | two |",
        "|---|---|---|---|---|---|---|",
    ]
    sets = [request(["SET", f"key:{n:012}", VALUE]) for n in load.shuffled()]
    for followed in (False, True):
        names = [name for name in kinds if name.endswith("followed") == followed]
        cells = [(name, pipeline) for name in names for pipeline in (1, 16)]
        servers, replicas = [], []
        try:
            for count in ("1", "2"):
                more = "--appendonly yes" if followed else ""
                own = f"{template} --worker-threads {count} {more}"
                servers.append(Server(count, own, core=None))
                if followed:
                    follow = f"{template} --replicaof 127.0.0.1 {servers[-1].port}"
                    replicas.append(Server("replica", follow, core=None))
            for server in servers:
                server.load(sets)
            results = load.measure(servers, kinds, cells, rounds, scale * 0.3)
        finally:
            for server in servers + replicas:
                server.stop()
        for (name, pipeline), cell in results.items():
            one, two = (load.median(cell[count], 0) for count in ("1", "2"))
            share = load.ratio(cell["2"], cell["1"])
            turns = " | ".join(f"{1000 * load.median(cell[count], 3):.0f}" for count in ("1", "2"))
            figures = f"{one:,.0f} | {two:,.0f} | {share:.2f} | {turns}"
            lines.append(f"| {name} | {pipeline} | {figures} |")
    return lines + [""]


def lengths(templates, keys):
    names = [name for name, _ in templates]
    lines = [
        "### Resident bytes per key",
        "",
        f"{keys:,} keys of 16 bytes in a new server each time.",
        "",
        f"| value | {' | '.join(names)} | of the best |",
        "|---" * (len(names) + 2) + "|",
    ]
    for length in BYTES:
        ours, *theirs = (bytes_per_key(*template, keys, length) for template in templates)
        cells = " | ".join(f"{one:.0f}" for one in (ours, *theirs))
        lines.append(f"| {length} | {cells} | {ours / min(theirs):.2f} |")
    return lines + [""]


def bytes_per_key(name, template, keys, length):
    server = Server(name, template)
    try:
        before = server.rss()
        fill_length(server, keys, length, expires=False)
        return (server.rss() - before) / keys
    finally:
        server.stop()
