"""A running broker is unregistered. Both the broker and the controller log that the broker's epoch is stale."""

import re

from harness import settings
from harness.nodes.view import partitions_by, unregister
from harness.topics import make_topic
from harness.waiting import until
from harness.wire.connection import Connection

BROKER_ID_NOT_REGISTERED = 102
TOPIC = "left"


def listed_by(node) -> set[int]:
    """Returns the brokers in a node's metadata."""
    with Connection(node) as connection:
        return {broker["NodeId"] for broker in connection.ask("Metadata", 1)["Brokers"]}


def test_stale_broker_epoch_is_logged_on_both_sides(new_cluster):
    cluster = new_cluster("1+2").start()
    controller, staying, leaving = (cluster.nodes[number] for number in (1, 2, 3))
    make_topic(cluster, TOPIC, 2, 2)
    assert unregister(staying, leaving.number) == 0
    if settings.TARGET == "ottla":
        in_controller = r"WARN A heartbeat of broker 3 with epoch \d+ from 127\.0\.0\.1 was refused: STALE_BROKER_EPOCH"
        in_broker = (
            "WARN [BrokerLifecycleManager id=3] The controller no longer knows this process as broker 3: "
            "another one was "
            "started with this node.id, or the broker was unregistered (STALE_BROKER_EPOCH)"
        )
    else:
        in_controller = (
            r"StaleBrokerEpochException .* Exception message: Receive a heartbeat from broker 3 before registration"
        )
        in_broker = (
            "WARN [BrokerLifecycleManager id=3] Broker 3 sent a heartbeat request but "
            "received error STALE_BROKER_EPOCH."
        )
    until("the broker's log line", lambda: in_broker in leaving.log)
    until("the controller's log line", lambda: re.search(in_controller, controller.log))
    until(
        "the other node to lead all partitions",
        lambda: {(p.leader, p.isr) for p in partitions_by(staying, TOPIC).values()} == {(2, (2,))},
    )
    until("the broker to be unregistered", lambda: listed_by(staying) == {2})
    assert unregister(staying, leaving.number) == BROKER_ID_NOT_REGISTERED
    assert leaving.alive(), "the operator decides if the broker stops"
    # The broker can join again with a new epoch.
    leaving.kill()
    leaving.begin()
    leaving.wait_started()
    until("the broker to be in sync again", lambda: {p.isr for p in partitions_by(staying, TOPIC).values()} == {(2, 3)})
    assert listed_by(staying) == {2, 3}
