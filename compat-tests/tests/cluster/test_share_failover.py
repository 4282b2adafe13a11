"""A share partition keeps its state when its leader or one of its coordinators moves, even between Kafka and Ottla."""

import pytest

from harness.checks import metrics
from harness.clients.rdkafka import produce
from harness.clients.worker import Worker
from harness.nodes.mixed import KAFKA_NEW, NEWEST, OTTLA, named, rearrange, start_joined, version
from harness.nodes.placement import make_topic_at, until_led
from harness.nodes.restarts import start_again
from harness.nodes.view import TOPIC_CONFIGS, configure
from harness.ports import free_port
from harness.waiting import until
from harness.wire import dead_letters, requests, share
from harness.wire.connection import Connection
from harness.wire.group_log import OFFSETS
from harness.wire.groups import Client
from harness.wire.share import REJECT, RELEASE, STATE_TOPIC, ShareGroup, ack, acquired, delivered, results

#: Each coordinator is the leader of one partition, and only the test moves leaders.
PLACED = {
    "offsets.topic.num.partitions": "1",
    "share.coordinator.state.topic.num.partitions": "1",
    "auto.leader.rebalance.enable": "false",
    "group.share.session.timeout.ms": "600000",
    "group.share.max.session.timeout.ms": "600000",
}
JOBS, NOT_COORDINATOR = "jobs", 16
UNKNOWN_SERVER_ERROR = -1


class Queue:
    """A share group with one member, and a topic with one partition.
    Node 1 initially leads that partition and both coordinators."""

    def __init__(self, cluster):
        self.cluster, self.nodes = cluster, cluster.nodes
        self.client = Client(self.nodes[1])
        self.client.create(JOBS, 1, copies=len(self.nodes))
        share.coordinator(self.client.connection, "group")
        share.coordinator(self.client.connection, f"group:{self.client.topic_id(JOBS)}:0", share.SHARE_KEY)
        for topic in (OFFSETS, STATE_TOPIC, JOBS):
            self.move(topic, 1)
        self.group = ShareGroup(self.client, "group")
        self.member = self.group.join(JOBS)

    def move(self, topic: str, leader: int) -> None:
        """Moves a leader, and waits until all running nodes know it."""
        rearrange(self.cluster, topic, {0: [leader, *(number for number in self.nodes if number != leader)]})
        until("the same leader on all nodes", lambda: {self.leader(topic, n) for n in self.nodes} == {leader})

    def leader(self, topic: str, asked: int = 1) -> int:
        with Connection(self.nodes[asked]) as connection:
            partitions = connection.ask(*requests.metadata(12, topic))["Topics"][0]["Partitions"]
        return partitions[0]["LeaderId"] if partitions else -1

    def session(self) -> share.Session:
        """Returns a new session with the current leader."""
        self.group.leader = self.nodes[self.leader(JOBS)]
        return self.group.session(JOBS)

    def leave_some_open(self, session: share.Session) -> int:
        """Writes five records, which are accepted, left acquired, released, rejected and accepted.
        Returns the first offset."""
        first = self.group.write(JOBS, 5)
        assert session.take(5) == delivered(first, first + 4)
        assert session.acknowledge(ack(first, first), ack(first + 2, first + 4, RELEASE, REJECT, share.ACCEPT)) == 0
        return first

    def finish(self, session: share.Session, first: int) -> None:
        """Acquires and accepts the two unfinished records of `leave_some_open`, after a leader change."""
        taken = session.take(2)
        assert (taken.keys(), taken[first + 2]) == ({first + 1, first + 2}, 2)
        assert session.acknowledge(ack(first + 1, first + 2)) == 0
        until("no lag", lambda: self.group.progress(JOBS)[1] == 0)


@pytest.mark.only("ottla", reason="Kafka delivers nothing until the offsets are reset")
def test_delivers_all_records_again_when_state_is_lost(new_cluster):
    """The leader is first on another node than the group's coordinator, and then on the same."""
    queue = Queue(new_cluster("3", overrides=PLACED).start())
    queue.group.write(JOBS, 3)
    state = queue.group.state(JOBS)
    for leader in (2, 1):
        assert state.delete() == 0
        queue.move(JOBS, leader)
        with queue.session() as session:
            assert session.take(3) == delivered(0, 2)
            assert session.acknowledge(ack(0, 2)) == 0
    queue.member.leave()
    assert state.delete() == 0
    queue.move(JOBS, 2)
    with queue.session() as session:
        until("a failed load", lambda: share.error(session.fetch(MaxWaitMs=200)) == UNKNOWN_SERVER_ERROR)
    assert state.summary()["StartOffset"] == -1, "no member has the partition, so it gets no state"


