"""A hung disk stops only its own replicas, which later recover by themselves. Nodes have two worker threads."""

import time
from collections import defaultdict
from contextlib import ExitStack

import pytest

from harness import balancing
from harness.checks import balance
from harness.disks import checks, consent, logs
from harness.disks.client import GROUP, Client, error_in, produce_body
from harness.disks.disk import Disk, LayeredDisk
from harness.disks.logs import Partition
from harness.disks.numbers import FIVE_PER_SEGMENT
from harness.disks.watched import ANSWERS, HANGS, WatchedMachines
from harness.nodes import log_dirs, view
from harness.nodes.cluster import Node
from harness.wire import requests
from harness.wire.connection import Connection, Request
from harness.wire.raw import build_batch

pytestmark = [
    pytest.mark.only("ottla", reason="Kafka does not notice a hung disk"),
    pytest.mark.root("freezes file systems on loop devices"),
]

HANG_TIMEOUT, SESSION = "ottla.log.dir.hang.timeout.ms", "broker.session.timeout.ms"
SHORT = {HANG_TIMEOUT: "2000", SESSION: "4000"}
#: The default timeouts, which replace the short ones of `Machines`.
DEFAULT = {
    SESSION: "9000",
    "broker.heartbeat.interval.ms": "2000",
    "controller.quorum.election.timeout.ms": "1000",
    "controller.quorum.fetch.timeout.ms": "2000",
}
OFFSETS = "__consumer_offsets"
#: The names of these groups put them into partitions 0 and 1 of the offsets topic.
HUNG_GROUP, GOOD_GROUP = "b", "a"
#: The victim leads all but the last partition of each list.
HUNG, GOOD = [("hung", index) for index in range(4)], [("good", 0), ("good", 1)]
KAFKA_STORAGE_ERROR = 56
SELF_FENCED = "has fenced itself"


