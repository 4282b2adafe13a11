"""check.py SITE: fails if a link, an anchor or an image in the built manual is broken.

A link to the repository must name a file of this checkout. Its anchor is one of GitHub's, which the Rust test
`links_between_pages_work` checks. Links to other sites are not followed.
"""

import sys
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

from links import CHECKOUT, SOURCE_URL


class Page(HTMLParser):
    """The anchors of an HTML file, and the URLs that it links to or embeds."""

    def __init__(self, path: Path):
        super().__init__()
        self.anchors: set[str] = set()
        self.references: set[tuple[str, str]] = set()
        self.feed(path.read_text(encoding="utf-8"))

    def handle_starttag(self, tag, attributes):
        for name, value in attributes:
            if name == "id":
                self.anchors.add(value)
            elif name in ("href", "src"):
                self.references.add((name, value or ""))


def problem(site: Path, pages: dict[Path, Page], page: Path, attribute: str, url: str) -> str | None:
    """Returns the reason why a URL on a page is broken, or None if it works."""
    if url.startswith(SOURCE_URL):
        if attribute == "src":
            return "an image must be in the manual's directory"
        path = unquote(urlsplit(url.removeprefix(SOURCE_URL)).path)
        return None if (CHECKOUT / path).exists() else "the repository has no such file"
    parts = urlsplit(url)
    if parts.scheme or parts.netloc:
        return None
    target = (page.parent / unquote(parts.path)).resolve() if parts.path else page
    if target.is_dir():
        target /= "index.html"
    if not (target.is_relative_to(site) and target.is_file()):
        return "the site has no such file; each page must be listed in SUMMARY.md"
    if parts.fragment and target in pages and unquote(parts.fragment) not in pages[target].anchors:
        return "the page has no such anchor"
    return None


def main() -> None:
    site = Path(sys.argv[1]).resolve()
    pages = {path: Page(path) for path in sorted(site.rglob("*.html"))}
    broken = [
        f"{path.relative_to(site)}: {url}: {reason}"
        for path, page in pages.items()
        for attribute, url in sorted(page.references)
        if (reason := problem(site, pages, path, attribute, url))
    ]
    if broken:
        sys.exit("\n".join(["error: the manual has broken links:", *broken]))


if __name__ == "__main__":
    main()
