"""A RESP2 client that raises on error replies, and helpers that fill a server."""

import socket
from collections.abc import Iterable
from typing import Any

from .server import Server, request


class BenchError(Exception):
    """A measurement failed, or its result would be misleading."""


class Client:
    """One connection to a server under test."""

    def __init__(self, server: Server) -> None:
        self.name: str = server.name
        self.socket: socket.socket = server.connect()
        self.socket.settimeout(120)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.replies = self.socket.makefile("rb")

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.replies.close()
        self.socket.close()

    def read(self) -> Any:
        line = self.replies.readline()
        kind, rest = line[:1], line[1:-2]
        if kind == b"+":
            return rest
        if kind == b":":
            return int(rest)
        if kind in (b"$", b"*") and int(rest) < 0:
            return None
        if kind == b"$":
            return self.replies.read(int(rest) + 2)[:-2]
        if kind == b"*":
            return [self.read() for _ in range(int(rest))]
        raise BenchError(f"{self.name} replied {line!r}" if line else f"{self.name} disconnected")

    def call(self, *arguments: str | bytes | int) -> Any:
        self.socket.sendall(request([it if isinstance(it, bytes) else str(it) for it in arguments]))
        return self.read()

    def send_all(self, requests: list[bytes]) -> None:
        """Sends encoded requests in pipelines, and checks their replies."""
        for start in range(0, len(requests), 500):
            pipeline = requests[start : start + 500]
            self.socket.sendall(b"".join(pipeline))
            for _ in pipeline:
                self.read()

    def info(self, *sections: str) -> dict[str, str]:
        lines: Iterable[str] = self.call("INFO", *sections).decode().splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line)

    def error_count(self) -> int:
        return int(self.info("stats")["total_error_replies"])

    def repeat(self, count: int, body: str, step: int = 1000, keys: tuple[str, ...] = ()) -> None:
        """Runs the Lua statements `body` for each `i` below `count`, `step` of them per script."""
        script = LOOP.replace("BODY", body)
        for start in range(0, count, step):
            self.call("EVAL", script, len(keys), *keys, start, min(start + step, count) - 1)


# `scatter` maps consecutive integers evenly to [0, 1), and gives the same result on every server.
LOOP = """
local call = redis.call
local function scatter(n) return n * 0.6180339887498949 % 1 end
local filler = 'v'
local function text(length)
    while #filler < length do filler = filler..filler end
    return filler:sub(1, length)
end
local function padded(prefix, n) return string.format('%s:%012d', prefix, n) end
for i = tonumber(ARGV[1]), tonumber(ARGV[2]) do BODY end
"""
