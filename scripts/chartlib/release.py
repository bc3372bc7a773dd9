"""An installed release under a writer, and the checks that follow each change to it."""

import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from chartlib.client import Login
from chartlib.container import STAND_IN_VALUES, decode
from chartlib.kubelet import Kubelet
from chartlib.tools import CHART, Failed, eventually, run
from chartlib.writer import Tally, Writer


class Release:
    def __init__(self, kubelet: Kubelet, name: str, values: str, shape: tuple[int, int],
                 certificates: Path | None = None, chart: str = CHART) -> None:
        self.kubelet = kubelet
        # The manual's commands need the name "redpoll".
        self.name = f"redpoll-{name}" if name else "redpoll"
        self.shards, self.replicas = shape
        # The command that upgrades the release, without its last argument.
        self.upgrade = ["helm", "upgrade", self.name, CHART, "--reuse-values", "--set"]
        run("helm", "install", self.name, chart, "--set", f"{STAND_IN_VALUES},{values}")
        self.login = Login(decode(kubelet.api.get("secrets", self.name))["password"], certificates)
        self.writer = Writer(self.login, lambda: kubelet.endpoints(self.name))
        with self.step("install", is_outage=True):
            pass
        first_write = min(self.writer.acknowledged.values()) - self.last_start()
        print(f"  from the last start to the first write: {first_write:.1f} s")

    def last_start(self) -> float:
        return max(it.started_at for it in self.kubelet.containers.copy().values())

    def infos(self) -> dict[str, dict[str, str]]:
        containers = self.kubelet.containers.copy().items()
        return {name: self.login.info(it.ip, "server", "replication", "autopilot") for name, it in containers}

    def slot_owners(self) -> list[list[str]]:
        """The pods of each shard with slots, its primary first. The coordinator's shard is the first."""
        names = {it.ip: name for name, it in self.kubelet.containers.copy().items()}
        if not names:
            return []
        ranges = sorted(self.login.call(next(iter(names)), "CLUSTER", "SLOTS"), key=lambda it: int(it[0]))
        return list({it[2][2]: [names.get(node[0], "") for node in it[2:]] for it in ranges}.values())

    def is_redundant(self) -> bool:
        """Whether every shard has all its replicas in sync, and on its member list if it has one."""
        shards, infos = self.slot_owners(), self.infos()

        def is_complete(pods: list[str]) -> bool:
            primary, *replicas = (infos.get(it, {}) for it in pods)
            synced = [it for it in replicas if it.get("master_link_status") == "up" and it.get("shard_whole") != "0"]
            if not primary or len(synced) < self.replicas:
                return False
            running = self.kubelet.containers.copy()
            ids = (self.login.call(running[it].ip, "CLUSTER", "MYID") for it in pods if it in running)
            return not primary.get("shard_members") or all(it in primary["shard_members"] for it in ids)

        return len(shards) == self.shards and all(map(is_complete, shards))

    def is_rolled_out(self) -> bool:
        it = self.kubelet.api.get("statefulsets", self.name)
        counts = {it["status"].get(name) for name in ("replicas", "readyReplicas", "updatedReplicas")}
        counts |= {it["spec"]["replicas"], len(self.kubelet.endpoints(self.name))}
        return it["status"].get("observedGeneration") == it["metadata"]["generation"] and len(counts) == 1

    def is_ok(self) -> bool:
        return all(it["autopilot_state"] == "ok" for it in self.infos().values()) and self.is_redundant()

    @contextmanager
    def step(self, title: str, is_crash: bool = False, is_outage: bool = False,
             may_lose: bool = False) -> Iterator[None]:
        """Waits for the desired shape after the body, and checks what the writer has seen."""
        print(f"{self.name}: {title}")
        self.writer.tally = tally = Tally()
        started_at = time.monotonic()
        try:
            yield
            eventually("the rollout ends", self.is_rolled_out, 60 + 30 * len(self.kubelet.pods), pause=1)
            eventually("the autopilot reports ok", self.is_ok, pause=1)
            settled_at = time.monotonic()
            eventually("a write succeeds", lambda: self.writer.latest_at > settled_at)
        except AssertionError:
            self.describe()
            raise
        lost = self.writer.take_lost()
        print(f"  {settled_at - started_at:.0f} s; writes kept: {len(self.writer.acknowledged)}, lost: {len(lost)}; "
              f"error replies: {len(tally.error_replies)}; broken connections: {tally.broken_connections}; "
              f"longest gap: {tally.longest_gap:.1f} s")
        assert may_lose or not lost, f"acknowledged writes are lost: {lost[:10]}"
        assert is_outage or not tally.found_no_endpoint, "the Service had no endpoint"
        assert is_outage or is_crash or not tally.error_replies, tally.error_replies[:10]

    def describe(self) -> None:
        for name, it in sorted(self.kubelet.containers.copy().items()):
            print(f"{name} at {it.ip}: {it.log}")
            with suppress(OSError, Failed):
                print(" ", *self.login.info(it.ip, "autopilot").values())
        print(run("kubectl", "get", "endpointslices,statefulsets"), self.kubelet.endpoints(self.name))

    def uninstall(self, deletes_volumes: bool = True) -> None:
        self.writer.is_stopped = True
        run("helm", "uninstall", self.name)
        eventually("the pods are gone", lambda: not self.kubelet.pods)
        if deletes_volumes:
            run("kubectl", "delete", "pvc", "--all")
