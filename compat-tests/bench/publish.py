"""Writes the table of a suite into docs/benchmarks.md, and the chart beside it."""

import datetime
import os
import statistics
import subprocess
from pathlib import Path

from bench import chart, system
from bench.rows import KAFKA_VERSIONS
from bench.run import KAFKA_VERSION
from bench.table import Values
from harness import settings

PAGE = settings.CHECKOUT / "docs/benchmarks.md"


def commit() -> str | None:
    """Returns the commit of the measured binary. None if the binary can have other code."""
    if os.environ.get("OTTLA_BIN") or os.environ.get("BENCH_SKIP_BUILD"):
        return None
    git = lambda *words: subprocess.run(["git", *words], cwd=settings.CHECKOUT, capture_output=True, text=True).stdout
    changed = git("status", "--porcelain", "crates", "Cargo.toml", "Cargo.lock")
    return None if changed else git("rev-parse", "--short=8", "HEAD").strip() or None


def origin() -> str:
    """Returns a line with the commit, the date and the machine."""
    return f"Commit {commit() or 'unknown'}, {datetime.date.today()}, {system.machine()}."


def replace(page: Path, mark: str, text: str) -> None:
    """Replaces the text between the lines `<!-- mark -->` and `<!-- end -->` on a page."""
    begin, end = f"<!-- {mark} -->\n", "\n<!-- end -->"
    before, _, rest = page.read_text().partition(begin)
    if end not in rest:
        raise SystemExit(f"{page} has no place for the table. Add the lines {begin.strip()} and {end.strip()}")
    page.write_text(f"{before}{begin}{text}\n{rest[rest.index(end) :]}")


def write(suite: str, origin: str, text: str, seen: Values) -> None:
    """Replaces the text between the suite's marks on the page. Draws the chart if the suite has its rows."""
    rounds = max(number for by in seen.values() for values in by.values() for number, _ in values)
    version = KAFKA_VERSIONS.get(suite, KAFKA_VERSION)
    replace(PAGE, f"scripts/bench {suite}", f"Kafka {version}, rounds: {rounds}. {text}")
    if chart.ROWS.keys() <= seen.keys():
        medians = {row: {name: statistics.median(of.values()) for name, of in seen[row].items()} for row in chart.ROWS}
        PAGE.with_suffix(".svg").write_text(chart.svg(medians, f"Kafka {KAFKA_VERSION}. {origin}"))
