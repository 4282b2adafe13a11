"""Runs the commands of the manual's recipes in a cluster."""

import os
import re
import signal
import subprocess
import textwrap
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from harness import balancing, settings
from harness.nodes.restarts import start_again

#: A fenced code block, which is indented if it belongs to an item of a list.
_FENCED = r"^ *```(?P<language>[^\n]*)\n(?P<code>.*?)^ *```$"


def section(title: str, page: str) -> str:
    """Returns the text between a heading and the next one. A `#` in a code block does not begin a heading."""
    text = (settings.CHECKOUT / "docs" / page).read_text()
    found = re.search(rf"^#+ {re.escape(title)}\n((?:{_FENCED}|(?!^#).)*)", text, re.M | re.S)
    assert found, f"{page} has no section {title!r}"
    return found[1]


def code_blocks(title: str, page: str, language: str) -> list[str]:
    """Returns the contents of a section's fenced code blocks in one language."""
    blocks = re.finditer(_FENCED, section(title, page), re.M | re.S)
    return [textwrap.dedent(block["code"]) for block in blocks if block["language"] == language]


def recipe(title: str, page: str = "recipes.md") -> list[str]:
    """Returns the commands in a section's `sh` blocks, one per line. A backslash continues a command on the next line.
    Comments, and lines that are indented within their block, are ignored."""
    code = "".join(code_blocks(title, page, "sh"))
    return re.findall(r"^[^\s#].*$", code.replace("\\\n", ""), re.M)


def shell(cluster, line: str) -> list[str]:
    """Returns the command line that runs a command of the page in this cluster."""
    line = line.replace("YOUR_ID", cluster.cluster_id).replace("sleep 5", "sleep 0.1")
    line = re.sub(r"cluster (balance|drain).*", rf"\g<0> {' '.join(balancing.AGREED)}", line)
    line = line.replace("ottla cluster", "ottla cluster --bootstrap-server localhost:9092")
    line = line.replace("localhost:9092", cluster.bootstrap).replace("ottla ", f"{settings.OTTLA_BIN} ")
    return ["bash", "-c", line]


@contextmanager
def running(cluster, line: str) -> Iterator:
    """Runs a command, which must succeed after the `with` block. Yields a function that returns its output."""
    output = cluster.directory / "recipe.out"
    with output.open("w") as out:
        process = subprocess.Popen(shell(cluster, line), stdout=out, stderr=out, process_group=0)
    try:
        yield output.read_text
        assert process.wait(timeout=settings.PATIENCE) == 0
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        print(line, output.read_text()[-3000:], sep="\n")


def run(cluster, line: str) -> None:
    with running(cluster, line):
        pass


def restart(node) -> None:
    """Restarts one node of a cluster, as the manual says."""
    may_stop, caught_up = recipe("Restart a cluster")
    run(node.cluster, may_stop.replace("can-stop 1", f"can-stop {node.number}"))
    assert node.terminate() == 0
    start_again(node)
    run(node.cluster, caught_up)
