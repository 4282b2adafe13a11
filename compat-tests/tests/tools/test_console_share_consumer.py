"""`kafka-console-share-consumer` as a separate process: limits, gaps, closed pipes, signals, restarts of the broker."""

import signal
import subprocess

import pytest

from harness import settings
from harness.checks.commands import running
from harness.clients import rdkafka
from harness.waiting import until
from harness.wire.groups import Client
from harness.wire.share import ShareGroup

pytestmark = pytest.mark.xdist_group("tools")

TOOL = "kafka-console-share-consumer"


def consumer(broker, shares: ShareGroup, topic: str, *more: str):
    return running(TOOL, broker.bootstrap, "--topic", topic, "--group", shares.name, *more, stdout=subprocess.PIPE)


def printed(broker, shares: ShareGroup, topic: str, count: int) -> list[str]:
    with consumer(broker, shares, topic, "--max-messages", str(count)) as process:
        out, _ = process.communicate(timeout=settings.PATIENCE)
    assert process.returncode == 0
    return out.splitlines()


def test_leaves_the_rest_when_it_reaches_max_messages(broker, shares, jobs):
    shares.write(jobs, 5)
    assert printed(broker, shares, jobs, 2) == ["record 0", "record 1"]
    with shares.session(jobs) as session:
        rest = session.take(3)
    assert rest.keys() == {2, 3, 4}
    # Kafka's tool acquires the whole batch, which uses up a delivery attempt of each record.
    assert settings.TARGET == "kafka" or set(rest.values()) == {1}


def test_finishes_markers_when_it_reads_transactions(broker, shares, jobs, unique):
    producer = rdkafka.producer(broker.bootstrap, transactional_id=unique("writer"))
    rdkafka.repeated(lambda: producer.init_transactions(settings.PATIENCE))
    producer.begin_transaction()
    producer.produce(jobs, "first")
    producer.commit_transaction(settings.PATIENCE)
    rdkafka.until_stable(broker.bootstrap, jobs, 1)
    shares.write(jobs)
    with consumer(broker, shares, jobs) as process:
        assert [process.stdout.readline() for _ in range(2)] == ["first\n", "record 0\n"]
        until("no lag", lambda: shares.progress(jobs)[1] == 0)


def test_accepts_no_unwritten_record_when_pipe_closes(broker, shares, jobs):
    rdkafka.produce(broker.bootstrap, jobs, [{"value": "x" * 1000} for _ in range(2000)])
    with consumer(broker, shares, jobs) as process:
        assert process.stdout.readline() == "x" * 1000 + "\n"
        process.stdout.close()
        assert process.wait(settings.PATIENCE) == 0
    # The pipe holds 64 KiB, and this process has read a little more.
    assert shares.progress(jobs)[1] > 1800
    with shares.session(jobs) as session:
        assert min(session.take()) < 200


@pytest.mark.parametrize("number", [signal.SIGINT, pytest.param(signal.SIGTERM, marks=pytest.mark.long)])
def test_accepts_and_leaves_when_a_signal_ends_it(broker, shares, jobs, number):
    shares.write(jobs)
    with consumer(broker, shares, jobs) as process:
        assert process.stdout.readline() == "record 0\n"
        process.send_signal(number)
        assert process.wait(settings.PATIENCE) == 128 + number
    assert shares.progress(jobs)[1] == 0
    assert shares.describe("ShareGroupDescribe")["Members"] == []


def test_joins_again_when_it_was_removed(broker, shares, jobs):
    def members() -> list[str]:
        return [member["MemberId"] for member in shares.describe("ShareGroupDescribe")["Members"]]

    with consumer(broker, shares, jobs) as process:
        [member] = until("the consumer to join", members)
        leave = {"GroupId": shares.name, "MemberId": member, "MemberEpoch": -1}
        assert shares.client.ask("ShareGroupHeartbeat", 1, leave)["ErrorCode"] == 0
        assert until("the consumer to join again", members) == [member]
        shares.write(jobs)
        assert process.stdout.readline() == "record 0\n"


@pytest.mark.long
@pytest.mark.timeout(600)
def test_goes_on_when_the_broker_restarts(new_broker):
    broker = new_broker().start()
    shares = ShareGroup(Client(broker), "workers")
    shares.write(shares.client.create("jobs", 1))
    with consumer(broker, shares, "jobs") as process:
        assert process.stdout.readline() == "record 0\n"
        broker.terminate()
        broker.start()
        rdkafka.produce(broker.bootstrap, "jobs", [{"value": "after"}])
        # The first record is redelivered if its acknowledgement was lost.
        assert "after\n" in iter(process.stdout.readline, "")
