"""The check in the guest: it follows the manual for the preset `durable`, under a real kubelet."""

import re
import signal
import subprocess
import sys
from pathlib import Path

from chartlib.control_plane import ControlPlane
from chartlib.manual import block, follow
from chartlib.tools import CHART, run

from kuberneteslib import host
from kuberneteslib.release import Release

KILLED = 128 + signal.SIGKILL
DIAGNOSIS = """
    tail -n 15 /run/containerd.log ~/control-plane/*.log
    kubectl get pods,pvc,events --output wide
    kubectl logs --selector app.kubernetes.io/instance=redpoll --prefix --tail 30
"""


def install(api: ControlPlane) -> Release:
    """Runs the manual's first commands. The guest has no registry, so it replaces the first line."""
    build, commands = block("kubernetes.md", "Install", "console").split("\n", 1)
    (image,) = re.findall(r"docker push (\S+)", build)
    print(f"== building {image}")
    run("env", "DOCKER_BUILDKIT=1", "docker", "build", "--build-arg", "PREBUILT=prebuilt", "--tag", image, "context")
    host.import_image(image)
    print("== installing the chart")
    assert run("bash", "-e", "-c", commands).endswith("OK\n")
    *info, password = follow("kubernetes.md", "Install", 2).splitlines()
    print(*info, sep="\n")
    return Release(api, password)


def execute(*command: str) -> str:
    return run("kubectl", "exec", "redpoll-0", "--", *command)


def expect_maxmemory(release: Release, mebibytes: int) -> None:
    """The nodes derive it from the limit that the kubelet has given their cgroups."""
    sizes = [it["maxmemory"] for it in release.infos().values()]
    assert sizes == [str(mebibytes << 20)] * 3, sizes


def durable(release: Release) -> None:
    with release.step("use the Service and kubectl", exit_codes=[]):
        url = f"redis://default:{release.login.password}@redpoll:6379"
        assert execute("redis-cli", "-u", url, "GET", "greeting") == "hello\n"
        execute("redpoll", "cluster", "check", "localhost:6379")
        assert "ready to accept connections" in run("kubectl", "logs", "redpoll-0").lower()
        expect_maxmemory(release, 768)
    with release.step("kill the primary's container", exit_codes=[KILLED]):
        host.kill_container(release.container(release.primary())["containerID"])
    with release.step("update the pods in turn", exit_codes=[0, 0, 0]):
        run("helm", "upgrade", "redpoll", CHART, "--reuse-values", "--set", "resources.limits.memory=1536Mi")
        run("kubectl", "rollout", "status", "statefulset/redpoll", "--timeout=10m")
    expect_maxmemory(release, 1152)
    with release.step("replace the primary's volume", exit_codes=[0]):
        follow("kubernetes-maintenance.md", "Replacing a volume", pod=release.primary())


def main() -> None:
    if Path.cwd() != Path("/shared"):
        sys.exit("This check reconfigures its machine, so it runs only in the guest of scripts/check-kubernetes.")
    try:
        print("== starting Kubernetes")
        api = host.start_host()
        host.add_volumes(4)
        durable(install(api))
    except Exception:
        subprocess.run(["bash", "-c", DIAGNOSIS], check=False)
        raise
    print("the chart passed under a real kubelet")


if __name__ == "__main__":
    main()
