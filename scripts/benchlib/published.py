"""The text of docs/benchmarks.md and of the README's summary, rendered from stored results."""

import pathlib
import re
from typing import Any

from . import (
    aliases,
    commands,
    compression,
    cpu,
    defrag,
    deployment,
    documents,
    drift,
    flow_control,
    footprint,
    gateway,
    guarantee,
    neighbours,
    operations,
    outages,
    probe,
    recovery,
    replication,
    scaling,
    scripting,
    tables,
    tail,
    threads,
    tls,
    traces,
)
from .run import Section

SECTIONS = [
    deployment.SECTION,
    outages.SECTION,
    recovery.SECTION,
    cpu.SECTION,
    commands.SECTION,
    threads.SECTION,
    scaling.SECTION,
    tls.SECTION,
    scripting.SECTION,
    footprint.KEYS,
    footprint.SECTION,
    compression.SECTION,
    documents.SECTION,
    drift.SECTION,
    defrag.SECTION,
    operations.SNAPSHOT,
    replication.SECTION,
    flow_control.SECTION,
    guarantee.SECTION,
    operations.FAILOVER,
    operations.MIGRATION,
    traces.SECTION,
    tail.SECTION,
    neighbours.SECTION,
    gateway.SECTION,
]
MIN_ROUNDS = 5
LOSSES_IN_SUMMARY = 5
README_SUMMARY = re.compile(r"(<!-- scripts/bench --publish -->\n).*?(<!-- end -->)", re.S)
IN_README = (
    "deployment",
    "outages",
    "cpu",
    "commands",
    "keys",
    "shapes",
    "compression",
    "drift",
    "replication",
    "flow-control",
    "slots",
)
NOT_MEASURED = "Not measured yet; `scripts/bench --publish` measures it."
REPRODUCING = """## Running the benchmarks

`scripts/bench --publish` builds a release binary, measures, and writes this page, its charts and the README's summary.
Do not edit those. It takes one to two hours, and needs two idle cores, 5 GB of memory, and `redis-benchmark`. It uses
the peers that `scripts/test --setup` has installed (`REDPOLL_TEST_TOOLS`), or downloads them.

The raw results of each section are stored in `target/bench`. A repeated run measures only the sections that are missing
or from another binary, and refuses to combine results of different machines or peers.

| option of `--publish` | effect |
|---|---|
| `--binary PATH`, `--commit HASH` | measures an existing release binary, built from that commit (default: HEAD) |
| `--suite NAME,…` | measures these sections again: SECTION_NAMES |
| `--fresh` | discards the stored results first |
| `--render` | writes the page from the stored results, without measuring |

The sections `compression` and `documents` need `--values DIRECTORY`. Each `.bin` file there is a sequence of values, each after its length as
a little-endian 32-bit integer. The page quotes the directory's file `CREDIT`, if there is one.

The sections `deployment`, `outages` and `flow-control` use the settings of the Helm chart's cache preset, and
[`profile cache`](operating/autopilot.md#a-cache). `deployment` includes twemproxy and memcached if `nutcracker` and
`memcached` are on the PATH.

The section `traces` needs `--traces DIRECTORY`, and includes memcached if that is installed. `gateway` needs
twemproxy (`nutcracker`) and HAProxy. Without the stored results,
`scripts/bench --suite NAME --update` replaces one section of this page, which then names its own commit and machine.

To check on a larger machine how redpoll scales, run `scripts/bench --suite scaling`. It measures throughput over sockets
with 1, 2, 4… workers, up to the number of cores, against Valkey with as many `io-threads`. Each count takes about 40
seconds. On fewer than eight cores it prints the figures but no conclusion, because the load generators need half of the
cores. It counts a hyperthread as a core; to choose the cores, start it with `taskset`.

`scripts/bench --suite NAME,…` runs sections or the following suites without changing this page, and writes the results
to `target/bench/suites.md` or to `--out`. The suites compare with the `redis-server` on the PATH, and with `--peers`
also with both peers; `large-key` measures only redpoll.

| command | what it measures |
|---|---|
| `scripts/bench --quick` | CPU time of SET and GET, as a quick check of a change |
| `scripts/bench --suite strings` | CPU time, throughput and p99 at several pipeline depths |
| `scripts/bench --suite instructions` | instructions per request under valgrind, for comparing builds on a busy machine |
| `scripts/bench --suite latency` | other clients' latency while a collection of ten million `--elements` is deleted |
| `scripts/bench --suite synced` | writes with `appendfsync always`, on the disk of `TMPDIR` |
| `scripts/bench --suite large-key` | the migration of a sorted set with ten million members |

| option | effect on a section |
|---|---|
| `--against COMMAND` | adds a server, which counts as a peer; the command contains `{port}` and `{dir}`. `deployment`, `outages`, `scaling` and `guarantee` take only builds of redpoll. `threads`, `documents`, `flow-control`, `traces` and `gateway` take no other server |
| `--only 'TEXT;…'` | selects rows of `outages`, `cpu`, `commands`, `scaling`, `scripting`, `shapes`, `replication`, `flow-control`, `guarantee`, `traces`, `tail` and `neighbours`, and the tables `cluster client`, `gateway` and `standalone nodes` of `deployment` |
| `--pipelines N,…` | sets the pipeline depths of `cpu`, `commands` and `scripting`. The last two end each pipeline with one more request, whose CPU time counts |
| `--keys N` | sets the number of keys of `recovery`, `cpu`, `scaling`, `keys`, `snapshot`, `slots` and `tail` |
| `--rate N` | sets the requests per second of `deployment`, which omits a p99 if the servers' core was more than 60% busy |
| `--scale FACTOR`, `--rounds N` | multiplies the amount of work; sets the number of rounds |

`--keys` and `--pipelines` have no effect with `--publish` or `--update`. `--suite` also takes these aliases, and
`--peers` alone selects `goals`:

| alias | sections |
|---|---|
ALIAS_ROWS

Two deterministic simulations are described with their subjects: [hit ratios of the eviction policies](decisions/0006-eviction.md#hit-ratios)
and [clusters of up to 2,000 nodes](decisions/0008-elections-and-leases.md#large-clusters).
"""


