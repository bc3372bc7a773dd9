"""Half of a node's slots move to another node: how long that takes, what it costs in memory, and
what clients notice. Servers that can hand over whole slots do; redis-cli moves those of the others.

The slots go to and fro, so each server is filled once. Each node has a core, as it would have
a machine.
"""

import contextlib
import multiprocessing
import os
import pathlib
import random
import statistics
import sys
import time

from .failover import bulk, key_between, reshard, until
from .server import LOAD_CORE, SERVER_CORE, Server, request

VALUE_BYTES = 1000
MEMBERS = 10_000_000
HALF = 8192
ASK_EVERY = 0.0005
# What the source does to be rid of the keys counts, too.
AFTERWARDS = 1.0


class Pair:
    """Two primaries. The first has all slots but the last one."""

    def __init__(self, name, template, stack):
        self.nodes = []
        for core, slots in ((SERVER_CORE, ("0", "16382")), (LOAD_CORE, ("16383", "16383"))):
            node = Server(name, f"{template} --cluster-enabled yes", core=core)
            stack.callback(node.stop)
            self.nodes.append(node)
            node.call("CLUSTER", "SET-CONFIG-EPOCH", str(len(self.nodes)))
            node.call("CLUSTER", "ADDSLOTSRANGE", *slots)
        self.nodes[0].call("CLUSTER", "MEET", "127.0.0.1", str(self.nodes[1].port))
        is_up = lambda node: "cluster_state:ok" in bulk(node, "CLUSTER", "INFO")
        until("all slots are served", lambda: all(map(is_up, self.nodes)))
        # What it notices is the machine's doing: it has no part in anything.
        self.bystander = Server(name, template, core=None)
        stack.callback(self.bystander.stop)
        self.is_atomic = self.nodes[0].call("CLUSTER", "GETSLOTMIGRATIONS") == b"*0"
        # A key that each node keeps.
        self.staying = [key_between(HALF, 16382), key_between(16383, 16383)]

    def move(self):
        source, target = self.nodes
        if self.is_atomic:
            to = bulk(target, "CLUSTER", "MYID")
            source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "0", str(HALF - 1), "NODE", to)
            key = key_between(0, 0)
            until("the slots have moved", lambda: target.call("EXISTS", key) == b":0", 600)
        else:
            reshard(source, target, HALF)
        self.nodes.reverse()
        self.staying.reverse()


def fill_strings(node, keys):
    """Values that cannot be compressed. Keys of the last slot are refused, and not missed."""
    value = random.Random(1).randbytes(VALUE_BYTES)
    front, back = request(["SET", "key:000000000000", value]).split(b"000000000000")
    with node.connect() as link:
        replies = link.makefile("rb")
        for start in range(0, keys, 1000):
            link.sendall(b"".join(b"%b%012d%b" % (front, start + n, back) for n in range(1000)))
            for _ in range(1000):
                replies.readline()


def fill_sorted_set(node, scale):
    key = key_between(1, 1)
    for start in range(0, int(MEMBERS * scale), 1000):
        pairs = (word for n in range(start, start + 1000) for word in (b"%d" % n, b"mbr:%012d" % n))
        node.load([request(["ZADD", key, *pairs])])


def probe(nodes, at, key, is_over, results):
    """Writes a key, wherever it is sent; reports the milliseconds of each write."""
    with contextlib.suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))  # it is not to wait for a core
    links, write, times = [node.connect() for node in nodes], request(["SET", key, "v"]), []

    def ask(link, command):
        link.sendall(command)
        return link.recv(256)

    while not is_over.value:
        begun = time.perf_counter()
        while (reply := ask(links[at], write)) != b"+OK\r\n":
            if reply.startswith(b"-MOVED"):
                at = 1 - at
            elif not reply.startswith(b"-ASK"):
                sys.exit(f"a write was answered {reply!r}")
            elif ask(links[1 - at], request(["ASKING"])) == ask(links[1 - at], write):
                break
        times.append((time.perf_counter() - begun) * 1000)
        time.sleep(ASK_EVERY)
    results.send(sorted(times))


def watch(pair, happens):
    """Times of writes to a moving slot, to slots that stay at the source and at the target, and to
    the bystander."""
    is_over, probes = multiprocessing.RawValue("b", 0), []
    nodes = [*pair.nodes, pair.bystander]
    for at, key in [(0, key_between(2, 2)), *enumerate(pair.staying), (2, "key")]:
        ours, theirs = multiprocessing.Pipe()
        words = (nodes, at, key, is_over, theirs)
        multiprocessing.get_context("fork").Process(target=probe, args=words, daemon=True).start()
        theirs.close()
        probes.append(ours)
    time.sleep(0.1)
    begun = time.monotonic()
    happens()
    took = time.monotonic() - begun
    time.sleep(AFTERWARDS)
    is_over.value = 1
    return took, [results.recv() for results in probes]


def megabytes(node, field):
    lines = pathlib.Path(f"/proc/{node.process.pid}/status").read_text().splitlines()
    return int(next(line for line in lines if line.startswith(field)).split()[1]) / 1024


def one_round(pair):
    source = pair.nodes[0]
    pathlib.Path(f"/proc/{source.process.pid}/clear_refs").write_text("5")  # forgets its peak
    before = megabytes(source, "VmRSS")
    took, during = watch(pair, pair.move)
    figures = {"time, s": took, "source's additional memory, MB": megabytes(source, "VmHWM") - before}
    source.wait_until_idle()
    _, (_, quiet, *_) = watch(pair, lambda: time.sleep(min(took, 3)))
    names = ["a moving slot", "a slot of the source", "a slot of the target", "an idle server beside them"]
    names.append("a slot while none moves")
    for name, times in zip(names, [*during, quiet]):
        figures[f"SET to {name}: worst, ms"] = times[-1]
        figures[f"SET to {name}: p99.9, ms"] = times[len(times) * 999 // 1000]
    return figures


def measure_large_key(name, template, rounds, scale):
    """The lines of a table about the move of one large sorted set."""
    results = {}
    with contextlib.ExitStack() as stack:
        pair = Pair(name, template, stack)
        fill_sorted_set(pair.nodes[0], scale)
        for _ in range(rounds):
            figures = one_round(pair)
            print(f"{name:14}", *(f"{it:7.2f}" for it in figures.values()), file=sys.stderr)
            for what, figure in figures.items():
                results.setdefault(what, []).append(figure)
    rows = [f"| {what} | {statistics.median(figures):.2f} |" for what, figures in results.items()]
    return [f"| | {name} |", "|---|---|", *rows, ""]
