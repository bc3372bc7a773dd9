"""Statistics over rounds, and Markdown tables that compare redpoll with its peers."""

import enum
import statistics
import textwrap
from collections.abc import Iterable, Mapping
from typing import Any

from .run import OURS, Rounds

# Figures that differ by no more than this share count as equal.
TOLERANCE = 0.02
# The same, if each side has won a round.
NOISE = 0.05
# If each side has won a round, the rounds' ratios may differ by at most this factor.
SPREAD_MAX = 1.5


class Verdict(enum.Enum):
    """What the rounds of a comparison show."""

    CLEAR = "clear"
    TIE = "a tie"
    # One side is ahead in most rounds.
    LIKELY = "likely"
    INCONCLUSIVE = "inconclusive"


def better_peer(rounds: Rounds) -> list[float] | None:
    """The rounds of the peer with the lowest median, unless it has a value of zero or less."""
    peers = (it for name, it in rounds.items() if not name.startswith(OURS))
    best = min(peers, key=statistics.median, default=[0.0])
    return best if min(best) > 0 else None


def round_ratios(ours: list[float], theirs: list[float]) -> list[float]:
    return sorted(one / other for one, other in zip(ours, theirs))


def ratio(rounds: Rounds) -> float | None:
    """The median of the rounds' ratios of redpoll to the better peer."""
    best = better_peer(rounds)
    return statistics.median(round_ratios(rounds[OURS], best)) if best else None


def verdict(ours: list[float], theirs: list[float]) -> Verdict:
    found = round_ratios(ours, theirs)
    # Without this allowance, more rounds would make a disagreement more likely.
    outliers = len(found) // 8
    low, high = found[outliers], found[-1 - outliers]
    distance = abs(statistics.median(found) - 1)
    if not low <= 1 <= high:
        return Verdict.TIE if distance <= TOLERANCE else Verdict.CLEAR
    if high > SPREAD_MAX * low:
        return Verdict.INCONCLUSIVE
    return Verdict.TIE if distance <= NOISE else Verdict.LIKELY


def ratio_text(ours: list[float], theirs: list[float]) -> str:
    """A ratio as every table prints it.

    The rounds' range follows if they disagree, or if dividing the printed medians gives another
    result.
    """
    found = round_ratios(ours, theirs)
    middle = statistics.median(found)
    spread = f" (rounds: {found[0]:.2f} to {found[-1]:.2f})"
    match verdict(ours, theirs):
        case Verdict.INCONCLUSIVE:
            return Verdict.INCONCLUSIVE.value
        case Verdict.TIE:
            return f"{middle:.2f}, {Verdict.TIE.value}"
        case Verdict.LIKELY:
            return f"{middle:.2f}{spread}"
    one, other = (float(number(statistics.median(it)).replace(",", "")) for it in (ours, theirs))
    differs_from_row = len(found) > 1 and abs(one - middle * other) > TOLERANCE * one
    return f"**{middle:.2f}**{spread * differs_from_row}"


def ratio_cell(rounds: Rounds) -> str:
    """The text of redpoll's ratio to the better peer."""
    best = better_peer(rounds)
    return ratio_text(rounds[OURS], best) if best else "n/a"


def ratios(rows: Iterable[Rounds]) -> list[float]:
    return [it for it in map(ratio, rows) if it is not None]


def pooled(first: Any, second: Any, rounds: int) -> Any:
    """Joins the raw results of two runs of a section, with `rounds` rounds each.

    A figure that is measured once keeps its second value. So does a table whose rows or servers
    differ between the runs, because its rounds would no longer pair up.
    """
    match first, second:
        case dict(), dict() if first.keys() == second.keys():
            return {key: pooled(first[key], second[key], rounds) for key in first}
        case [int() | float(), *_], list() if len(first) == len(second) == rounds:
            return first + second
        case [dict(), *_], list() if len(first) == len(second):
            return [pooled(one, other, rounds) for one, other in zip(first, second)]
    return second


def number(value: float) -> str:
    return f"{value:,.{0 if abs(value) >= 100 else 1 if abs(value) >= 10 else 2}f}"


def median(rounds: Rounds, name: str = OURS) -> str:
    return number(statistics.median(rounds[name]))


def comparison(heading: str, rows: Mapping[str, Rounds], has_ratio: bool = True) -> list[str]:
    """A table with the median of each server, and the ratio to the better peer."""
    names = list(dict.fromkeys(name for rounds in rows.values() for name in rounds))
    columns = [*names, "ratio"] if has_ratio else names
    lines = [f"| {' | '.join([heading, *columns])} |", "|---" + "|--:" * len(columns) + "|"]
    for label, rounds in rows.items():
        cells = [median(rounds, name) if name in rounds else "n/a" for name in names]
        if has_ratio:
            cells.append(ratio_cell(rounds))
        lines.append(f"| {' | '.join([label, *cells])} |")
    return [*lines, ""]


def record(rows: dict[str, Rounds], server: str, values: Mapping[str, float]) -> None:
    """Adds one round's values of one server to `rows`."""
    for label, value in values.items():
        rows.setdefault(label, {}).setdefault(server, []).append(value)


def paragraph(text: str) -> list[str]:
    flat = " ".join(text.split())
    return [*textwrap.wrap(flat, 120, break_long_words=False, break_on_hyphens=False), ""]
