"""With faults on one of three nodes, no acknowledged record is lost, duplicated, moved or reordered."""

import pytest

from harness.checks.chaos import Chaos
from harness.nodes import view
from harness.waiting import until

ROUNDS = {
    "kills": {"kill leader": 2, "kill coordinator": 1, "kill controller": 1, "kill and start at once": 2},
    "pause_and_cut": {"pause": 1, "isolate leader": 1},
    "pauses": {"pause": 3},
    "cuts": {"isolate leader": 2, "minority": 1, "ring": 1, "one-way": 2},
    "restarts": {"restart": 3},
    "voters": {"remove controller": 3, "remove voter": 2, "lose metadata": 4, "kill controller": 2},
}
CUTS = pytest.mark.root("network namespaces cut the connections")
RUNS = [
    "kills",
    pytest.param("pause_and_cut", marks=CUTS),
    pytest.param("cuts", marks=[CUTS, pytest.mark.long]),
    *(pytest.param(faults, marks=pytest.mark.long) for faults in ("pauses", "restarts", "voters")),
]


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("faults", RUNS)
def test_finds_no_anomaly_during_faults(new_cluster, faults):
    """Runs the short form of scripts/chaos, with a few rounds of each fault. The history checker must find nothing."""
    hosts = "ipv4" if "cut" in faults else None
    cluster = new_cluster("3", hosts=hosts, quorum="dynamic" if faults == "voters" else "static").start()
    with Chaos(cluster, seed=1, pauses=(5, 12), cuts=(10, 14), say=print) as chaos:
        chaos.run(ROUNDS[faults])
        outcome = chaos.finish()
    for fault, line in outcome.rows().items():
        print(f"{fault:24} {line}")
    assert not outcome.found, "\n".join([*map(str, outcome.found), chaos.load.words()])
    assert len(outcome.history.acked) > 1000 and not outcome.history.failed
    assert len(outcome.history.replicas) == 6 and all(len(nodes) == 3 for nodes in outcome.history.replicas.values())


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "layout, secure",
    [("3+2", False), pytest.param("3", True, marks=pytest.mark.long)],
    ids=["separate_controllers", "tls_and_sasl"],
)
def test_loses_nothing_when_leader_and_controller_die(new_cluster, layout, secure):
    """Kills the leader of a partition, and the active controller. Nothing may be lost."""
    cluster = new_cluster(layout, secure).start()
    with Chaos(cluster, seed=2, copies=len(cluster.brokers), say=print) as chaos:
        chaos.run({"kill leader": 1, "kill controller": 1})
        outcome = chaos.finish()
    assert not outcome.found, "\n".join([*map(str, outcome.found), chaos.load.words()])
    assert outcome.history.acked and not outcome.history.failed


@pytest.mark.timeout(400)
def test_group_keeps_offsets_when_its_coordinator_dies(new_cluster):
    """Kills the coordinator of a group. The next one has the group's offsets, and a new member continues from them."""
    from harness.checks.chaos import make_topic
    from harness.clients import rdkafka

    cluster = new_cluster("3").start()
    make_topic(cluster, "kept", 1)
    rdkafka.produce(cluster.bootstrap, "kept", [{"value": str(i)} for i in range(20)])
    rdkafka.commit(cluster.bootstrap, "survivors", rdkafka.TopicPartition("kept", 0, 7))
    before = view.coordinator(cluster, "survivors")
    cluster.nodes[before].kill()
    until("another coordinator", lambda: view.coordinator(cluster, "survivors") not in (None, before))

    def committed():
        client = rdkafka.consumer(cluster.bootstrap, "survivors")
        try:
            return [place.offset for place in client.committed([rdkafka.TopicPartition("kept", 0)], timeout=5)]
        except rdkafka.KafkaException:
            return None
        finally:
            client.close()

    assert until("the offsets", committed) == [7]
