"""An outdated address leads clients to the wrong broker, which must make them connect again."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

from harness.campaign.queue import Consumers
from harness.checks import metrics
from harness.checks.deliveries import ACCEPT
from harness.clients import writes
from harness.clients.member import CLIENTS
from harness.disks.client import TRANSACTION, Client, error_in, produce_body
from harness.nodes import log_dirs, view
from harness.nodes.cluster import Node
from harness.ports import free_port
from harness.topics import elect_preferred, reassign
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import build_batch

pytestmark = [pytest.mark.only("ottla", reason="Kafka keeps such connections"), pytest.mark.long]

NOT_LEADER_OR_FOLLOWER = 6
WRONG_BROKER = "mistakes this broker for another one"
PROPERTIES = {
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "group.initial.rebalance.delay.ms": "0",
}


def has_refused(node: Node, api: str) -> bool:
    return any(f'"{api}"' in line and '"NOT_' in line for line in node.page("/metrics")[1].splitlines())


def next_offset(consumer: Consumer) -> int:
    return until("a record", lambda: [one for one in consumer.consume(1, 0.2) if not one.error()])[0].offset()


@pytest.mark.root("the clients need their own name server")
def test_clients_go_on_when_they_reached_the_wrong_broker(new_cluster):
    cluster = new_cluster("1+2", hosts="ipv4", overrides=PROPERTIES).start()
    wrong, meant = cluster.brokers
    for topic in ("__consumer_offsets", "__transaction_state"):
        writes.create(cluster, topic, [[3]], {"cleanup.policy": "compact"})
    writes.create(cluster, "t", [[3]])
    writes.create(cluster, "moved", [[2, 3]])
    with closing(Client(cluster)) as client:
        queue = Consumers(client, "queue", [("t", 0)], ("dlq.t", 0))
        for topic in ("t", "moved"):
            client.produce((topic, 0), build_batch([b"first"]))

    # Only the clients get the wrong address.
    network = cluster.network
    network.publish(meant.machine)
    network.dns.names[meant.host] = network.addresses(wrong.machine)
    config = {"bootstrap.servers": wrong.bootstrap}
    with ThreadPoolExecutor(10) as threads, ExitStack() as clients:

        def consumer(*assigned: TopicPartition) -> Consumer:
            own = {"group.id": "g", "enable.auto.commit": False, "auto.offset.reset": "earliest"}
            made = clients.enter_context(closing(Consumer(config | own)))
            made.assign(list(assigned)) if assigned else made.subscribe(["t"])
            return made

        # A follower serves fetches. But after an election, the consumer first asks for the end of its epoch.
        reader = consumer(TopicPartition("moved", 0, 0))
        assert next_offset(reader) == 0
        reassign(cluster, "moved", {0: [3, 2]})
        elect_preferred(cluster)
        until("the next leader", lambda: view.partitions_by(wrong, "moved")[0].leader == 3)
        producer = Producer(config | {"enable.idempotence": True})
        producer.produce("moved", b"second", partition=0)
        # librdkafka leaves a transaction coordinator by itself after a refusal.
        payer = clients.enter_context(closing(Client(cluster)))
        init = {"TransactionalId": "payer", "TransactionTimeoutMs": 60_000}
        worker = clients.enter_context(closing(Client(cluster)))
        stalled = {
            "Produce": threads.submit(until, "the acknowledgement", lambda: producer.flush(1) == 0),
            "OffsetForLeaderEpoch": threads.submit(next_offset, reader),
            "Fetch": threads.submit(next_offset, consumer(TopicPartition("t", 0, 0))),
            "ListOffsets": threads.submit(next_offset, consumer(TopicPartition("t", 0, OFFSET_BEGINNING))),
            "JoinGroup": threads.submit(next_offset, consumer()),
            "InitProducerId": threads.submit(payer.insist, (TRANSACTION, "payer"), "InitProducerId", 1, init),
            "ShareFetch": threads.submit(queue.work, worker, "only", ("t", 0), [ACCEPT]),
        }
        for api in stalled:
            until(f"a refusal of {api}", lambda: has_refused(wrong, api))

        network.dns.names[meant.host] = network.addresses(meant.machine)
        assert not [api for api, call in stalled.items() if call.exception()]
    assert WRONG_BROKER in wrong.log


def test_keeps_connection_when_a_new_one_would_not_help(new_cluster):
    cluster = new_cluster("1+3").start()
    node = cluster.nodes[2]
    writes.create(cluster, "t", [[2], [4], [3]], {"min.insync.replicas": "1"})
    cluster.nodes[4].terminate()
    until("a partition without a leader", lambda: view.partitions_by(node, "t")[1].leader < 0)

    def write(connection: Connection, *indexes: int) -> int:
        connection.ask(*requests.metadata(7, "t"))
        body = produce_body({("t", index): build_batch([b"v"]) for index in indexes})
        return error_in(connection.ask("Produce", 8, body))

    with Connection(node) as leaderless, Connection(node) as verified, Connection(node) as misled:
        assert verified.ask(*requests.identity(cluster.cluster_id, node.number))["ErrorCode"] == 0

        def is_closed() -> bool:
            assert write(leaderless, 1) == write(verified, 2) == NOT_LEADER_OR_FOLLOWER
            try:
                # Neither the partition that this broker leads nor the leaderless one may hide that the third is
                # misrouted.
                write(misled, 0, 1, 2)
            except AssertionError:
                return True
            return False

        until("the end of the misled connection", is_closed)
        assert write(leaderless, 1) == write(verified, 2) == NOT_LEADER_OR_FOLLOWER


@pytest.mark.heavy
def test_keeps_members_connected_when_no_coordinator_exists(new_cluster, new_member):
    """The coordinator loses its only replica when a log directory fails, but keeps running.
    Its members are connected to the right broker."""
    cluster = new_cluster("1+2", overrides=PROPERTIES)
    former, other = cluster.brokers
    former.overrides["ottla.http.address"] = f"127.0.0.1:{free_port()}"
    log_dirs.start_with_two_dirs(cluster)
    for topic, log_dir in {"__consumer_offsets": log_dirs.second_dir(former), "t": former.data}.items():
        writes.create(cluster, topic, [[former.number]], {"min.insync.replicas": "1"})
        log_dirs.move(former, topic, [0], log_dir)
    members = [new_member(cluster.bootstrap, client, "t", client) for client in CLIENTS]
    until("the assignments", lambda: all(member.assigned for member in members))
    log_dirs.take_away(log_dirs.second_dir(former))
    refusals = metrics.sample("kafka_network_requestmetrics_errors_total", request="Heartbeat", error="NOT_COORDINATOR")
    until("refused heartbeats", lambda: metrics.of(former).get(refusals, 0) >= len(members))

    # Once the other broker has closed a misrouted connection, enough time has passed that the members' connections
    # would have been closed, too.
    with closing(Client(cluster)) as misled:
        until("the end of the misled connection", lambda: not misled.ask(other, *requests.list_offsets(5, "t", -1)))
    assert WRONG_BROKER in other.log and WRONG_BROKER not in former.log
