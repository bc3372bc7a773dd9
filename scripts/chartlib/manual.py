"""The manual's commands, run as they are printed."""

import re
from pathlib import Path

from chartlib.tools import run


def block(page: str, heading: str, language: str, index: int = 0) -> str:
    """The text of one of a section's code blocks in this language."""
    text = Path("docs/operating", page).read_text()
    section = re.split(r"^##+ ", text.split(f"# {heading}\n")[1], flags=re.MULTILINE)[0]
    return str(re.findall(rf"^```{language}\n(.*?)^```", section, re.MULTILINE | re.DOTALL)[index])


def follow(page: str, heading: str, index: int = 0, **variables: str) -> str:
    """Runs one `console` block of a section. The arguments replace its example variables."""
    script = block(page, heading, "console", index)
    for name, value in variables.items():
        script, count = re.subn(rf"^{name}=\S+", f"{name}={value}", script, flags=re.MULTILINE)
        assert count == 1, f"the block does not set {name}: {script}"
    return run("bash", "-euo", "pipefail", "-c", script)
