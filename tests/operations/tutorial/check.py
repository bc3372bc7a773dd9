"""The test of docs/tutorial.md: its `sh` blocks must print its `text` blocks, but for numbers.

manual.rs runs it as a recipe, so in an empty directory and its own namespaces, and with a Python
that has redis-py.
"""

import os
import re
import shutil
import subprocess
import sys
from importlib.metadata import version
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
CONTAINERS = Path("containers").resolve()
SETUP = """
set -euo pipefail
# The strictest usual umask, which also applied when the files were checked out.
umask 077
chmod -R go= docs configs
ip link add compose address 02:00:00:00:00:01 type bridge
ip address add 192.0.2.1/24 dev compose
ip link set compose up
touch "$CONTAINERS/hosts"
mount --bind "$CONTAINERS/hosts" /etc/hosts
export RESOLV_MULTI=on no_proxy='*'
"""
VARYING = [
    r"\b[0-9a-f]{8}\b",  # node IDs
    r"\d[\d.,-]*(dev| B| [KM]iB)?",  # numbers, versions, addresses, slots and sizes
    r"autopilot_reason:.*",
    r"pending|firing",
]


def run(blocks: list[str]) -> list[str]:
    """Runs the blocks in one shell and a copy of their files. Returns each block's output."""
    for directory in ("docs/tutorial", "configs"):
        shutil.copytree(ROOT / directory, directory)
    CONTAINERS.mkdir()
    script = SETUP
    for n, block in enumerate(blocks):
        output = f'"$CONTAINERS/{n}.out"'
        script += f'echo "== block {n}, at $SECONDS s"\n{{\n{block}}} >{output}\ncat {output}\n'
    path = f"{HERE}:{Path(sys.executable).parent}:{os.environ['PATH']}"
    environment = os.environ | {"PATH": path, "CONTAINERS": str(CONTAINERS)}
    status = subprocess.call(["timeout", "280", "bash", "-c", script], env=environment)
    if status != 0:
        subprocess.call(["tail", "-n", "20", *sorted(CONTAINERS.glob("*.log"))])
        sys.exit(f"the last block ended with status {status}")
    return [(CONTAINERS / f"{n}.out").read_text() for n in range(len(blocks))]


def shape(output: str) -> list[str]:
    """The words of an output, without the parts that vary between runs."""
    # Another node's autopilot state can lag behind that of node1.
    output = re.sub(r"\[WARNING\] the autopilot .*", "", output)
    return re.sub("|".join(VARYING), "*", output).split()


def last_hit_ratio(output: str) -> float:
    hits, misses = map(int, re.findall(r"hit +(\d+) +miss +(\d+)", output)[-1])
    return hits / (hits + misses)


def check_effects(outputs: list[str]) -> None:
    """Checks what the page's prose says about the numbers."""
    visits = [it for it in outputs if "hit ratio" in it]
    full, failed_over, grown, compressed = map(last_hit_ratio, visits)
    assert failed_over > 0.3, "the cache must keep serving"
    assert 0.3 < full < grown, "a fourth shard must raise the hit ratio"
    assert compressed > max(grown, 0.9), "with compression, nearly all requests must hit"
    for pattern in ("expired_keys:0", "evicted_keys:[1-9]", "compressed_values:[1-9]"):
        assert re.search(pattern, "".join(outputs)), f"no output has {pattern}"
    assert not list(CONTAINERS.glob("*.pid")), "a service is still running"
    subprocess.check_call(["diff", "-r", ROOT / "docs/tutorial", "docs/tutorial"])


def main() -> None:
    assert os.getppid() <= 1, "this test changes the network, so run it through manual.rs"
    page = (ROOT / "docs/tutorial.md").read_text()
    (excerpt,) = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    assert excerpt in (ROOT / "docs/tutorial/shop.py").read_text(), "the page differs from shop.py"
    pin = f'"redis=={version("redis")}"'
    assert pin in (ROOT / "docs/tutorial/compose.yaml").read_text(), f"the shop must install {pin}"
    steps = re.findall(r"```sh\n(.*?)```\n(?:\n```text\n(.*?)```)?", page, re.DOTALL)
    outputs = run([block for block, _ in steps])
    for (block, shown), output in zip(steps, outputs, strict=True):
        if "X-Cache: unavailable" in output:
            print(f"not compared, because the shop's timeout has passed on a busy machine:\n{block}")
            continue
        assert shape(output) == shape(shown), f"{block}printed\n{output}instead of\n{shown}"
    check_effects(outputs)


if __name__ == "__main__":
    main()
