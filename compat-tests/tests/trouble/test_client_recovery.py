"""librdkafka, Java and franz-go recover from the errors and disconnects that only Ottla causes (docs/client-errors.md).

Each test causes the real failure, waits until each client has encountered it, and ends it. The same clients must then
work again. Many tests put a tap (a recording proxy) between the clients and the brokers, which shows the errors that
each client gets.
"""

import itertools
import json
import re
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack, closing

import pytest

from harness import settings, tiering
from harness.checks import harm
from harness.clients import rdkafka, writes
from harness.clients.administrator import Administrator
from harness.clients.member import CLIENTS
from harness.clients.ordinary import PARTITIONS, Applications
from harness.clients.worker import Worker
from harness.disks import bit_rot
from harness.disks.client import error_in
from harness.disks.numbers import FIVE_PER_SEGMENT
from harness.disks.watched import HANGS, IS_FULL
from harness.nodes import acls, view
from harness.nodes.cluster import Cluster, Node
from harness.nodes.mixed import rearrange
from harness.restores import BACKUPS
from harness.stores import s3
from harness.stores.proxy import Fault
from harness.waiting import until
from harness.wire import raw, requests, slow_readers
from harness.wire.connection import Connection, Request
from harness.wire.groups import Client
from harness.wire.share import SHARE_SESSION_LIMIT_REACHED, ShareGroup
from harness.wire.tap import CLOSED, RESET, SOURCE, Call, Tap

pytestmark = [
    pytest.mark.long,
    pytest.mark.only("ottla", reason="Kafka does not cause these errors"),
    pytest.mark.timeout(600),
]

TOPIC = "t"
BROKER_LOGGERS = 8
NOT_LEADER_OR_FOLLOWER, REQUEST_TIMED_OUT, COORDINATOR_LOAD_IN_PROGRESS = 6, 7, 14
NOT_ENOUGH_REPLICAS, NOT_ENOUGH_REPLICAS_AFTER_APPEND, REBOOTSTRAP_REQUIRED = 19, 20, 129
#: An unresponsive broker stays in the cluster and in the ISR.
PATIENT = {"broker.session.timeout.ms": "600000", "replica.lag.time.max.ms": "600000"}
#: The default client ids of the three clients.
CLIENT_IDS = ["rdkafka", "(producer|consumer)-.*", "kgo"]
#: A failure may outlast a client's timeout, and only idempotent producers promise to write each record once.
TOLERATED = re.compile(r".* errors|(.*-consumer|librdkafka-producer|librdkafka-acks-1) duplicates")


@pytest.fixture
def new_taps():
    """Puts a tap in front of each broker of a cluster that has not started yet."""
    with ExitStack() as taps:
        yield lambda cluster: [taps.enter_context(closing(Tap(node))) for node in cluster.brokers]


def start(cluster: Cluster, config: dict[str, str] | None = None) -> Node:
    """Starts the cluster, and returns its first broker. That broker leads all partitions. All log their requests."""
    replicas = [node.number for node in cluster.brokers]
    start_with(cluster, replicas, replicas, [replicas] * PARTITIONS, config)
    for node in cluster.brokers:
        log_requests(node)
    return cluster.brokers[0]


def start_with(cluster: Cluster, offsets: list[int], transactions: list[int], topic: list[list[int]], config=None):
    """Starts the cluster with these replicas of the two internal topics and of each partition of the topic."""
    cluster.start()
    writes.create(cluster, "__consumer_offsets", [offsets], {"cleanup.policy": "compact"})
    writes.create(cluster, "__transaction_state", [transactions], {"cleanup.policy": "compact"})
    writes.create(cluster, TOPIC, topic, config)


def log_requests(node: Node) -> None:
    view.configure(node, BROKER_LOGGERS, str(node.number), {"kafka.request.logger": "DEBUG"})


def new(new_cluster, layout: str, overrides: dict[str, str] | None = None, **options) -> Cluster:
    single = {"offsets.topic.num.partitions": "1", "transaction.state.log.num.partitions": "1"}
    return new_cluster(layout, overrides=single | (overrides or {}), **options)


