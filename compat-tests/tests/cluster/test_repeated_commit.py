"""A producer that retries its commit must get a confirmation, although the coordinator may need a write for it."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import Producer

from harness import settings
from harness.clients import rdkafka, writes
from harness.nodes import view
from harness.waiting import until
from harness.wire.relay import Relay

#: The first bytes of an EndTxn request.
END_TXN = b"\0\x1a"


@pytest.mark.long
def test_commit_succeeds_when_its_retry_meets_too_few_replicas(new_cluster, request):
    """A relay drops the first response to EndTxn, and stops the only follower of the coordinator's log."""
    cluster = new_cluster("1+2", overrides={"transaction.state.log.num.partitions": "1"})
    coordinator, follower = cluster.brokers
    relay = Relay().to(coordinator)
    request.addfinalizer(relay.close)
    coordinator.overrides["advertised.listeners"] = f"PLAINTEXT://127.0.0.1:{relay.port}"
    coordinator.configure()
    cluster.start()
    config = {"cleanup.policy": "compact", "min.insync.replicas": "2"}
    writes.create(cluster, "__transaction_state", [[coordinator.number, follower.number]], config)
    writes.create(cluster, "t", [[coordinator.number]])
    attempts: list[threading.Thread] = []

    def note(frame: bytes) -> None:
        if frame.startswith(END_TXN):
            attempts.append(threading.current_thread())

    def drop_first(response: bytes) -> bytes:
        if attempts == [threading.current_thread()]:
            until("the end of the transaction", lambda: view.transactions(coordinator) == {"payer": "CompleteCommit"})
            follower.terminate()
            raise ConnectionResetError
        return response

    relay.inspect, relay.change = note, drop_first
    producer = Producer({"bootstrap.servers": coordinator.bootstrap, "transactional.id": "payer"})
    producer.init_transactions(settings.PATIENCE)
    producer.begin_transaction()
    producer.produce("t", "paid")
    with ThreadPoolExecutor() as pool:
        commit = pool.submit(producer.commit_transaction, 3 * settings.PATIENCE)
        # Kafka confirms the first retry at once. A third attempt shows that the second one was refused.
        until("a confirmation or a refusal", lambda: commit.done() or len(attempts) > 2)
        follower.start()
        commit.result()
    assert len(attempts) > 1
    assert rdkafka.values(coordinator.bootstrap, "t", 1) == {0: ["paid"]}