@pytest.mark.long
@pytest.mark.only("ottla", reason="Kafka skips the new records")
@pytest.mark.parametrize("between", ["nothing", "reset", "epochs"])
def test_delivers_new_records_when_the_log_has_lost_its_end(new_cluster, between):
    """The new log has grown longer than the old one before any share consumer fetches."""
    cluster = new_cluster("1", overrides=PLACED)
    for number in (2, 3):
        cluster.add(number, "broker", "ottla")
    start_joined(cluster)
    queue = Queue(cluster)
    unsafe = {"min.insync.replicas": "1", "unclean.leader.election.enable": "true"}
    for topic, replicas in ((OFFSETS, [1]), (STATE_TOPIC, [1]), (JOBS, [2, 3])):
        configure(queue.nodes[1], TOPIC_CONFIGS, topic, unsafe)
        rearrange(cluster, topic, {0: replicas})
    until_led(cluster, JOBS, 0, 2, {2, 3})
    with queue.session() as session:
        queue.group.write(JOBS, 2)
        queue.nodes[3].terminate()
        assert (session.take(2), session.acknowledge(ack(0, 1))) == (delivered(0, 1), 0)
        queue.leave_some_open(session)
    if between == "reset":
        queue.member.leave()
        assert queue.group.alter_offsets(JOBS, {0: 7}) == 0
    queue.nodes[2].terminate()
    start_again(queue.nodes[3])
    until_led(cluster, JOBS, 0, 3)
    with queue.session() as session:
        assert queue.group.write(JOBS, 8) == 2
        last = 9
        for _ in range(9 if between == "epochs" else 0):
            # Removing a replica bumps the leader epoch.
            for replicas in ([3, 1], [3]):
                rearrange(cluster, JOBS, {0: replicas})
            last = queue.group.write(JOBS)
        assert session.take() == delivered(2, last)
    assert "goes back from offset 7 to 2 of jobs-0" in queue.nodes[1].log


@pytest.mark.long
@pytest.mark.only("ottla", reason="Kafka never compares the epochs of state and log")
def test_repeats_nothing_when_a_leader_had_several_epochs(new_cluster):
    """Removing a replica bumps the leader epoch, but the leader does not reload the share state."""
    queue = Queue(new_cluster("3", overrides=PLACED).start())
    with queue.session() as old:
        queue.group.write(JOBS)
        assert (old.take(), old.acknowledge(ack(0, 0))) == ({0: 1}, 0)
        rearrange(queue.cluster, JOBS, {0: [1, 2]})
        first = queue.leave_some_open(old)
        queue.move(JOBS, 2)
        with queue.session() as session:
            queue.finish(session, first)


@pytest.mark.long
@pytest.mark.only("ottla", reason="Kafka does not count failed loads")
def test_loads_a_group_while_the_loads_of_another_one_hang(new_cluster):
    """One of two share coordinators is down, and more state loads wait for it than may run concurrently."""
    cluster = new_cluster("3", overrides=PLACED | {"share.coordinator.state.topic.num.partitions": "2"})
    node = cluster.nodes[1]
    node.overrides["ottla.http.address"] = f"127.0.0.1:{free_port()}"
    node.configure()
    make_topic_at(cluster.start(), JOBS, {index: [1] for index in range(200)})
    client = Client(node)
    topic_id = client.ask(*requests.metadata(12, JOBS))["Topics"][0]["TopicId"]

    def coordinator(group: str, index: int = 0) -> int:
        return share.coordinator(client.connection, f"{group}:{topic_id}:{index}", share.SHARE_KEY)[0]

    def failures() -> float:
        return metrics.of(node)[metrics.sample("ottla_share_failed_loads_total")]

    def loads_before_any_failure() -> bool:
        """Uses several loads, because a single one could take the slot of a load that has just failed."""
        before = failures()
        for name in [next(healthy) for _ in range(4)]:
            assert share.State(client.connection, name, topic_id).initialize(1, start=0) == 0
            with share.Session(Connection(node), name, "a", topic_id) as session:
                assert session.take() == {0: 1}
        return failures() == before

    coordinator("stuck")
    rearrange(cluster, STATE_TOPIC, {0: [1], 1: [3]})
    until_led(cluster, STATE_TOPIC, 0, 1)
    until_led(cluster, STATE_TOPIC, 1, 3)
    healthy = iter([name for name in map(str, range(400)) if coordinator(name) == 1])
    hanging = [index for index in range(200) if coordinator("stuck", index) == 3]
    assert len(hanging) > 64
    produce(node.bootstrap, JOBS, [{"value": "job", "partition": 0}])
    cluster.nodes[3].terminate()
    with share.Session(Connection(node), "stuck", "a", topic_id, hanging) as stuck:
        assert stuck.poll() == {}
        stuck.connection.send(stuck.fetch_request(MaxWaitMs=3_600_000))
        until("loads that wait for no other ones", loads_before_any_failure)
        until("the failures of the hanging loads", lambda: failures() >= len(hanging))


