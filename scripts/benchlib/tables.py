"""Statistics over rounds, and Markdown tables that compare redpoll with its peers."""

import re
import statistics
import textwrap
from collections.abc import Iterable, Mapping

from .run import OURS, Rounds

# Figures that differ by no more than this share count as equal.
TOLERANCE = 0.02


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


def is_tie(ours: list[float], theirs: list[float]) -> bool:
    """Whether the ratio is close to 1, or the rounds disagree on which side is ahead."""
    found = round_ratios(ours, theirs)
    # Without this allowance, more rounds would make a tie more likely.
    outliers = len(found) // 8
    is_close = abs(statistics.median(found) - 1) <= TOLERANCE
    return is_close or found[outliers] <= 1 <= found[-1 - outliers]


def tie_count(rows: Iterable[Rounds]) -> int:
    return sum(is_tie(it[OURS], best) for it in rows if (best := better_peer(it)))


def ratio_text(ours: list[float], theirs: list[float]) -> str:
    """A ratio as every table prints it: in bold, or else marked as a tie.

    The rounds' range follows if dividing the printed medians gives another result, or if only
    that range makes the ratio a tie.
    """
    found = round_ratios(ours, theirs)
    middle = statistics.median(found)
    one, other = (float(number(statistics.median(it)).replace(",", "")) for it in (ours, theirs))
    is_tied = is_tie(ours, theirs)
    text = f"{middle:.2f}, a tie" if is_tied else f"**{middle:.2f}**"
    differs_from_row = abs(one - middle * other) > TOLERANCE * one
    is_tied_by_spread = is_tied and abs(middle - 1) > TOLERANCE
    if len(found) > 1 and (differs_from_row or is_tied_by_spread):
        text += f" (rounds: {found[0]:.2f} to {found[-1]:.2f})"
    return text


def largest_losses(lines: list[str]) -> list[tuple[float, str, str]]:
    """The ratio, heading and row of the largest loss in each `comparison` table. No tie is a loss."""
    found = []
    table = rf"(?m)^\| ([^|]*) \| {OURS} \|.* ratio \|\n((?:\|.*\n)+)"
    for heading, body in re.findall(table, "\n".join(lines)):
        rows = re.findall(r"(?m)^\| ([^|]*) \|.*\*\*([\d.]+)\*\*", body)
        if losses := [(float(it), heading, label) for label, it in rows if float(it) > 1]:
            found.append(max(losses))
    return found


def ratios(rows: Iterable[Rounds]) -> list[float]:
    return [it for it in map(ratio, rows) if it is not None]


def span(rows: Iterable[Rounds]) -> str:
    """The range of the rows' ratios to the better peer, as text."""
    return span_of((it[OURS], best) for it in rows if (best := better_peer(it)))


def span_of(pairs: Iterable[tuple[list[float], list[float]]]) -> str:
    """The range of ratios as every summary prints it, with the number of ties."""
    pairs = list(pairs)
    found = [statistics.median(round_ratios(*it)) for it in pairs]
    ties = sum(is_tie(*it) for it in pairs)
    low, high = f"{min(found):.2f}", f"{max(found):.2f}"
    text = low if low == high else f"{low} to {high}"
    if ties == len(pairs):
        return f"{text} (a tie)"
    return f"{text} (a tie in {ties} of {len(pairs)} cases)" if ties else text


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
            best = better_peer(rounds)
            cells.append(ratio_text(rounds[OURS], best) if best else "n/a")
        lines.append(f"| {' | '.join([label, *cells])} |")
    return [*lines, ""]


def record(rows: dict[str, Rounds], server: str, values: Mapping[str, float]) -> None:
    """Adds one round's values of one server to `rows`."""
    for label, value in values.items():
        rows.setdefault(label, {}).setdefault(server, []).append(value)


def paragraph(text: str) -> list[str]:
    flat = " ".join(text.split())
    return [*textwrap.wrap(flat, 120, break_long_words=False, break_on_hyphens=False), ""]
