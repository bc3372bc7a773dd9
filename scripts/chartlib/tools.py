"""Running programs, and waiting for conditions."""

import os
import subprocess
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any

Json = dict[str, Any]
CHART = "packaging/helm"


class Failed(Exception):
    """A program or a request has failed."""


def run(*command: str | Path, stdin: str = "") -> str:
    done = subprocess.run(command, input=stdin, text=True, capture_output=True, check=False)
    if done.returncode != 0:
        raise Failed(f"{command}: {done.stdout}{done.stderr}")
    return done.stdout


def expect_refusal(reason: str, *command: str) -> None:
    try:
        run(*command)
    except Failed as error:
        assert reason in str(error).removeprefix(str(command)), error
    else:
        raise AssertionError(f"not refused: {command}")


def eventually(what: str, condition: Callable[[], object], seconds: int = 120, pause: float = 0.25) -> None:
    """Waits until the condition holds. A failed request counts as not yet."""
    deadline, cause = time.monotonic() + seconds, None
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except (OSError, Failed) as error:
            cause = error
        time.sleep(pause)
    raise AssertionError(f"timed out: {what}") from cause


def background(task: Callable[[], None]) -> threading.Thread:
    """Starts a thread whose exception ends the check."""

    def guarded() -> None:
        try:
            task()
        except Exception:
            traceback.print_exc()
            os._exit(1)

    thread = threading.Thread(target=guarded, daemon=True)
    thread.start()
    return thread


def make_certificate(directory: Path, names: str) -> None:
    """Writes the files of a TLS Secret. The certificate is its own CA."""
    directory.mkdir()
    options = "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=check"
    run("openssl", *options.split(), "-addext", f"subjectAltName={names}",
        "-keyout", directory / "tls.key", "-out", directory / "tls.crt")
    (directory / "ca.crt").write_bytes((directory / "tls.crt").read_bytes())
