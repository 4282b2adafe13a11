"""Recorded conversations: the broker gives the same response to every request as Kafka.

`compat-tests/converse --record` writes `conversations/random.txt`. `conversations/found.txt` has the shortest
conversations that once showed a difference. For a new one, add a title and its requests. This command records all
responses again:

    RECORD=1 TARGET=kafka compat-tests/run -n0 tests/wire/test_converse.py
"""

import json
import os
from pathlib import Path

import pytest

from harness import settings
from harness.converse import recorded
from harness.converse.compare import differences
from harness.converse.target import Target

FILES = sorted((Path(__file__).parent / "conversations").glob("*.txt"))
ALL = [(path, index, one) for path in FILES for index, one in enumerate(recorded.read(path))]

# One broker serves all conversations.
pytestmark = pytest.mark.xdist_group("converse")
PRODUCER_FENCED = 90
#: The steps that commit an aborted transaction. Ottla's error lets Kafka Streams recover (docs/differences.md).
LATE_COMMITS = {
    ("every transaction gets a new epoch", 18),
    ("a timeout aborts the transaction and fences its producer", 8),
}


@pytest.fixture(scope="module")
def talker(tmp_path_factory):
    """A broker that only these tests use."""
    target = Target(tmp_path_factory.mktemp("converse"), settings.TARGET).start()
    if os.environ.get("RECORD"):
        assert settings.TARGET == "kafka", "responses can only be recorded from Kafka: use TARGET=kafka"
        for path in FILES:
            conversations = recorded.read(path)
            for one in conversations:
                one.answers = target.hold(one.steps)
            recorded.write(path, conversations)
    yield target
    target.stop()


@pytest.mark.parametrize(("path", "index", "asked"), ALL, ids=[f"{path.stem}-{one.title}" for path, _, one in ALL])
def test_answers_as_kafka_did(talker, path, index, asked):
    expected = recorded.read(path)[index].answers
    assert len(expected) == len(asked.steps), "the responses are not recorded yet"
    for step, kafka, answer in zip(asked.steps, expected, talker.hold(asked.steps)):
        if settings.TARGET == "ottla" and (asked.title, step.number) in LATE_COMMITS:
            kafka = kafka | {"ErrorCode": PRODUCER_FENCED}
        # Both responses are converted to JSON and back, because JSON has no tuples.
        places = differences(kafka, json.loads(json.dumps(answer)))
        assert not places, f"{step.text()}\nKafka answered {json.dumps(kafka)}\nand not        {json.dumps(answer)}"
