"""Small SVG charts. The background is transparent, and every colour suits light and dark pages."""

import html
import math
from collections.abc import Mapping, Sequence

WIDTH, LEFT, RIGHT, TOP, BOTTOM = 780, 84, 670, 56, 270
GREY, BLUE, ORANGE, GREEN = "#78828c", "#2f81f7", "#d9701a", "#2a9d78"


def text(x: float, y: float, content: str, anchor: str = "start") -> str:
    position = f'x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}"'
    return f'<text {position} fill="{GREY}">{html.escape(content)}</text>'


def line(points: Sequence[tuple[float, float]], colour: str, style: str) -> str:
    path = " ".join(f"{x:.1f},{y:.1f}" for x, y in points)
    return f'<polyline points="{path}" fill="none" stroke="{colour}" {style}/>'


def grid_line(y: float, label: str) -> list[str]:
    rule = line([(LEFT, y), (RIGHT, y)], GREY, 'stroke-opacity="0.25"')
    return [rule, text(LEFT - 8, y + 4, label, "end")]


def reference_line(y: float, label: str) -> list[str]:
    return [line([(LEFT, y), (RIGHT, y)], GREY, 'stroke-width="1.5"'), text(RIGHT + 6, y + 4, label)]


def document(title: str, height: int, parts: list[str]) -> str:
    head = (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" '
        f'viewBox="0 0 {WIDTH} {height}" role="img" font-family="sans-serif" font-size="13">'
    )
    heading = f'<g font-weight="bold">{text(LEFT, 16, title)}</g>'
    return "\n".join([head, f"<title>{html.escape(title)}</title>", heading, *parts, "</svg>\n"])


def memory_over_time(
    series: Mapping[str, Sequence[tuple[float, float]]],
    seconds: int,
    limit_mb: float,
    value_sizes: Sequence[str],
) -> str:
    """Three lines of (second, MB) points. `value_sizes` labels evenly spaced moments."""
    peak = max(limit_mb, *(mb for points in series.values() for _, mb in points))
    step = next(it * 10**power for power in range(9) for it in (1, 2, 5) if peak <= 7 * it * 10**power)
    top = math.ceil(peak / step) * step

    def y(mb: float) -> float:
        return float(BOTTOM - (BOTTOM - TOP) * mb / top)

    parts = [part for mb in range(0, top + 1, step) for part in grid_line(y(mb), f"{mb} MB")]
    parts += reference_line(y(limit_mb), "maxmemory")
    for index, size in enumerate(value_sizes):
        share = index / (len(value_sizes) - 1)
        x, moment = LEFT + (RIGHT - LEFT) * share, "%d:%02d" % divmod(seconds * share, 60)
        parts += [text(x, BOTTOM + 20, moment, "middle"), text(x, BOTTOM + 38, size, "middle")]
    parts += [text(RIGHT + 26, BOTTOM + 20, "minutes"), text(RIGHT + 26, BOTTOM + 38, "values")]
    styles = [(BLUE, "3", "none"), (ORANGE, "2", "7 4"), (GREEN, "1.5", "none")]
    legend_x = LEFT
    for (label, points), (colour, width, dashes) in zip(series.items(), styles):
        style = f'stroke-width="{width}" stroke-dasharray="{dashes}" stroke-linejoin="round"'
        scaled = [(LEFT + (RIGHT - LEFT) * min(1, at / seconds), y(mb)) for at, mb in points]
        parts += [line(scaled, colour, style), text(legend_x + 32, 40, label)]
        parts.append(line([(legend_x, 36), (legend_x + 26, 36)], colour, style))
        legend_x += 60 + 7 * len(label)
    return document("Resident memory at maxmemory", BOTTOM + 48, parts)


def ratio_distribution(ratios: Sequence[float]) -> str:
    """One bar per ratio, in ascending order, from the line of 1 on a logarithmic scale."""
    ratios = [max(it, 1 / 16) for it in ratios]
    low = min(-1, math.floor(math.log2(min(ratios))))
    high = max(1, math.ceil(math.log2(max(ratios))))

    def y(power: float) -> float:
        return BOTTOM - (BOTTOM - TOP) * (power - low) / (high - low)

    labels = {it: str(2**it) if it >= 0 else f"1/{2**-it}" for it in range(low, high + 1)}
    parts = [part for power, label in labels.items() for part in grid_line(y(power), label)]
    width = (RIGHT - LEFT) / len(ratios)
    for colour, is_slower in ((BLUE, False), (ORANGE, True)):
        bars = "".join(
            f"M{LEFT + index * width:.2f} {y(0):.1f}V{y(math.log2(ratio)):.1f}h{width:.2f}V{y(0):.1f}z"
            for index, ratio in enumerate(sorted(ratios))
            if (ratio > 1) == is_slower
        )
        parts.append(f'<path d="{bars}" fill="{colour}"/>')
    slower = sum(ratio > 1 for ratio in ratios)
    parts += reference_line(y(0), "better peer")
    parts.append(text(LEFT, 40, f"{len(ratios) - slower} workloads take less (blue)"))
    parts.append(text(RIGHT, 40, f"{slower} take more (orange)", "end"))
    parts.append(text((LEFT + RIGHT) / 2, BOTTOM + 22, "workloads, sorted by ratio; bars end at 1/16", "middle"))
    return document("CPU time of redpoll relative to the better peer", BOTTOM + 32, parts)


def grouped_bars(title: str, rows: Mapping[str, Mapping[str, float]]) -> str:
    """A group of horizontal bars for each row, with one bar for each of up to four servers."""
    left, y = LEFT + 40, TOP + 6
    scale = (RIGHT - left) / max(value for row in rows.values() for value in row.values())
    colours = dict(zip(next(iter(rows.values())), (BLUE, ORANGE, GREEN, GREY)))
    parts, thick = [], 'stroke-width="9"'
    for index, (name, colour) in enumerate(colours.items()):
        x = LEFT + 160 * index
        parts += [line([(x, 36), (x + 14, 36)], colour, thick), text(x + 20, 40, name)]
    for label, row in rows.items():
        parts.append(text(left - 8, y + 5 * len(colours), label, "end"))
        for name, colour in colours.items():
            end = left + scale * row[name]
            parts.append(line([(left, y), (end, y)], colour, thick))
            parts.append(f'<g font-size="10">{text(end + 4, y + 4, f"{row[name]:.2f}")}</g>')
            y += 11
        y += 10
    return document(title, y, parts)
