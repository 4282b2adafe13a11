"""The commands of docs/groups.md work as written."""

import re
import shlex
import subprocess
from contextlib import ExitStack

from harness import settings
from harness.checks.commands import start
from harness.waiting import until
from harness.wire import requests
from harness.wire.group_log import ONE_PARTITION
from harness.wire.groups import GROUP_CONFIGS, Client, Group

GUIDE = settings.CHECKOUT / "docs/groups.md"


def test_shows_two_consumers_when_guide_is_followed(new_broker):
    broker = new_broker(ONE_PARTITION).start()
    lines = re.findall(r"^ *ottla (\S+) --bootstrap-server localhost:9092 (.*)$", GUIDE.read_text(), re.MULTILINE)
    create, consume, listing, describe, alter = [(name, broker.bootstrap, *shlex.split(rest)) for name, rest in lines]

    def run(command: tuple) -> str:
        with start(*command, stdout=subprocess.PIPE) as tool:
            output = tool.communicate(timeout=settings.PATIENCE)[0]
        assert tool.returncode == 0, command
        return output

    def counts() -> list[int]:
        members = group.describe("ConsumerGroupDescribe")["Members"]
        return [sum(len(topic["Partitions"]) for topic in one["Assignment"]["TopicPartitions"]) for one in members]

    assert run(create) == "Created topic orders.\n"
    group = Group(Client(broker), "shop", config={})
    with ExitStack() as consumers:
        for _ in range(2):
            consumers.callback(consumers.enter_context(start(*consume)).kill)
        until("two partitions for each consumer", lambda: counts() == [2, 2])
        assert run(listing).splitlines()[1].split() == ["shop", "Consumer", "consumer"]
        rows = [line for line in run(describe).splitlines() if line.startswith("shop ")]
        assert [len(re.findall(r"orders:\d,\d\b", row)) for row in rows] == [2, 2], "current and target assignment"
    run(alter)
    question = requests.describe_configs(4, GROUP_CONFIGS, "shop", ["consumer.session.timeout.ms"])
    until("the setting", lambda: group.client.ask(*question)["Results"][0]["Configs"][0]["Value"] == "50000")