def until_answered(node: Node, *apis: str) -> None:
    """Waits until the node has responded to two more requests of each API from each client."""
    since = len(node.log)

    def is_answered() -> bool:
        lines = re.findall(r"Completed request:({.*}) ", node.log[since:])
        headers = [json.loads(line)["requestHeader"] for line in lines]
        senders = lambda api: [one["clientId"] for one in headers if one["requestApiKeyName"] == api]
        return all(sum(bool(re.match(id, one)) for one in senders(api)) >= 2 for api in apis for id in CLIENT_IDS)

    until(f"responses to {apis} for each client", is_answered)


def until_met(tap: Tap, outcome: int | str, *apis: str, clients: Iterable[str] = CLIENTS) -> None:
    """Waits until each client has had this error or disconnect in a request of one of these APIs."""
    for client in clients:
        try:
            until(f"{client} to get {outcome} for {apis}", lambda: client in tap.clients_with(outcome, *apis))
        except AssertionError as error:
            error.add_note(f"it got: {sorted(str(one[1:]) for one in tap.outcomes.copy() if one[0] == client)}")
            raise


def assert_recovered(cluster: Cluster, applications: Applications, may_lose: Iterable[str] = ()) -> None:
    """Fails unless all applications work, no record is lost, and no idempotent producer has written one twice."""
    applications.until_working()
    applications.stop()
    rdkafka.until_stable(cluster.bootstrap, TOPIC, PARTITIONS)
    stored = rdkafka.values(cluster.bootstrap, TOPIC, PARTITIONS)
    [counts] = harm.count(applications.reports, list(stored.values())).values()
    print(counts, set(applications.errors()))
    assert {name for name in counts if not TOLERATED.fullmatch(name)} <= {f"{name} lost" for name in may_lose}


def write_old_records(node: Node, count: int, partition: int = 0) -> None:
    """Writes batches of one record. Five of them fill a small segment."""
    with Connection(node) as connection:
        for number in range(count):
            batch = raw.build_batch([b"old %d %0194d" % (partition, number)])
            assert raw.produce_v8(connection, TOPIC, batch, partition=partition)[0] == 0


@pytest.mark.root("mounts a file system")
def test_clients_recover_when_a_full_disk_has_room_again(new_cluster, slow_disk):
    cluster = new(new_cluster, "1+1")
    disk = slow_disk(cluster.brokers[0], megabytes=128)
    node = start(cluster)
    with Applications(cluster.bootstrap, TOPIC) as applications:
        applications.until_working()
        with disk.filled():
            until("the full disk", lambda: IS_FULL in node.log)
            until_answered(node, "PRODUCE")
        assert_recovered(cluster, applications)


@pytest.mark.root("mounts a file system")
@pytest.mark.parametrize("layout", ["1+1", "1+3"], ids=["only-replica", "failover"])
def test_clients_recover_when_a_disk_hangs(new_cluster, slow_disk, layout):
    cluster = new(new_cluster, layout)
    disk = slow_disk(cluster.brokers[0])
    node = start(cluster)
    with Applications(cluster.bootstrap, TOPIC) as applications:
        applications.until_working()
        with disk.frozen():
            until("the hung disk", lambda: HANGS in node.log)
            if len(cluster.brokers) > 1:
                until_answered(cluster.brokers[1], "PRODUCE")
            else:
                until_answered(node, "FETCH")
        assert_recovered(cluster, applications)


def test_clients_recover_when_a_corrupt_segment_is_restored(new_cluster):
    cluster = new(new_cluster, "1+1", bit_rot.COLD)
    node = start(cluster)
    write_old_records(node, 3)
    corrupted = bit_rot.spots(*node.segments(TOPIC))[1]
    corrupted.flip("value")
    with Applications(cluster.bootstrap, TOPIC) as applications:
        until("the corruption", lambda: "has no healthy copy" in node.log)
        until_answered(node, "FETCH")
        node.terminate()
        corrupted.flip("value")
        node.start()
        assert_recovered(cluster, applications)


