"""Replicas agree about the gap of a salvaged log, and never discard an intact copy (docs/adr/0081, docs/adr/0062)."""

import pytest

from harness.clients import rdkafka
from harness.disks import bit_rot, checks, logs
from harness.disks.numbers import FIVE_PER_SEGMENT, PARTITION, TOPIC, Numbers
from harness.nodes import view
from harness.topics import reassign

pytestmark = [pytest.mark.long, pytest.mark.only("ottla", reason="Kafka notices neither lost files nor corruption")]

SETTINGS = bit_rot.COLD | bit_rot.NO_SCRUB | {"min.insync.replicas": "1"}
ALL, GAP = list(range(28)), [7, 8, 9]
REST = [number for number in ALL if number not in GAP]


def numbers_in(files) -> list[int]:
    return [int(record.value) for record in logs.read(sorted(files)).records]


def filled(machines, replicas: list[int]) -> Numbers:
    numbers = Numbers(machines, replicas, FIVE_PER_SEGMENT)
    numbers.write(len(ALL))
    return numbers


def make_gap(node) -> None:
    """The gap begins inside a segment, which a follower then truncates in place."""
    file, position, _ = bit_rot.spots(*node.segments(TOPIC))[GAP[0]]
    file.write_bytes(file.read_bytes()[:position])


def elect(numbers: Numbers, node) -> None:
    numbers.machines.boot(node)
    numbers.elect_uncleanly()
    numbers.machines.until("the election", lambda: numbers.leader(node) == node.number)


def until_in_sync(numbers: Numbers, node) -> None:
    in_sync = lambda: (numbers.client.partitions(node, TOPIC) or {}).get(PARTITION, {}).get("IsrNodes", [])
    numbers.machines.until(f"{node} to be in sync", lambda: node.number in in_sync())


@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_followers_take_the_gap_when_they_return(tmp_path, policy):
    """The last follower learns of the gap from the first one, which has restarted since."""
    with bit_rot.CorruptibleMachines(tmp_path, "1+3", SETTINGS) as machines:
        (elected, first, last), numbers = machines.brokers, filled(machines, [2, 3, 4])
        config = {"cleanup.policy": policy, "min.compaction.lag.ms": str(2**60)}
        view.configure(elected, view.TOPIC_CONFIGS, TOPIC, config)
        machines.terminate(last, first, elected)
        make_gap(elected)
        elect(numbers, elected)
        machines.boot(first)
        until_in_sync(numbers, first)
        machines.terminate(elected, first)
        machines.boot(first, last)
        until_in_sync(numbers, last)
        assert [numbers_in(node.segments(TOPIC)) for node in machines.brokers] == [REST] * 3
        assert numbers.read(len(ALL)) == REST
        machines.boot()
        checks.until_agreed(machines, PARTITION)


@pytest.mark.parametrize("outcomes", [("abort", "commit"), ("commit", "abort")], ids=lambda it: it[0])
def test_keeps_the_outcome_when_a_marker_is_in_the_gap(tmp_path, outcomes):
    internal = {"transaction.state.log.replication.factor": "1", "transaction.state.log.min.isr": "1"}
    with bit_rot.CorruptibleMachines(
        tmp_path, "1+2", SETTINGS | internal | {"transaction.state.log.num.partitions": "1"}
    ) as machines:
        (elected, whole), numbers = machines.brokers, Numbers(machines, [2, 3], FIVE_PER_SEGMENT)
        producer = rdkafka.producer(elected.bootstrap, transactional_id="one")
        producer.init_transactions()
        # Each transaction fills a segment. The last one shows a reader the end.
        for outcome in (*outcomes, "commit"):
            producer.begin_transaction()
            producer.produce(TOPIC, outcome.ljust(1000))
            producer.flush()
            getattr(producer, f"{outcome}_transaction")()
        checks.read_to(machines, numbers.client, PARTITION, 6)
        machines.terminate(whole, elected)
        file, position, _ = bit_rot.spots(*elected.segments(TOPIC))[1]
        file.write_bytes(file.read_bytes()[:position])
        elect(numbers, elected)
        machines.boot(whole)
        until_in_sync(numbers, whole)
        machines.terminate(elected)
        consumer = rdkafka.consumer(whole.bootstrap, isolation_level="read_committed")
        consumer.assign([rdkafka.TopicPartition(TOPIC, 0, 0)])
        found = rdkafka.read(consumer, lambda seen: seen.get(0, -1) >= 4)
        consumer.close()
        assert [message.value().strip() for message in found] == [b"commit"] * 2
        stored = [b"".join(file.read_bytes() for file in node.segments(TOPIC)) for node in (elected, whole)]
        assert stored[0] == stored[1]


def test_fills_the_gap_when_a_whole_log_is_elected_later(tmp_path):
    with bit_rot.CorruptibleMachines(tmp_path, "1+2", SETTINGS) as machines:
        (elected, whole), numbers = machines.brokers, filled(machines, [2, 3])
        machines.terminate(whole, elected)
        make_gap(elected)
        elect(numbers, elected)
        assert numbers.read(len(ALL)) == REST
        machines.terminate(elected)
        elect(numbers, whole)
        machines.boot()
        numbers.assert_everywhere(len(ALL))


def test_old_log_repairs_the_leader_when_a_resync_meets_corruption(tmp_path):
    with bit_rot.CorruptibleMachines(tmp_path, "1+2", SETTINGS) as machines:
        (leader, follower), numbers = machines.brokers, filled(machines, [2, 3])
        machines.terminate(follower)
        make_gap(follower)
        bit_rot.spots(*leader.segments(TOPIC))[22].flip("value")
        machines.boot()
        machines.until_logged(follower, "keeps its old log in")
        numbers.assert_everywhere(len(ALL))


def test_move_waits_when_the_fresh_copy_is_corrupt_too(tmp_path):
    with bit_rot.CorruptibleMachines(tmp_path, "1+3", SETTINGS) as machines:
        (removed, staying, fresh), numbers = machines.brokers, filled(machines, [2, 3])
        machines.terminate(staying)
        reassign(machines, TOPIC, {0: [3, 4]})
        until_in_sync(numbers, fresh)
        for node in staying, fresh:
            bit_rot.spots(*node.segments(TOPIC))[7].flip("value")
        machines.boot()
        machines.until("the move", lambda: not removed.segments(TOPIC))
        assert ALL in (numbers.stored(staying), numbers.stored(fresh))


def test_cancellation_waits_when_the_old_copy_is_corrupt(tmp_path):
    with bit_rot.CorruptibleMachines(tmp_path, "1+3", SETTINGS) as machines:
        (old, fresh, absent), numbers = machines.brokers, filled(machines, [2])
        machines.terminate(absent)
        reassign(machines, TOPIC, {0: [3, 4]})
        until_in_sync(numbers, fresh)
        bit_rot.spots(*old.segments(TOPIC))[7].flip("value")
        reassign(machines, TOPIC, {0: None})
        machines.until("the cancellation", lambda: not fresh.segments(TOPIC))
        assert numbers.stored(old) == ALL
