"""The part of scripts/check-kubernetes that runs in the guest."""

import subprocess
import sys
from pathlib import Path

from kuberneteslib.host import start_host
from kuberneteslib.scenarios import run_all

# The guest's disk is discarded, so a failure prints the logs.
DIAGNOSIS = """
    tail -n 15 /run/containerd.log ~/control-plane/*.log
    kubectl get pods,pvc,events --output wide
    kubectl logs --selector app.kubernetes.io/instance=redpoll --all-containers --ignore-errors --prefix --tail 30
"""


def main() -> None:
    if Path.cwd() != Path("/shared"):
        sys.exit("This check reconfigures its machine, so it runs only in the guest.")
    try:
        print("== start Kubernetes")
        run_all(start_host())
    except Exception:
        subprocess.run(["bash", "-c", DIAGNOSIS], check=False)
        raise
    print("the chart passed under a real kubelet")


if __name__ == "__main__":
    main()
