"""The part of scripts/check-kubernetes that runs in the guest."""

import signal
import subprocess
import sys
from pathlib import Path

from kuberneteslib.host import start_host
from kuberneteslib.scenarios import run_all

# After a failure, some of the manual's commands would wait for an hour.
TIME_LIMIT_SECONDS = 1500
# The guest's disk is discarded, so a failure prints the logs.
DIAGNOSIS = """
    tail -n 15 /run/containerd.log ~/control-plane/*.log
    kubectl get pods,pvc,events --output wide
    kubectl logs --selector app.kubernetes.io/instance=redpoll --all-containers --ignore-errors --prefix --tail 30
"""


def time_out(*_: object) -> None:
    raise AssertionError(f"the check has not ended after {TIME_LIMIT_SECONDS} s")


def main() -> None:
    if Path.cwd() != Path("/shared"):
        sys.exit("This check reconfigures its machine, so it runs only in the guest.")
    signal.signal(signal.SIGALRM, time_out)
    signal.alarm(TIME_LIMIT_SECONDS)
    try:
        print("== start Kubernetes")
        run_all(start_host())
    except Exception:
        subprocess.run(["bash", "-c", DIAGNOSIS], check=False)
        raise
    print("the chart passed under a real kubelet")


if __name__ == "__main__":
    main()
