"""A Java producer retries a batch at a new leader, which has meanwhile stored more than five later ones (ADR 0012)."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from harness import topics
from harness.clients import writes
from harness.nodes.placement import replicas_are
from harness.waiting import until
from harness.wire.relay import SWALLOW, Relay


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.only("ottla", reason="Kafka answers OUT_OF_ORDER_SEQUENCE_NUMBER until delivery.timeout.ms expires")
def test_acknowledges_a_retry_after_six_later_batches(new_cluster, java):
    """The Java client limits in-flight requests per broker, so a request that is pending at the old leader does not
    hold back later ones."""
    cluster = new_cluster("2")
    old = cluster.nodes[1]
    with closing(Relay().to(old)) as relay, ThreadPoolExecutor() as pool:
        old.overrides["advertised.listeners"] = (
            f"PLAINTEXT://{old.host}:{relay.port},CONTROLLER://{old.host}:{old.controller_port}"
        )
        old.configure()
        writes.create(cluster.start(), "t", [[1, 2], [2, 1]])
        relay.hold((SWALLOW,))
        producer = pool.submit(java.run, "Producers", "late-retry", cluster.nodes[2].bootstrap, "t", patience=200)
        until("the first batch on both replicas", lambda: relay.answers == [(SWALLOW, 0)])
        topics.reassign(cluster, "t", {0: [2, 1]})
        until("the new order of replicas", replicas_are(cluster, "t", 0, [2, 1]))
        topics.elect_preferred(cluster)
        producer.result().ok()
