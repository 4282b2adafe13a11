"""Settings and steps for tests that kill brokers and start them again."""

from harness import settings

#: Kafka's controllers fence a killed broker when its session expires. A broker that only stalls must keep its session.
SESSIONS = {"broker.session.timeout.ms": "7000", "broker.heartbeat.interval.ms": "500"}


def start_again(node) -> None:
    """Starts a dead node."""
    node.begin()
    node.wait_started(2 * settings.PATIENCE)