def test_clients_recover_when_a_lost_segment_is_restored(new_cluster):
    cluster = new(new_cluster, "1+1")
    node = start(cluster, FIVE_PER_SEGMENT)
    write_old_records(node, 18)
    view.configure(node, view.TOPIC_CONFIGS, TOPIC, dict.fromkeys(FIVE_PER_SEGMENT))
    node.terminate()
    lost = node.segments(TOPIC)[1]
    backup = lost.read_bytes()
    lost.unlink()
    log_requests(node.start())
    until("the offline partition", lambda: view.partitions_by(node, TOPIC)[0].leader < 0)
    with Applications(cluster.bootstrap, TOPIC) as applications:
        until_answered(node, "PRODUCE", "FETCH")
        node.terminate()
        lost.write_bytes(backup)
        node.start()
        assert_recovered(cluster, applications)


@pytest.mark.root("each node has its own network namespace")
def test_clients_recover_when_their_broker_is_isolated(new_cluster):
    cluster = new(new_cluster, "1+3", hosts="ipv4")
    node = start(cluster)
    with Applications(cluster.bootstrap, TOPIC) as applications:
        applications.until_working()
        cluster.network.isolate(node.number)
        until("the broker to fence itself", lambda: "has fenced itself" in node.log)
        applications.until_working()
        cluster.network.heal()
        # The next leader lacks the records that the old one has acknowledged alone.
        assert_recovered(cluster, applications, may_lose=["librdkafka-acks-1"])


def fill(connection: Connection, refusal: int, request: Callable[[int], Request]) -> int:
    """Sends numbered requests until the broker refuses one with this error. Returns the number of requests."""
    for first in itertools.count(0, 100):
        connection.send(*map(request, range(first, first + 100)))
        if refusal in [error_in(connection.response()) for _ in range(100)]:
            return first + 100


def test_clients_recover_when_memory_is_free_again(new_cluster):
    cluster = new(new_cluster, "1+1", {"ottla.memory.bytes": str(64 << 20)})
    node = start(cluster)
    long_text = "x" * 4000

    def commit(number: int) -> Request:
        return requests.offset_commit(7, f"old-{number}", TOPIC, 0, metadata=long_text)

    def init(number: int, prefix: str = long_text) -> Request:
        return Request("InitProducerId", 1, {"TransactionalId": f"{prefix}{number}", "TransactionTimeoutMs": 1000})

    def produce(number: int) -> Request:
        batch = raw.build_batch([b"old 0 %d" % number], producer_id=(1 << 40) + number, epoch=0, sequence=0)
        return requests.produce(8, TOPIC, batch, Acks=1)

    with Connection(node) as connection:
        until("the group coordinator", lambda: error_in(connection.ask(*commit(0))) == 0)
        until("the transaction coordinator", lambda: error_in(connection.ask(*init(0))) == 0)
        groups = fill(connection, COORDINATOR_LOAD_IN_PROGRESS, commit)
        fill(connection, COORDINATOR_LOAD_IN_PROGRESS, init)
        fill(connection, COORDINATOR_LOAD_IN_PROGRESS, lambda number: init(number, "short"))
        fill(connection, NOT_ENOUGH_REPLICAS, produce)
        with Applications(cluster.bootstrap, TOPIC) as applications:
            until_answered(node, "JOIN_GROUP", "INIT_PRODUCER_ID", "PRODUCE")
            working = {one.application for one in applications.reports if one.kind != "error"}
            assert all(name.endswith(("-producer", "-acks-1")) for name in working), working
            connection.ask("DeleteGroups", 1, {"GroupsNames": [f"old-{number}" for number in range(groups)]})
            assert_recovered(cluster, applications)


def limit_connections(node: Node, limit: int | None) -> None:
    value = None if limit is None else f"{SOURCE}:{limit}"
    view.configure(node, view.BROKER_CONFIGS, "", {"max.connections.per.ip.overrides": value})


