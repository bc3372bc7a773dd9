"""Builds the image from the directory `context`, and runs the trials on this machine's Docker engine."""

import argparse
import os
import resource
import secrets
import sys
from collections.abc import Iterator
from functools import partial

from chartlib.tools import run

from containerlib import compose
from containerlib.clients import Outcome
from containerlib.nodes import Cluster, remove_nodes
from containerlib.trial import Trial
from containerlib.workloads import WORKLOADS, mix

TRIALS = [f"{name}:{route}" for name in [*WORKLOADS, "mix"] for route in ("port", "gateway")] + ["compose"]


def select(word: str) -> list[str]:
    if selected := [it for it in TRIALS if word in (it, *it.split(":"))]:
        return selected
    raise argparse.ArgumentTypeError(f"unknown trial '{word}'; --help lists the trials")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser("scripts/check-containers", usage=argparse.SUPPRESS, allow_abbrev=False)
    parser.add_argument("trials", nargs="*", type=select)
    parser.add_argument("--mix-seconds", type=int, default=1200)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--list-parts", action="store_true")
    parser.add_argument("--part", choices=["memory", "compose"])
    return parser.parse_intermixed_args()


def part_of(trial: str) -> str:
    return "compose" if trial == "compose" else "memory"


def selected_trials(options: argparse.Namespace) -> list[str]:
    names = [it for selected in options.trials for it in selected] or TRIALS
    return [it for it in names if options.part in (None, part_of(it))]


def run_compose(image: str) -> bool:
    outcome = Outcome()
    outcome.attempt("compose", partial(compose.check, image))
    print(f"FAILED {outcome.failures[0]}" if outcome.failures else "ok compose")
    return not outcome.failures


def failed_trials(image: str, options: argparse.Namespace) -> Iterator[str]:
    workloads = WORKLOADS | {"mix": partial(mix, options.seed, options.mix_seconds)}
    cluster = None
    for name in selected_trials(options):
        if name == "compose":
            if not run_compose(image):
                yield name
            continue
        workload, route = name.split(":")
        cluster = cluster or Cluster(image)
        trial = Trial(cluster, route)
        if not trial.run(name, workloads[workload]):
            yield name
        if trial.outcome.node_died.is_set():
            remove_nodes(image)
            cluster = None


def main() -> int:
    options = parse_options()
    if options.list_parts:
        print(*dict.fromkeys(map(part_of, selected_trials(options))))
        return 0
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    image = f"redpoll-check-{secrets.token_hex(4)}"
    print(f"== building the image on Linux {os.uname().release}")
    os.environ["DOCKER_BUILDKIT"] = "1"
    run("docker", "build", "--build-arg", "PREBUILT=prebuilt", "--tag", image, "context")
    print("== running the trials")
    try:
        failed = list(failed_trials(image, options))
    finally:
        remove_nodes(image)
        run("docker", "image", "rm", image)
    print(f"failed trials: {' '.join(failed)}" if failed else "all trials passed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
