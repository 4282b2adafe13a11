"""A request directly after a metadata change, on the same connection, sees the change.

Kafka handles one request of a connection at a time. But its broker applies the metadata a moment after the
controller has responded, so a few responses miss the change. For Kafka, the tests therefore only require that enough
responses have it.

The opposite holds, too: a response does not depend on later requests.
"""

import pytest

from harness import settings
from harness.waiting import until
from harness.wire import pipelined
from harness.wire.connection import Connection
from harness.wire.pipelined import QUESTIONS, creation_seen, deletion_seen, growth_seen, offset_commit, setting_seen

REPEATS = 20
#: The minimum number of responses with the change.
LEAST = {"ottla": REPEATS, "kafka": REPEATS // 2}[settings.TARGET]
NODE = 1

PAIRS = [
    (change, question)
    for change in (creation_seen, growth_seen, deletion_seen)
    for question in [*QUESTIONS, offset_commit]
    # The configs of a topic do not depend on its number of partitions.
    if (change, question) != (growth_seen, pipelined.describe_configs)
]


@pytest.fixture
def connection(broker):
    with Connection(broker) as opened:
        yield opened


@pytest.fixture(scope="module")
def coordinator(broker):
    """Makes the broker create the topic of group offsets, and waits for it."""
    from harness.clients.rdkafka import create_topic

    topic = create_topic(broker.bootstrap, "pipelined-offsets", 1)
    with Connection(broker) as connection:
        until("a coordinator", lambda: pipelined.ask(connection, pipelined.find_coordinator(pipelined.GROUP)) == [0])
        until("a commit", lambda: pipelined.ask(connection, offset_commit(topic, 0)) == [0])


@pytest.mark.parametrize("change, question", PAIRS, ids=lambda part: part.__name__)
def test_next_request_sees_the_changed_topic(connection, coordinator, unique, change, question):
    seen = sum(change(connection, unique("order"), NODE, question) for _ in range(REPEATS))
    assert seen >= LEAST, f"{seen} of {REPEATS} responses have the change"


def test_next_request_sees_the_changed_setting(connection, topic):
    name = topic()
    seen = sum(setting_seen(connection, name, str(60_000 + at)) for at in range(REPEATS))
    assert seen >= LEAST, f"{seen} of {REPEATS} responses have the change"


def test_next_request_sees_the_committed_offset(connection, coordinator, topic):
    name = topic()
    until("the topic", lambda: pipelined.ask(connection, offset_commit(name, 0)) == [0])
    for offset in range(1, REPEATS):
        assert pipelined.ask(connection, offset_commit(name, 0, offset), pipelined.offset_fetch(name)) == [0, offset]


def test_next_request_sees_the_group_without_members(connection, coordinator, unique):
    group = unique("group")

    def joined():
        error, member = pipelined.ask(connection, pipelined.join_group(group))[0]
        return error == 0 and member

    member = until("a member", joined)
    assert pipelined.ask(connection, pipelined.leave_group(group, member), pipelined.describe_group(group)) == [
        0,
        "Empty",
    ]


def test_list_of_groups_misses_later_changes(connection, coordinator, topic):
    name = topic()
    until("the topic", lambda: pipelined.ask(connection, offset_commit(name, 0)) == [0])
    for _ in range(REPEATS):
        groups, deleted = pipelined.ask(connection, pipelined.list_groups(), pipelined.delete_group(pipelined.GROUP))
        assert deleted == 0 and pipelined.GROUP in groups
        groups, committed = pipelined.ask(connection, pipelined.list_groups(), offset_commit(name, 0))
        assert committed == 0 and pipelined.GROUP not in groups


def test_search_by_timestamp_misses_later_records(connection, topic):
    name = topic()
    until("the topic", lambda: pipelined.ask(connection, pipelined.produce(name, 0, timestamp=0)) == [0])
    for newest in range(REPEATS):
        later = pipelined.produce(name, 0, timestamp=newest + 1)
        assert pipelined.ask(connection, pipelined.newest_record(name), later) == [newest, 0]
