"""A cluster in which the client, inter-broker and controller listeners all require certificates."""

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from harness import settings
from harness.clients.rdkafka import QUICK, Deliveries
from harness.nodes.certificates import CA, key_store, librdkafka, trust_store
from harness.waiting import until


def test_survives_failover_over_tls(new_cluster, tmp_path):
    ca = CA(tmp_path / "ca")
    cluster = new_cluster(
        "3",
        overrides={
            "listener.security.protocol.map": "CONTROLLER:SSL,PLAINTEXT:SSL",
            "ssl.client.auth": "required",
            **key_store(ca.issue("node")),
            **trust_store(ca),
        },
    ).start()
    config = {"bootstrap.servers": cluster.bootstrap, **QUICK, **librdkafka(ca, ca.issue("client"))}
    admin = AdminClient(config)
    admin.create_topics([NewTopic("t", 6, 3)], request_timeout=settings.PATIENCE)["t"].result(settings.PATIENCE)

    def leaders() -> set[int]:
        return {p.leader for p in admin.list_topics("t", timeout=settings.PATIENCE).topics["t"].partitions.values()}

    def in_sync() -> bool:
        found = admin.list_topics("t", timeout=settings.PATIENCE).topics["t"].partitions.values()
        return len(found) == 6 and all(len(p.isrs) == 3 for p in found)

    until("all replicas in sync", in_sync)
    client, reports = Producer(config | {"enable.idempotence": True, "linger.ms": 1}), Deliveries()

    def produce(start: int) -> None:
        for i in range(start, start + 600):
            client.produce("t", b"%d" % i, partition=i % 6, on_delivery=reports)
            client.poll(0)

    for turn, node in enumerate(cluster.brokers[:2]):
        produce(1200 * turn)
        node.kill()
        produce(1200 * turn + 600)
        reports.wait(client)
        until("other leaders", lambda: not leaders() & {node.number, -1})
        node.begin()
        node.wait_started()
        until("all replicas in sync", in_sync)

    reader = Consumer(config | {"group.id": "g", "auto.offset.reset": "earliest"})
    reader.assign([TopicPartition("t", p, 0) for p in range(6)])
    seen: dict[int, list[int]] = {p: [] for p in range(6)}

    def complete() -> bool:
        for message in reader.consume(500, 0.2):
            seen[message.partition()].append(int(message.value()))
        return sum(map(len, seen.values())) >= 2400

    until("all records", complete)
    reader.close()
    assert seen == {p: list(range(p, 2400, 6)) for p in range(6)}