def limit_connection_rate(node: Node, limit: int | None) -> None:
    change = {"Key": "connection_creation_rate", "Value": limit or 0, "Remove": limit is None}
    entry = {"Entity": [{"EntityType": "ip", "EntityName": SOURCE}], "Ops": [change]}
    with Connection(node) as connection:
        assert error_in(connection.ask("AlterClientQuotas", 1, {"Entries": [entry]})) == 0


@pytest.mark.parametrize("limit", [limit_connections, limit_connection_rate], ids=["count", "rate"])
def test_clients_recover_when_their_address_is_at_its_limit(new_cluster, new_taps, limit):
    cluster = new(new_cluster, "1+1")
    [tap] = new_taps(cluster)
    node = start(cluster)
    with Applications(tap.bootstrap, TOPIC) as applications:
        applications.until_working()
        limit(node, 1)

        def are_reset() -> bool:
            tap.disconnect()
            # A connection beyond the rate waits up to a second for its reset.
            time.sleep(2)
            return tap.clients_with(RESET, "ApiVersions") == set(CLIENTS)

        until("a reset for each client", are_reset)
        limit(node, None)
        assert_recovered(cluster, applications)


def test_clients_recover_when_an_unused_connection_is_reset(new_cluster, new_taps):
    cluster = new(new_cluster, "1+1", {"connections.max.idle.ms": "3000"})
    [tap] = new_taps(cluster)
    start(cluster)
    with Applications(tap.bootstrap, TOPIC) as applications:
        applications.until_working()
        # Every client sends a request as soon as it has connected, so the network must lose that request.
        tap.on_request = lambda call: 0
        tap.disconnect()
        until_met(tap, RESET, "ApiVersions")
        tap.heal()
        assert_recovered(cluster, applications)


def test_clients_recover_when_a_stalled_upload_is_closed(new_cluster, new_taps):
    memory = dict.fromkeys(("queued.max.request.bytes", "socket.request.max.bytes"), str(2 << 20))
    cluster = new(new_cluster, "1+1", memory)
    [tap] = new_taps(cluster)
    node = start(cluster)
    stalled: dict[tuple[str, str | None], Call] = {}

    def stall_once(call: Call) -> int | None:
        """Holds back the last byte of one request of each client, and of each transactional producer."""
        if call.request.api != "Produce":
            return None
        return -1 if stalled.setdefault((call.client, call.request.body["TransactionalId"]), call) is call else None

    # Only requests of over 16 KiB hold memory while they arrive.
    with Applications(tap.bootstrap, TOPIC, "padding=20000") as applications:
        applications.until_working()
        tap.on_request = stall_once
        until("the stalled uploads", lambda: len(stalled) == 2 * len(CLIENTS))
        with ExitStack() as others:
            # These uploads stall too, and most of them wait for memory.
            for _ in range(100):
                others.enter_context(Connection(node)).write((400_000).to_bytes(4) + bytes(100_000))
            until_met(tap, CLOSED, "Produce")
            applications.until_working()
        assert re.search(rf"with {SOURCE}:\d+: its request has stalled", node.log)
        assert_recovered(cluster, applications)


@pytest.mark.parametrize("client", CLIENTS)
def test_admin_recovers_when_an_unread_response_is_closed(new_cluster, new_taps, client):
    cluster = new(new_cluster, "1+1", slow_readers.properties(budget=1 << 20))
    [tap] = new_taps(cluster)
    node = start(cluster)
    topics = [one["ResourceName"] for one in slow_readers.large_request(node).body["Resources"]]

    def stall_once(call: Call) -> None:
        if call.request.api == "DescribeConfigs":
            tap.heal()
            until("the close", lambda: f"{SOURCE}:{call.port}: memory for responses is low" in node.log)

    tap.on_response = stall_once
    with Administrator(tap.bootstrap, topics, client) as administrator:
        administrator.send("describe")
        until_met(tap, CLOSED, "DescribeConfigs", clients=[client])
        if administrator.answer() != "ok":
            assert client != "java", "Java repeats the request by itself"
            administrator.send("describe")
            assert administrator.answer() == "ok"


