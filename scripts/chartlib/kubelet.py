"""A stand-in for the kubelets of all hosts."""

import signal
import time
import urllib.request
from dataclasses import dataclass
from functools import partial

from chartlib.container import Container, Engine
from chartlib.control_plane import ControlPlane
from chartlib.tools import Json, background, eventually, run

TICK = 0.1


@dataclass
class Probe:
    """An HTTP probe, with the kubelet's period and thresholds."""

    spec: Json
    ports: dict[str, int]
    passes: bool
    contrary_results: int = 0
    due_at: float = 0

    def update(self, ip: str) -> bool:
        """Probes if that is due, and returns whether the verdict has changed."""
        if time.monotonic() < self.due_at:
            return False
        self.due_at = time.monotonic() + self.spec["periodSeconds"]
        self.contrary_results = 0 if self.succeeds(ip) == self.passes else self.contrary_results + 1
        if self.contrary_results < self.spec["failureThreshold" if self.passes else "successThreshold"]:
            return False
        self.passes, self.contrary_results = not self.passes, 0
        return True

    def succeeds(self, ip: str) -> bool:
        url = f"http://{ip}:{self.ports[self.spec['httpGet']['port']]}{self.spec['httpGet']['path']}"
        try:
            urllib.request.urlopen(url, timeout=self.spec["timeoutSeconds"]).close()
        except OSError:
            return False
        return True


class Kubelet:
    """It restarts no container: one that exits or fails its liveness probe fails the check."""

    def __init__(self, api: ControlPlane, engine: Engine) -> None:
        self.api, self.engine = api, engine
        self.pods, self.slices = api.watch("pods"), api.watch("endpointslices")
        self.containers: dict[str, Container] = {}
        self.pods_to_lose: set[str] = set()
        # The output of each Job's last container.
        self.job_logs: dict[str, str] = {}
        background(self.follow)

    def endpoints(self, service: str) -> list[tuple[str, int]]:
        """The addresses to which a Service with one port leads."""
        return [(endpoint["addresses"][0], it["ports"][0]["port"]) for it, endpoint in self.ready_endpoints()
                if it["metadata"]["labels"]["kubernetes.io/service-name"] == service]

    def ready_endpoints(self) -> list[tuple[Json, Json]]:
        return [(it, endpoint) for it in self.slices.copy().values()
                for endpoint in it["endpoints"] or [] if endpoint["conditions"]["ready"]]

    def follow(self) -> None:
        seen: set[str] = set()
        while True:
            for uid, pod in self.pods.copy().items():
                if uid not in seen and "nodeName" in pod["spec"]:
                    seen.add(uid)
                    is_job = "job-name" in pod["metadata"]["labels"]
                    background(partial(self.run_job if is_job else self.run_pod, pod))
            time.sleep(TICK)

    def run_pod(self, pod: Json) -> None:
        name, uid, (spec,) = pod["metadata"]["name"], pod["metadata"]["uid"], pod["spec"]["containers"]
        self.containers[name] = container = self.engine.start(pod, self.api.get)
        ports = {it["name"]: it["containerPort"] for it in spec["ports"]}
        ready, alive = Probe(spec["readinessProbe"], ports, False), Probe(spec["livenessProbe"], ports, True)
        self.report(name, container.ip, False)
        while "deletionTimestamp" not in self.pods[uid]["metadata"]:
            if name in self.pods_to_lose:
                self.abandon(name)
                return
            assert container.process.poll() is None and not alive.update(container.ip), f"see {container.log}"
            if ready.update(container.ip):
                self.report(name, container.ip, ready.passes)
            time.sleep(TICK)
        if self.pods[uid]["metadata"]["deletionGracePeriodSeconds"] == 1:  # kubectl delete --now
            container.signal(signal.SIGKILL)
            container.process.wait()
        else:
            deadline = time.monotonic() + pod["spec"]["terminationGracePeriodSeconds"]
            run(*spec["lifecycle"]["preStop"]["exec"]["command"])
            container.signal(signal.SIGTERM)
            assert container.process.wait(deadline - time.monotonic()) == 0, f"see {container.log}"
        del self.containers[name]
        self.api.request("DELETE", "pods", f"/{name}", {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}})

    def abandon(self, name: str) -> None:
        """Kills a lost host's pod. Its object stays, because no kubelet confirms a deletion."""
        container = self.containers[name]
        container.signal(signal.SIGKILL)
        container.process.wait()
        self.report(name, container.ip, False)
        del self.containers[name]

    def placement(self) -> dict[str, str]:
        """The host of each running pod."""
        pods = (it for it in self.pods.copy().values() if it["metadata"]["name"] in self.containers)
        return {it["metadata"]["name"]: it["spec"]["nodeName"] for it in pods}

    def lose_pods(self, names: list[str]) -> None:
        self.pods_to_lose = set(names)
        eventually("the pods stop", lambda: not self.containers.keys() & names)
        self.pods_to_lose = set()

    def run_job(self, pod: Json) -> None:
        """Runs the containers of a Job's pod in order, until one fails."""
        name, job = pod["metadata"]["name"], pod["metadata"]["labels"]["job-name"]
        phase = "Succeeded"
        for spec in pod["spec"].get("initContainers", []) + pod["spec"]["containers"]:
            container = self.engine.start(pod, self.api.get, spec)
            code = container.process.wait()
            self.job_logs[job] = container.log.read_text()
            if code != 0:
                phase = "Failed"
                break
        self.api.request("PATCH", "pods", f"/{name}/status", {"status": {"phase": phase}})

    def report(self, name: str, ip: str, is_ready: bool) -> None:
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        status = {"phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}], "conditions": [condition]}
        self.api.request("PATCH", "pods", f"/{name}/status", {"status": status})
