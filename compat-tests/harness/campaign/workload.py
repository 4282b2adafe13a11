"""The workload: producers, transactions, offset commits, groups of all four types, and topics that come and go.

Most clients speak the wire protocol (`operations.py`), so they retry at once and know each outcome. A site that
measures outages also gets librdkafka's producers, readers and classic group (`harness/clients/load.py`). A workload has
its own topics and groups, and the runner replaces it after some rounds, so that the cost of the checks does not grow.
"""

import random
from collections.abc import Callable
from contextlib import ExitStack, closing

from harness import tiering, topics
from harness.campaign.crew import Crew
from harness.campaign.leaders import Leaders
from harness.campaign.machines import SiteCluster
from harness.campaign.operations import INTERNAL_PARTITIONS, Producer, Steps, Worker, value_of
from harness.campaign.plan import Plan
from harness.campaign.queue import Consumers, text
from harness.checks.history import Anomaly, History
from harness.checks.queue import DEAD_LETTER_TOPIC
from harness.clients import load
from harness.clients.probe import Probe
from harness.disks.checks import INTERNAL
from harness.disks.client import Client
from harness.disks.logs import Partition
from harness.nodes import view
from harness.wire.share import STATE_TOPIC

SMALL = {"internal.segment.bytes": "4096"}
LARGER = {"internal.segment.bytes": "16384"}
COMPACTED = SMALL | {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"}
RETAINED = SMALL | {"retention.bytes": "8192"}
#: Topic configs with which only the active segment stays on the local disks.
TIERED = {"remote.storage.enable": "true", "local.retention.bytes": "1"}
#: With its defaults, librdkafka needs minutes to abandon an unresponsive connection. `scripts/bench` measures that.
_IMPATIENT = {
    "socket.timeout.ms": "5000",
    "socket.connection.setup.timeout.ms": "3000",
    "reconnect.backoff.max.ms": "1000",
    "topic.metadata.refresh.interval.ms": "5000",
    "session.timeout.ms": "10000",
    "heartbeat.interval.ms": "1000",
    "max.poll.interval.ms": "30000",
}


class Workload(Crew):
    """Clients that record `history`. Until `start`, it has no topics and no threads, and its waits return at once."""

    def __init__(self, cluster: SiteCluster, history: History, plan: Plan):
        super().__init__(cluster)
        self.history = history
        self._plan = plan
        self.name: str | None = None
        #: The topics that the workload has created and not deleted.
        self.topics: set[str] = set()
        #: The topics that are written even while the threads are suspended.
        self.restless: set[str] = set()
        #: A failure that aims at a leader or a coordinator chooses among these partitions and groups.
        self.busiest: list[Partition] = []
        self.groups: list[str] = []
        self.queue: Consumers | None = None
        self.librdkafka: load.Load | None = None
        self.leaders: Leaders | None = None
        self._probe: Probe | None = None
        self._parts = ExitStack()
        self._share_clients: list[Client] = []

    def start(self, name: str, dice: random.Random, with_librdkafka: bool) -> None:
        """Creates the topics and the threads. All their names end with `name`."""
        self.name = name
        self._dice = dice
        self._create_internal_topics()
        tiered = TIERED if self._cluster.is_tiered else {}
        # Each segment costs an S3 server several requests, and it must keep up with the workload.
        growing = tiered | (LARGER if self._plan.needs.bucket else SMALL)
        plain = self._recorded_topic("plain", 2, growing)
        compacted = self._recorded_topic("compacted", 1, COMPACTED)
        retained = self._recorded_topic("retained", 1, RETAINED | tiered)
        transactional = self._recorded_topic("transactional", 2, growing)
        self.history.compacted |= set(compacted)
        self.consumed = plain[0]
        self.busiest = plain
        self.groups = [f"consumers-{name}"]
        for producer, partitions in {"first": plain, "second": plain, "compacting": compacted}.items():
            self._work(f"{producer}-producer", Worker.records, partitions)
        self._work("expiring-producer", Worker.records, retained, True)
        is_unreliable = self._plan.needs.unreliable_network
        # An isolated Kafka broker can reject a transaction with a fatal error, because it contacts a stale coordinator.
        if not (is_unreliable and self._plan.target.startswith("kafka")):
            self._work("old-transactions", Worker.transactions, transactional, False, is_unreliable)
            self._work("new-transactions", Worker.transactions, transactional, True, is_unreliable)
        self._work("commits", Worker.commits)
        self._work("consumers", Worker.member, "Consumer")
        self._work("streams", Worker.member, "Streams")
        if self._cluster.has_kafka:
            # While a broker is down, each deletion of a topic blocks the metadata of Kafka's other brokers for seconds.
            self._work("configs", Worker.config_changes)
        else:
            self._work("passing", Worker.passing_topics, self.topics)
        self._start_queue(plain)
        if self._plan.needs.timed:
            self.leaders = self._parts.enter_context(closing(Leaders(self._cluster, self._spread_topic("probed", 1))))
        if with_librdkafka:
            self._start_librdkafka()

    def until_offloaded(self) -> None:
        """Speeds up the threads until one more segment of a tiered partition exists only in the bucket."""
        local_start = lambda: self._cluster.client.list_offset(self.consumed, tiering.EARLIEST_LOCAL)
        before = local_start()
        self.flow(0)
        self._cluster.until(f"an offloaded segment of {self.consumed}", lambda: local_start() > before)

    def close(self) -> None:
        super().close()
        self._parts.close()

    # ---- topics

    def _create_internal_topics(self) -> None:
        """The broker's own settings for these topics allow no segments below 1 MiB. They may exist already."""
        for topic in sorted(INTERNAL):
            config = SMALL | {"retention.ms": "-1"} if topic == STATE_TOPIC else COMPACTED
            replicas = [self._cluster.placement(self._dice) for _ in range(INTERNAL_PARTITIONS)]
            self._cluster.client.create(topic, replicas, config)

    def _topic(self, kind: str, replicas: list[list[int]], config: dict[str, str] | None = None) -> list[Partition]:
        topic = f"{kind}-{self.name}"
        self._cluster.client.create(topic, replicas, config)
        self.topics.add(topic)
        return [(topic, index) for index in range(len(replicas))]

    def _recorded_topic(self, kind: str, count: int, config: dict[str, str]) -> list[Partition]:
        partitions = self._topic(kind, [self._cluster.placement(self._dice) for _ in range(count)], config)
        self.history.sent |= {partition: {} for partition in partitions}
        if self._plan.needs.bucket and "remote.storage.enable" in config:
            self.history.archived |= {partition: set() for partition in partitions}
        return partitions

    def _spread_topic(self, kind: str, per_broker: int) -> list[Partition]:
        """Creates a topic in which each broker leads the same number of partitions."""
        ids = [node.number for node in self._cluster.brokers]
        replicas = [(ids * 2)[first : first + self._cluster.copies] for first in range(len(ids))]
        partitions = self._topic(kind, replicas * per_broker)
        self.restless.add(partitions[0][0])
        view.until_whole(self._cluster, partitions[0][0], len(partitions))
        return partitions

    def occupy_balancer(self, number: int) -> None:
        """Replaces a topic by one that is on only two brokers, so that the next failure may hit running
        reassignments."""
        for topic in [topic for topic in list(self.topics) if topic.startswith("lopsided")]:
            self._cluster.client.delete(topic)
            self.topics.remove(topic)
        self._topic(f"lopsided{number}", [self._cluster.placement(self._dice)[:2]] * 3)

    # ---- clients

    def _client(self) -> Client:
        return self._parts.enter_context(closing(self._cluster.new_client()))

    def _work(self, kind: str, work: Callable[..., Steps], *arguments) -> None:
        name = f"{kind}-{self.name}"
        dice = random.Random(self._dice.random())
        self.spawn(name, work(Worker(name, self._client(), self.history, dice, self.consumed, self.pause), *arguments))

    def _start_queue(self, partitions: list[Partition]) -> None:
        [dead_letters] = self._topic("dlq.queue", [self._cluster.placement(self._dice)], SMALL | DEAD_LETTER_TOPIC)
        self.queue = Consumers(self._cluster.client, f"queue-{self.name}", partitions, dead_letters)
        for member in ("one", "two"):
            self._share_clients.append(client := self._client())
            self.spawn(f"share-{member}", self.queue.consume(client, random.Random(self._dice.random()), member))

    def _start_librdkafka(self) -> None:
        is_light = self._plan.needs.unreliable_network and not self._plan.default_clients
        self.busiest = self._spread_topic("numbers", 1 if is_light else 2)
        self.groups = [f"readers-{self.name}"]
        options = {"producers": 1, "rate": 4, "members": 1, "config": _IMPATIENT} if is_light else {}
        options |= {"group": self.groups[0], "login": self._cluster.application_auth}
        log = str(self._cluster.directory / f"load-{self.name}.log")
        plan = load.Plan(self._cluster.bootstrap, self.busiest[0][0], len(self.busiest), log, **options)
        self.librdkafka = load.Load(plan)
        self._parts.enter_context(self.librdkafka.process)
        self._parts.callback(self.librdkafka.process.kill)
        self._cluster.until("librdkafka's producers", self.librdkafka.begun)

    def probe(self) -> Probe:
        """Returns the process that measures short outages of the topic of `leaders`."""
        self._probe = self._probe or self._parts.enter_context(closing(Probe(self._cluster, self.leaders.topic)))
        return self._probe

    def end_share_consumers(self) -> None:
        """Ends their retries, which might never succeed after a failure that may lose their state."""
        for client in self._share_clients:
            client.close()

    # ---- the end

    def drain_queue(self, patience: float) -> list[Anomaly]:
        """Finishes all records of the share group, and checks its deliveries. The threads must have finished."""
        client = self._cluster.client
        producer = Producer(client, self.history)
        for partition in self.queue.partitions:
            # Records that are redelivered by mistake arrive before this one.
            producer.send(partition, 1)
            self.queue.history.produced |= {text(value_of(record)) for record in self.history.sent[partition]}
        try:
            self._cluster.until("the end of the share group's work", lambda: self.queue.drain(client), patience)
        except AssertionError as error:
            return [*self.queue.history.anomalies(), Anomaly("stuck", None, str(error))]
        return self.queue.history.anomalies()

    def finish_librdkafka(self) -> History:
        """Ends librdkafka's clients, and adds their history and the files of their topic to `history`."""
        theirs = self.librdkafka.finish()
        topics.forgive_kafkas_gaps(self._cluster, theirs)
        log = (self._cluster, self.librdkafka.plan.topic, self.librdkafka.plan.partitions)
        try:
            self._cluster.until("replicas of equal size", lambda: topics.settled(*log))
        except AssertionError as error:
            theirs.stuck.append((None, str(error)))
        theirs.replicas = topics.collect(*log)
        for index in range(self.librdkafka.plan.partitions):
            if len(nodes := theirs.replicas.get(index, {})) != self._cluster.copies:
                theirs.stuck.append((None, f"partition {index} of {log[1]} has files on the nodes {list(nodes)}"))
        self.history.include(theirs, self.librdkafka.plan.topic)
        return theirs
