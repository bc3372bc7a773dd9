"""The manual's commands, run as they are printed."""

import re
from pathlib import Path

from chartlib.tools import run


def follow(page: str, heading: str, block: int = 0, **variables: str) -> str:
    """Runs one `console` block of a section. The arguments replace its example variables."""
    text = Path("docs/operating", page).read_text()
    section = re.split(r"^##+ ", text.split(f"# {heading}\n")[1], flags=re.MULTILINE)[0]
    script = re.findall(r"^```console\n(.*?)^```", section, re.MULTILINE | re.DOTALL)[block]
    for name, value in variables.items():
        script, count = re.subn(rf"^{name}=\S+", f"{name}={value}", script, flags=re.MULTILINE)
        assert count == 1, f"the block does not set {name}: {script}"
    return run("bash", "-euo", "pipefail", "-c", script)
