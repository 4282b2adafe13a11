"""Draws the main rows as an SVG chart, with a pair of bars for each."""

from html import escape

from bench.table import figure

#: The title and the unit of each row in the chart.
ROWS = {
    "start to first acknowledged produce, ms": ("Start to the first acknowledged record", "ms"),
    "idle RSS, MB": ("Memory when idle", "MB"),
    "kill -9, restart with 1000 partitions: the last one after, ms": ("Restart after kill -9, 1000 partitions", "ms"),
    "produce 1 KiB acks=1: CPU-s/GB": ("CPU time per GB produced with acks=1", "s"),
}
_COLOURS = {"ottla": "#0b7285", "kafka": "#adb5bd"}
#: Sizes in pixels.
_WIDTH, _MARGIN, _LEFT, _LONGEST, _BAR, _ROW = 760, 16, 300, 330, 16, 48


def svg(medians: dict[str, dict[str, float]], caption: str) -> str:
    """Returns the chart. `medians` has the value of each row and target. Each pair of bars has its own scale."""
    parts, top = [_text(_MARGIN, 26, "Ottla and Apache Kafka: less is better", 'font-weight="bold"')], 44
    for row, (title, unit) in ROWS.items():
        parts.append(_text(_MARGIN, top + _BAR + 5, title))
        for at, (target, colour) in enumerate(_COLOURS.items()):
            value, y = medians[row][target], top + at * (_BAR + 2)
            length = max(1, round(value / max(medians[row].values()) * _LONGEST))
            parts.append(f'<rect x="{_LEFT}" y="{y}" width="{length}" height="{_BAR}" fill="{colour}"/>')
            parts.append(_text(_LEFT + length + 6, y + _BAR - 3, f"{target.title()} {figure(value)} {unit}"))
        top += _ROW
    parts.append(_text(_MARGIN, top + 8, caption, 'font-size="10"'))
    frame = f'width="{_WIDTH}" height="{top + 20}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {frame} font-family="sans-serif" font-size="13" fill="#212529">'
    return "\n".join([head, f'<rect {frame} fill="white"/>', *parts, "</svg>\n"])


def _text(x: int, y: int, text: str, style: str = "") -> str:
    return f'<text x="{x}" y="{y}"{style and " "}{style}>{escape(text)}</text>'
