"""Kafka Streams and Kafka Connect are killed during their work, and continue. Each result is written exactly once."""

import json
import subprocess

import pytest

from harness.clients.applications import FileSource, WordCount
from harness.nodes.broker import short_sessions
from harness.waiting import until
from harness.wire.connection import Connection

pytestmark = pytest.mark.heavy

KILLS = 1


def test_streams_word_count_survives_kills(broker, unique, tmp_path):
    words = WordCount(broker, unique("words"), tmp_path)
    words.feed(600)
    for run in range(KILLS + 1):
        with words.instance():
            # All records of the last run are due at its end.
            words.until_counted(words.lines * (run + 1) // (KILLS + 1))
    words.check()


def streams_members(broker, group: str) -> list[dict]:
    """Returns the members of a Streams group. Fails for a group of another type."""
    with Connection(broker) as connection:
        [described] = connection.ask("StreamsGroupDescribe", 0, {"GroupIds": [group]})["Groups"]
    assert described["ErrorCode"] == 0, described
    return described["Members"]


@pytest.mark.long
@pytest.mark.timeout(600)
def test_streams_group_counts_once_when_all_are_killed(new_broker, tmp_path):
    broker = new_broker(short_sessions("streams")).start()
    words = WordCount(broker, "words", tmp_path)
    words.feed(2000)
    with words.instance("group.protocol=streams"):
        words.until_counted(200)
    # During startup, Kafka drops the abort markers of a transaction that times out before its partitions have leaders,
    # and the next commit then includes the aborted records. This timeout is therefore longer than a startup.
    with words.instance("group.protocol=streams", "transaction.timeout.ms=120000"):
        words.until_counted(2000)
        words.feed(2000)
        words.until_counted(2200)
        broker.kill()
        broker.start()
        words.feed(200)
        words.until_counted(words.lines)
        [member] = streams_members(broker, words.text)
        assert [sorted(tasks["Partitions"]) for tasks in member["Assignment"]["ActiveTasks"]] == [[0, 1], [0, 1]]
    words.check()


def query(instance: subprocess.Popen, word: str) -> dict | None:
    """Returns the ports of the instances with this word, and the count in this instance's store."""
    instance.stdin.write(f"{word}\n".encode())
    instance.stdin.flush()
    return json.loads(instance.stdout.readline())


@pytest.mark.long
@pytest.mark.timeout(600)
def test_streams_standby_takes_over_when_active_is_killed(new_broker, tmp_path):
    broker = new_broker(short_sessions("streams") | {"group.streams.num.standby.replicas": "1"}).start()
    words = WordCount(broker, "words", tmp_path)
    words.feed(100)

    def instance(port: int):
        return words.instance("group.protocol=streams", f"application.server=localhost:{port}", name=f"app-{port}")

    def agree(*instances: subprocess.Popen) -> bool:
        """True if each instance has each count, and all name the same active instance and standby."""
        for word, each in words.WORDS.items():
            first, *others = [query(one, word) for one in instances]
            if not first or any(other != first for other in others) or first["count"] != each * words.lines:
                return False
            if sorted([first["active"], *first["standbys"]]) != [7001, 7002][: len(instances)]:
                return False
        return True

    with instance(7001) as first:
        with instance(7002) as second:
            until("an active task and a standby for each word", lambda: agree(first, second))
            assert {member["UserEndpoint"]["Port"] for member in streams_members(broker, words.text)} == {7001, 7002}
            until(
                "active tasks in both",
                lambda: len({(query(first, w) or {}).get("active") for w in words.WORDS} & {7001, 7002}) == 2,
            )
        words.feed(100)
        until("the first instance to have all words", lambda: agree(first))
        words.until_counted(words.lines)
    words.check()


@pytest.mark.long
@pytest.mark.timeout(600)
def test_connect_source_survives_kills(broker, topic, tmp_path):
    source = FileSource(broker, topic(), tmp_path)
    source.feed(2000)
    for run in range(KILLS + 1):
        with source.worker():
            if run == 0:
                source.create()
            source.until_written(1500 * (run + 1) // (KILLS + 1))
    found = source.written()
    assert found == source.lines[: len(found)]