@pytest.mark.xdist_group("s3")
def test_admins_recover_when_a_revocation_is_backed_up(new_cluster, new_taps, proxy, unique):
    store = tiering.QUICK | s3.properties(proxy.endpoint, unique("cluster"))
    cluster = new(new_cluster, "1", store | BACKUPS | acls.PROPERTIES | {"super.users": "User:ANONYMOUS"})
    [tap] = new_taps(cluster)
    node = start(cluster)
    tiering.offloaded(node, "input")
    with ExitStack() as stack:
        grants = [acls.acl("read", "topic", client) for client in CLIENTS]
        assert error_in(stack.enter_context(Connection(node)).ask("CreateAcls", 3, {"Creations": grants})) == 0
        administrators = [stack.enter_context(Administrator(tap.bootstrap, [client], client)) for client in CLIENTS]

        def revoke() -> list[str]:
            for administrator in administrators:
                administrator.send("revoke")
            return [administrator.answer() for administrator in administrators]

        with proxy.faulty(Fault.REFUSE, lambda request: request.method == "PUT"):
            answers = dict(zip(CLIENTS, revoke()))
            assert tap.clients_with(REQUEST_TIMED_OUT, "DeleteAcls") >= {"librdkafka", "java"}, answers
            # franz-go reports a timeout of its own, because it gives up before the broker responds.
            assert "ok" not in answers.values(), answers
        until("the revocations", lambda: set(revoke()) == {"ok"})


def test_clients_recover_when_the_bucket_answers_again(new_cluster, new_taps, tmp_path):
    """A leader that has crashed waits for the bucket only while the catalog has no leader either."""
    store, catalog = tmp_path / "store", {"rlmm.config.remote.log.metadata.topic.replication.factor": "1"}
    cluster = new(new_cluster, "1+2", tiering.properties(store) | catalog | {"min.insync.replicas": "1"})
    (tap, _), (node, other) = new_taps(cluster), cluster.brokers
    start_with(cluster, [node.number], [node.number], [[node.number]] * PARTITIONS, {"remote.storage.enable": "true"})
    indexes = until("the catalog", lambda: view.partitions(cluster, tiering.METADATA_TOPIC))
    rearrange(cluster, tiering.METADATA_TOPIC, {index: [other.number] for index in indexes})
    with Applications(tap.bootstrap, TOPIC) as applications:
        applications.until_working()
        other.terminate()
        node.kill()
        with tiering.outage(store):
            node.start()
            until("the wait for the bucket", lambda: "serves no clients until its log is compared" in node.log)
            tap.outcomes.clear()
            until_met(tap, NOT_LEADER_OR_FOLLOWER, "Produce")
            until_met(tap, NOT_LEADER_OR_FOLLOWER, "Fetch", "OffsetForLeaderEpoch")
        assert_recovered(cluster, applications)


def test_workers_recover_when_other_share_sessions_end(new_cluster, new_taps, request):
    cluster = new(new_cluster, "1+1", {"ottla.memory.bytes": str(64 << 20)})
    [tap] = new_taps(cluster)
    admin = Client(cluster.start().brokers[0])
    admin.create(TOPIC, 1)
    groups = [ShareGroup(admin, client) for client in CLIENTS]
    groups[0].write(TOPIC)
    # This budget is enough for 4096 partitions, and the partitions of a session need not exist.
    greedy = ShareGroup(admin, "greedy").session(TOPIC, indexes=range(4096))
    assert greedy.fetch()["ErrorCode"] == 0
    workers = [Worker(tap.bootstrap, name, TOPIC, name, share_acknowledgement_mode="implicit") for name in CLIENTS]
    for worker in workers:
        request.addfinalizer(worker.kill)
    until_met(tap, SHARE_SESSION_LIMIT_REACHED, "ShareFetch")
    assert not any(worker.deliveries for worker in workers)
    greedy.connection.close()
    until("the record", lambda: all(worker.deliveries for worker in workers))
    assert not any(worker.errors for worker in workers)