class Scene:
    """Topics on the victim's last disk, which will hang, and the values that each partition must have in the end."""

    def __init__(self, machines: WatchedMachines, victim: Node):
        self.machines, self.victim, self.client = machines, victim, Client(machines)
        self.disk = machines.second_disks.get(victim, machines.disks[victim])
        self.other, third = (node for node in machines.brokers if node is not victim)
        self.leads = [victim.number, self.other.number, third.number]
        self.follows = [self.other.number, victim.number, third.number]
        self.topics: set[str] = set()
        self.values: dict[Partition, list[bytes]] = defaultdict(list)
        #: Requests that were sent to the hung disk, each with its route and its connection.
        self.stuck: list[tuple[tuple, Request, Connection]] = []
        self.client.create(OFFSETS, [self.leads] * 2, {"cleanup.policy": "compact"})
        self.create("hung", [self.leads] * 3 + [self.follows])
        self.create("doomed", [self.leads])
        self.create("lonely", [[victim.number]])
        if victim in machines.second_disks:
            # A write to this topic fails if the victim drops out of the ISR.
            self.create("good", [self.leads, self.follows], {"min.insync.replicas": "3"})
            for topic, indexes in {"hung": [0, 1, 2, 3], "doomed": [0], "lonely": [0], OFFSETS: [0]}.items():
                log_dirs.move(victim, topic, indexes, self.disk.place)
            for topic, indexes in {"good": [0, 1], OFFSETS: [1]}.items():
                log_dirs.move(victim, topic, indexes, victim.data)
        for partition in checks.until_in_sync(machines, self.client, self.topics):
            if partition[0] not in (OFFSETS, "doomed"):
                self.write(partition)
        for group in (HUNG_GROUP, GOOD_GROUP):
            self.client.insist((GROUP, group), *requests.offset_commit(7, group, "hung", 1))
        # The victim cannot request producer ids when its metadata hangs.
        self._ids = [self.client.insist((), "InitProducerId", 1, {"TransactionalId": None}) for _ in range(8)]

    def create(self, topic: str, replicas: list[list[int]], config: dict[str, str] | None = None) -> None:
        self.client.create(topic, replicas, config)
        self.topics.add(topic)

    def _request(self, partition: Partition, **producer: int) -> Request:
        self.values[partition].append(b"%d" % len(self.values[partition]))
        return Request("Produce", 8, produce_body({partition: build_batch(self.values[partition][-1:], **producer)}))

    def write(self, partition: Partition) -> None:
        """Writes to the partition's leader with acks=all, and retries after errors."""
        self.client.insist(partition, *self._request(partition))

    def states(self) -> dict[Partition, tuple[int, int, set[int]]]:
        """Returns the leader, its epoch and the in-sync replicas of each partition, as a healthy node sees them."""
        found = self.client.partitions(self.other)
        return {key: (one["LeaderId"], one["LeaderEpoch"], set(one["IsrNodes"])) for key, one in found.items()}

    def send_to_hung_disk(self) -> None:
        """Lets eight producers and two members of a group wait for the disk, each on its own connection."""
        for partition, producer in zip(HUNG * 2, self._ids):
            request = self._request(partition, producer_id=producer["ProducerId"], epoch=0, sequence=0)
            self._send(self.other if partition == HUNG[-1] else self.victim, partition, request)
        for _ in range(2):
            self._send(self.victim, (GROUP, HUNG_GROUP), requests.offset_commit(7, HUNG_GROUP, "hung", 2))

    def _send(self, node: Node, route: tuple, request: Request) -> None:
        connection = Connection(node)
        connection.send(request)
        self.stuck.append((route, request, connection))

    def assert_released(self) -> None:
        """Each waiting client must get a response or lose its connection, while the disk still hangs."""
        for *_, connection in self.stuck:
            with connection:
                connection.receive()
        self.stuck.clear()

    def repeat_stuck_requests(self) -> None:
        """Sends them to the new leaders, as clients do after a timeout."""
        for route, request, *_ in self.stuck:
            self.client.insist(route, *request)

    def use_good_dir(self) -> None:
        """Writes with the victim as leader, follower and coordinator. The first attempt must succeed."""
        asked = [(self.victim, self._request(GOOD[0])), (self.other, self._request(GOOD[1]))]
        for node, request in [*asked, (self.victim, requests.offset_commit(7, GOOD_GROUP, "hung", 2))]:
            with Connection(node) as connection:
                assert error_in(answer := connection.ask(*request)) == 0, answer

    def until_ineligible(self, began: float) -> None:
        """Waits until the hung replicas neither lead nor count as in sync."""

        def is_ineligible() -> bool:
            states = [self.states()[partition] for partition in [*HUNG, (OFFSETS, 0)]]
            return all(leader in isr and self.victim.number not in isr for leader, _, isr in states)

        self.machines.until("other leaders", is_ineligible)
        print(f"The leaders have moved after {time.monotonic() - began:.1f} s.")

    def assert_reported(self) -> None:
        """The log, the HTTP pages and the metric must show the hung directory, and no other one."""
        machines, victim = self.machines, self.victim
        machines.until("a line about the hung dir", lambda: f"Log dir {self.disk.place}{HANGS}" in victim.log)
        assert (machines.status(victim, "/health/live"), machines.status(victim, "/health/ready")) == (200, 503)
        assert machines.flagged(victim, "ottla_log_dir_hung") == {self.disk.place}

    def assert_recovered(self) -> None:
        """All replicas must be in sync and have each value once. No node may have exited."""
        machines, victim = self.machines, self.victim
        for *_, connection in self.stuck:
            with connection:
                assert connection.receive() is not None
        machines.until("the node to be ready", lambda: machines.status(victim, "/health/ready") == 200)
        assert machines.flagged(victim, "ottla_log_dir_hung") == set()
        partitions = checks.until_in_sync(machines, self.client, self.topics)
        for partition in list(self.values):
            self.write(partition)
            reading = checks.read_to(machines, self.client, partition, len(self.values[partition]))
            assert sorted(record.value for record in reading.records) == sorted(self.values[partition]), partition
        for partition in set(partitions) - {("lonely", 0)}:
            machines.until(f"equal replicas of {partition}", lambda: self._are_equal(partition))
        assert self.client.committed_offset(HUNG_GROUP, HUNG[0]) == 2

    def _are_equal(self, partition: Partition) -> bool:
        pattern = "*/{}-{}/*.log".format(*partition)
        first, *others = (logs.read(sorted(node.directory.glob(pattern))) for node in self.machines.brokers)
        return others == [first, first]


def two_dirs(new_watched, times: dict[str, str]) -> Scene:
    machines = new_watched("3", overrides=times, two_dirs=(1,))
    return Scene(machines, machines.nodes[1])


