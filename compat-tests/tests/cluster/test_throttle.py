"""Replication throttles (KIP-73) delay replicas that are being copied, but not in-sync ones."""

import pytest

from harness.clients.rdkafka import produce
from harness.nodes.placement import make_topic_at
from harness.nodes.view import BROKER_CONFIGS, TOPIC_CONFIGS, config_by, configure, partitions_by, until_whole
from harness.topics import collect, reassign, settled
from harness.waiting import until

RECORDS, SIZE = 500, 8_000
#: While the quota is not used up, a fetch of any size is allowed. The data is therefore much larger than one fetch. The
#: average covers more time than the test takes, so the quota allows hardly any further fetch.
OVERRIDES = {"replica.fetch.max.bytes": "65536", "replication.quota.window.size.seconds": "10"}
RATE = "1000"
FREE, ONE, OTHER = "free", "one", "other"


class Copied:
    """Topics with one replica on the first broker. The second broker gets copies.
    Two topics are throttled on one side."""

    def __init__(self, cluster, side: str):
        self.cluster = cluster.start()
        self.source, self.target = cluster.brokers
        self.throttled = self.source if side == "leader" else self.target
        self.rate, self.replicas = f"{side}.replication.throttled.rate", f"{side}.replication.throttled.replicas"
        for topic in (FREE, ONE, OTHER):
            make_topic_at(cluster, topic, {0: [self.source.number]})
            self.write(topic)

    def write(self, topic: str) -> None:
        produce(self.cluster.bootstrap, topic, [{"value": f"{n:0{SIZE}}"} for n in range(RECORDS)], batch_size=2 * SIZE)

    def set_rate(self, value: str | None) -> None:
        configure(self.throttled, BROKER_CONFIGS, str(self.throttled.number), {self.rate: value})
        self._known(BROKER_CONFIGS, str(self.throttled.number), self.rate, value)

    def set_replicas(self, topic: str, value: str | None) -> None:
        configure(self.throttled, TOPIC_CONFIGS, topic, {self.replicas: value})
        self._known(TOPIC_CONFIGS, topic, self.replicas, value)

    def _known(self, kind: int, name: str, key: str, value: str | None) -> None:
        """Waits until the throttled broker has the config, so that later steps come after it."""
        if value is not None:
            until(f"{self.throttled} to know {key}", lambda: config_by(self.throttled, kind, name, key) == value)

    def copy(self, topic: str) -> None:
        reassign(self.cluster, topic, {0: [self.source.number, self.target.number]})

    def bytes_on(self, node, topic: str) -> int:
        return sum(file.stat().st_size for file in (node.data / f"{topic}-0").glob("*.log"))

    def is_behind(self, topic: str) -> bool:
        """True if the copy is in progress and less than half is done."""
        seen = [partitions_by(node, topic)[0] for node in self.cluster.brokers]
        on_its_way = all(
            p.isr == (self.source.number,) and p.replicas == (self.source.number, self.target.number) for p in seen
        )
        return on_its_way and self.bytes_on(self.target, topic) < self.bytes_on(self.source, topic) / 2

    def arrives(self, topic: str) -> None:
        until(f"{topic} to be copied", lambda: len(partitions_by(self.source, topic)[0].isr) == 2)
        until_whole(self.cluster, topic, 1)


@pytest.mark.parametrize("side", ["leader", "follower"])
def test_throttled_copy_lags_until_the_throttle_ends(new_cluster, side):
    t = Copied(new_cluster("1+2", overrides=OVERRIDES), side)
    t.set_rate(RATE)
    for topic in (ONE, OTHER):
        t.set_replicas(topic, "*")
    # The data of the first topic uses up the quota that both topics share.
    t.copy(ONE)
    until("the copy to begin", lambda: t.bytes_on(t.target, ONE) > 0)
    t.copy(OTHER)
    t.copy(FREE)
    t.arrives(FREE)
    assert t.is_behind(ONE) and t.is_behind(OTHER)

    # First only one topic is removed from the throttled ones, then the rate is removed.
    t.set_replicas(ONE, None)
    t.arrives(ONE)
    assert t.is_behind(OTHER)
    t.set_rate(None)
    t.arrives(OTHER)

    # In-sync replicas are not delayed, even if copies are very slow.
    t.set_rate(RATE)
    configure(t.source, TOPIC_CONFIGS, OTHER, {"min.insync.replicas": "2"})
    t.write(OTHER)
    assert len(partitions_by(t.source, OTHER)[0].isr) == 2
    for topic in (FREE, ONE, OTHER):
        until(f"equal replicas of {topic}", lambda: settled(t.cluster, topic, 1))
        source, target = collect(t.cluster, topic, 1)[0].values()
        assert source == target