def test_clients_recover_when_a_repeated_batch_is_synced(new_cluster, new_taps):
    cluster = new(new_cluster, "1+3", PATIENT | {"ottla.acks.all.fsync": "always"})
    old_tap, new_tap, silent_tap = new_taps(cluster)
    silent_tap.close()
    start(cluster)
    old, _, silent = cluster.brokers
    unanswered: set[str] = set()
    has_crashed = threading.Event()

    def lose(call: Call) -> None:
        # The other producers of librdkafka are not idempotent.
        if call.request.api == "Produce" and (call.client != "librdkafka" or call.request.body["TransactionalId"]):
            unanswered.add(call.client)
            has_crashed.wait(settings.PATIENCE)
            raise ConnectionError

    with Applications(f"{old_tap.bootstrap},{new_tap.bootstrap}", TOPIC) as applications:
        applications.until_working()
        old_tap.on_response = lose
        until("a lost response for each client", lambda: unanswered == set(CLIENTS))
        # The fetch of a later record tells the followers that the batches are committed.
        for partition in range(PARTITIONS):
            write_old_records(old, 1, partition)
        silent.pause()
        old.kill()
        old_tap.close()
        has_crashed.set()
        until_met(new_tap, NOT_ENOUGH_REPLICAS_AFTER_APPEND, "Produce")
        silent.resume()
        assert_recovered(cluster, applications, may_lose=["librdkafka-acks-1"])


@pytest.mark.root("each node has its own network namespace")
def test_clients_recover_when_a_hand_over_refuses_acks_1(new_cluster, new_taps):
    cluster = new(new_cluster, "1+3", hosts="ipv4")
    taps = new_taps(cluster)
    # The broker remains the leader of the applications' topic, so it has no other reason for the error.
    start_with(cluster, [3, 4], [3, 4], [[2]] * PARTITIONS, {"min.insync.replicas": "1"})
    # The metadata that names the new leaders of so many partitions does not fit into a small packet, so the broker does
    # not receive it.
    writes.create(cluster, "handed-over", [[2, 3, 4]] * 40)
    controller, node, *_ = cluster.nodes.values()
    with Applications(",".join(tap.bootstrap for tap in taps), TOPIC, "acks=1") as applications:
        applications.until_working()
        taps[0].outcomes.clear()
        cluster.network.drop_large(node.number)
        with Connection(node) as connection:
            connection.send(requests.produce(8, "handed-over", raw.build_batch([bytes(5000)]), Acks=-1))
        until_met(taps[0], NOT_LEADER_OR_FOLLOWER, "Produce")
        assert f"followers cannot reach broker {node.number}" in controller.log
        cluster.network.heal()
        assert_recovered(cluster, applications)


def test_clients_recover_when_a_pause_refuses_acks_1(new_cluster, new_taps):
    # The only broker of a cluster has no successor, so it would refuse nothing.
    cluster = new(new_cluster, "1+2")
    tap, _ = new_taps(cluster)
    node = start(cluster)
    with Applications(tap.bootstrap, TOPIC, "acks=1") as applications:
        applications.until_working()
        # Without a controller, the broker remains the leader, so it has no other reason for the error.
        cluster.nodes[1].pause()
        node.pause()
        # The broker's session expires after 9 seconds.
        time.sleep(10)
        tap.outcomes.clear()
        node.resume()
        until_met(tap, NOT_LEADER_OR_FOLLOWER, "Produce")
        cluster.nodes[1].resume()
        assert_recovered(cluster, applications)


