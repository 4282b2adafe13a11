"""The size of the metrics response does not grow with the number of committed offsets."""

from collections import Counter

import pytest

from harness.checks import metrics
from harness.checks.metrics import sample
from harness.ports import free_port
from harness.waiting import until
from harness.wire.groups import Client, Group
from harness.wire.members import Consumer
from harness.wire.raw import build_batch, produce_v8

pytestmark = pytest.mark.only("ottla", reason="Kafka has no metrics endpoint")

PARTITIONS = 10


@pytest.mark.parametrize(("limit", "lacks_topics"), [(50_000, False), (5_000, True)])
def test_shows_the_lag_of_all_groups_and_limits_the_rest(new_broker, limit, lacks_topics):
    port, names = free_port(), [f"group-{number:02}" for number in range(40)]
    properties = {"ottla.http.address": f"127.0.0.1:{port}", "offsets.topic.num.partitions": "1"}
    client = Client(new_broker(properties | {"ottla.metrics.groups.max.bytes": str(limit)}).start())
    topic = client.create("read", PARTITIONS)
    for index in (0, 1):
        until("a leader", lambda: produce_v8(client.connection, topic, build_batch([b"x"] * 3), index) == (0, 0))  # noqa: B023
    offsets = [{"Name": topic, "Partitions": [{"PartitionIndex": index} for index in range(PARTITIONS)]}]
    active = Group(client, names[-1])
    for name in names:
        client.ask("OffsetCommit", 9, {"GroupId": name, "Topics": offsets})
    Consumer(active, "member", [topic]).join()

    def complete() -> str | None:
        page = metrics.get(port, "/metrics")[1]
        return page if "\nottla_stale_groups 0\n" in page and names[-1] in page else None

    page = until("the groups", complete)
    found = metrics.parse(page)
    assert [found[sample("ottla_group_lag", consumergroup=name)] for name in names] == [6] * len(names)
    assert sum(len(line) for line in page.splitlines() if line.startswith("kafka_consumergroup_")) < limit
    lines = Counter(name for name, _ in found)
    omitted = {level: found[sample("ottla_metrics_omitted_groups", detail=level)] for level in ("topic", "partition")}
    assert (omitted["topic"] > 0) == lacks_topics and omitted["partition"] > 0
    assert lines["kafka_consumergroup_lag_sum"] == len(names) - omitted["topic"]
    assert lines["kafka_consumergroup_lag"] == PARTITIONS * (len(names) - omitted["partition"])
    assert found[sample("kafka_consumergroup_lag_sum", consumergroup=active.name, topic=topic)] == 6
    of_partition = sample("kafka_consumergroup_lag", consumergroup=active.name, topic=topic, partition=0)
    assert lacks_topics or of_partition in found


@pytest.mark.explore
@pytest.mark.timeout(900)
def test_has_under_10_mb_with_a_million_offsets(new_broker):
    port, names = free_port(), [f"group-{number}" for number in range(5000)]
    properties = {"ottla.http.address": f"127.0.0.1:{port}", "ottla.memory.bytes": str(4 << 30)}
    client = Client(new_broker(properties | {"ottla.acks.all.fsync": "never"}).start())
    offsets = [{"Name": client.create("read", 200), "Partitions": [{"PartitionIndex": i} for i in range(200)]}]
    for name in names:
        Group(client, name, {})
        client.ask("OffsetCommit", 9, {"GroupId": name, "Topics": offsets})
    count = "\nkafka_server_group_coordinator_metrics_offset_count 1000000\n"
    page = until("all offsets", lambda: count in (page := metrics.get(port, "/metrics")[1]) and page)
    assert len(page) < 10_000_000
    assert page.count("\nottla_group_lag{") == page.count("\nkafka_consumergroup_lag_sum{") == len(names)
