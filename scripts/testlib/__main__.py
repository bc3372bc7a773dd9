"""The steps of a run: build, select, run and summarize."""

import contextlib
import os
import signal
import sys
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
            line = f"{number:4}/{len(selected)} {result.verdict:7} {times}"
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
    if not selected:
        sys.exit("TESTS FAILED: no test is selected; --list prints their names")
    if chosen.only_lists:
        print(*(case.name for case in selected), sep="\n")
        return 0
    built = time.monotonic()
    log_path = Path(os.environ.get("CARGO_TARGET_DIR") or "target", "test.log")
    results = run(selected, chosen, log_path)
    print(summary.summary(results, chosen.allows_skips))
    print(f"built in {built - started:.0f} s, ran in {time.monotonic() - built:.0f} s")
    if summary.failures(results, chosen.allows_skips):
        print(f"TESTS FAILED (whole output: {log_path})")
        return 1
    print("all tests passed")
    return 0


if __name__ == "__main__":
    # An exception ends the running tests, which are outside the terminal's process group.
    for ending in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(ending, lambda received, _: sys.exit(128 + received))
    sys.exit(main())
