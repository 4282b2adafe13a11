"""Writes the table of a suite into results.md, and for a main suite, an excerpt and the chart into docs/."""

import datetime
import os
import statistics
import subprocess
from pathlib import Path

from bench import chart, system
from bench.rows import KAFKA_VERSIONS, MAIN_SUITES
from bench.run import KAFKA_VERSION
from bench.table import Values
from harness import settings

PAGE = settings.CHECKOUT / "docs/benchmarks.md"
RESULTS = settings.CHECKOUT / "compat-tests/bench/results.md"
_CODE = ("crates", "Cargo.toml", "Cargo.lock")


def commit() -> str | None:
    """Returns the last commit that changed the code of the measured binary, so that suites which are published one
    after the other name the same commit. Returns None if the binary may have been built from other code."""
    if os.environ.get("OTTLA_BIN") or os.environ.get("BENCH_SKIP_BUILD"):
        return None
    git = lambda *words: subprocess.run(["git", *words], cwd=settings.CHECKOUT, capture_output=True, text=True).stdout
    changed = git("status", "--porcelain", *_CODE)
    return None if changed else git("log", "-1", "--format=%h", "--abbrev=8", *_CODE).strip() or None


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


def is_behind(row: str) -> bool:
    """Returns whether Ottla's median is worse than Kafka's in a table row. Rates should be high, all else low."""
    name, *cells = row.strip("| ").split(" | ")
    try:
        ottla, kafka = (float(cell.split()[0]) for cell in cells[:2])
    except ValueError:
        return False
    return ottla < kafka if name.endswith("/s") else ottla > kafka


def excerpt(text: str, page: str) -> str:
    """Reduces the table in `text` to the rows that `page` already shows, and those in which Ottla is behind."""
    head, rule, rows = text.partition("--:|\n")
    kept = [row for row in rows.splitlines() if f"{row.split(' | ')[0]} |" in page or is_behind(row)]
    return head + rule + "\n".join(kept)


def write(suite: str, origin: str, text: str, seen: Values) -> None:
    """Replaces the text between the suite's marks. Draws the chart if the suite has its rows."""
    rounds = max(number for by in seen.values() for values in by.values() for number, _ in values)
    version = KAFKA_VERSIONS.get(suite, KAFKA_VERSION)
    mark, text = f"scripts/bench {suite}", f"Kafka {version}, rounds: {rounds}. {text}"
    replace(RESULTS, mark, text)
    if suite in MAIN_SUITES:
        replace(PAGE, mark, excerpt(text, PAGE.read_text()))
    if chart.ROWS.keys() <= seen.keys():
        medians = {row: {name: statistics.median(of.values()) for name, of in seen[row].items()} for row in chart.ROWS}
        PAGE.with_suffix(".svg").write_text(chart.svg(medians, f"Kafka {KAFKA_VERSION}. {origin}"))
