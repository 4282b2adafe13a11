"""A log dir of one of three brokers fails while the broker runs. Only its replicas go offline."""

import json

import pytest

from harness import settings
from harness.checks.transcript import LOG_DIRS, TOPICS
from harness.clients.rdkafka import produce, read_all
from harness.nodes import view
from harness.nodes.log_dirs import move, second_dir, start_with_two_dirs, take_away
from harness.nodes.placement import make_topic_at
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import build_batch

TOPIC, PARTITIONS, ROUND = "spread", 8, 40
KAFKA_STORAGE_ERROR = 56


def described(cluster, tools, broker: int) -> dict[str, tuple[bool, set[int]]]:
    """Returns, for each dir of a broker, whether it has failed and its partitions of the topic, as kafka-log-dirs
    prints them."""
    arguments = [
        "--bootstrap-server",
        cluster.bootstrap,
        "--describe",
        "--broker-list",
        str(broker),
        "--topic-list",
        TOPIC,
    ]
    [seen] = json.loads(tools.run(LOG_DIRS, *arguments).ok().out.strip().splitlines()[-1])["brokers"]
    parts = {d["logDir"]: {int(p["partition"].rsplit("-", 1)[1]) for p in d["partitions"]} for d in seen["logDirs"]}
    return {d["logDir"]: ("KafkaStorageException" in (d["error"] or ""), parts[d["logDir"]]) for d in seen["logDirs"]}


def write(cluster, begin: int) -> None:
    """Writes a round of records with acks=all, which must all be acknowledged."""
    produce(
        cluster.bootstrap,
        TOPIC,
        [{"value": f"{n}", "partition": n % PARTITIONS} for n in range(begin, begin + ROUND)],
        acks="all",
    )


def read(cluster) -> list[int]:
    return sorted(int(message.value()) for message in read_all(cluster.bootstrap, TOPIC))


def test_failed_log_dir_takes_only_its_replicas_offline(new_cluster, tools):
    cluster = new_cluster("3", overrides={"auto.leader.rebalance.enable": "false"})
    start_with_two_dirs(cluster)
    # The second broker leads all partitions. The next replica in line differs between them.
    make_topic_at(cluster, TOPIC, {p: [2, 1, 3] if p % 2 else [2, 3, 1] for p in range(PARTITIONS)})
    node = cluster.nodes[2]
    first, second = str(node.data), str(second_dir(node))
    # Kafka lists a partition before its log exists. An acknowledged write shows that it does.
    write(cluster, 0)
    before = described(cluster, tools, 2)
    assert before.keys() == {first, second} and not before[first][0] and not before[second][0], before
    (_, stays), (_, goes) = before[first], before[second]
    assert stays and goes and stays | goes == set(range(PARTITIONS)), before

    gone = take_away(second_dir(node))
    write(cluster, ROUND)

    def views() -> list[dict]:
        seen = [view.partitions_by(n, TOPIC) for n in cluster.brokers]
        return seen if all(len(one) == PARTITIONS for one in seen) else []

    def others_lead() -> bool:
        seen = views()
        return seen and all(one[p].leader in (1, 3) and set(one[p].isr) == {1, 3} for one in seen for p in goes)

    until("new leaders for the partitions of the failed dir", others_lead)
    assert all(one[p].leader == 2 and set(one[p].isr) == {1, 2, 3} for one in views() for p in stays), views()
    assert {one[p].leader for one in views() for p in goes if p % 2} <= {1}, "the next replica in line leads"
    until(
        "kafka-log-dirs to report the failed dir",
        lambda: described(cluster, tools, 2) == {first: (False, stays), second: (True, set())},
    )
    for other in (1, 3):
        assert not any(failed for failed, _ in described(cluster, tools, other).values())
    lines = (
        tools.run(
            TOPICS,
            "--bootstrap-server",
            cluster.bootstrap,
            "--describe",
            "--topic",
            TOPIC,
            "--under-replicated-partitions",
        )
        .ok()
        .out
    )
    assert {
        int(line.split("Partition: ")[1].split()[0]) for line in lines.splitlines() if "Partition: " in line
    } == goes, lines
    write(cluster, 2 * ROUND)
    assert read(cluster) == list(range(3 * ROUND))
    assert node.alive()

    # The broker starts with the failed dir, and later with the repaired one.
    assert node.terminate() in (0, 143)
    node.begin()
    node.wait_started(2 * settings.PATIENCE)
    until(
        "the replicas in the good dir to be in sync",
        lambda: (seen := views()) and all(set(one[p].isr) == {1, 2, 3} for one in seen for p in stays),
    )
    until(
        "kafka-log-dirs to report the failed dir",
        lambda: described(cluster, tools, 2) == {first: (False, stays), second: (True, set())},
    )
    assert all(set(one[p].isr) == {1, 3} for one in views() for p in goes), views()
    write(cluster, 3 * ROUND)
    node.terminate()
    second_dir(node).unlink()
    gone.rename(second_dir(node))
    node.begin()
    node.wait_started(2 * settings.PATIENCE)
    view.until_whole(cluster, TOPIC, PARTITIONS)
    until(
        "kafka-log-dirs to report the repaired dir",
        lambda: described(cluster, tools, 2) == {first: (False, stays), second: (False, goes)},
    )
    assert read(cluster) == list(range(4 * ROUND))


@pytest.mark.long
@pytest.mark.only("ottla", reason="Kafka responds after `max_wait_ms`")
def test_ends_waiting_fetch_when_its_log_dir_fails(new_cluster):
    cluster = new_cluster("1")
    start_with_two_dirs(cluster)
    node = cluster.nodes[1]
    make_topic_at(cluster, TOPIC, {0: [1], 1: [1]})
    move(node, TOPIC, [0, 1], second_dir(node))
    with Connection(node) as waiting:
        # The record in the other partition shows that the broker has read the fetch.
        waiting.send(requests.fetch(11, TOPIC, MaxWaitMs=3_600_000), requests.produce(8, TOPIC, build_batch([b"v"]), 1))
        until("the record", lambda: read_all(node.bootstrap, TOPIC))
        take_away(second_dir(node))
        assert requests.only_partition(waiting.response(), TOPIC)["ErrorCode"] == KAFKA_STORAGE_ERROR
