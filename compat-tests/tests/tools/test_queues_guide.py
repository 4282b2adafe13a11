"""The commands and the worker of docs/queues.md work as written."""

import re
import signal
import subprocess
import sys

import pytest

from harness import recipes, settings
from harness.clients.rdkafka import values
from harness.waiting import until
from harness.wire.group_log import ONE_PARTITION

PAGE = "queues.md"
SECTIONS = ["Try it", "Monitor a queue", "Resend dead letters", "Reset or delete a group"]


@pytest.mark.only("ottla", reason="the guide uses the built-in tools, and a retry backoff")
def test_retries_and_gives_up_when_guide_is_followed(new_broker):
    broker = new_broker(ONE_PARTITION).start()
    *setup, read, describe, replay, reset, delete = (line for title in SECTIONS for line in recipes.recipe(title, PAGE))
    (program,) = recipes.code_blocks("Try it", PAGE, "python")
    program = program.replace("localhost:9092", broker.bootstrap)
    (printed,) = recipes.code_blocks("Try it", PAGE, "text")

    def run(command: str) -> str:
        command = command.replace("localhost:9092", broker.bootstrap)
        line = ["bash", "-o", "pipefail", "-c", f'ottla() {{ "$0" "$@"; }}; {command}', settings.OTTLA_BIN]
        return subprocess.run(line, stdout=subprocess.PIPE, text=True, check=True, timeout=settings.PATIENCE).stdout

    def start_and_lag() -> list[str]:
        return run(describe).split()[-2:]

    for command in setup:
        run(command)
    with subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE, text=True) as worker:
        try:
            letters = re.findall(r"delivery\.count:(\d+),.*\t(\w+)$", run(read), re.MULTILINE)
            until("the end of the work", lambda: start_and_lag() == ["4", "0"])
            worker.send_signal(signal.SIGINT)
            output, _ = worker.communicate(timeout=settings.PATIENCE)
        finally:
            worker.kill()
    assert sorted(output.splitlines()) == sorted(printed.splitlines())
    assert letters == [("1", "garbage"), ("3", "hopeless")]

    run(replay)
    assert values(broker.bootstrap, "jobs", 1)[0][4:] == ["garbage", "hopeless"]
    run(reset)
    until("the reset", lambda: start_and_lag() == ["0", "6"])
    assert "was successful" in run(delete)
