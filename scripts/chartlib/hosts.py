"""The hosts that the scheduler sees, and a stand-in for a provisioner of local volumes."""

import time
from collections.abc import Iterator
from contextlib import contextmanager

from chartlib.container import Engine
from chartlib.control_plane import ControlPlane, create
from chartlib.tools import Json, background, run

HOSTS = ["host-a", "host-b", "host-c"]
HOST_LABEL = "kubernetes.io/hostname"
ZONE_LABEL = "topology.kubernetes.io/zone"
STORAGE_CLASS = "local"
DEFAULT_CLASS = "storageclass.kubernetes.io/is-default-class"
CAPACITY = {"cpu": "4", "memory": "16Gi", "pods": "110"}
QUARTER = {"cpu": "1", "memory": "4Gi"}


def add_hosts() -> None:
    """Registers the hosts, and one that is tainted like the control plane's host under kubeadm."""
    taint = {"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}
    taints: dict[str, list[Json]] = {host: [] for host in HOSTS} | {"control-plane": [taint]}
    for host, its_taints in taints.items():
        create("Node", host, metadata={"labels": {HOST_LABEL: host}}, spec={"taints": its_taints},
               status={"capacity": CAPACITY})


@contextmanager
def in_zones(*zones: str) -> Iterator[None]:
    """Labels the hosts, in the order of HOSTS."""
    for host, zone in zip(HOSTS, zones):
        run("kubectl", "label", "node", host, f"{ZONE_LABEL}={zone}")
    yield
    run("kubectl", "label", "node", *HOSTS, f"{ZONE_LABEL}-")


@contextmanager
def unequal_load() -> Iterator[None]:
    """Requests a quarter of each host but the first, with pods that no kubelet starts."""
    container = {"name": "load", "image": "none", "resources": {"requests": QUARTER}}
    for host in HOSTS[1:]:
        create("Pod", f"load-{host}", metadata={"namespace": "kube-system"},
               spec={"nodeName": host, "containers": [container]})
    yield
    run("kubectl", "delete", "pods", "--namespace=kube-system", "--all", "--force")


def provision_volumes(api: ControlPlane, engine: Engine) -> None:
    """Creates the default StorageClass, whose volumes stay on the host that the scheduler chose."""
    create("StorageClass", STORAGE_CLASS, "storage.k8s.io/v1",
           metadata={"annotations": {DEFAULT_CLASS: "true"}}, provisioner="check.example/local",
           volumeBindingMode="WaitForFirstConsumer", allowVolumeExpansion=True)
    claims = api.watch("persistentvolumeclaims")

    def follow() -> None:
        provisioned: set[str] = set()
        while True:
            for uid, claim in claims.copy().items():
                annotations = claim["metadata"].get("annotations", {})
                host = annotations.get("volume.kubernetes.io/selected-node")
                if host and uid not in provisioned:
                    provisioned.add(uid)
                    create("PersistentVolume", f"pvc-{uid}", spec=local_volume(claim, host, engine))
            time.sleep(0.1)

    background(follow)


def local_volume(claim: Json, host: str, engine: Engine) -> Json:
    on_host = {"matchExpressions": [{"key": HOST_LABEL, "operator": "In", "values": [host]}]}
    return {
        "claimRef": {name: claim["metadata"][name] for name in ("namespace", "name", "uid")},
        "storageClassName": STORAGE_CLASS,
        "accessModes": claim["spec"]["accessModes"],
        "capacity": claim["spec"]["resources"]["requests"],
        "local": {"path": str(engine.claimed(claim))},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [on_host]}},
    }