@pytest.mark.long
@pytest.mark.heavy
@pytest.mark.only("ottla", reason="Kafka does not count failed loads")
def test_java_goes_on_when_the_share_coordinator_returns(new_cluster):
    """A load that fails, or that reaches a coordinator during its startup, must not count as a loss of the state."""
    cluster = new_cluster("3", overrides=PLACED)
    leader, coordinator = cluster.nodes[2], cluster.nodes[3]
    leader.overrides["ottla.http.address"] = f"127.0.0.1:{free_port()}"
    leader.configure()
    queue = Queue(cluster.start())
    queue.group.write(JOBS, 3)
    with queue.session() as session:
        assert (session.take(3), session.acknowledge(ack(0, 2))) == (delivered(0, 2), 0)
    queue.member.leave()
    rearrange(cluster, STATE_TOPIC, {0: [3]})
    coordinator.kill()
    rearrange(cluster, JOBS, {0: [2, 1]})
    produce(leader.bootstrap, JOBS, [{"value": "new"}])

    def total(name: str, **labels: str) -> float:
        found = metrics.of(leader).items()
        return sum(value for (key, own), value in found if key == name and labels.items() <= dict(own).items())

    worker = Worker(leader.bootstrap, "group", JOBS, "java")
    try:
        until("a fetch", lambda: total("kafka_network_requestmetrics_requests_total", request="ShareFetch"))
        failures = total("ottla_share_failed_loads_total")
        until("a failed load", lambda: total("ottla_share_failed_loads_total") > failures)
        coordinator.start()
        until("the accepted record", lambda: queue.group.progress(JOBS) == (4, 0))
        worker.leave()
    finally:
        worker.kill()
    assert [(one.value, one.count) for one in worker.deliveries] == [("new", 1)]
    assert "has lost its state" not in leader.log


def test_keeps_state_when_leaders_and_coordinators_move(new_cluster):
    queue = Queue(new_cluster("3", overrides=PLACED).start())
    with queue.session() as old:
        first = queue.leave_some_open(old)
        queue.move(JOBS, 2)
        response = old.fetch(ack(first + 1, first + 1))
        [found] = results(response)
        assert (found["ErrorCode"], acquired(response)) == (share.NOT_LEADER_OR_FOLLOWER, {})
        assert found["AcknowledgeErrorCode"] != 0 and found["CurrentLeader"]["LeaderId"] == 2
        assert [(one["NodeId"], one["Port"]) for one in response["NodeEndpoints"]] == [(2, queue.nodes[2].port)]
        # The old session stays open, so that its end releases nothing.
        with queue.session() as session:
            queue.finish(session, first)

            # The leader keeps its locks, and finds the new share coordinator.
            first = queue.leave_some_open(session)
            queue.move(STATE_TOPIC, 3)
            assert session.acknowledge(ack(first + 1, first + 1)) == 0
            old_answer = queue.client.ask("ReadShareGroupStateSummary", 1, queue.group.state(JOBS).body())
            assert old_answer["Results"][0]["Partitions"][0]["ErrorCode"] == NOT_COORDINATOR
            assert session.take() == {first + 2: 2}
            assert session.acknowledge(ack(first + 2, first + 2)) == 0

    epoch = queue.member.epoch
    queue.move(OFFSETS, 3)
    queue.client.connect(queue.nodes[3])
    queue.member.beat()
    assert (queue.member.epoch, queue.group.progress(JOBS)[1]) == (epoch, 0)


@pytest.mark.only("ottla", reason="Kafka has no such metrics")
@pytest.mark.parametrize("loses_coordinator", [False, pytest.param(True, marks=pytest.mark.long)])
def test_shows_lag_without_workers_when_leader_moves(new_cluster, loses_coordinator):
    cluster = new_cluster("3", overrides=PLACED)
    for node in cluster.nodes.values():
        node.overrides["ottla.http.address"] = f"127.0.0.1:{free_port()}"
        node.configure()
    queue = Queue(cluster.start())

    def shown(name: str) -> list[float | None]:
        wanted = metrics.sample(f"ottla_share_{name}", group="group", topic=JOBS)
        return [metrics.of(queue.nodes[number]).get(wanted) for number in (1, 2)]

    with queue.session() as session:
        queue.leave_some_open(session)
    queue.member.leave()
    if loses_coordinator:
        rearrange(cluster, STATE_TOPIC, {0: [3]})
        queue.nodes[3].kill()
    rearrange(cluster, JOBS, {0: [2, 1]})
    if loses_coordinator:
        until("the unknown state", lambda: shown("stalled_partitions") == [None, 1])
        assert shown("lag") == [None, None]
        queue.nodes[3].start()
    until("the lag at the new leader", lambda: shown("lag") == [None, 2])
    assert shown("stalled_partitions") == [None, 0]


