"""One load generator for gateways, cluster clients and memcached, so that their figures compare."""

import bisect
import collections
import contextlib
import functools
import json
import random
import select
import socket
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from .client import BenchError
from .failover import SHARDS, slot_of

FIRST_SLOTS = [16384 * it // SHARDS for it in range(SHARDS)]
# The requests that a client sends at once, by connection.
Pipeline = dict[socket.socket, list[bytes]]


@dataclass(frozen=True)
class Protocol:
    get: bytes
    set: bytes
    # Each reply has exactly one of these bytes, and only an error has `error_mark`.
    reply_marks: bytes
    error_mark: bytes


RESP = Protocol(
    b"*2\r\n$3\r\nGET\r\n$16\r\n%b\r\n",
    b"*3\r\n$3\r\nSET\r\n$16\r\n%b\r\n$%d\r\n%b\r\n",
    b"$+",
    b" ",
)
MEMCACHED = Protocol(b"mg %b v\r\n", b"ms %b %d\r\n%b\r\n", b"VEH", b"R")


@functools.cache
def values() -> list[bytes]:
    """Generated JSON records. Each has one opening brace, and none of the protocols' marks."""
    rng = random.Random(1)
    words = ["".join(rng.choices("abcdefghiklmnoprstuw", k=rng.randint(3, 9))) for _ in range(500)]
    records = (
        {
            "id": rng.randbytes(16).hex(),
            "url": "https://shop.example/products/" + "/".join(rng.choices(words, k=3)),
            "price_cents": rng.randrange(100_000),
            "updated_at": 1_700_000_000 + rng.randrange(10**7),
            "is_available": rng.random() < 0.9,
            "related_ids": [rng.randrange(10**6) for _ in range(rng.randrange(10))],
            "keywords": rng.choices(words, k=rng.randint(10, 70)),
        }
        for _ in range(20_000)
    )
    return [json.dumps(it, separators=(",", ":")).encode() for it in records]


def encode(protocol: Protocol, command: str, number: int) -> bytes:
    key = b"key:%012d" % number
    if command == "GET":
        return protocol.get % key
    value = values()[number % len(values())]
    return protocol.set % (key, len(value), value)


def connect(ports: Sequence[int], stack: contextlib.ExitStack) -> list[socket.socket]:
    links = [stack.enter_context(socket.create_connection(("127.0.0.1", it), 60)) for it in ports]
    for link in links:
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return links


def pipeline(
    protocol: Protocol, links: list[socket.socket], command: str, keys: Iterable[int]
) -> Pipeline:
    """Routes requests over a client's connections: one to a proxy, or one to each shard."""
    routed: Pipeline = {}
    for key in keys:
        shard = bisect.bisect(FIRST_SLOTS, slot_of(f"key:{key:012}")) - 1 if len(links) > 1 else 0
        routed.setdefault(links[shard], []).append(encode(protocol, command, key))
    return routed


def send(protocol: Protocol, pipelines: list[Pipeline], rate: int = 1) -> tuple[list[float], int]:
    """Sends `rate` pipelines a second without waiting for replies.

    Returns the requests' sorted latencies in milliseconds, and the number of hits. A latency counts
    from the send, so it excludes the time by which the generator was late.
    """
    links = {link.fileno(): link for it in pipelines for link in it}
    sent: dict[int, collections.deque[float]] = {it: collections.deque() for it in links}
    total = sum(len(requests) for it in pipelines for requests in it.values())
    latencies: list[float] = []
    hits = position = 0
    # The connections on which a reply has arrived only in part.
    incomplete: set[int] = set()
    with select.epoll() as poll:
        for descriptor in links:
            poll.register(descriptor, select.EPOLLIN)
        began = time.perf_counter()
        while len(latencies) < total or incomplete:
            if position < len(pipelines) and time.perf_counter() >= began + position / rate:
                for link, requests in pipelines[position].items():
                    sent[link.fileno()].extend([time.perf_counter()] * len(requests))
                    link.sendall(b"".join(requests))
                position += 1
            timeout = 0 if position < len(pipelines) else 60
            if not (events := poll.poll(timeout)) and timeout:
                raise BenchError("a cache has stopped replying")
            for descriptor, _ in events:
                replies = links[descriptor].recv(1 << 16)
                now = time.perf_counter()
                if not replies or protocol.error_mark in replies:
                    raise BenchError(f"a cache replied {replies[-200:]!r}")
                for _ in range(sum(map(replies.count, protocol.reply_marks))):
                    latencies.append(1000 * (now - sent[descriptor].popleft()))
                hits += replies.count(b"{")
                if replies.endswith(b"\n"):
                    incomplete.discard(descriptor)
                else:
                    incomplete.add(descriptor)
    return sorted(latencies), hits
