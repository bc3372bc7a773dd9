"""The command line: it follows that of `cargo test`, and selects the tests."""

import argparse
import os
from dataclasses import dataclass

from testlib.cases import INTEGRATION, SIMULATORS, UNIT, Case

# Most tests wait for timers, so several of them fit on a core.
JOBS_PER_CORE = 10
JOBS_MAX = 32
# Short names of suites.
ALIASES = {"sim": f"{SIMULATORS}::cluster", "sentinel_sim": f"{SIMULATORS}::sentinel"}
# Cargo's options with a value. Those without one are passed on without being listed.
CARGO_OPTIONS = ["--features", "--profile", "--target"]
# A long run gains more from an optimized server than its build loses. A few tests do not.
OPTIMIZE = "--config=profile.dev.package.redpoll.opt-level=1"


@dataclass(frozen=True)
class Options:
    names: list[str]
    excluded: list[str]
    is_exact: bool
    suites: list[str]
    cargo_options: list[str]
    jobs: int
    limit_seconds: int
    allows_skips: bool
    shows_output: bool
    only_lists: bool

    def matches(self, name: str, case: Case) -> bool:
        if self.is_exact:
            return name in (case.name, case.name.removeprefix(f"{case.suite}::"))
        return name in case.name

    def unmatched(self, cases: list[Case]) -> list[str]:
        """The suites and names that select none of `cases`, as a misspelt one does."""
        suites = {name for case in cases for name in (case.suite, case.program.name)}
        names = [name for name in self.names if not any(self.matches(name, it) for it in cases)]
        return [suite for suite in self.suites if suite not in suites] + names

    def selects(self, case: Case) -> bool:
        is_in_suite = not self.suites or case.suite in self.suites or case.program.name in self.suites
        is_named = not self.names or any(self.matches(name, case) for name in self.names)
        is_excluded = any(self.matches(name, case) for name in self.excluded)
        return is_in_suite and is_named and not is_excluded


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def cargo_target(suite: str) -> str:
    """The option by which cargo builds a suite's program, and no other."""
    program = suite.split("::")[0]
    if program in (UNIT, "support"):
        return "--lib"
    if program == "floor":
        return "--bins"
    return f"--test={program if program in (SIMULATORS, 'tidy') else INTEGRATION}"


def parse(arguments: list[str]) -> Options:
    parser = argparse.ArgumentParser(
        prog="scripts/test",
        description="Installs what the tests need, and runs them.",
        epilog="Other options, such as --release, are passed to cargo.",
        allow_abbrev=False,
    )
    add = parser.add_argument
    jobs = min(JOBS_PER_CORE * len(os.sched_getaffinity(0)), JOBS_MAX)
    add("names", nargs="*", metavar="NAME", help="run the tests whose names contain NAME")
    add("--test", action="append", default=[], metavar="SUITE", help="build and run only SUITE")
    add("--lib", action="append_const", dest="test", const=UNIT, help="the same as --test unit")
    add("--skip", action="append", default=[], metavar="NAME", help="leave out these tests")
    add("--exact", action="store_true", help="NAME is a whole name")
    add("--list", action="store_true", help="only print the names of the tests")
    add("--setup", action="store_true", help="only install")
    add("--optimize", action="store_true", help="optimize the server, as a run of all tests does")
    add("--allow-skips", action="store_true", help="do not fail if a test cannot run here")
    add("--nocapture", "--show-output", action="store_true", help="print every test's output")
    add("--test-threads", type=positive, default=jobs, metavar="N", help=f"at most N at a time ({jobs})")
    add("--time-limit", type=positive, default=1800, metavar="SECONDS", help="per test (1800)")
    for option in CARGO_OPTIONS:
        add(option, help=argparse.SUPPRESS)
    known, for_cargo = parser.parse_known_intermixed_args([it for it in arguments if it != "--"])
    values = {option: getattr(known, option[2:]) for option in CARGO_OPTIONS}
    for_cargo += [f"{option}={value}" for option, value in values.items() if value]
    suites = [ALIASES.get(suite, suite) for suite in known.test]
    if known.optimize or not (suites or known.names or known.list):
        for_cargo.append(OPTIMIZE)
    return Options(
        names=known.names,
        excluded=known.skip,
        is_exact=known.exact,
        suites=suites,
        cargo_options=sorted(set(map(cargo_target, suites))) + for_cargo,
        jobs=known.test_threads,
        limit_seconds=known.time_limit,
        allows_skips=known.allow_skips,
        shows_output=known.nocapture,
        only_lists=known.list,
    )
