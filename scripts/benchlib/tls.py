"""The cost of TLS: CPU time per request and per handshake, and memory per idle connection."""

import contextlib
import pathlib
import resource
import shlex
import shutil
import socket
import ssl
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from . import tables
from .client import BenchError, Client
from .load import CLIENTS
from .run import Rounds, Run, Section, cpu_ns, progress, rotated
from .server import LOAD_CORE, SERVER_CORE, Server, free_port, pinned

KEYS = 1000
# The label, value length, pipeline depth and number of requests.
CASES = [
    ("GET, no pipeline", 64, 1, 30_000),
    ("GET, pipelines of 16", 64, 16, 240_000),
    ("GET of 16 KB, no pipeline", 16_384, 1, 15_000),
]
KEY_TYPES = {"P-256": "ec -pkeyopt ec_paramgen_curve:P-256", "RSA 2048": "rsa:2048"}
HANDSHAKES = 300
# Redis 8.8 stops answering handshakes at about 1,000 TLS connections.
IDLE_CLIENTS = 800
IDLE = "resident bytes per idle connection"


@dataclass(frozen=True)
class Certificates:
    """A CA, and one certificate that servers and clients share."""

    ca: pathlib.Path
    certificate: pathlib.Path
    key: pathlib.Path

    def options(self, *names: str) -> list[str]:
        paths = (self.ca, self.certificate, self.key)
        return [it for name, path in zip(names, paths, strict=True) for it in (name, str(path))]


@contextlib.contextmanager
def certificates(key_type: str) -> Iterator[Certificates]:
    if not shutil.which("openssl"):
        raise BenchError("openssl is missing: apt-get install openssl")
    request = f"openssl req -x509 -noenc -days 2 -newkey {key_type}"
    leaf = "-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
    with tempfile.TemporaryDirectory(prefix="redpoll-bench-") as directory:
        for line in (
            "-subj /CN=ca -keyout ca.key -out ca.crt -addext keyUsage=keyCertSign",
            f"-subj /CN=node -keyout node.key -out node.crt -CA ca.crt -CAkey ca.key {leaf}",
        ):
            command = f"{request} {line}".split()
            subprocess.run(command, cwd=directory, check=True, capture_output=True)
        root = pathlib.Path(directory)
        yield Certificates(root / "ca.crt", root / "node.crt", root / "node.key")


@dataclass(frozen=True)
class TlsServer:
    """A server with a TLS port next to its plain one."""

    server: Server
    port: int
    files: Certificates

    def client_context(self) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self.files.ca)
        context.load_cert_chain(self.files.certificate, self.files.key)
        return context

    def connect(self, context: ssl.SSLContext) -> ssl.SSLSocket:
        """Performs a full handshake and one request."""
        plain = socket.create_connection(("127.0.0.1", self.port), timeout=60)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        link = context.wrap_socket(plain, server_hostname="127.0.0.1")
        link.sendall(b"PING\r\n")
        if link.recv(64) != b"+PONG\r\n":
            raise BenchError(f"{self.server.name} refused a TLS client")
        return link


@contextlib.contextmanager
def tls_servers(run: Run, key_type: str) -> Iterator[list[TlsServer]]:
    with certificates(key_type) as files, contextlib.ExitStack() as stack:
        options = files.options("--tls-ca-cert-file", "--tls-cert-file", "--tls-key-file")
        started = []
        for name in run.templates:
            port = free_port()
            line = shlex.join([*options, "--tls-port", str(port)])
            server = stack.enter_context(run.server(name, line, SERVER_CORE))
            started.append(TlsServer(server, port, files))
        yield started


def request_cost(target: TlsServer, length: int, pipeline: int, requests: int) -> float:
    """Nanoseconds of CPU time per GET, without those of the connections' handshakes."""
    options = ["--tls", *target.files.options("--cacert", "--cert", "--key")]
    options += ["-p", str(target.port), "-q", "-r", str(KEYS), "-c", str(CLIENTS)]

    def spend(count: int) -> int:
        load = ["-P", str(pipeline), "-n", str(count), "GET", f"{length}:__rand_int__"]
        command = pinned(LOAD_CORE, ["redis-benchmark", *options, *load])
        before = cpu_ns(target.server)
        done = subprocess.run(command, capture_output=True, text=True, timeout=300)
        if done.returncode:
            raise BenchError(f"redis-benchmark failed on {target.server.name}: {done.stderr}")
        return cpu_ns(target.server) - before

    few = 2 * CLIENTS * pipeline
    return (spend(few + requests) - spend(few)) / requests


def handshake_cost(target: TlsServer, count: int) -> float:
    """Microseconds of CPU time per connection."""
    context = target.client_context()
    before = cpu_ns(target.server)
    for _ in range(count):
        target.connect(context).close()
    return (cpu_ns(target.server) - before) / count / 1000


def idle_cost(target: TlsServer, count: int) -> float:
    """Resident bytes per connection, after a first batch has paid for everything shared."""
    context = target.client_context()
    with contextlib.ExitStack() as links:
        sizes = []
        for batch in (count // 10, count):
            for _ in range(batch):
                links.enter_context(target.connect(context))
            sizes.append(int(target.server.rss()))
    return (sizes[1] - sizes[0]) / count


def measure_requests(run: Run) -> dict[str, Rounds]:
    rows: dict[str, Rounds] = {}
    with tls_servers(run, KEY_TYPES["P-256"]) as targets:
        for target in targets:
            with Client(target.server) as client:
                for length in {case[1] for case in CASES}:
                    client.repeat(KEYS, f"call('SET', padded('{length}', i), text({length}))")
        for number in range(run.rounds):
            progress(f"tls: requests, round {number + 1}")
            for label, length, pipeline, requests in CASES:
                for target in rotated(targets, number):
                    cost = request_cost(target, length, pipeline, run.scaled(requests, 1600))
                    tables.record(rows, target.server.name, {label: cost})
    return rows


def measure(run: Run) -> Any:
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    handshakes: dict[str, Rounds] = {}
    memory: dict[str, Rounds] = {}
    idle_clients = run.scaled(IDLE_CLIENTS, 200)
    for label, key_type in KEY_TYPES.items():
        progress(f"tls: handshakes with {label}")
        with tls_servers(run, key_type) as targets:
            for target in targets if label == "P-256" else []:
                tables.record(memory, target.server.name, {IDLE: idle_cost(target, idle_clients)})
                target.server.wait_until_idle()
            for number in range(run.rounds):
                for target in rotated(targets, number):
                    cost = handshake_cost(target, run.scaled(HANDSHAKES, 20))
                    tables.record(handshakes, target.server.name, {label: cost})
    return {
        "requests": measure_requests(run),
        "handshakes": handshakes,
        "memory": memory,
        "idle_clients": idle_clients,
    }


def render(data: Any) -> list[str]:
    rates = {
        label: {name: [1e6 / it for it in costs] for name, costs in rounds.items()}
        for label, rounds in data["handshakes"].items()
    }
    return [
        *tables.comparison("nanoseconds per request", data["requests"]),
        *tables.comparison("handshakes per second of CPU time", rates, has_ratio=False),
        *tables.comparison("memory", data["memory"]),
        *tables.paragraph(f"""
            All connections use TLS 1.3 with client certificates. The server runs on one core and
            `redis-benchmark` on another, with {CLIENTS} connections and {KEYS:,} keys. A handshake
            is a full one, and includes accepting the connection, a PING and closing it; higher is
            better. Memory is measured once, with {data["idle_clients"]:,} connections that have
            each sent a PING."""),
    ]


SECTION = Section("tls", "TLS", measure, render)
