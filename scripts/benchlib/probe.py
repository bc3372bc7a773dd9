"""Latency of GET requests that a separate process sends at a fixed rate."""

import contextlib
import multiprocessing
import random
import time
from collections.abc import Iterator
from multiprocessing.connection import Connection
from typing import Any

from .client import BenchError, Client
from .latency import be_urgent
from .server import Server

RATE = 5000


def send_requests(server: Server, keys: int, is_done: Any, results: Connection) -> None:
    be_urgent()
    latencies: list[float] = []
    with Client(server) as client:
        results.send("connected")
        due = time.perf_counter()
        while not is_done.value or not latencies:
            # A request that is late because of the previous reply counts from when it was due.
            if (early := due - time.perf_counter()) > 0:
                time.sleep(early)
                due = time.perf_counter()
            client.call("GET", f"key:{random.randrange(keys):012}")
            latencies.append((time.perf_counter() - due) * 1000)
            due += 1 / RATE
    results.send(sorted(latencies))


@contextlib.contextmanager
def probing(server: Server, keys: int) -> Iterator[list[float]]:
    """Yields a list that holds the sorted latencies in milliseconds once the block has ended."""
    context = multiprocessing.get_context("fork")
    is_done = context.RawValue("b", 0)
    receiver, sender = context.Pipe(duplex=False)
    process = context.Process(target=send_requests, args=(server, keys, is_done, sender))
    process.start()
    sender.close()
    latencies: list[float] = []
    try:
        receiver.recv()
        yield latencies
        is_done.value = 1
        latencies += receiver.recv()
    except EOFError:
        raise BenchError(f"the latency probe of {server.name} failed") from None
    finally:
        process.kill()
        process.join()


def p999(latencies: list[float]) -> float:
    return latencies[len(latencies) * 999 // 1000]
