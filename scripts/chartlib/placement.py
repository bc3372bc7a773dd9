"""The deep check's scenarios for the hosts that the scheduler gives the pods."""

import json
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from chartlib.container import STAND_IN_VALUES
from chartlib.hosts import DEFAULT_CLASS, HOST_LABEL, HOSTS, STORAGE_CLASS, in_zones, unequal_load
from chartlib.kubelet import Kubelet
from chartlib.manual import block, follow
from chartlib.objects import expect
from chartlib.release import Release
from chartlib.tools import CHART, eventually, run

SHAPES = {"durable": (1, 2), "cache": (3, 1)}
# A stopping pod otherwise waits for the other pods of its shard.
QUICK_STOP = "preStopSeconds=0,config.shutdown-timeout=0"


def check_spread(release: Release) -> None:
    """No two pods of a shard share a host."""
    host_of = release.kubelet.placement()
    shards = release.slot_owners()
    print("  the hosts of each shard:", *([host_of[pod] for pod in pods] for pods in shards))
    for pods in shards:
        assert len({host_of[pod] for pod in pods}) == len(pods), f"{pods} share a host: {host_of}"


def check_presets(kubelet: Kubelet, domains: list[str], values: str = "") -> None:
    """Installs each preset. `domains` has the `availability-zone` of the nodes on each host."""
    for preset, shape in SHAPES.items():
        release = Release(kubelet, preset, f"{QUICK_STOP},preset={preset},{values}", shape)
        check_spread(release)
        host_of = kubelet.placement()
        for pod, info in release.infos().items():
            expect(info["availability_zone"], domains[HOSTS.index(host_of[pod])])
        release.uninstall()


def hosts(kubelet: Kubelet) -> None:
    """Hosts without zone labels, of which the scheduler would prefer the empty one."""
    with unequal_load():
        check_presets(kubelet, HOSTS)


def zones(kubelet: Kubelet) -> None:
    names = ["zone-a", "zone-b", "zone-c"]
    with unequal_load():
        with in_zones(*names):
            check_presets(kubelet, names)
        with in_zones(*["zone-a"] * 3):
            check_presets(kubelet, HOSTS, "failureDomain=host")


@contextmanager
def installed(kubelet: Kubelet, values: str, *options: str) -> Iterator[None]:
    """A release whose cluster need not form. `values` is YAML."""
    run("helm", "install", "redpoll", CHART, "--set", f"{STAND_IN_VALUES},{QUICK_STOP}",
        "--values", "-", *options, stdin=values)
    yield
    run("helm", "uninstall", "redpoll")
    eventually("the pods are gone", lambda: not kubelet.pods)
    run("kubectl", "delete", "pvc", "--all")


def expect_placement(kubelet: Kubelet, *counts: int) -> None:
    """Waits until each host runs this many pods."""
    eventually(f"{sum(counts)} pods run", lambda: len(kubelet.containers) == sum(counts))
    found = Counter(kubelet.placement().values())
    expect(tuple(found[host] for host in HOSTS), counts)


def expect_pending(kubelet: Kubelet, count: int, reason: str) -> None:
    def refused() -> int:
        statuses = (it["status"] for it in kubelet.pods.copy().values())
        conditions = (it for status in statuses for it in status.get("conditions", []))
        return sum(it.get("reason") == "Unschedulable" and reason in it["message"] for it in conditions)

    eventually(f"{count} pods are Pending with: {reason}", lambda: refused() == count)


def check_strict_spread(kubelet: Kubelet) -> None:
    strict = block("kubernetes.md", "Spreading the pods", "yaml")
    for labels in [], ["zone-a"], ["zone-a", "zone-a", "zone-b"]:
        print(f"redpoll: the strict variant, in the zones {labels}")
        # Without the chart's anti-affinity, only the constraint spreads the pods.
        with in_zones(*labels), installed(kubelet, strict, "--set=preset=cache",
                                          "--set-json=affinity.podAntiAffinity={}"):
            expect_placement(kubelet, 2, 2, 2)
    print("redpoll: the strict variant, with a host too few")
    run("kubectl", "taint", "node", HOSTS[2], "absent:NoSchedule")
    with installed(kubelet, strict):
        expect_placement(kubelet, 1, 1, 0)
        expect_pending(kubelet, 1, "didn't match pod topology spread constraints")
        run("kubectl", "taint", "node", HOSTS[2], "absent-")
        expect_placement(kubelet, 1, 1, 1)


def check_own_affinity(kubelet: Kubelet) -> None:
    print("redpoll: a node affinity, within which the pods still spread")
    term = {"matchExpressions": [{"key": HOST_LABEL, "operator": "In", "values": HOSTS[:2]}]}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}
    with installed(kubelet, json.dumps({"preset": "cache", "affinity": {"nodeAffinity": required}})):
        expect_placement(kubelet, 3, 3, 0)
    print("redpoll: no anti-affinity, so that the load decides")
    with installed(kubelet, json.dumps({"affinity": {"podAntiAffinity": {}}})):
        expect_placement(kubelet, 3, 0, 0)


def check_missing_storage_class(kubelet: Kubelet) -> None:
    print("redpoll: no default StorageClass")
    run("kubectl", "annotate", "storageclass", STORAGE_CLASS, f"{DEFAULT_CLASS}-")
    with installed(kubelet, ""):
        expect_pending(kubelet, 3, "unbound immediate PersistentVolumeClaims")
        follow("kubernetes.md", "If the pods do not start", name=STORAGE_CLASS)
        # The scheduler's first retry can still see the claims without a class. Its next one
        # follows after five minutes.
        eventually("the pods start", lambda: len(kubelet.containers) == 3, 6 * 60)
        expect_placement(kubelet, 1, 1, 1)


def scheduling(kubelet: Kubelet) -> None:
    """The values and the circumstances that change where the pods run, or keep them Pending."""
    with unequal_load():
        check_strict_spread(kubelet)
        check_own_affinity(kubelet)
        check_missing_storage_class(kubelet)
