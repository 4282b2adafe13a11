"""A leader does not acknowledge a retried batch as a duplicate if the partition has lost the original."""

import pytest

from harness.disks import bit_rot
from harness.disks.calls import failing_calls
from harness.disks.client import error_in
from harness.disks.numbers import FIVE_PER_SEGMENT, PARTITION, TOPIC, Numbers
from harness.nodes import view
from harness.wire import requests
from harness.wire.raw import build_batch

pytestmark = pytest.mark.only("ottla", reason="Kafka trusts its producer state, whatever the log contains")

OUT_OF_ORDER_SEQUENCE_NUMBER, KAFKA_STORAGE_ERROR = 45, 56


def batch(producer: int, sequence: int = 0) -> bytes:
    """Returns a batch of the size that `Numbers` writes. Its number is the producer's id."""
    return build_batch([str(producer).encode().ljust(200)], producer_id=producer, epoch=0, sequence=sequence)


@pytest.mark.parametrize("restart", [None, "kill", pytest.param("terminate", marks=pytest.mark.long)])
def test_stores_retry_when_its_segment_was_lost(new_machines, restart):
    """Five producers fill a segment each. The salvage must forget the lost batches."""
    machines = new_machines("1")
    node, numbers = machines.nodes[1], Numbers(machines, [1], FIVE_PER_SEGMENT)
    client = numbers.client
    for offset in range(25):
        client.produce(PARTITION, batch(100 + offset // 5, offset % 5))
    client.produce(PARTITION, batch(104, 5))
    machines.terminate(node)
    for segment in node.segments(TOPIC)[::2]:
        segment.unlink()
    machines.boot()
    numbers.elect_uncleanly()
    assert numbers.read(26) == [101] * 5 + [103] * 5 + [104]
    if restart:
        getattr(machines, restart)(node)
        machines.boot()

    assert [client.produce(PARTITION, batch(producer, 4)) for producer in range(100, 104)] == [26, 9, 27, 19]
    before_a_stored_one = client.ask(node, *requests.produce(8, TOPIC, batch(104, 4)))
    assert error_in(before_a_stored_one) == OUT_OF_ORDER_SEQUENCE_NUMBER
    assert numbers.read(28)[-3:] == [104, 100, 102]


def test_refuses_retry_when_its_batch_is_corrupt(new_machines):
    machines = new_machines("1", overrides=bit_rot.COLD)
    node, numbers = machines.nodes[1], Numbers(machines, [1], FIVE_PER_SEGMENT)
    for producer in range(100, 106):
        numbers.client.produce(PARTITION, batch(producer))
    bit_rot.spots(node.segments(TOPIC)[0])[0].flip("value")
    for request in (requests.fetch(11, TOPIC), requests.produce(8, TOPIC, batch(100))):
        assert error_in(numbers.client.ask(node, *request)) == KAFKA_STORAGE_ERROR, request.api
    assert numbers.client.produce(PARTITION, batch(105)) == 5


@pytest.mark.parametrize("replaced", [2, 3], ids=["same end", "longer"])
def test_stores_retry_when_replaced_offsets_were_deleted(new_machines, replaced):
    """Only the old leader has some batches. Its successor writes two other ones, and deletes them."""
    machines = new_machines("1+2")
    old, new = machines.brokers
    numbers = Numbers(machines, [old.number, new.number], {"min.insync.replicas": "2"})
    client = numbers.client
    numbers.write(3)
    # The follower stays eligible, because the leader commits nothing without it.
    machines.terminate(new)
    for sequence in range(replaced):
        client.insist(PARTITION, *requests.produce(8, TOPIC, batch(100, sequence), Acks=1))
    machines.terminate(old)
    machines.boot(new)
    machines.until("the new leader", lambda: numbers.leader(new) == new.number)
    view.configure(new, view.TOPIC_CONFIGS, TOPIC, {"min.insync.replicas": "1"})
    numbers.write(2)
    numbers.delete_before(5)
    machines.boot(old)
    numbers.until_in_sync()
    machines.terminate(new)

    assert client.produce(PARTITION, batch(100)) == 5
    assert numbers.read(6) == [100]


def test_knows_duplicate_when_it_was_stored_and_deleted(new_machines):
    machines = new_machines("1+2")
    numbers = Numbers(machines, [2, 3])
    numbers.client.produce(PARTITION, batch(100))
    numbers.delete_before(1)
    machines.terminate(machines.nodes[2])
    assert numbers.client.produce(PARTITION, batch(100)) == 0


def test_repeats_log_start_when_a_follower_has_diverged(new_machines):
    """Acts as a Kafka follower, which ignores the log start offset of the first response and could not catch up with
    its old one."""
    machines = new_machines("1+2")
    (leader, follower), numbers = machines.brokers, Numbers(machines, [2, 3], {"min.insync.replicas": "1"})
    numbers.write(3)
    machines.terminate(follower)
    numbers.delete_before(3)

    def fetch(offset: int, **session: int) -> dict:
        wanted = {"Partition": 0, "FetchOffset": offset, "LastFetchedEpoch": 0, "LogStartOffset": 0}
        body = {"ReplicaId": follower.number, "Topics": [{"Topic": TOPIC, "Partitions": [wanted]}]}
        return numbers.client.ask(leader, "Fetch", 12, body | session)

    first = fetch(5, SessionEpoch=0)
    assert requests.only_partition(first, TOPIC)["DivergingEpoch"]["EndOffset"] == 3
    second = fetch(3, SessionId=first["SessionId"], SessionEpoch=1)
    assert requests.only_partition(second, TOPIC)["LogStartOffset"] == 3


@pytest.mark.long
@pytest.mark.root("strace attaches to the broker")
def test_follower_joins_when_its_disk_had_refused_the_start(new_machines):
    machines = new_machines("1+2", overrides={"replica.lag.time.max.ms": "3600000"})
    (leader, follower), numbers = machines.brokers, Numbers(machines, [2, 3], {"min.insync.replicas": "1"})
    numbers.write(3)
    served = lambda: requests.only_partition(numbers.client.ask(follower, *requests.fetch(11, TOPIC)), TOPIC)
    machines.until("the follower's high watermark", lambda: served()["HighWatermark"] == 3)
    machines.terminate(follower)
    numbers.delete_before(3)
    machines.terminate(leader)
    machines.boot(follower)
    store = follower.data / "__cluster_metadata-2147483647"
    with failing_calls(follower, [*store.glob("*.log"), store / "LOCK"], "write,openat", "ENOSPC") as trace:
        machines.boot(leader)
        machines.until("the refused write", lambda: "INJECTED" in trace.read_text())
        machines.watch()
    numbers.until_in_sync()
