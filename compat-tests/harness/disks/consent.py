"""The two ways in which an operator accepts the loss of records: unclean election and salvage (docs/adr/0081)."""

from harness.disks.client import RETRIABLE, error_in
from harness.nodes.broker import Broker
from harness.waiting import until
from harness.wire.connection import Connection

UNCLEAN, _ELIGIBLE_LEADERS_NOT_AVAILABLE = 1, 83


def elect_uncleanly(asked: Broker, topic: str) -> None:
    """Requests an unclean election for partition 0. Fails if the partition already has a leader, and so has not waited
    for the operator."""
    election = {"ElectionType": UNCLEAN, "TopicPartitions": [{"Topic": topic, "Partitions": [0]}]}

    def is_elected() -> bool:
        with Connection(asked) as connection:
            code = error_in(connection.ask("ElectLeaders", 1, election))
        # A replica whose log was closed because of corruption can be elected only after a heartbeat has reported it.
        assert code in {0, _ELIGIBLE_LEADERS_NOT_AVAILABLE, *RETRIABLE}, f"the election of {topic} got error {code}"
        return code == 0

    until(f"the unclean election of {topic}", is_elected)


def salvage(node: Broker, *partitions: str) -> None:
    """Salvages these logs of a stopped broker, or all."""
    done = node.storage("salvage", str(node.data), *partitions, "--yes")
    assert done.returncode == 0, done.stdout + done.stderr