@pytest.mark.parametrize("times", [SHORT, pytest.param(DEFAULT, marks=pytest.mark.long)], ids=["short", "default"])
def test_moves_only_its_leaders_when_second_dir_hangs(new_watched, times):
    scene = two_dirs(new_watched, times)
    machines, victim, before = scene.machines, scene.victim, scene.states()
    with scene.disk.frozen():
        began = time.monotonic()
        scene.send_to_hung_disk()
        scene.use_good_dir()
        scene.until_ineligible(began)
        scene.assert_reported()
        scene.repeat_stuck_requests()
        scene.assert_released()

        scene.client.delete("doomed")
        scene.topics.remove("doomed")
        # The hung dir would get some of these replicas if only their number counted.
        scene.create("new", [scene.leads] * 8, {"min.insync.replicas": "3"})
        for index in range(8):
            scene.write(("new", index))
        machines.until("the deletion on the victim", lambda: not scene.client.partitions(victim, "doomed"))

        # A broker without heartbeats would be fenced in this time.
        machines.watch(scene.use_good_dir, seconds=began + int(times[SESSION]) / 1000 + 1 - time.monotonic())
        assert [scene.states()[partition] for partition in GOOD] == [before[partition] for partition in GOOD]
    scene.assert_recovered()
    assert f"Log dir {scene.disk.place}{ANSWERS}" in victim.log
    machines.until("the deleted topic's files to go", lambda: not (scene.disk.place / "doomed-0").exists())


def test_serves_good_dir_when_hang_is_not_noticed_yet(new_watched):
    scene = two_dirs(new_watched, DEFAULT | {HANG_TIMEOUT: "3600000"})
    with scene.disk.frozen():
        scene.send_to_hung_disk()
        # The periodic jobs also access the hung disk during this time.
        scene.machines.watch(scene.use_good_dir, seconds=2)
        assert scene.machines.flagged(scene.victim, "ottla_log_dir_hung") == set()
    scene.repeat_stuck_requests()
    scene.assert_recovered()


