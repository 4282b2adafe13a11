"""Ottla's command line tools print the same as Kafka's, and Ottla's broker responds to both in the same way.

`commands/*.txt` are recorded from Kafka (`harness/checks/commands.py` has the format). To add a case, write its `$`
line and record the file again:

RECORD=1 TARGET=kafka compat-tests/run -n0 tests/tools/test_commands.py -k "kafka-topics and java"
"""

from pathlib import Path

import pytest

from harness.checks.commands import Shell, check
from harness.nodes import acls
from harness.wire import idle_members

pytestmark = pytest.mark.xdist_group("tools")

FILES = [pytest.param(file, id=file.stem) for file in sorted((Path(__file__).parent / "commands").glob("*.txt"))]
CONFIGS = {
    "kafka-acls": acls.PROPERTIES | {"super.users": "User:ANONYMOUS"},
    "kafka-groups": idle_members.CONFIG,
    "kafka-share-groups": idle_members.SHARE_CONFIG,
}


@pytest.mark.parametrize("file", FILES)
@pytest.mark.parametrize("tool", [pytest.param("java", marks=pytest.mark.long), "ottla"])
def test_prints_the_same_as_kafka(new_broker, tmp_path, tools, tool, file):
    # Timestamps of records are old, and retention must not delete them.
    config = {"log.initial.task.delay.ms": "3600000"} | CONFIGS.get(file.stem, {})
    broker = new_broker(config).start()
    shell = Shell(broker, tmp_path, tools if tool == "java" else None)
    try:
        check(shell, file)
    finally:
        shell.close()
