"""Containers with a memory limit, and the cluster of two full caches that the trials share."""

import base64
import random
import secrets
import subprocess
from dataclasses import dataclass
from pathlib import Path

from chartlib.client import GATEWAY_PORT, NODE_PORT
from chartlib.tools import eventually, run

from containerlib.clients import Connection, Endpoint, Outcome

LIMIT = "256m"
# Emulated clients and nodes are slow, so the memory account's deadlines are longer there.
DEADLINE_SCALE = 10 if Path("/shared/emulated").exists() else 1
# Only keys with a TTL are evicted, so the keys that the trials read stay, and all replies are known.
SETTINGS = f"""
    --worker-threads 2 --maxmemory 75% --maxmemory-policy volatile-adaptive --gateway-port {GATEWAY_PORT}
    --cluster-enabled yes --cluster-node-timeout 60000 --cluster-replica-no-failover yes
    --repl-diskless-sync-delay 0 --repl-diskless-load flushdb --auto-aof-rewrite-percentage 0
""".split()
TTL_SECONDS = 86400
# Hash tags in the lower and the upper half of the slots.
OWNER = "{b}"
GATEWAY = "{a}"

LARGE = base64.b64encode(random.Random(0).randbytes(750_000))
MEDIUM = LARGE[:16_000]
SMALL = LARGE[:100]
ELEMENTS = [LARGE[:4000]] * 250
FILL = f"for i = 1, 250 do redis.call('SET', KEYS[1]..i, ARGV[1], 'EX', {TTL_SECONDS}) end"


def new_key(tag: str = OWNER) -> str:
    return f"{tag}{secrets.token_hex(6)}:"


@dataclass(frozen=True)
class Usage:
    """The bytes of a cgroup that the kernel cannot reclaim."""

    anon: int = 0
    sock: int = 0
    kernel: int = 0

    def total(self) -> int:
        return self.anon + self.sock + self.kernel

    def __str__(self) -> str:
        parts = ", ".join(f"{name} {size / 2**20:.1f}" for name, size in vars(self).items())
        return f"{self.total() / 2**20:.1f} MiB ({parts})"


class Node:
    def __init__(self, name: str, image: str, secret: str) -> None:
        self.name = name
        self.container = run(
            "docker", "run", "--detach", "--label", image, "--ulimit", "nofile=20000",
            "--memory", LIMIT, "--memory-swap", LIMIT, "--env", f"REDPOLL_DEADLINE_SCALE={DEADLINE_SCALE}",
            image, *SETTINGS, "--save", "", "--cluster-secret", secret,
        ).strip()
        pid, self.ip = self.inspect("{{.State.Pid}} {{.NetworkSettings.Networks.bridge.IPAddress}}").split()
        cgroup = Path(f"/proc/{pid}/cgroup").read_text().rpartition("0::")[2].strip()
        self.statistics = Path(f"/sys/fs/cgroup{cgroup}/memory.stat")
        self.port = Endpoint(self.ip, NODE_PORT)
        eventually(f"the {name} answers", lambda: self.port.call("PING"))
        self.id: bytes = self.port.call("CLUSTER", "MYID")

    def inspect(self, template: str) -> str:
        return run("docker", "inspect", "--format", template, self.container).strip()

    def usage(self) -> Usage:
        """Raises OSError once the container has ended."""
        words = self.statistics.read_bytes().split()
        sizes = dict(zip(words[::2], words[1::2], strict=True))
        kernel = int(sizes[b"kernel"]) - int(sizes[b"slab_reclaimable"])
        return Usage(int(sizes[b"anon"]), int(sizes[b"sock"]), kernel)

    def wait_for_exit(self) -> str:
        run("docker", "wait", self.container)
        return self.inspect("exit status {{.State.ExitCode}}, OOMKilled={{.State.OOMKilled}}")

    def log_lines(self) -> list[str]:
        command = ["docker", "logs", self.container]
        return subprocess.check_output(command, stderr=subprocess.STDOUT, text=True).splitlines()

    def fill(self, tag: str) -> None:
        """Writes until the node evicts, and resets its counters. A script spares the network."""
        before = self.port.info("stats")["evicted_keys"]

        def evicts() -> bool:
            self.port.call("EVAL", FILL, 1, new_key(tag), MEDIUM)
            return self.port.info("stats")["evicted_keys"] != before

        eventually(f"the {self.name} is full", lambda: not self.statistics.exists() or evicts(), pause=0)
        self.port.call("CONFIG", "RESETSTAT")

    def remove(self) -> None:
        run("docker", "rm", "--force", "--volumes", self.container)


def remove_nodes(image: str) -> None:
    if containers := run("docker", "ps", "--all", "--quiet", "--filter", f"label={image}").split():
        run("docker", "rm", "--force", "--volumes", *containers)


class Cluster:
    """Two primaries. The owner has the trials' keys, and with slot 0 also a gateway's subscriptions."""

    def __init__(self, image: str) -> None:
        self.image = image
        self.secret = secrets.token_hex(20)
        self.owner = Node("owner", image, self.secret)
        self.owner.port.call("CLUSTER", "ADDSLOTSRANGE", 0, 8191)
        self.gateway = self.add_node("gateway")
        self.gateway.port.call("CLUSTER", "ADDSLOTSRANGE", 8192, 16383)
        self.primaries = {OWNER: self.owner, GATEWAY: self.gateway}
        eventually("the cluster is up", self.is_up)
        for tag, node in self.primaries.items():
            node.port.call("MSET", f"{tag}small", SMALL, f"{tag}medium", MEDIUM, f"{tag}large", LARGE)
        with Connection(self.owner.port) as connection:
            connection.call("RPUSH", f"{OWNER}list", *ELEMENTS)
            fields = [it for number, value in enumerate(ELEMENTS) for it in (b"%d" % number, value)]
            connection.call("HSET", f"{OWNER}hash", *fields)

    def is_up(self) -> bool:
        return all(b"cluster_state:ok" in it.port.call("CLUSTER", "INFO") for it in self.primaries.values())

    def add_node(self, name: str) -> Node:
        node = Node(name, self.image, self.secret)
        node.port.call("CLUSTER", "MEET", self.owner.ip, NODE_PORT)
        return node

    def endpoint(self, route: str, outcome: Outcome) -> Endpoint:
        if route == "gateway":
            return Endpoint(self.gateway.ip, GATEWAY_PORT, outcome)
        return Endpoint(self.owner.ip, NODE_PORT, outcome)
