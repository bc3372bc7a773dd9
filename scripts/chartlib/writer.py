"""A paced writer on a Service, which remembers the acknowledged writes."""

import itertools
import random
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, field

from chartlib.client import Connection, Login
from chartlib.tools import Failed, background

PAUSE = 0.05


@dataclass
class Tally:
    """What the writer has seen during one step."""

    error_replies: list[str] = field(default_factory=list)
    broken_connections: int = 0
    longest_gap: float = 0
    found_no_endpoint: bool = False


class Writer:
    """It picks a ready endpoint for each connection, as kube-proxy would."""

    def __init__(self, login: Login, endpoints: Callable[[], list[tuple[str, int]]]) -> None:
        self.login, self.endpoints = login, endpoints
        # The time of each key's acknowledgement. A key is its own value.
        self.acknowledged: dict[str, float] = {}
        self.latest_at = time.monotonic()
        self.tally = Tally()
        self.is_stopped = False
        background(self.write)
        background(self.watch_endpoints)

    def watch_endpoints(self) -> None:
        """Has its own thread, because a write waits throughout a failover."""
        while not self.is_stopped:
            self.tally.found_no_endpoint |= not self.endpoints()
            time.sleep(PAUSE)

    def connect(self) -> Connection:
        if not (endpoints := self.endpoints()):
            raise ConnectionRefusedError("the Service has no endpoint")
        return self.login.connect(*random.choice(endpoints))

    def write(self) -> None:
        connection = None
        for key in map(str, itertools.takewhile(lambda _: not self.is_stopped, itertools.count())):
            time.sleep(PAUSE)
            try:
                connection = connection or self.connect()
                assert connection.call("SET", key, key) == "OK"
            except Failed as error:
                self.tally.error_replies.append(str(error))
            except OSError:
                self.tally.broken_connections += connection is not None
                connection = None
            else:
                now = time.monotonic()
                self.tally.longest_gap = max(self.tally.longest_gap, now - self.latest_at)
                self.acknowledged[key] = self.latest_at = now

    def take_lost(self) -> list[str]:
        """Reads all acknowledged writes, and returns and forgets those that are missing."""
        keys, lost = list(self.acknowledged), []
        with closing(self.connect()) as connection:
            for start in range(0, len(keys), 500):
                batch = keys[start:start + 500]
                lost += [key for key, value in zip(batch, connection.call("MGET", *batch), strict=True) if key != value]
        for key in lost:
            del self.acknowledged[key]
        return lost
