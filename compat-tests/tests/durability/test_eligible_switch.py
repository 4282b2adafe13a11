"""An operator disables eligible leader replicas (KIP-966), and enables them again. No outdated replica may lead.

Node 1 is the controller, and node 2 the first leader. Node 4 has no replica, and stays for the clients."""

import pytest

from harness.disks.numbers import FIVE_PER_SEGMENT, TOPIC, Numbers
from harness.nodes import view

pytestmark = pytest.mark.only("ottla", reason="`Machines` runs only Ottla, whose controllers compare logs")

UPGRADE, SAFE_DOWNGRADE = 1, 2


def set_level(numbers: Numbers, level: int) -> None:
    update = {
        "Feature": "eligible.leader.replicas.version",
        "MaxVersionLevel": level,
        "UpgradeType": UPGRADE if level else SAFE_DOWNGRADE,
    }
    assert numbers.client.insist((), "UpdateFeatures", 1, {"FeatureUpdates": [update]})["ErrorCode"] == 0


def start(new_machines):
    """Writes 12 records, and stops the follower, which is then an eligible leader replica."""
    machines = new_machines("1+3")
    numbers = Numbers(machines, [2, 3], FIVE_PER_SEGMENT | {"min.insync.replicas": "2"})
    numbers.write(12)
    machines.terminate(machines.brokers[1])
    return machines, numbers


def test_keeps_records_when_the_minimum_fell_meanwhile(new_machines):
    machines, numbers = start(new_machines)
    leader, follower, _ = machines.brokers
    set_level(numbers, 0)
    view.configure(leader, view.TOPIC_CONFIGS, TOPIC, {"min.insync.replicas": "1"})
    numbers.write(3)
    set_level(numbers, 1)
    machines.terminate(leader)
    machines.boot(follower)
    machines.boot(leader)
    numbers.until_in_sync()
    assert numbers.read() == list(range(15))


@pytest.mark.parametrize("stop", ["kill", pytest.param("terminate", marks=pytest.mark.long)])
def test_keeps_records_when_a_file_was_lost_meanwhile(new_machines, stop):
    """The leader is killed after the feature was disabled, or stops cleanly before."""
    machines, numbers = start(new_machines)
    leader, follower, _ = machines.brokers
    if stop == "terminate":
        machines.terminate(leader)
    set_level(numbers, 0)
    if stop == "kill":
        machines.kill(leader)
    follower.segments(TOPIC)[1].unlink()
    machines.boot(follower)
    set_level(numbers, 1)
    machines.watch()
    machines.boot(leader)
    numbers.until_in_sync()
    assert numbers.read() == list(range(12))
