"""Tests which requests the random conversations contain. These tests need no broker."""

from itertools import pairwise

import pytest

from harness.converse.plan import conversation
from harness.converse.steps import Step
from harness.wire.schema import messages

pytestmark = pytest.mark.only("ottla", reason="the test needs no broker, so one run is enough")


@pytest.fixture(scope="module")
def conversations() -> list[list[Step]]:
    return [conversation(seed) for seed in range(300)]


@pytest.mark.parametrize(
    "change, question",
    [
        ("CreateTopics", "Metadata"),
        ("DeleteTopics", "Produce"),
        ("IncrementalAlterConfigs", "DescribeConfigs"),
        ("OffsetCommit", "OffsetFetch"),
        ("ListGroups", "DeleteGroups"),
    ],
)
def test_sends_requests_directly_after_a_change(change, question):
    pairs = [pair for seed in range(100) for pair in pairwise(conversation(seed, [change, question, "Produce"]))]
    assert any(
        (one.api, two.api) == (change, question) and one.pipelined and one.connection == two.connection
        for one, two in pairs
    )


def test_sends_malformed_text_that_can_be_recorded(conversations):
    malformed = [step for steps in conversations for step in steps if "\\udcff" in step.text()]
    assert {"Metadata", "OffsetCommit", "DescribeGroups"} <= {step.api for step in malformed}
    for step in malformed:
        assert Step.parse(step.text()) == step
        if step.api == "Metadata":
            assert b"~\xff-\xe4\xb8" in messages(step.api)[0].encode(step.version, step.body)


def test_lets_metadata_create_topics():
    creating = [
        step for seed in range(100) for step in conversation(seed, ["Metadata"]) if step.until == "ErrorCode!=3"
    ]
    assert any("~unknown" in step.text() for step in creating)


@pytest.mark.parametrize("event", ["DeleteTopics", "Produce"])
def test_changes_a_topic_while_a_fetch_waits_for_it(conversations, event):
    triples = [triple for steps in conversations for triple in zip(steps, steps[1:], steps[2:])]
    waiting = [last for first, _, last in triples if first.api == "Fetch" and first.body.get("MaxWaitMs", 0) > 10]
    assert event in {step.api for step in waiting}
