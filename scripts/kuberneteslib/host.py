"""A Kubernetes cluster of one host, which is the guest. Its daemons end when the guest powers off."""

import json
import os
import re
import shutil
import socket
from pathlib import Path
from tempfile import TemporaryDirectory

from chartlib.container import NETWORK
from chartlib.control_plane import ControlPlane, create
from chartlib.tools import eventually, run

NAME = "guest"
# The host's address is also the pods' default gateway.
ADDRESS = str(NETWORK[1])
KUBECONFIG = "--kubeconfig=../.kube/config"
CNI = {
    "cniVersion": "1.0.0",
    "name": "pods",
    "plugins": [{
        "type": "ptp",
        "ipam": {"type": "host-local", "subnet": str(NETWORK), "routes": [{"dst": "0.0.0.0/0"}]},
    }],
}


def start_host() -> ControlPlane:
    # The shared directory has no page cache, so a program would be read again at each start.
    shutil.copytree("bin", "/usr/local/bin", dirs_exist_ok=True)
    os.environ["PATH"] += ":/usr/local/bin"
    os.environ["DOCKER_BUILDKIT"] = "1"
    set_up_network()
    import_pause_image()
    api = ControlPlane(Path.home(), ADDRESS)
    api.spawn("kubelet", f"""{KUBECONFIG} --node-ip={ADDRESS} --cgroup-driver=cgroupfs
        --cluster-dns={ADDRESS} --cluster-domain=cluster.local --resolv-conf=""")
    api.spawn("kube-proxy", f"{KUBECONFIG} --proxy-mode=iptables --cluster-cidr={NETWORK}")
    eventually("the host is ready",
               lambda: run("kubectl", "wait", "--for=condition=ready", f"node/{NAME}"), pause=5)
    return api


def set_up_network() -> None:
    socket.sethostname(NAME)
    Path("/etc/hosts").write_text(f"127.0.0.1 localhost\n{ADDRESS} {NAME}\n")
    run("ip", "link", "add", "host", "up", "type", "dummy")
    run("ip", "address", "add", f"{ADDRESS}/32", "dev", "host")
    # A packet for a Service needs a route before kube-proxy's rules can redirect it.
    run("ip", "route", "add", "default", "dev", "host")
    # Docker has set this policy to DROP, which would separate the pods.
    run("iptables", "--policy", "FORWARD", "ACCEPT")
    Path("/etc/cni/net.d").mkdir(parents=True, exist_ok=True)
    Path("/etc/cni/net.d/pods.conflist").write_text(json.dumps(CNI))


def import_pause_image() -> None:
    """Makes the image that holds a pod's namespaces, under the name that containerd would pull."""
    (image,) = re.findall(r'sandbox_image = "(.*)"', run("containerd", "config", "dump"))
    make_image(image, ["/usr/bin/catatonit"], 'ENTRYPOINT ["catatonit", "-P"]')


def make_image(image: str, files: list[str], instruction: str) -> None:
    """Makes an image from files of the guest, and one further line of a Dockerfile."""
    with TemporaryDirectory() as context:
        run("cp", "--dereference", "--parents", *files, context)
        dockerfile = f"FROM scratch\nCOPY . /\n{instruction}\n"
        run("docker", "build", "--file=-", "--tag", image, context, stdin=dockerfile)
    import_image(image)


def import_image(image: str) -> None:
    """Copies an image from Docker to the kubelet's store, in place of a registry."""
    run("docker", "save", "--output", "/tmp/image.tar", image)
    run("ctr", "--namespace=k8s.io", "images", "import", "/tmp/image.tar")


def add_volumes(count: int) -> None:
    """Creates the default StorageClass and its volumes, which are directories that root owns."""
    create("StorageClass", "local", "storage.k8s.io/v1",
           metadata={"annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
           provisioner="kubernetes.io/no-provisioner", volumeBindingMode="WaitForFirstConsumer")
    on_host = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [NAME]}]}
    for number in range(count):
        directory = Path(f"/volumes/{number}")
        directory.mkdir(parents=True)
        create("PersistentVolume", f"local-{number}", spec={
            "storageClassName": "local",
            "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "8Gi"},
            "local": {"path": str(directory)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [on_host]}},
        })


def kill_container(container_id: str) -> None:
    """Sends SIGKILL behind the kubelet's back. The ID is that of the pod's status."""
    task = container_id.removeprefix("containerd://")
    run("ctr", "--namespace=k8s.io", "tasks", "kill", "--signal=SIGKILL", task)
