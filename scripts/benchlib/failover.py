"""Clusters whose primaries have a replica each, and the time that a failover takes. Nothing is pinned."""

import binascii
import functools
import itertools
import signal
import subprocess
import sys
import time

from .server import Server, request

SHARDS = 3
OPTIONS = " --cluster-enabled yes --repl-diskless-sync-delay 0 --cluster-node-timeout {timeout}"
# In the first shard.
TAG = "{b}"


class Cluster:
    """Primaries first, then their replicas in the same order."""

    def __init__(self, name, template, timeout_ms):
        self.nodes = []
        template += OPTIONS.format(timeout=timeout_ms)
        try:
            while len(self.nodes) < 2 * SHARDS:
                node = Server(name, template, core=None)
                self.nodes.append(node)
            self.join()
        except BaseException:
            self.stop()
            raise

    def join(self):
        first = self.nodes[0]
        for index, node in enumerate(self.nodes[:SHARDS]):
            low, high = self.slots(index)
            node.call("CLUSTER", "ADDSLOTSRANGE", str(low), str(high))
        for index, node in enumerate(self.nodes):
            node.call("CLUSTER", "SET-CONFIG-EPOCH", str(index + 1))
            if node is not first:
                node.call("CLUSTER", "MEET", "127.0.0.1", str(first.port))
        for index, node in enumerate(self.nodes[SHARDS:]):
            name = bulk(self.nodes[index], "CLUSTER", "MYID")
            until("a replica", lambda: node.call("CLUSTER", "REPLICATE", name) == b"+OK")
        until("all slots are served", self.is_up)
        time.sleep(1)

    def slots(self, index):
        return 16384 * index // SHARDS, 16384 * (index + 1) // SHARDS - 1

    def is_up(self):
        infos = [bulk(node, "CLUSTER", "INFO") for node in self.nodes]
        links = [bulk(node, "INFO", "replication") for node in self.nodes[SHARDS:]]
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


def reshard(source, target, slots):
    """Seconds that redis-cli needs to move a node's first slots."""
    names = [bulk(node, "CLUSTER", "MYID") for node in (source, target)]
    words = f"--cluster reshard 127.0.0.1:{source.port} --cluster-yes"
    words += f" --cluster-from {names[0]} --cluster-to {names[1]} --cluster-slots {slots}"
    begun = time.monotonic()
    subprocess.run(["redis-cli", *words.split()], stdout=subprocess.DEVNULL, check=True)
    return time.monotonic() - begun
