"""Tests `scripts/manual`: the links of the site that it builds, and the order of its search results."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from harness import settings

pytestmark = [pytest.mark.only("ottla", reason="the manual is Ottla's"), pytest.mark.xdist_group("manual")]

#: The page that a search for each term must find first.
FIRST = {"corruption": "recovery", "data loss": "durability", "authentication": "sasl", "rebalance": "groups"}
SOURCE_URL = "https://example.org/files"


@pytest.fixture(scope="module", autouse=True)
def mdbook():
    """Skips the tests where `scripts/manual` would first compile mdBook, which takes minutes."""
    if subprocess.run(["bash", "-c", ". scripts/build-env && ready_tool mdbook"], cwd=settings.CHECKOUT).returncode:
        pytest.skip("not applicable: needs mdbook, or micromamba to install it")


def manual(root: Path, *arguments: str) -> subprocess.CompletedProcess:
    environment = os.environ | {"CARGO_TARGET_DIR": "target", "MANUAL_SOURCE_URL": SOURCE_URL}
    return subprocess.run([root / "scripts/manual", *arguments], env=environment, capture_output=True, text=True)


def search(root: Path, *queries: str) -> dict[str, list[str]]:
    """Returns the pages of the first results of each query."""
    done = manual(root, "--search", *queries)
    assert done.returncode == 0, done.stderr
    found = {}
    for line in done.stdout.splitlines():
        if line in queries:
            pages = found[line] = []
        else:
            pages.append(line.strip().partition(".html")[0])
    return found


def small_manual(root: Path, pages: dict[str, str]) -> Path:
    """Makes a checkout with the real scripts and configuration, whose manual has only these pages."""
    docs = root / "docs"
    shutil.copytree(settings.CHECKOUT / "scripts", root / "scripts")
    (root / "compat-tests").symlink_to(settings.ROOT)
    shutil.copytree(settings.CHECKOUT / "docs/theme", docs / "theme")
    shutil.copy(settings.CHECKOUT / "docs/book.toml", docs)
    (docs / "adr").mkdir()
    pages = {"README.md": "# Start", "adr/README.md": "# Decisions"} | pages
    for name, text in pages.items():
        (docs / name).write_text(text)
    (docs / "SUMMARY.md").write_text("".join(f"- [Page]({name})\n" for name in pages))
    return root


def test_finds_the_right_page_first():
    found = search(settings.CHECKOUT, *FIRST)
    assert {query: pages[:1] for query, pages in found.items()} == {query: [page] for query, page in FIRST.items()}


def test_finds_references_last_and_decisions_never(tmp_path):
    pages = dict.fromkeys(["CONFIG.md", "known-issues.md", "adr/0001.md"], "# Quota\n\nquota")
    root = small_manual(tmp_path, pages | {"task.md": "# Task\n\nOnly one of these many words is quota."})
    first, *others = search(root, "quota")["quota"]
    assert (first, sorted(others)) == ("task", ["CONFIG", "known-issues"])


def test_rewrites_links_that_only_work_on_github(tmp_path):
    text = "[a](../README.md#start) [b](../../scripts/manual#L1) [c][c] `[d](../../code)`\n\n[c]: ../SUMMARY.md"
    done = manual(small_manual(tmp_path, {"adr/0001.md": text}))
    assert done.returncode == 0, done.stderr
    html = (tmp_path / "target/manual/adr/0001.html").read_text()
    for expected in ('"../index.html#start">a', f'"{SOURCE_URL}/scripts/manual#L1">b', 'toc.html">c', "(../../code)"):
        assert expected in html


def test_fails_when_a_link_or_an_anchor_is_broken(tmp_path):
    text = "# Here\n\n[a](#here) [b](#gone) [c](README.md#gone) [d](gone.md) [e](../gone) ![f](../scripts/manual)"
    done = manual(small_manual(tmp_path, {"task.md": text}))
    broken = {line.split(": ")[1] for line in done.stderr.splitlines() if line.startswith("task.html")}
    assert done.returncode == 1
    assert broken == {"#gone", "index.html#gone", "gone.html", f"{SOURCE_URL}/gone", f"{SOURCE_URL}/scripts/manual"}
