"""Tests that the messages which the troubleshooting page quotes still occur in the Rust sources or the image's scripts.

The page writes Ottla's messages as bold code, with `...` for the parts that vary. Messages of clients and libraries are
plain code, and are not checked.
"""

import re

from harness import settings

PAGE = (settings.CHECKOUT / "docs/troubleshooting.md").read_text()


def lines_with_strings() -> str:
    """Returns the lines of the product code that have a string, without comments and with wrapped strings joined."""
    crates = settings.CHECKOUT / "crates"
    lines = [line for path in (settings.CHECKOUT / "scripts/image").iterdir() for line in path.read_text().splitlines()]
    for path in crates.rglob("*.rs"):
        # A test that still expects an old message must not count.
        if not re.search(r"^dev/|(\b|_)tests\b", path.relative_to(crates).as_posix()):
            code = re.split(r"#\[cfg\(test\)\]\nmod \w+ \{", path.read_text())[0]
            lines += re.sub(r"\\\n\s*", "", code).splitlines()
    return "\n".join(line for line in lines if '"' in line and not line.lstrip().startswith(("//", "# ")))


def test_each_quoted_message_occurs_in_the_sources():
    messages = [" ".join(message.split()) for message in re.findall(r"\*\*`([^`]+)`\*\*", PAGE)]
    assert len(messages) >= 20, "the markup of the page has changed"
    source = lines_with_strings()
    patterns = {message: ".+".join(map(re.escape, message.split("..."))) for message in messages}
    assert [message for message, pattern in patterns.items() if not re.search(pattern, source)] == []
