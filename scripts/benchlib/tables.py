"""Statistics over rounds, and Markdown tables that compare redpoll with its peers."""

import statistics
import textwrap
from collections.abc import Iterable, Mapping

from .run import OURS, Rounds


def ratio(rounds: Rounds) -> float | None:
    """The median of the rounds' ratios of redpoll to the peer with the lowest median.

    Returns None if that peer has a value of zero or less.
    """
    peers = (it for name, it in rounds.items() if not name.startswith(OURS))
    best = min(peers, key=statistics.median, default=[0.0])
    if min(best) <= 0:
        return None
    return statistics.median(ours / theirs for ours, theirs in zip(rounds[OURS], best))


def ratios(rows: Iterable[Rounds]) -> list[float]:
    return [it for it in map(ratio, rows) if it is not None]


def span(rows: Iterable[Rounds]) -> str:
    """The range of the rows' ratios, as text."""
    found = ratios(rows)
    low, high = f"{min(found):.2f}", f"{max(found):.2f}"
    return low if low == high else f"{low} to {high}"


def number(value: float) -> str:
    return f"{value:,.{0 if abs(value) >= 100 else 1 if abs(value) >= 10 else 2}f}"


def median(rounds: Rounds, name: str = OURS) -> str:
    return number(statistics.median(rounds[name]))


def peer_medians(rounds: Rounds, unit: str) -> str:
    return ", ".join(f"{it}: {median(rounds, it)} {unit}" for it in rounds if it != OURS)


def comparison(heading: str, rows: Mapping[str, Rounds], has_ratio: bool = True) -> list[str]:
    """A table with the median of each server, and the ratio to the better peer."""
    names = list(dict.fromkeys(name for rounds in rows.values() for name in rounds))
    columns = [*names, "ratio"] if has_ratio else names
    lines = [f"| {' | '.join([heading, *columns])} |", "|---" + "|--:" * len(columns) + "|"]
    for label, rounds in rows.items():
        cells = [median(rounds, name) if name in rounds else "n/a" for name in names]
        if has_ratio:
            found = ratio(rounds)
            cells.append("n/a" if found is None else f"**{found:.2f}**")
        lines.append(f"| {' | '.join([label, *cells])} |")
    return [*lines, ""]


def record(rows: dict[str, Rounds], server: str, values: Mapping[str, float]) -> None:
    """Adds one round's values of one server to `rows`."""
    for label, value in values.items():
        rows.setdefault(label, {}).setdefault(server, []).append(value)


def paragraph(text: str) -> list[str]:
    flat = " ".join(text.split())
    return [*textwrap.wrap(flat, 120, break_long_words=False, break_on_hyphens=False), ""]
