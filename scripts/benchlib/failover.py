"""Clusters whose primaries have a replica each, and what it costs when some of them fail.

Each round makes a new cluster of each kind, one after the other. Nothing is pinned.
"""

import binascii
import functools
import itertools
import signal
import socket
import statistics
import subprocess
import sys
import threading
import time

from .server import Server, request

SHARDS = 3
TIMEOUTS_MS = [500, 2000, 5000]
OPTIONS = " --cluster-enabled yes --repl-diskless-sync-delay 0 --cluster-node-timeout {timeout}"
PAUSE_TIMEOUT_MS = 2000
# In the first shard.
TAG = "{b}"
TAG_SLOT = 3300
WRITERS = 4
# So many slots are moved empty, and so many with their share of so many keys.
SLOTS_MOVED, FULL_SLOTS_MOVED, KEYS = 300, 1000, 1_500_000
# Of so many shards so many lose their primary at once.
MANY_SHARDS, MANY_KILLED = 10, 4
MANY_TIMEOUT_MS = 2000


class Cluster:
    """Primaries first, then their replicas in the same order."""

    def __init__(self, name, template, timeout_ms, shards=SHARDS):
        self.nodes, self.shards = [], shards
        template += OPTIONS.format(timeout=timeout_ms)
        try:
            while len(self.nodes) < 2 * shards:
                node = Server(name, template, core=None)
                self.nodes.append(node)
            self.join()
        except BaseException:
            self.stop()
            raise

    def join(self):
        first = self.nodes[0]
        for index, node in enumerate(self.nodes[: self.shards]):
            low, high = self.slots(index)
            node.call("CLUSTER", "ADDSLOTSRANGE", str(low), str(high))
        for index, node in enumerate(self.nodes):
            node.call("CLUSTER", "SET-CONFIG-EPOCH", str(index + 1))
            if node is not first:
                node.call("CLUSTER", "MEET", "127.0.0.1", str(first.port))
        for index, node in enumerate(self.nodes[self.shards :]):
            name = bulk(self.nodes[index], "CLUSTER", "MYID")
            until("a replica", lambda: node.call("CLUSTER", "REPLICATE", name) == b"+OK")
        until("all slots are served", self.is_up)
        time.sleep(1)

    def slots(self, index):
        return 16384 * index // self.shards, 16384 * (index + 1) // self.shards - 1

    def key(self, index):
        """One that belongs to a shard."""
        return key_between(*self.slots(index))

    def is_up(self):
        infos = [bulk(node, "CLUSTER", "INFO") for node in self.nodes]
        links = [bulk(node, "INFO", "replication") for node in self.nodes[self.shards :]]
        known = f"cluster_known_nodes:{len(self.nodes)}"
        return all("cluster_state:ok" in info and known in info for info in infos) and all(
            "master_link_status:up" in link for link in links
        )

    def stop(self):
        for node in self.nodes:
            node.process.send_signal(signal.SIGCONT)
            node.process.kill()
        for node in self.nodes:
            node.stop()


@functools.cache
def key_between(low, high):
    """A key in one of these slots."""
    keys = (str(number) for number in itertools.count())
    return next(key for key in keys if low <= slot_of(key) <= high)


def slot_of(key):
    return binascii.crc_hqx(key.encode(), 0) % 16384


def until(what, is_done, patience=60):
    deadline = time.monotonic() + patience
    while not is_done():
        if time.monotonic() > deadline:
            sys.exit(f"not within {patience} s: {what}")
        time.sleep(0.05)


def bulk(node, *words):
    """An answer of several lines; none from a replica that is loading its first copy."""
    with node.connect() as link:
        link.sendall(request(words))
        replies = link.makefile("rb")
        head = replies.readline()
        return replies.read(int(head[1:])).decode() if head.startswith(b"$") else ""


def first_write_ms(cluster):
    """From the end of a primary to the first write that another node takes in its place."""
    cluster.nodes[0].process.kill()
    begun = time.monotonic()
    heir = cluster.nodes[SHARDS]
    with heir.connect() as link:
        replies = link.makefile("rb")
        while time.monotonic() - begun < 60:
            link.sendall(request(["SET", TAG, "value"]))
            if replies.readline().startswith(b"+OK"):
                return (time.monotonic() - begun) * 1000
            time.sleep(0.002)
    return float("inf")


def all_served_ms(cluster):
    """From the end of several primaries to the moment at which each successor has taken a write."""
    killed = range(MANY_KILLED)
    for index in killed:
        cluster.nodes[index].process.kill()
    begun = time.monotonic()
    left = {index: cluster.nodes[cluster.shards + index].connect() for index in killed}
    while left and time.monotonic() - begun < 60:
        for index, link in list(left.items()):
            link.sendall(request(["SET", cluster.key(index), "value"]))
            if link.recv(4096).startswith(b"+OK"):
                left.pop(index).close()
        time.sleep(0.005)
    return float("inf") if left else (time.monotonic() - begun) * 1000


