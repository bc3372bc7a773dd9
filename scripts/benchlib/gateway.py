"""The cost of the gateway, next to a node's own port and to two proxies."""

import contextlib
import resource
import shlex
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from . import tables
from .client import BenchError, Client
from .load import CLIENTS
from .run import OURS, Rounds, Run, Section, cpu_ns, progress, rotated
from .server import LOAD_CORE, SERVER_CORE, Server, free_port, pinned, request

KEYS = 100_000
VALUE = "v" * 64
# The number of requests by pipeline depth.
REQUESTS = {1: 30_000, 16: 320_000}
IDLE_CLIENTS = 10_000
OWN, LOCAL, FORWARDED = "own port", "gateway, own slot", "gateway, forwarded"
NODE = "--cluster-enabled yes --cluster-secret secret-of-the-gateway-benchmark --maxclients 11000"
# The command and the configuration file of each proxy.
PROXIES = {
    "twemproxy": (
        "nutcracker -a 127.0.0.1 -s SPARE -c",
        "pool:\n  listen: 127.0.0.1:{port}\n  redis: true\n  distribution: modula\n"
        "  servers:\n  - 127.0.0.1:OWNER:1",
    ),
    "HAProxy": (
        "haproxy -db -f",
        "listen pool\n mode tcp\n bind 127.0.0.1:{port}\n server owner 127.0.0.1:OWNER",
    ),
}


@dataclass(frozen=True)
class Path:
    """A way to reach the keys: the process that is measured, and its port."""

    name: str
    server: Server
    port: int


def proxy(name: str, *owners: Server) -> Server:
    command, config = PROXIES[name]
    program = command.split()[0]
    if not shutil.which(program):
        raise BenchError(f"{program} is not on the PATH: apt-get install {program}")
    # The last line is repeated for each server.
    *lines, last = config.splitlines()
    config = "\n".join([*lines, *(last.replace("OWNER", str(it.port)) for it in owners)])
    script = f"echo '{config}' > {{dir}}/conf; exec {command} {{dir}}/conf"
    script = script.replace("SPARE", str(free_port()))
    return Server(name, shlex.join(["sh", "-c", script]))


def wait_until_up(node: Server) -> None:
    deadline = time.monotonic() + 60
    with Client(node) as client:
        while b"cluster_state:ok" not in client.call("CLUSTER", "INFO"):
            if time.monotonic() > deadline:
                raise BenchError("the cluster did not come up")
            time.sleep(0.1)


@contextlib.contextmanager
def all_paths(run: Run) -> Iterator[list[Path]]:
    with contextlib.ExitStack() as stack:

        def node(name: str, core: str) -> Path:
            port = free_port()
            options = f"{NODE} --bind 127.0.0.1 --gateway-port {port}"
            return Path(name, stack.enter_context(run.server(OURS, options, core)), port)

        local, forwarder = node(LOCAL, SERVER_CORE), node(FORWARDED, SERVER_CORE)
        owner = node("owner", LOAD_CORE).server
        for primary in (local.server, owner):
            primary.call("CLUSTER", "ADDSLOTSRANGE", "0", "16383")
            wait_until_up(primary)
            primary.load([request(["SET", f"key:{it:012}", VALUE]) for it in range(KEYS)])
        forwarder.server.call("CLUSTER", "MEET", "127.0.0.1", str(owner.port))
        wait_until_up(forwarder.server)
        paths = [Path(OWN, local.server, local.server.port), local, forwarder]
        for name in PROXIES:
            server = proxy(name, owner)
            stack.callback(server.stop)
            paths.append(Path(name, server, server.port))
        yield paths


def drive(path: Path, command: str, clients: int, pipeline: int, count: int) -> tuple[int, float]:
    """Returns the CPU time in nanoseconds, and the requests per second."""
    line = f"redis-benchmark --csv -p {path.port} -r {KEYS} -d {len(VALUE)} -t {command}"
    line += f" -c {clients} -P {pipeline} -n {count}"
    before = cpu_ns(path.server)
    done = subprocess.run(pinned(LOAD_CORE, line.split()), capture_output=True, timeout=300)
    if done.returncode:
        raise BenchError(f"redis-benchmark failed on {path.name}: {done.stderr!r}")
    return cpu_ns(path.server) - before, float(done.stdout.splitlines()[-1].split(b'"')[3])


def request_cost(path: Path, command: str, pipeline: int, count: int) -> float:
    """Nanoseconds of CPU time per request, without those of opening the connections."""
    few = 2 * CLIENTS * pipeline
    whole, opening = (drive(path, command, CLIENTS, pipeline, it)[0] for it in (few + count, few))
    return (whole - opening) / count


def idle_cost(path: Path, count: int, links: contextlib.ExitStack) -> float:
    """Resident bytes per connection that has sent one GET."""
    before = int(path.server.rss())
    for _ in range(count):
        link = links.enter_context(socket.create_connection(("127.0.0.1", path.port), timeout=60))
        link.sendall(request(["GET", "missing"]))
        if (reply := link.recv(256)) != b"$-1\r\n":
            raise BenchError(f"{path.name} replied {reply!r}")
    return (int(path.server.rss()) - before) / count


def measure(run: Run) -> Any:
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    idle_clients = min(run.scaled(IDLE_CLIENTS, 200), most_files // 2 - 500)
    cpu: dict[str, Rounds] = {}
    other: dict[str, Rounds] = {}
    with all_paths(run) as paths:
        for number in range(run.rounds):
            progress(f"gateway: round {number + 1}")
            for command, pipeline in [(name, it) for it in REQUESTS for name in ("GET", "SET")]:
                for path in rotated(paths, number):
                    cost = request_cost(path, command, pipeline, run.scaled(REQUESTS[pipeline]))
                    tables.record(cpu, path.name, {f"{command}, pipeline {pipeline}": cost})
            for path in rotated(paths, number):
                rate = drive(path, "GET", 1, 1, run.scaled(3000, 1000))[1]
                tables.record(other, path.name, {"round trip of one client, µs": 1e6 / rate})
        # The own port is left out: its connections would leave memory for the gateway's to reuse.
        for path in paths[1:]:
            with contextlib.ExitStack() as links:
                cost = idle_cost(path, idle_clients, links)
            tables.record(other, path.name, {"resident bytes per idle client": cost})
    return {"cpu": cpu, "other": other, "idle_clients": idle_clients}


def render(data: Any) -> list[str]:
    pairs = {"own slot / own port": (LOCAL, OWN), "forwarded / own port": (FORWARDED, OWN)}
    pairs |= {f"forwarded / {it}": (FORWARDED, it) for it in PROXIES}
    ratios = [f"| ratio | {' | '.join(pairs)} |", "|---" + "|--:" * len(pairs) + "|"]
    for label, rounds in data["cpu"].items():
        cells = (tables.ratio_text(rounds[name], rounds[other]) for name, other in pairs.values())
        ratios.append(f"| {label} | {' | '.join(cells)} |")
    return [
        *tables.comparison("nanoseconds per request", data["cpu"], has_ratio=False),
        *ratios,
        "",
        *tables.comparison("latency and memory", data["other"], has_ratio=False),
        *tables.paragraph(f"""
            The measured process runs on one core. `redis-benchmark` runs on another, with
            {CLIENTS} connections and {KEYS:,} keys, and so does the one node to which requests are
            forwarded. HAProxy is in TCP mode. Memory is measured once, with
            {data["idle_clients"]:,} connections that have each sent a GET."""),
    ]


SECTION = Section("gateway", "The gateway", measure, render, is_optional=True)
