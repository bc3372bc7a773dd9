"""The text of docs/benchmarks.md and its appendix, rendered from stored results."""

import pathlib
from typing import Any

from . import (
    answers,
    capacity,
    commands,
    compressed_traces,
    compression,
    cpu,
    deployment,
    documents,
    drift,
    flow_control,
    footprint,
    guarantee,
    neighbours,
    operations,
    outages,
    probe,
    recovery,
    replication,
    scripting,
    single_shard,
    tables,
    tail,
    threads,
    tls,
    traces,
)
from .run import Section

SECTIONS = [
    deployment.SECTION,
    single_shard.SECTION,
    capacity.SECTION,
    outages.SECTION,
    recovery.SECTION,
    cpu.SECTION,
    commands.SECTION,
    threads.SECTION,
    tls.SECTION,
    scripting.SECTION,
    footprint.KEYS,
    footprint.SECTION,
    compression.SECTION,
    documents.SECTION,
    drift.SECTION,
    operations.SNAPSHOT,
    replication.SECTION,
    flow_control.SECTION,
    guarantee.SECTION,
    operations.FAILOVER,
    operations.MIGRATION,
    traces.SECTION,
    compressed_traces.SECTION,
    tail.SECTION,
    neighbours.SECTION,
]
MIN_ROUNDS = 5


def origins(records: dict[str, Any]) -> str:
    """The commit and machine of most sections, and then those of the others, with their titles."""
    titles: dict[str, list[str]] = {}
    for section in SECTIONS:
        if section.name in records:
            origin = records[section.name]["origin"]
            source = f"commit {origin['commit']} on {origin['machine']}"
            titles.setdefault(source, []).append(section.title)
    usual, *others = sorted(titles, key=lambda source: -len(titles[source]))
    return ", and from ".join([usual, *(f"{it} (only {'; '.join(titles[it])})" for it in others)])


def trial_warning(records: dict[str, Any]) -> list[str]:
    if any(it["origin"]["scale"] != 1 or it["rounds"] < MIN_ROUNDS for it in records.values()):
        return ["**Trial run** with less work or fewer rounds: do not rely on these figures.", ""]
    return []


def method(records: dict[str, Any], appendix: str) -> list[str]:
    rounds = min(record["rounds"] for record in records.values())
    return [
        *tables.paragraph(f"""
            The figures are from {origins(records)}. The servers share one core and the load has
            the other, unless a section says otherwise, so the figures say little about a machine
            with many cores. The speed of a virtual machine varies: rely on the comparisons rather
            than on the times."""),
        *tables.paragraph(f"""
            A timed figure is the median of {rounds} rounds in which the servers take turns. A
            *ratio* is redpoll's figure divided by the other server's, as the median of the rounds,
            so for a cost, redpoll is ahead below 1. A ratio is bold if the rounds agree on which server is ahead,
            apart from one outlier in ten, and *a tie* if it is close to 1. If the rounds disagree widely, the section runs {rounds}
            more, and a row on which they still disagree is *inconclusive*."""),
        *tables.paragraph(f"""
            [The appendix]({appendix}) has each method in full, and the other measurements.
            `scripts/bench --help` tells you how to repeat them on your own machine."""),
    ]


def page_text(records: dict[str, Any], appendix: str) -> str:
    shown = {it.name for question in answers.QUESTIONS for it in question.sections}
    records = {name: it for name, it in records.items() if name in shown} or records
    lines = ["# Benchmarks", "", *trial_warning(records), *answers.page_lines(records, appendix)]
    return "\n".join([*lines, "## How it was measured", "", *method(records, appendix)])


def appendix_text(records: dict[str, Any], page: str) -> str:
    lines = ["# Benchmarks: appendix", "", *trial_warning(records)]
    peers = " and ".join(next(iter(records.values()))["origin"]["peers"])
    lines += tables.paragraph(f"""
        These tables compare redpoll with its *peers*, {peers}. [Benchmarks]({page}) has the main
        results, and [explains the ratios]({page}#how-it-was-measured). Here a ratio is to the better
        peer. All servers have their default settings without persistence, unless a section states
        otherwise. GET latency is measured at {probe.RATE:,} requests a second, from the moment at
        which a request was due. Memory is measured once, and an MB is 2^20 bytes.""")
    lines += tables.paragraph(f"The figures are from {origins(records)}.")
    lines += tables.paragraph("""
        Two simulations are described with their subjects:
        [hit ratios of the eviction policies](decisions/0006-eviction.md#hit-ratios) and
        [clusters of up to 2,000 nodes](decisions/0008-elections-and-leases.md#large-clusters).""")
    for section in SECTIONS:
        if section.name in records:
            lines += [f"## {section.title}", "", *section.render(records[section.name]["data"])]
    return "\n".join(lines)


def write_chart(directory: pathlib.Path, section: Section, data: Any) -> None:
    """Writes the section's chart, or removes an outdated one if the section has no results."""
    path = directory / f"benchmarks-{section.name}.svg"
    if section.chart and data:
        path.write_text(section.chart(data))
    else:
        path.unlink(missing_ok=True)


def write_pages(path: pathlib.Path, records: dict[str, Any]) -> None:
    """Writes the page to `path`, and its appendix and charts next to it."""
    appendix = path.with_stem(f"{path.stem}-appendix")
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(page_text(records, appendix.name))
    appendix.write_text(appendix_text(records, path.name))
    for section in SECTIONS:
        write_chart(path.parent, section, records.get(section.name, {}).get("data"))