@pytest.mark.root("each node has its own network namespace")
def test_clients_recover_when_coordinator_learns_a_partition(new_cluster, new_taps):
    """librdkafka does not get this error, because it adds partitions to its transactions by itself.

    It stays out, because two of its own bugs would decide the test. After UNKNOWN_TOPIC_OR_PARTITION it aborts a
    transaction that has not begun, which is fatal on Kafka too. And if the tap closes the connection of its consumer's
    first Metadata request, the consumer can postpone its join for minutes."""
    clients = ["java", "franz-go"]
    cluster = new(new_cluster, "1+2", PATIENT, hosts="ipv4")
    tap, outdated_tap = new_taps(cluster)
    start_with(cluster, [2], [3], [[2]] * (PARTITIONS - 1))
    controller, leader, coordinator = cluster.nodes.values()
    with Connection(coordinator) as connection:
        init = Request("InitProducerId", 1, {"TransactionalId": "first", "TransactionTimeoutMs": 1000})
        until("the transaction coordinator", lambda: error_in(connection.ask(*init)) == 0)

    def hide_metadata(call: Call) -> None:
        if call.request.api == "Metadata":
            raise ConnectionError

    # Clients that saw the outdated metadata would not write to the new partition.
    outdated_tap.on_request = hide_metadata
    cluster.network.drop(controller.number, coordinator.number)
    with Connection(leader) as connection:
        grown = {"Name": TOPIC, "Count": PARTITIONS, "Assignments": [{"BrokerIds": [leader.number]}]}
        assert error_in(connection.ask("CreatePartitions", 3, {"Topics": [grown], "TimeoutMs": 30_000})) == 0
    until("the new partition", lambda: len(view.partitions_by(leader, TOPIC)) == PARTITIONS)
    with Applications(tap.bootstrap, TOPIC, clients=clients) as applications:
        until_met(tap, NOT_ENOUGH_REPLICAS, "Produce", clients=clients)
        cluster.network.heal()
        until("the coordinator's metadata", lambda: len(view.partitions_by(coordinator, TOPIC)) == PARTITIONS)
        outdated_tap.heal()
        assert_recovered(cluster, applications)


def test_consumers_recover_when_their_offsets_are_confirmed(new_cluster, new_taps):
    cluster = new(new_cluster, "1+2", PATIENT)
    tap, follower_tap = new_taps(cluster)
    follower_tap.close()
    start_with(cluster, [2, 3], [2], [[2]] * PARTITIONS)
    follower = cluster.nodes[3]
    joined: set[str] = set()

    def wait_for_the_pause(call: Call) -> None:
        if call.request.api == "OffsetFetch":
            joined.add(call.client)
            until("the pause", lambda: follower.paused)

    with Applications(tap.bootstrap, TOPIC) as applications:
        applications.until_working()
        applications.stop()
        # A group cannot form without the follower, so the pause must begin after the joins.
        tap.on_request = wait_for_the_pause
        applications.start()
        until("each consumer to ask for its offsets", lambda: joined == set(CLIENTS))
        follower.pause()
        until_met(tap, COORDINATOR_LOAD_IN_PROGRESS, "OffsetFetch")
        tap.heal()
        follower.resume()
        assert_recovered(cluster, applications)
    reads = [(one.application, one.text) for one in applications.reports if one.kind == "read"]
    assert len(reads) == len(set(reads)), "a consumer has not started at its committed offset"


def test_clients_recover_when_an_address_is_corrected(new_cluster, new_taps):
    """Java runs without its own check of the address, with which 4.4.0 can hang (docs/networks.md)."""
    cluster = new(new_cluster, "1+2")
    tap, outdated_tap = new_taps(cluster)
    start_with(cluster, [3], [3], [[3]] * PARTITIONS)
    correct, outdated_tap.target = outdated_tap.target, tap.target
    with Applications(tap.bootstrap, TOPIC, "metadata.cluster.check.enable=false") as applications:
        until_met(outdated_tap, REBOOTSTRAP_REQUIRED, "ApiVersions", clients=["franz-go"])
        until_met(outdated_tap, CLOSED, "Produce", clients=set(CLIENTS) - {"franz-go"})
        assert "mistakes this broker for another one" in cluster.nodes[2].log
        outdated_tap.target = correct
        assert_recovered(cluster, applications)
