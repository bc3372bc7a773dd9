"""The workloads of the memory trials."""

import random
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial

from chartlib.tools import Failed, eventually

from containerlib.clients import Connection, Group, array, bulk
from containerlib.nodes import ELEMENTS, GATEWAY, LARGE, MEDIUM, OWNER, SMALL, TTL_SECONDS, new_key
from containerlib.trial import Trial, Workload

OK = b"+OK\r\n"
STALL_SECONDS = 5
SNAPSHOT_SECONDS_MAX = 600
MIXED_AT_ONCE = 3


def sets(count: int, value: bytes) -> bytes:
    """Requests that add keys, so that a full cache must evict."""
    prefix = new_key()
    rest = bulk(value) + bulk("EX") + bulk(TTL_SECONDS)
    return b"".join(b"*5\r\n$3\r\nSET\r\n" + bulk(f"{prefix}{it}") + rest for it in range(count))


def write(trial: Trial, megabytes: int) -> None:
    with Group(trial.endpoint, 1, "cache writers") as writer:
        for _ in range(megabytes):
            writer.exchange(sets(64, MEDIUM), OK * 64)


def write_until(trial: Trial, what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + SNAPSHOT_SECONDS_MAX
    while not condition():
        if time.monotonic() > deadline:
            raise Failed(f"timed out: {what}")
        write(trial, 4)


def stalled(trial: Trial) -> None:
    request = array("GET", f"{OWNER}medium")
    with Group(trial.endpoint, 50, "pipelining clients") as clients:
        # The kernel enlarges the buffers of a connection that has been fast.
        clients.exchange(request * 100, bulk(MEDIUM) * 100)
        clients.may_be_closed = len(clients.streams) == clients.count
        clients.exchange(request * 400)
        trial.outcome.node_died.wait(STALL_SECONDS)
        write(trial, 16)
        clients.exchange(reply=bulk(MEDIUM) * 400)


def read_promptly(trial: Trial, request: bytes, reply: bytes) -> None:
    with Group(trial.endpoint, 300, "prompt readers") as readers:
        # The node has accepted all connections afterwards, so the large requests arrive together.
        readers.exchange(array("GET", f"{OWNER}small"), bulk(SMALL))
        readers.exchange(request, reply)


def get(trial: Trial) -> None:
    read_promptly(trial, array("GET", f"{OWNER}large"), bulk(LARGE))


def lrange(trial: Trial) -> None:
    read_promptly(trial, array("LRANGE", f"{OWNER}list", 0, -1), array(*ELEMENTS))


def hgetall(trial: Trial) -> None:
    command = "HGETALL", f"{OWNER}hash"
    read_promptly(trial, array(*command), array(*trial.owner.call(*command)))


def mget(trial: Trial) -> None:
    other = GATEWAY if trial.route == "gateway" else OWNER
    keys = [f"{OWNER}medium", f"{other}medium"] * 32
    read_promptly(trial, array("MGET", *keys), array(*[MEDIUM] * len(keys)))


def writes(trial: Trial) -> None:
    with Group(trial.endpoint, 100, "writers") as writers:
        for _ in range(2):
            writers.exchange(lambda _: sets(1, LARGE), OK)


def transactions(trial: Trial) -> None:
    count = 128
    reply = OK + b"+QUEUED\r\n" * count + b"*%d\r\n" % count + OK * count
    with Group(trial.endpoint, 50, "transaction clients") as clients:
        clients.exchange(lambda _: array("MULTI") + sets(count, MEDIUM) + array("EXEC"), reply)


def subscribers(trial: Trial) -> None:
    common = new_key()
    busy = new_key()
    with (
        Group(trial.endpoint, 950, "prompt subscribers") as prompt,
        Group(trial.endpoint, 50, "stalled subscribers", may_be_closed=True) as stopped,
        Connection(trial.endpoint) as publisher,
    ):
        for group, channel, count in (prompt, common, 1), (stopped, common, 1), (stopped, busy, 2):
            confirmation = b"*3\r\n" + bulk("subscribe") + bulk(channel) + b":%d\r\n" % count
            group.exchange(array("SUBSCRIBE", channel), confirmation)
        bursts = [(common, LARGE[:500_000], 1)] + [(common, SMALL, 20), (busy, LARGE[:2000], 500)] * 4
        missed = b""
        for channel, message, count in bursts:
            pushes = array("message", channel, message) * count
            missed += pushes
            publisher.send(array("PUBLISH", channel, message) * count)
            if channel == common:
                prompt.exchange(reply=pushes)
            for _ in range(count):
                publisher.read()
        stopped.exchange(reply=missed)


def monitor(trial: Trial) -> None:
    """A gateway refuses MONITOR, so only the writes take the trial's route."""
    with (
        Group(trial.owner, 2, "reading monitors", may_be_closed=True) as reading,
        Group(trial.owner, 30, "stalled monitors", may_be_closed=True) as stopped,
    ):
        for group in reading, stopped:
            group.exchange(array("MONITOR"), OK)
        for _ in range(24):
            write(trial, 1)
            reading.discard_input()
        stopped.discard_input()


def connections(trial: Trial) -> None:
    with Group(trial.endpoint, 5000, "clients") as clients:
        clients.exchange(array("GET", f"{OWNER}medium"), bulk(MEDIUM))
        write(trial, 16)
        clients.exchange(array("GET", f"{OWNER}small"), bulk(SMALL))


def sync(trial: Trial) -> None:
    cluster = trial.cluster
    replica = cluster.add_node("replica")
    observer = trial.observe(replica)
    port = replace(replica.port, outcome=trial.outcome)

    def replicate() -> None:
        follow = partial(port.call, "CLUSTER", "REPLICATE", cluster.owner.id)
        eventually("the replica knows its primary", lambda: trial.outcome.node_died.is_set() or follow())
        write_until(trial, "the full sync", lambda: port.info("replication")["master_link_status"] == "up")
        write(trial, 16)

    trial.outcome.attempt("sync", replicate)
    observer.stop()
    replica.remove()
    for node in cluster.primaries.values():
        # A node may not have heard of the replica.
        with suppress(Failed):
            replace(node.port, outcome=trial.outcome).call("CLUSTER", "FORGET", replica.id)


def aof(trial: Trial) -> None:
    def is_rewritten() -> bool:
        info = trial.owner.info("persistence")
        return info["aof_rewrite_in_progress"] == info["aof_rewrite_scheduled"] == "0"

    try:
        for command in ["CONFIG", "SET", "appendonly", "yes"], ["BGREWRITEAOF"]:
            trial.owner.call(*command)
            write_until(trial, "the AOF rewrite", is_rewritten)
    finally:
        trial.owner.call("CONFIG", "SET", "appendonly", "no")


WORKLOADS: dict[str, Workload] = {
    it.__name__: it
    for it in (stalled, get, lrange, hgetall, mget, writes, transactions, subscribers, monitor, connections, sync, aof)
}


def mix(seed: int, seconds: int, trial: Trial) -> None:
    """Starts rounds of concurrent workloads until the time is up or one fails."""
    choices = random.Random(f"{seed} {trial.route}")
    outcome = trial.outcome
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline and not outcome.failures and not outcome.node_died.is_set():
        names = choices.sample(list(WORKLOADS), MIXED_AT_ONCE)
        print(f"== mix with seed {seed}:", *names)
        threads = []
        for name in names:
            threads.append(outcome.start(name, partial(WORKLOADS[name], trial)))
            time.sleep(choices.uniform(0, 2))
        for thread in threads:
            thread.join()
