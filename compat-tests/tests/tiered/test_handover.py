"""Ottla and Kafka 4.3.1 with Aiven's plug-in read each other's remote segments, with the same settings."""

import pytest

from harness import settings, tiering
from harness.nodes.mixed import KAFKA_OLD, OTTLA, RELEASE, named, rearrange, start_joined, version
from harness.waiting import until
from harness.wire.markers import UNVERIFIED

pytestmark = [pytest.mark.long, pytest.mark.heavy, pytest.mark.timeout(600)]

#: With TARGET=kafka, Kafka plays both parts.
TESTED = OTTLA if settings.TARGET == "ottla" else KAFKA_OLD
SETTINGS = UNVERIFIED | {"auto.leader.rebalance.enable": "false", "offsets.topic.num.partitions": "1"}
TOPIC = "orders"


class Orders(tiering.History):
    """A history with known times."""

    def __init__(self, leader):
        super().__init__(leader, tiering.create(leader, TOPIC))
        #: The first offset of each time that a seek must find.
        self.times: dict[int, int] = {}

    def grow(self) -> None:
        """Writes three batches that are newer than all earlier ones, and then transactions. Offloads them all."""
        for _ in range(3):
            previous = tiering.minutes_ago(0)
            now = until("the next millisecond", lambda: (seen := tiering.minutes_ago(0)) > previous and seen)
            self.times[now] = self.fill(5, timestamp=now) - 5
        self.mix()

    def check(self) -> None:
        """Also seeks by time."""
        super().check()
        for time, offset in self.times.items():
            found = tiering.list_offset(self.leader, TOPIC, time)
            assert (found["ErrorCode"], found["Offset"]) == (0, offset), f"{self.leader.target} sought {time}"


@pytest.mark.parametrize("compression", [False, True], ids=["plain", "compressed"])
def test_takes_tiered_broker_over_and_hands_it_back(new_cluster, store, compression):
    overrides = tiering.aiven_properties(store, compression=compression) | SETTINGS
    node = new_cluster("1", kind="kafka", version=version(KAFKA_OLD), overrides=overrides).start().nodes[1]
    orders = Orders(node)
    orders.grow()
    cut = tiering.offloaded(node, "cut")
    for start, kind in [(3, TESTED), (13, KAFKA_OLD)]:
        tiering.delete_records(node, cut, start)
        assert node.terminate() in (0, 143)
        node.become(kind[0], version(kind)).start()
        orders.check()
        tiering.fetch_records(node, cut, start)
        tiering.check(node, cut, start, 35)
        orders.grow()
        orders.check()

    # Kafka deletes the objects of both.
    tiering.configure(node, TOPIC, {"retention.ms": "1"})
    until("an empty store", lambda: not tiering.objects(store, TOPIC))


@pytest.mark.parametrize("first, second", dict.fromkeys([(TESTED, KAFKA_OLD), (KAFKA_OLD, TESTED)]), ids=named)
def test_follower_starts_from_segments_of_other_kind(new_cluster, store, first, second):
    overrides = tiering.aiven_properties(store, 2) | SETTINGS
    cluster = new_cluster("1", kind=first[0], version=version(first), release=RELEASE, overrides=overrides)
    cluster.add(2, "broker", second[0], version(second))
    start_joined(cluster)
    orders = Orders(cluster.nodes[1])
    orders.grow()
    if second != OTTLA:
        # Kafka's follower forgets the transactions that are open at its first offset.
        tiering.until_remote(orders.leader, TOPIC, orders.fill(15) - 10)

    for replicas in ([2, 1], [1, 2]):
        rearrange(cluster, TOPIC, {0: replicas})
        orders.leader = cluster.nodes[replicas[0]]
        tiering.until_served(orders.leader, TOPIC)
        assert tiering.offset(orders.leader, TOPIC, tiering.EARLIEST_LOCAL) > 0
        orders.check()
        orders.grow()
    orders.check()


@pytest.mark.parametrize("has_bucket", [False, True], ids=["plain", "bucket"])
def test_starts_later_when_the_oldest_segments_of_an_untiered_log_were_deleted(new_cluster, store, has_bucket):
    """The leader epochs of Kafka's log then begin before its first file, as those of a tiered log do."""
    node = new_cluster("1", kind="kafka", version=version(KAFKA_OLD)).start().nodes[1]
    tiering.fill(
        node, tiering.create(node, "plain", {"remote.storage.enable": None, "local.retention.bytes": None}), 35
    )
    assert node.terminate() in (0, 143)
    for file in (node.data / "plain-0").glob(f"{0:020}.*"):
        file.unlink()
    node.overrides |= tiering.properties(store) if has_bucket else {}
    node.become(TESTED[0], version(TESTED)).configure()
    tiering.until_served(node.start(), "plain")
    assert tiering.offset(node, "plain", tiering.EARLIEST) == 10
    tiering.check(node, "plain", 10, 35)
