"""Responses to producers with acks=all if the ISR becomes too small after their batch was appended.

Since KIP-966, the high watermark does not advance while fewer than min.insync.replicas are in sync. Producers then
never get NOT_ENOUGH_REPLICAS_AFTER_APPEND (20). The batch stays in the log. A producer that gives up gets
REQUEST_TIMED_OUT, and one that waits long enough gets a success.

Kafka can only return error 20 through a race, which these tests do not provoke. The high watermark must have passed
a batch, and the ISR must be too small when Kafka looks at the request. That normally happens at once. But for a
request with several partitions, Kafka waits until the last one is appended. If this takes seconds (several MB that
are compressed again), min.insync.replicas can be raised in the meantime. The first partitions then get error 20.
Ottla returns 0, because enough replicas had committed the batch.
"""

from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import settings
from harness.nodes.view import TOPIC_CONFIGS, config_by, configure, partitions_by, unregister, until_whole
from harness.topics import make_topic
from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.raw import build_batch, fetch_v4, produce_v8, stored_batches

REQUEST_TIMED_OUT, NOT_ENOUGH_REPLICAS = 7, 19
TOPIC, PRODUCER_ID = "waited", 4711
NEVER = "600000"


class Pair:
    """A leader with one batch that its follower has, and two producers whose batches wait for the follower."""

    def __init__(self, cluster, least: int):
        self.cluster = cluster.start()
        make_topic(cluster, TOPIC, 1, 2, {"min.insync.replicas": str(least)})
        leader = partitions_by(cluster.brokers[0], TOPIC)[0].leader
        self.leader = cluster.nodes[leader]
        self.follower = next(node for node in cluster.brokers if node is not self.leader)
        self.threads = ThreadPoolExecutor()
        assert self.send(b"before") == (0, 0)
        until("the follower to have the batch", lambda: self.high_watermark() == 1)

    def send(self, value: bytes, sequence: int = -1, **how) -> tuple[int, int]:
        """Sends one record over a separate connection. With a sequence number, it is from the idempotent producer."""
        producer = {"producer_id": PRODUCER_ID, "epoch": 0, "sequence": sequence} if sequence >= 0 else {}
        with Connection(self.leader, 10 * settings.PATIENCE) as connection:
            return produce_v8(connection, TOPIC, build_batch([value], **producer), **how)

    def high_watermark(self) -> int:
        with Connection(self.leader) as connection:
            return fetch_v4(connection, TOPIC, 0, 0)[0]

    def log_bytes(self) -> int:
        return sum(file.stat().st_size for file in (self.leader.data / f"{TOPIC}-0").glob("*.log"))

    def isr(self) -> tuple[int, ...]:
        return partitions_by(self.leader, TOPIC)[0].isr

    def begin(self, value: bytes, sequence: int = -1, **how):
        """Sends a record and returns when it was appended, but before the response."""
        before = self.log_bytes()
        answer = self.threads.submit(self.send, value, sequence, **how)
        until(f"{value} to be appended", lambda: self.log_bytes() > before or answer.done())
        return answer

    def pause_the_follower(self) -> None:
        self.follower.pause()
        # The second producer's timeout expires long after the ISR has shrunk. The first producer never times out.
        self.patient = self.begin(b"patient", timeout_ms=10 * 60_000)
        self.impatient = self.begin(b"impatient", 0, timeout_ms=12_000)

    def until_leader_is_alone(self) -> None:
        """Waits until only the leader is in sync and the broker acts accordingly. Its metadata may have the change a
        moment earlier. The request sends an existing batch, so nothing is appended."""
        until("only the leader to be in sync", lambda: self.isr() == (self.leader.number,))
        until(
            "the leader to refuse batches", lambda: self.send(b"impatient", 0, timeout_ms=100)[0] == NOT_ENOUGH_REPLICAS
        )

    def check_too_few_in_sync(self) -> None:
        """Checks the responses while only the leader is in sync."""
        self.until_leader_is_alone()
        assert self.impatient.result() == (REQUEST_TIMED_OUT, 2)
        # The leader accepts nothing more. It does not even confirm batches that are already in the log.
        assert self.send(b"more")[0] == NOT_ENOUGH_REPLICAS
        assert self.send(b"impatient", 0)[0] == NOT_ENOUGH_REPLICAS
        assert self.send(b"leader alone", acks=1) == (0, 3)
        assert self.high_watermark() == 1 and not self.patient.done()

    def check_all_in_sync(self) -> None:
        until_whole(self.cluster, TOPIC, 1)
        assert self.patient.result() == (0, 1)
        assert self.send(b"impatient", 0) == (0, 2), "the kept batch is a duplicate now"
        assert self.send(b"more") == (0, 4)
        assert self.high_watermark() == 5
        stored = b"".join(batch.data for batch in stored_batches(self.leader, TOPIC))
        places = [stored.find(v) for v in (b"before", b"patient", b"impatient", b"leader alone", b"more")]
        assert -1 not in places and places == sorted(places)


def test_follower_lags_after_the_append(new_cluster):
    """The leader removes a slow follower from the ISR."""
    lag = {"replica.lag.time.max.ms": "5000", "broker.session.timeout.ms": NEVER}
    pair = Pair(new_cluster("1+2", overrides=lag), least=2)
    pair.pause_the_follower()
    pair.check_too_few_in_sync()
    pair.follower.resume()
    pair.check_all_in_sync()


@pytest.mark.long
def test_min_insync_replicas_is_raised_after_the_append(new_cluster):
    """min.insync.replicas is raised while all replicas are in sync. Then the controller removes the follower from the
    ISR."""
    lag = {"replica.lag.time.max.ms": NEVER, "broker.session.timeout.ms": NEVER}
    pair = Pair(new_cluster("1+2", overrides=lag), least=1)
    pair.pause_the_follower()
    configure(pair.leader, TOPIC_CONFIGS, TOPIC, {"min.insync.replicas": "2"})
    until(
        "the leader to have the new setting",
        lambda: config_by(pair.leader, TOPIC_CONFIGS, TOPIC, "min.insync.replicas") == "2",
    )
    assert len(pair.isr()) == 2
    assert unregister(pair.leader, pair.follower.number) == 0
    pair.check_too_few_in_sync()
    pair.follower.kill()
    pair.follower.begin()
    pair.follower.wait_started()
    pair.check_all_in_sync()


def test_min_insync_replicas_is_lowered_after_the_append(new_cluster):
    """min.insync.replicas is lowered while only the leader is in sync. Ottla notices it at once, Kafka at the next
    batch."""
    lag = {"replica.lag.time.max.ms": "5000", "broker.session.timeout.ms": NEVER}
    pair = Pair(new_cluster("1+2", overrides=lag), least=2)
    pair.pause_the_follower()
    pair.until_leader_is_alone()
    configure(pair.leader, TOPIC_CONFIGS, TOPIC, {"min.insync.replicas": "1"})
    if settings.TARGET == "kafka":
        assert pair.impatient.result() == (REQUEST_TIMED_OUT, 2)
        assert pair.high_watermark() == 1 and not pair.patient.done()
        until("the leader to notice the new setting", lambda: pair.send(b"next") and pair.high_watermark() > 1)
    assert pair.patient.result() == (0, 1)
    assert pair.send(b"impatient", 0) == (0, 2)
    pair.follower.resume()
    until_whole(pair.cluster, TOPIC, 1)