@pytest.mark.long
def test_sees_progress_of_other_leader_when_it_leads_again(new_cluster):
    """A former leader must not use the state that it had in memory."""
    queue = Queue(new_cluster("3", overrides=PLACED).start())
    with queue.session() as old:
        first = queue.leave_some_open(old)
        queue.move(JOBS, 2)
        with queue.session() as session:
            queue.finish(session, first)
        queue.move(JOBS, 1)
        queue.group.leader = queue.nodes[1]
        queue.group.write(JOBS)
        assert old.take() == {5: 1}


@pytest.mark.long
@pytest.mark.heavy
def test_keeps_state_when_leader_and_coordinator_die(new_cluster):
    queue = Queue(new_cluster("3", overrides=PLACED).start())
    for topic in (JOBS, STATE_TOPIC):
        queue.move(topic, 2)
    with queue.session() as session:
        first = queue.leave_some_open(session)
        queue.nodes[2].kill()
    until("new leaders", lambda: {queue.leader(JOBS), queue.leader(STATE_TOPIC)} <= {1, 3})
    with queue.session() as session:
        queue.finish(session, first)


@pytest.mark.long
@pytest.mark.only("ottla", reason="Kafka rolls the acknowledgement back")
def test_writes_acknowledgement_again_when_write_failed(new_cluster):
    """KAFKA-19476: the old state came back after a failed write. Here, the state topic has too few replicas."""
    queue = Queue(new_cluster("3", overrides=PLACED).start())
    queue.group.write(JOBS, 2)
    with queue.session() as session:
        session.take(2)
        configure(queue.nodes[1], TOPIC_CONFIGS, STATE_TOPIC, {"min.insync.replicas": "3"})
        queue.nodes[3].terminate()
        assert session.acknowledge(ack(0, 0)) != 0
        configure(queue.nodes[1], TOPIC_CONFIGS, STATE_TOPIC, {"min.insync.replicas": "2"})
        until("the stored acknowledgement", lambda: queue.group.progress(JOBS) == (1, 1))
        assert session.close() == 0
    with queue.session() as session:
        assert session.take() == {1: 2}


@pytest.mark.long
@pytest.mark.heavy
@pytest.mark.only("ottla", reason="it runs both brokers")
@pytest.mark.parametrize("quorum, joiner", [(OTTLA, KAFKA_NEW), (KAFKA_NEW, OTTLA)], ids=named)
def test_serves_group_when_its_parts_are_of_both_kinds(new_cluster, quorum, joiner):
    """The group coordinator and the dead letter topic stay on node 1, while the partition leader and the share
    coordinator go through all combinations of nodes."""
    cluster = new_cluster("1", kind=quorum[0], version=version(quorum), release=NEWEST, overrides=PLACED)
    cluster.add(2, "broker", joiner[0], version(joiner))
    start_joined(cluster)
    queue = Queue(cluster)
    dead = dead_letters.create(queue.group, "dlq.jobs")
    for number, (leader, coordinator) in enumerate([(2, 1), (1, 2), (2, 2), (1, 1)], 1):
        with queue.session() as old:
            first = queue.leave_some_open(old)
            assert len(dead_letters.letters(cluster.nodes[1], dead, number)) == number
            until("the end of the rejected record", lambda: queue.group.progress(JOBS)[1] == 2)
            queue.move(STATE_TOPIC, coordinator)
            queue.move(JOBS, leader)
            with queue.session() as session:
                queue.finish(session, first)

    # The group coordinator initializes and deletes state on the other kind of broker.
    queue.member.leave()
    queue.move(STATE_TOPIC, 2)
    assert queue.group.alter_offsets(JOBS, {0: 18}) == 0
    with queue.group.consumer(JOBS, "next") as session:
        assert session.take(2) == delivered(18, 19)
        assert session.close(ack(18, 19)) == 0
        session.member.leave()
    assert queue.group.delete() == 0
    assert queue.group.state(JOBS).summary()["StartOffset"] == -1