@pytest.mark.long
def test_cleans_good_dir_when_cleaning_meets_a_hung_dir(new_watched):
    """Retention and compaction each have work on the hung disk, before the watchdog notices it."""
    often = {
        "log.retention.check.interval.ms": "100",
        "log.initial.task.delay.ms": "0",
        "log.cleaner.backoff.ms": "100",
    }
    machines = new_watched("1", overrides=often | {HANG_TIMEOUT: "5000"}, two_dirs=(1,))
    node, client = machines.nodes[1], Client(machines)
    disk = machines.second_disks[node]
    policies = {"old": {"retention.ms": "1"}, "keyed": {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0"}}
    for place, prefix in ((disk.place, "hung"), (node.data, "good")):
        for kind in policies:
            client.create(topic := f"{prefix}-{kind}", [[1]], {"internal.segment.bytes": "1024"})
            log_dirs.move(node, topic, [0], place)
            for _ in range(5):
                client.produce((topic, 0), build_batch([bytes(600)], key=b"same"))
    # The work becomes due only as time passes, because a configuration change would wait for the watchdog.
    for prefix, delay in (("hung", "3000"), ("good", "8000")):
        view.configure(node, view.TOPIC_CONFIGS, f"{prefix}-old", {"retention.ms": delay})
        view.configure(
            node, view.TOPIC_CONFIGS, f"{prefix}-keyed", policies["keyed"] | {"min.compaction.lag.ms": delay}
        )
    with disk.frozen():
        for line in ("compacted a log partition=good-keyed-0", "deleted old segments partition=good-old-0"):
            machines.until(line, lambda: line in node.log)


@pytest.mark.long
@pytest.mark.parametrize("hung", ["metadata", "replicas"])
def test_answers_forwarded_change_while_the_disk_hangs(new_watched, hung):
    """The broker cannot store the change, or cannot create all of its logs, so it must stop waiting for that."""
    machines = new_watched("1+2", overrides=DEFAULT, two_dirs=(2,))
    victim, other = machines.brokers
    Client(machines).create("hung", [[victim.number]] * 2)
    disk = (machines.disks if hung == "metadata" else machines.second_disks)[victim]
    with disk.frozen(), Connection(victim) as connection:
        creation = requests.create_topic(4, "new", [[other.number, victim.number]] * 4)
        assert error_in(connection.ask(*creation)) == 0
        machines.until("the topic on the other broker", lambda: view.partitions_by(other, "new"))
    view.until_whole(machines, "new", 4)


@pytest.mark.long
def test_applies_metadata_when_a_move_meets_a_hung_dir(new_watched):
    scene = two_dirs(new_watched, SHORT)
    move = {"Dirs": [{"Path": str(scene.disk.place), "Topics": [{"Name": "good", "Partitions": [0]}]}]}
    with scene.disk.frozen(), Connection(scene.victim) as connection:
        assert error_in(connection.ask("AlterReplicaLogDirs", 1, move)) == KAFKA_STORAGE_ERROR
        assert error_in(scene.client.ask(scene.other, *requests.create_topic(4, "new", [scene.leads]))) == 0
        scene.write(("new", 0))
        assert scene.states()["new", 0][0] == scene.victim.number


@pytest.mark.parametrize(
    "is_active, disk, times",
    [
        pytest.param(True, Disk, SHORT, id="active-controller"),
        pytest.param(False, Disk, SHORT, id="other-voter", marks=pytest.mark.long),
        pytest.param(True, Disk, DEFAULT, id="default", marks=pytest.mark.long),
        pytest.param(False, LayeredDisk, SHORT, id="device", marks=pytest.mark.long),
        pytest.param(True, LayeredDisk, DEFAULT, id="device-default", marks=pytest.mark.long),
    ],
)
def test_moves_leaders_when_the_only_dir_hangs(new_watched, is_active, disk, times):
    """The directory also holds the node's metadata log."""
    machines = new_watched("3", overrides=times, disk=disk)
    active = machines.until("an active controller", lambda: view.active_controller(machines))
    scene = Scene(machines, machines.nodes[active if is_active else active % 3 + 1])
    with scene.disk.frozen():
        began = time.monotonic()
        scene.send_to_hung_disk()
        scene.until_ineligible(began)
        scene.assert_reported()
        scene.repeat_stuck_requests()
        scene.assert_released()
        creation = requests.create_topic(4, "new", [scene.follows])
        assert error_in(scene.client.ask(scene.other, *creation)) == 0
        scene.topics.add("new")
        # Another voter keeps its session, because its heartbeats go to a controller that works.
        if is_active:
            machines.until("the broker to fence itself", lambda: SELF_FENCED in scene.victim.log)
    scene.assert_recovered()
    assert f"Log dir {scene.disk.place}{ANSWERS}" in scene.victim.log


@pytest.mark.parametrize("acks", [-1, pytest.param(1, marks=pytest.mark.long)])
@pytest.mark.parametrize("disk", [Disk, pytest.param(LayeredDisk, marks=pytest.mark.long)], ids=["write", "sync"])
def test_fails_no_write_when_a_single_node_hangs(new_watched, disk, acks):
    machines = new_watched("1", overrides=SHORT, disk=disk)
    node, client, partition = machines.nodes[1], Client(machines), HUNG[0]
    client.create("hung", [[1]])
    client.produce(partition, build_batch([b"before"]))
    write = lambda value, acks: Request("Produce", 8, produce_body({partition: build_batch([value])}, acks=acks))
    with Connection(node) as stuck, Connection(node) as late, Connection(node) as careless:
        with machines.disks[node].frozen():
            stuck.send(write(b"stuck", acks))
            machines.until("a line about the hung dir", lambda: HANGS in node.log)
            late.send(write(b"late", acks))
            careless.send(write(b"without acks", 0))
            assert error_in(client.ask(node, *requests.fetch(11, "hung"))) == KAFKA_STORAGE_ERROR
            machines.watch(seconds=1)
        assert [error_in(connection.response()) for connection in (stuck, late)] == [0, 0]
        # The response to a later request shows that the write has completed.
        careless.ask("ApiVersions", 0, {})
    end = client.produce(partition, build_batch([b"after"])) + 1
    values = [record.value for record in checks.read_to(machines, client, partition, end).records]
    assert sorted(values) == [b"after", b"before", b"late", b"stuck", b"without acks"]


@pytest.mark.parametrize("layout", ["1+3", pytest.param("3", marks=pytest.mark.long)])
def test_moves_no_leader_when_all_disks_pause(new_watched, layout):
    machines = new_watched(layout, overrides=DEFAULT | {HANG_TIMEOUT: "2000"})
    client, brokers = Client(machines), machines.brokers
    numbers = [node.number for node in brokers]
    client.create("hung", [numbers[index:] + numbers[:index] for index in range(3)])
    checks.until_in_sync(machines, client, {"hung"})
    before = client.partitions(brokers[0], "hung")
    with ExitStack() as connections:
        stuck = [connections.enter_context(Connection(node)) for node in brokers]
        with ExitStack() as frozen:
            for node in brokers:
                frozen.enter_context(machines.disks[node].frozen())
            for partition, connection in zip(HUNG, stuck):
                connection.send(Request("Produce", 8, produce_body({partition: build_batch([b"stuck"])})))
            machines.until("lines about the hung dirs", lambda: all(HANGS in node.log for node in brokers))
            # If only one disk hung, leadership would move away from it within this time.
            machines.watch(seconds=6)
        assert [error_in(connection.response()) for connection in stuck] == [0] * 3
    machines.until("lines about the return", lambda: all(ANSWERS in node.log for node in brokers))
    assert client.partitions(brokers[0], "hung") == before


@pytest.mark.long
def test_salvages_a_log_that_was_elected_during_a_hang(new_watched):
    # The first heartbeat after the hang would no longer report the log, and no election could choose it.
    times = SHORT | {"broker.heartbeat.interval.ms": "600000", SESSION: "3600000"}
    machines = new_watched("1", overrides=times, two_dirs=(1,))
    node, client, disk = machines.nodes[1], Client(machines), machines.second_disks[machines.nodes[1]]
    for topic in ("closed", "hung"):
        client.create(topic, [[1]], FIVE_PER_SEGMENT)
        log_dirs.move(node, topic, [0], disk.place)
    for _ in range(18):
        client.produce(("closed", 0), build_batch([b" " * 200]))
    machines.terminate(node)
    sorted(disk.place.glob("closed-0/*.log"))[1].unlink()
    machines.boot()
    client.produce(HUNG[0], build_batch([b"before"]))
    with Connection(node) as stuck, disk.frozen():
        stuck.send(requests.produce(8, "hung", build_batch([b"stuck"])))
        machines.until("a line about the hung dir", lambda: HANGS in node.log)
        consent.elect_uncleanly(node, "closed")
    assert client.produce(("closed", 0), build_batch([b"after"])) == 18
    machines.until(
        "the replica to be eligible again",
        lambda: not client.partitions(node, "closed")["closed", 0]["OfflineReplicas"],
    )


@pytest.mark.long
def test_fails_wait_for_a_follower_when_the_leader_moves(new_watched):
    hour = 3_600_000
    times = {HANG_TIMEOUT: "2000", SESSION: str(hour), "replica.lag.time.max.ms": str(hour)}
    machines = new_watched("1+3", overrides=times)
    (leader, successor, follower), client = machines.brokers, Client(machines)
    client.create("hung", [[leader.number, successor.number, follower.number]])
    client.produce(HUNG[0], build_batch([b"before"]))
    follower.pause()
    with Connection(leader) as waiting, Connection(leader) as stuck:
        waiting.send(requests.produce(8, "hung", build_batch([b"waits"]), TimeoutMs=hour))
        machines.until("the append", lambda: len(logs.surviving(leader.segments("hung"))) == 2)
        with machines.disks[leader].frozen():
            stuck.send(requests.produce(8, "hung", build_batch([b"stuck"])))
            assert error_in(waiting.response()) == KAFKA_STORAGE_ERROR


@pytest.mark.long
def test_fails_no_write_when_the_disk_stalls_for_4_s(new_watched):
    machines = new_watched("3", overrides=DEFAULT)
    scene = Scene(machines, machines.nodes[machines.until("a controller", lambda: view.active_controller(machines))])
    before = scene.states()
    with scene.disk.frozen():
        scene.send_to_hung_disk()
        machines.watch(seconds=4)
    assert [error_in(connection.response()) for *_, connection in scene.stuck] == [0] * len(scene.stuck)
    scene.stuck.clear()
    scene.assert_recovered()
    assert scene.states() == before
    assert HANGS not in scene.victim.log


@pytest.mark.long
def test_balancer_replaces_replicas_when_dir_stays_hung(new_watched):
    machines = new_watched("3", overrides=SHORT, two_dirs=(3,))
    victim, client = machines.nodes[3], Client(machines)
    disk = machines.second_disks[victim]
    client.create("hung", [[1, 3], [2, 3]], {"min.insync.replicas": "1"})
    checks.until_in_sync(machines, client, {"hung"})
    log_dirs.move(victim, "hung", [0, 1], disk.place)
    has_moved = lambda: all(set(p.replicas) == set(p.isr) == {1, 2} for p in view.partitions(machines, "hung").values())
    with disk.frozen():
        balancing.fill(machines, "hung")
        machines.until("a hung dir", lambda: HANGS in victim.log)
        balancing.configure(machines, enable="true", interval_ms="200", broker_timeout_ms="1000")
        machines.until("copies on the other brokers", has_moved)
    balance.until_even(machines, {1, 2, 3})
    balancing.check_records(machines, "hung")
