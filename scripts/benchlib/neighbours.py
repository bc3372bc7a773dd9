"""A quiet client's latency during another client's slow pipelines, and during a connection storm."""

import contextlib
import pathlib
import resource
import selectors
import shlex
import signal
import socket
import ssl
import struct
import time
from typing import Any

from . import probe, tables, tls
from .client import BenchError, Client
from .run import OURS, Run, Section, cpu_ns, on_cores, progress, rotated
from .server import LOAD_CORE, SERVER_CORE, Server, free_port, request

PIPELINE = 1000
PIPELINE_SECONDS = 0.8
CLIENTS = 5000
STALL_SECONDS = 15
# The nanoseconds of one command.
PIPELINES = {"pipelines of 50 µs commands": 50_000, "pipelines of 1 ms commands": 1_000_000}
# Whether the clients use TLS.
STORMS = {"clients reconnect, plain": False, "clients reconnect, TLS": True}
SLOW_COMMAND = request(["LPOS", "list", "missing"])
QUIET_COMMAND = request(["GET", "quiet"])
PING = request(["PING"])


class StormFailed(BenchError):
    """The server did not answer all clients of a connection storm."""


def calibrate(server: Server, client: Client, nanos: int) -> None:
    """Sizes the list so that the slow command takes about `nanos` on this server."""
    length = 5000
    calls = 20_000_000 // nanos
    for _ in range(3):
        client.call("DEL", "list")
        client.send_all([request(["RPUSH", "list", *["element"] * 100])] * max(1, length // 100))
        before = cpu_ns(server)
        client.send_all([SLOW_COMMAND] * calls)
        length = length * nanos * calls // (cpu_ns(server) - before)


def measure_pipelines(run: Run, name: str, nanos: int) -> tuple[list[float], float]:
    """The quiet client's latencies, and the duration of one pipeline, in milliseconds."""
    with run.server(name, core=SERVER_CORE) as server, Client(server) as client:
        calibrate(server, client, nanos)
        with probe.open_loop(server, QUIET_COMMAND) as (start, latencies):
            start()
            began = time.monotonic()
            elapsed = 0.0
            pipelines = 0
            while elapsed < PIPELINE_SECONDS * run.scale:
                client.socket.sendall(SLOW_COMMAND * PIPELINE)
                for _ in range(PIPELINE):
                    client.read()
                pipelines += 1
                elapsed = time.monotonic() - began
    return latencies, 1000 * elapsed / pipelines


class Storm:
    """Clients that each connect and send one PING, without waiting for each other."""

    def __init__(self, port: int, has_tls: bool, stack: contextlib.ExitStack) -> None:
        self.port = port
        self.has_tls = has_tls
        self.stack = stack
        self.waiting = stack.enter_context(selectors.DefaultSelector())
        # Verification would make the clients slower than the server.
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.context.check_hostname = False
        self.context.verify_mode = ssl.CERT_NONE
        # Some builds of Python offer P-384 first, which takes the clients several times as long.
        self.context.set_ecdh_curve("X25519")

    def connect(self, count: int) -> None:
        for _ in range(count):
            link = socket.create_connection(("127.0.0.1", self.port), STALL_SECONDS)
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            # Closing with a reset leaves no ports in TIME_WAIT.
            link.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            link.setblocking(False)
            if self.has_tls:
                link = self.context.wrap_socket(link, do_handshake_on_connect=False)
            self.waiting.register(self.stack.enter_context(link), selectors.EVENT_READ, False)
            self.advance(link, False)

    def advance(self, link: Any, has_sent: bool) -> None:
        # With TLS, `send` continues the handshake.
        with contextlib.suppress(ssl.SSLWantReadError):
            if not has_sent:
                link.send(PING)
                self.waiting.modify(link, selectors.EVENT_READ, True)
            elif (reply := link.recv(256)) == b"+PONG\r\n":
                self.waiting.unregister(link)
            else:
                raise ConnectionError(f"the reply to PING was {reply!r}")

    def finish(self, later_clients: int) -> None:
        """Waits for all replies. A further client connects for each one that has its reply.

        Connecting any sooner could overflow the listen queue, and `connect` would then block all
        clients for a second.
        """
        waiting = self.waiting.get_map()
        waiting_max = len(waiting)
        while waiting:
            if not (events := self.waiting.select(STALL_SECONDS)):
                raise TimeoutError(f"{len(waiting)} clients got no reply")
            for key, _ in events:
                self.advance(key.fileobj, key.data)
                if later_clients and len(waiting) < waiting_max:
                    self.connect(1)
                    later_clients -= 1


def measure_storm(run: Run, name: str, clients: int, has_tls: bool) -> tuple[list[float], float]:
    """The quiet client's latencies, and the time until the last PONG, in milliseconds."""
    backlog = int(pathlib.Path("/proc/sys/net/core/somaxconn").read_text())
    queued = min(clients, backlog * 9 // 10)
    with contextlib.ExitStack() as stack:
        tls_port = free_port()
        options = ["--tcp-backlog", str(backlog), "--maxclients", str(clients + 100)]
        if has_tls:
            files = stack.enter_context(tls.certificates(tls.KEY_TYPES["P-256"]))
            options += files.options("--tls-ca-cert-file", "--tls-cert-file", "--tls-key-file")
            options += ["--tls-port", str(tls_port), "--tls-auth-clients", "no"]
        server = stack.enter_context(run.server(name, shlex.join(options), SERVER_CORE))
        stack.callback(server.process.kill)
        storm = Storm(tls_port if has_tls else server.port, has_tls, stack)
        with probe.open_loop(server, QUIET_COMMAND) as (start, latencies):
            # One process connects more slowly than a server accepts, so it needs a head start.
            server.process.send_signal(signal.SIGSTOP)
            storm.connect(queued)
            server.process.send_signal(signal.SIGCONT)
            start()
            began = time.monotonic()
            try:
                storm.finish(clients - queued)
            except OSError as error:
                raise StormFailed(f"{name} failed in a connection storm: {error}") from None
            elapsed = time.monotonic() - began
    return latencies, 1000 * elapsed


def measure_case(run: Run, case: str, data: Any) -> None:
    names = list(run.templates)
    for number in range(run.rounds):
        progress(f"neighbours: {case}, round {number + 1}")
        for name in rotated(names, number):
            try:
                if case in PIPELINES:
                    latencies, millis = measure_pipelines(run, name, PIPELINES[case])
                else:
                    latencies, millis = measure_storm(run, name, data["clients"], STORMS[case])
            except StormFailed as error:
                if name == OURS:
                    raise
                progress(str(error))
                names.remove(name)
                for figure in ("p99", "duration"):
                    data[figure][case].pop(name, None)
                continue
            tables.record(data["p99"], name, {case: probe.p99(latencies)})
            tables.record(data["duration"], name, {case: millis})


def measure(run: Run) -> Any:
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    data = {"clients": run.scaled(CLIENTS, 50), "p99": {}, "duration": {}}
    with on_cores({int(LOAD_CORE)}):
        for case in run.selected([*PIPELINES, *STORMS]):
            measure_case(run, case, data)
    return data


def render(data: Any) -> list[str]:
    return [
        *tables.comparison("the quiet client's p99, ms", data["p99"]),
        *tables.comparison("one pipeline or all reconnections, ms", data["duration"], False),
        *tables.paragraph(f"""
            A new server has one core. The quiet client sends {probe.OPEN_LOOP_RATE:,} GETs a second
            on a plain connection, without waiting for replies. Another client sends pipelines of
            {PIPELINE:,} LPOS, on a list whose length gives the command about the same duration on
            every server."""),
        *tables.paragraph(f"""
            In the other rows, {data["clients"]:,} clients connect and send a PING. So that they
            arrive at once, the server is paused while they fill its listen queue, whose size is the
            kernel's `somaxconn`. Latency counts from the end of the pause until the last PONG. TLS
            handshakes are full ones, with X25519, a P-256 server certificate and no client
            certificates; the clients' one core can limit their rate. A server has n/a if it dropped
            a client, or answered none for {STALL_SECONDS} seconds."""),
    ]


SECTION = Section("neighbours", "Noisy neighbours", measure, render)
