"""The trial of compose.yaml: the manual's commands, a failover, and a restart from the volumes."""

import re
from functools import partial
from pathlib import Path

from chartlib.tools import eventually, run

from containerlib.clients import Endpoint

GATEWAY = Endpoint("127.0.0.1", 37001)
# These keys are in three different shards.
KEYS = ["a", "b", "c"]


def check(image: str) -> None:
    # The check has its own project and image, so that it cannot remove a user's volumes or tag.
    file = Path("context/compose.yaml")
    text = re.sub(r"(?m)\b(name|image): redpoll$", rf"\1: {image}", file.read_text())
    # Frequent health checks of six nodes would take most of an emulated processor.
    file.write_text(re.sub(r"\binterval: \w+", "interval: 30s", text))
    compose = partial(run, "docker", "compose", "--project-name", image, "--file", file)

    def start() -> None:
        compose("up", "--no-build", "--detach")
        compose("run", "-T", "--rm", "--no-deps", "create")

    def expect_data() -> None:
        values = GATEWAY.call("MGET", *KEYS)
        assert values == [b"hello"] * len(KEYS), values

    def is_primary(number: int) -> bool:
        return Endpoint(GATEWAY.ip, 7000 + number).info("replication")["role"] == "master"

    try:
        start()
        for key in KEYS:
            GATEWAY.call("SET", key, "hello")
        compose("exec", "-T", "node1", "redpoll", "cluster", "check", "node1:7001")
        for endpoint, ports in (GATEWAY, [GATEWAY.port]), (Endpoint(GATEWAY.ip, 7001), range(7001, 7007)):
            for _, _, (ip, port, *_), *_ in endpoint.call("CLUSTER", "SLOTS"):
                assert ip.decode() == GATEWAY.ip and int(port) in ports, f"{ip}:{port} is not published"
        print("== compose: the cluster is up")

        primary = next(filter(is_primary, range(2, 7)))
        compose("stop", f"node{primary}")
        expect_data()
        compose("start", f"node{primary}")
        eventually("the stopped primary returns as a replica", lambda: not is_primary(primary))
        print("== compose: a primary has failed over")

        compose("down")
        start()
        expect_data()
    except Exception:
        print(compose("logs", "--tail", "8"))
        raise
    finally:
        compose("down", "--volumes", "--timeout", "0")