class Writer(threading.Thread):
    """Counts up in a key of its own, at whichever node takes it; notes what was acknowledged."""

    def __init__(self, cluster, number):
        super().__init__(daemon=True)
        self.ports = [cluster.nodes[0].port, cluster.nodes[SHARDS].port]
        self.key = f"{TAG}:{number}"
        self.acknowledged = []
        self.is_over = False

    def run(self):
        value, at, link = 0, 0, None
        while not self.is_over:
            try:
                if link is None:
                    link = socket.create_connection(("127.0.0.1", self.ports[at]), timeout=30)
                    replies = link.makefile("rb")
                link.sendall(request(["RPUSH", self.key, str(value)]))
                if replies.readline().startswith(b":"):
                    self.acknowledged.append(value)
                else:
                    link, at = None, 1 - at
                    time.sleep(0.01)
            except OSError:
                link, at = None, 1 - at
            value += 1


def lost_writes(cluster):
    """Acknowledged writes that are gone after a primary was stopped for three timeouts."""
    writers = [Writer(cluster, number) for number in range(WRITERS)]
    for writer in writers:
        writer.start()
    time.sleep(1)
    cluster.nodes[0].process.send_signal(signal.SIGSTOP)
    time.sleep(3 * PAUSE_TIMEOUT_MS / 1000)
    cluster.nodes[0].process.send_signal(signal.SIGCONT)
    time.sleep(3)
    for writer in writers:
        writer.is_over = True
    for writer in writers:
        writer.join()
    heir = next(
        node
        for node in (cluster.nodes[0], cluster.nodes[SHARDS])
        if "role:master" in bulk(node, "INFO", "replication")
    )
    return sum(len(set(writer.acknowledged) - values(heir, writer.key)) for writer in writers)


def values(node, key):
    with node.connect() as link:
        link.sendall(request(["LRANGE", key, "0", "-1"]))
        replies = link.makefile("rb")
        count = int(replies.readline()[1:])
        found = set()
        for _ in range(count):
            replies.readline()
            found.add(int(replies.readline()))
        return found


def reshard(source, target, slots):
    """Seconds that redis-cli needs to move a node's first slots."""
    names = [bulk(node, "CLUSTER", "MYID") for node in (source, target)]
    words = f"--cluster reshard 127.0.0.1:{source.port} --cluster-yes"
    words += f" --cluster-from {names[0]} --cluster-to {names[1]} --cluster-slots {slots}"
    begun = time.monotonic()
    subprocess.run(["redis-cli", *words.split()], stdout=subprocess.DEVNULL, check=True)
    return time.monotonic() - begun


def move_s(cluster):
    return reshard(*cluster.nodes[:2], SLOTS_MOVED)


@functools.cache
def moved_keys():
    keys = (f"key:{number:012}" for number in range(KEYS))
    return [request(["SET", key, "v" * 64]) for key in keys if slot_of(key) < FULL_SLOTS_MOVED]


def move_keys_s(cluster):
    cluster.nodes[0].load(moved_keys())
    return reshard(*cluster.nodes[:2], FULL_SLOTS_MOVED)


KILL = "kill to first write, timeout {} ms: ms"
KILL_MANY = f"{MANY_KILLED} of {MANY_SHARDS} primaries killed to all slots served, timeout {{}} ms: ms"
CASES = {
    **{KILL.format(ms): (SHARDS, ms, first_write_ms) for ms in TIMEOUTS_MS},
    KILL_MANY.format(MANY_TIMEOUT_MS): (MANY_SHARDS, MANY_TIMEOUT_MS, all_served_ms),
    "writes lost after a pause of three timeouts": (SHARDS, PAUSE_TIMEOUT_MS, lost_writes),
    f"moving {SLOTS_MOVED} empty slots: s": (SHARDS, 15000, move_s),
    f"moving {FULL_SLOTS_MOVED:,} slots with {KEYS / 16384:.0f} keys each: s": (SHARDS, 15000, move_keys_s),
}


def measure(templates, rounds, only=None):
    """{case: {server: [figure]}}"""
    results = {}
    for number in range(rounds):
        for case, (shards, timeout_ms, run) in CASES.items():
            if only and only not in case:
                continue
            for name, template in templates:
                cluster = Cluster(name, template, timeout_ms, shards)
                try:
                    figure = run(cluster)
                finally:
                    cluster.stop()
                results.setdefault(case, {}).setdefault(name, []).append(figure)
                print(f"{number} {case:45} {name:14} {figure:10.1f}", file=sys.stderr)
    return results


def table(results, ours, other):
    lines = ["| what | redpoll | worst | theirs | worst | ratio |", "|---|---|---|---|---|---|"]
    for case, servers in results.items():
        mine, theirs = (servers[name] for name in (ours, other))
        median, their_median = statistics.median(mine), statistics.median(theirs)
        ratio = f"**{median / their_median:.2f}**" if their_median else ""
        lines.append(
            f"| {case} | {median:,.1f} | {max(mine):,.1f} | {their_median:,.1f} | {max(theirs):,.1f} "
            f"| {ratio} |"
        )
    return lines + [""]