def summary(records: dict[str, Any], for_readme: bool = False) -> list[str]:
    """One list item per measured section, with a link. The README has a selection, without links."""
    items = []
    for section in SECTIONS:
        if section.name in records and (not for_readme or section.name in IN_README):
            link = f"[{section.title}](#{section.title.lower().replace(' ', '-')})"
            title = section.title if for_readme else link
            items.append(f"- {title}: {section.headline(records[section.name]['data'])}.")
    return items


def losses(records: dict[str, Any]) -> list[str]:
    """A list item with the largest losses. It reads the rendered tables, so it agrees with them."""
    found = [
        (ratio, f"  - {section.title} ({heading}): a ratio of {ratio:.2f} in the row *{label}*.")
        for section in SECTIONS
        if section.name in records
        for ratio, heading, label in tables.largest_losses(section.render(records[section.name]["data"]))
    ]
    items = [item for _, item in sorted(found, reverse=True)[:LOSSES_IN_SUMMARY]]
    return ["- The largest losses, with at most one from each table:", *items] if items else []


def commits(records: dict[str, Any]) -> str:
    """The commit that was measured or, if there are several, each with its sections."""
    titles: dict[str, list[str]] = {}
    for section in SECTIONS:
        if section.name in records:
            titles.setdefault(records[section.name]["origin"]["commit"], []).append(section.title)
    if len(titles) == 1:
        return f"commit {next(iter(titles))}"
    return " and ".join(f"commit {commit} ({'; '.join(its)})" for commit, its in titles.items())


