"""The manual needs no Java: each of Kafka's tools that it names is part of the binary."""

import re
import subprocess

import pytest

from harness import settings

pytestmark = pytest.mark.only("ottla", reason="the manual is Ottla's")

#: Names that a page does not tell the user to run, each with the reason.
EXCEPTIONS = {
    ("start.md", "kafka-server-start"): "the table of Kafka's commands, beside their replacements",
    ("README.md", "kafka-python"): "a client library that the tests use",
    ("quickstart.md", "kafka-clients"): "the Java client's artifact",
    ("benchmarks.md", "kafka-producer-perf-test"): "the name of a measured load",
    ("containers.md", "kafka-server-start"): "a script of the image",
    ("containers.md", "kafka-ready"): "a command of the image's cub",
}


def test_has_each_tool_when_the_manual_names_it():
    built_in = subprocess.check_output([settings.OTTLA_BIN, "tools"], text=True, timeout=settings.PATIENCE).split()
    pages = [settings.CHECKOUT / "README.md", *(settings.CHECKOUT / "docs").glob("*.md")]
    # A name counts also at the end of a path, such as bin/kafka-topics.sh.
    pattern = r"(?<![\w/.-])(?:[\w/.]*bin/)?(kafka-[a-z0-9-]*[a-z0-9])"
    named = {(page.name, name) for page in pages for name in re.findall(pattern, page.read_text())}
    assert {(page, name) for page, name in named if name not in built_in} == set(EXCEPTIONS)
