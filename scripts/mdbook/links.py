"""An mdBook preprocessor that rewrites the links that work on GitHub, but would not work on the site.

The site has no files from outside the manual, and mdBook gives README.md and SUMMARY.md other names without changing
the links to them.
"""

import json
import os
import posixpath
import re
import sys
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
#: The prefix of links to the repository's files.
SOURCE_URL = (os.environ.get("MANUAL_SOURCE_URL") or CHECKOUT.as_uri()).rstrip("/") + "/"
#: The names that these files have on the site.
RENAMED = {"README.md": "index.html", "SUMMARY.md": "toc.html"}
#: Matches the relative path of an inline link or a link definition. It also matches code, so as to skip links in it.
CODE_OR_LINK = re.compile(
    r"(?P<ticks>`+).*?(?P=ticks)|(?P<before>\]\(|^\[[^]^\n]+\]: +)(?!\w+:)(?P<path>[^\s)#]+)", re.MULTILINE | re.DOTALL
)


def on_site(page: str, path: str) -> str:
    """Returns the target on the site for a relative path on a page."""
    from_root = posixpath.normpath(posixpath.join("docs", posixpath.dirname(page), path))
    if from_root.split("/")[0] != "docs":
        return SOURCE_URL + from_root
    directory, name = posixpath.split(path)
    return posixpath.join(directory, RENAMED.get(name, name))


def rewrite(items: list) -> None:
    """Rewrites the links in the chapters among these items of the book, and in their subchapters."""
    for chapter in (item["Chapter"] for item in items if "Chapter" in item):
        chapter["content"] = CODE_OR_LINK.sub(
            lambda match: match["before"] + on_site(chapter["path"], match["path"]) if match["path"] else match[0],
            chapter["content"],
        )
        rewrite(chapter["sub_items"])


# mdBook first runs `links.py supports RENDERER`, and takes success as a yes.
if __name__ == "__main__" and sys.argv[1:2] != ["supports"]:
    _, book = json.load(sys.stdin.buffer)
    rewrite(book["items"])
    json.dump(book, sys.stdout)
