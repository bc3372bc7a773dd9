"""The steps of a run: build, select, run and summarize."""

import contextlib
import os
import signal
import sys
import tempfile
import time
from pathlib import Path

from testlib import cases, options, processes, summary
from testlib.cases import Case
from testlib.options import Options
from testlib.results import Result


def queue_position(case: Case) -> int:
    """Tests that wait for timers start first, so that the cores have work until the end."""
    return {cases.INTEGRATION: 0, cases.SIMULATORS: 1}.get(case.program.name, 2)


def run(selected: list[Case], chosen: Options, log_path: Path) -> list[Result]:
    results = []
    running = processes.run_all(selected, chosen.jobs, chosen.limit_seconds)
    with log_path.open("w") as log, contextlib.closing(running):
        for number, result in enumerate(running, 1):
            results.append(result)
            times = summary.times_line(result.case.name, [result])
            line = f"{number:4}/{len(selected)} {result.verdict(chosen.allows_skips):7} {times}"
            record = f"{line}\n{result.output}"
            print(record, file=log, flush=True)
            print(record if result.has_failed or chosen.shows_output else line, flush=True)
    return results


def main() -> int:
    chosen = options.parse(sys.argv[1:])
    started = time.monotonic()
    programs = cases.build(chosen.cargo_options)
    listed = (case for program in programs for case in cases.list_cases(program))
    selected = sorted(filter(chosen.selects, listed), key=queue_position)
    if not selected or chosen.unmatched(selected):
        culprits = ", ".join(chosen.unmatched(selected)) or "these options"
        sys.exit(f"TESTS FAILED: no test is selected by {culprits}; --list prints all names")
    if chosen.only_lists:
        print(*(case.name for case in selected), sep="\n")
        return 0
    built = time.monotonic()
    log_path = Path(os.environ.get("CARGO_TARGET_DIR") or "target", "test.log")
    # A test that is killed cannot remove its own files.
    with tempfile.TemporaryDirectory(prefix="redpoll-run-", ignore_cleanup_errors=True) as files:
        os.environ["TMPDIR"] = files
        results = run(selected, chosen, log_path)
    print(summary.summary(results, chosen.allows_skips))
    print(f"built in {built - started:.0f} s, ran in {time.monotonic() - built:.0f} s")
    if summary.failures(results, chosen.allows_skips):
        print(f"TESTS FAILED (whole output: {log_path})")
        return 1
    has_skips = any(result.skips for result in results)
    print("all tests passed, apart from the skipped ones" if has_skips else "all tests passed")
    return 0


def interrupt(received: int, _frame: object) -> None:
    """Exits by an exception. That ends the tests, which are outside the terminal's process group."""
    with contextlib.suppress(OSError):
        print("TESTS INTERRUPTED", file=sys.stderr)
    sys.exit(128 + received)


if __name__ == "__main__":
    for ending in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(ending, interrupt)
    try:
        sys.exit(main())
    except BrokenPipeError:
        # The reader, such as `head`, has gone. A normal exit would flush the output again.
        os._exit(128 + signal.SIGPIPE)
