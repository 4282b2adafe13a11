"""A replica that has lost records replicates them again, and never causes the other replicas to lose theirs.
No test here needs root."""

import pytest

from harness.checks import metrics
from harness.disks.logs import CORRUPTIONS
from harness.disks.numbers import FIVE_PER_SEGMENT, TOPIC, Numbers
from harness.nodes import view
from harness.ports import free_port

pytestmark = pytest.mark.only("ottla", reason="Kafka lets a corrupt replica lead, and has no recovery election")


def metric(port: int, name: str) -> float | None:
    return metrics.parse(metrics.get(port, "/metrics")[1]).get(metrics.sample(name))


def replicas_with_lost_records(port: int) -> float | None:
    return metric(port, "ottla_replicas_with_lost_records")


@pytest.mark.parametrize(
    "corruption",
    [
        pytest.param(name, marks=() if name in ("cut active segment", "removed middle segment") else pytest.mark.long)
        for name in CORRUPTIONS
    ],
)
def test_keeps_records_when_last_leader_was_corrupt(new_machines, corruption):
    """The broker with the corrupt log stops last and starts first. The controller is a separate node."""
    machines = new_machines("1+3")
    corrupted, numbers = machines.nodes[2], Numbers(machines, [2, 3, 4], FIVE_PER_SEGMENT)
    numbers.write(28)
    machines.terminate(*reversed(machines.brokers))
    CORRUPTIONS[corruption](corrupted.segments(TOPIC))
    port = free_port()
    corrupted.overrides["ottla.http.address"] = f"127.0.0.1:{port}"
    corrupted.configure()
    machines.boot(corrupted)
    alone = numbers.leader(corrupted), replicas_with_lost_records(port)
    machines.boot()
    numbers.assert_everywhere(28)
    assert alone == (-1, 1), "the replica does not lead, and the metric counts it"
    errors = [line for line in corrupted.log.splitlines() if " ERROR " in line and "has lost records" in line]
    assert any(f"{TOPIC}-0" in line for line in errors), corrupted.complaints()
    machines.until("the metric to return to 0", lambda: replicas_with_lost_records(port) == 0)
    assert metric(port, "ottla_replica_losses_total") == 1


def crash_and_leave_one_away(new_machines):
    """Kills three nodes and starts two. These may have lost records, so only node 3 is certain to have all."""
    machines = new_machines("3", overrides={"ottla.unclean.recovery.timeout.ms": "1"})
    nodes, numbers = machines.nodes, Numbers(machines, [3, 1, 2], FIVE_PER_SEGMENT)
    numbers.write(28)
    machines.kill(*nodes.values())
    CORRUPTIONS["removed active segment"](nodes[1].segments(TOPIC))
    machines.boot(nodes[1], nodes[2])
    return machines, numbers


def test_operator_ends_wait_when_a_replica_stays_away(new_machines):
    machines, numbers = crash_and_leave_one_away(new_machines)
    asked = machines.nodes[1]
    machines.until("node 3 to be fenced", lambda: numbers.leader(asked) != 3)
    # The controller has made another decision since, and still waits.
    view.configure(asked, view.TOPIC_CONFIGS, TOPIC, {"retention.ms": "-1"})
    assert numbers.leader(asked) == -1
    numbers.elect_uncleanly()
    numbers.write(1)
    assert numbers.read(29) == list(range(29))
    machines.boot()
    numbers.assert_everywhere(29)