def method(records: dict[str, Any]) -> list[str]:
    origin = next(iter(records.values()))["origin"]
    rounds = min(record["rounds"] for record in records.values())
    lines = tables.paragraph(f"""
        The figures are from {commits(records)}, measured until
        {max(record["date"] for record in records.values())} on one machine: {origin["machine"]}.
        All servers have their default settings without persistence, unless a section states
        otherwise.""")
    lines += tables.paragraph(f"""
        A *ratio* is redpoll's figure divided by that of the better peer, so below 1 redpoll is
        ahead. Timed figures are medians of {rounds} rounds in which the servers take turns, and
        their ratio is the median of the rounds' ratios. The speed of a virtual machine varies, so
        rely on ratios rather than on times: a ratio of CPU time can move by 0.1 between runs, and
        a latency of tens of milliseconds can be a stall of the machine. GET latency is measured at
        {probe.RATE:,} requests a second, from the moment at which a request was due. The memory
        sections run once, concurrently. An MB is 2^20 bytes.""")
    lines += tables.paragraph(f"""
        A ratio is *a tie* if it is within {tables.TOLERANCE:.0%} of 1, or if each side won a round;
        one round in eight may be an outlier. Where a ratio differs by more than
        {tables.TOLERANCE:.0%} from the quotient of its row's medians, or is a tie only because the
        rounds disagree, the row also shows the range of the rounds' ratios.""")
    if origin["scale"] != 1 or rounds < MIN_ROUNDS:
        lines += [f"**Trial run** at scale {origin['scale']}: do not rely on these figures.", ""]
    return lines


def section_lines(section: Section, data: Any) -> list[str]:
    return [f"## {section.title}", "", *(section.render(data) if data else [NOT_MEASURED, ""])]


def page_text(records: dict[str, Any]) -> str:
    lines = ["# Benchmarks", ""]
    if records:
        peers = " and ".join(next(iter(records.values()))["origin"]["peers"])
        lines += [f"redpoll compared with its *peers*, {peers}:", "", *summary(records), ""]
        lines += ["## Method", "", *method(records)]
    for section in SECTIONS:
        if section.name in records or not section.is_optional:
            lines += section_lines(section, records.get(section.name, {}).get("data"))
    names = (f"`{it.name}`{' (only on request)' * it.is_optional}" for it in SECTIONS)
    rows = (f"| `{alias}` | `{'`, `'.join(its)}` |" for alias, its in aliases.ALIASES.items())
    text = REPRODUCING.replace("SECTION_NAMES", ", ".join(names))
    return "\n".join([*lines, text.replace("ALIAS_ROWS", "\n".join(rows))])


def write_chart(directory: pathlib.Path, section: Section, data: Any) -> None:
    """Writes the section's chart, or removes an outdated one if the section has no results."""
    path = directory / f"benchmarks-{section.name}.svg"
    if section.chart and data:
        path.write_text(section.chart(data))
    else:
        path.unlink(missing_ok=True)


def write_page(path: pathlib.Path, records: dict[str, Any]) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(page_text(records))
    for section in SECTIONS:
        write_chart(path.parent, section, records.get(section.name, {}).get("data"))


def update_section(path: pathlib.Path, section: Section, data: Any, origin: dict[str, Any]) -> None:
    """Replaces or adds one section and its summary. The section names its own machine."""
    source = tables.paragraph(f"This section is from commit {origin['commit']}, on {origin['machine']}.")
    body = "\n".join([*section_lines(section, data), *source, ""])
    item, title = summary({section.name: {"data": data}})[0], re.escape(section.title)
    old_body = rf"(?ms)^## {title}\n.*?(?=^## )|(?=^## Running the benchmarks)"
    text = re.sub(old_body, lambda _: body, path.read_text(), count=1)
    old_item = rf"(?m)^- \[{title}\].*\n|(?=^\n## Method)"
    path.write_text(re.sub(old_item, lambda _: f"{item}\n", text, count=1))
    write_chart(path.parent, section, data)


def write_readme_summary(path: pathlib.Path, records: dict[str, Any]) -> None:
    items = "".join(f"{item}\n" for item in summary(records, for_readme=True) + losses(records))
    path.write_text(README_SUMMARY.sub(lambda it: it[1] + items + it[2], path.read_text()))
