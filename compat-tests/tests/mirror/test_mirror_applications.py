"""Two standbys mirror three Kafka brokers for `COMPAT_SOAK_SECONDS`, while Streams, Connect and a queue work there.

Nodes and applications are killed and links fail, and nobody touches the mirrors, which have their default settings.
Then one standby takes over in an emergency while its topics lag by different amounts, and the other one as planned.
"""

import random
import subprocess
import threading
import time
from collections import Counter
from contextlib import ExitStack, contextmanager

import pytest

from harness import mirroring, settings
from harness.checks.queue import configure_group
from harness.clients import rdkafka
from harness.clients.applications import FileSource, WordCount, until_committed
from harness.clients.worker import Worker
from harness.nodes import kafka3, view
from harness.waiting import until

pytestmark = [
    pytest.mark.only("ottla", reason="no release of Kafka has mirrors"),
    pytest.mark.explore,
    pytest.mark.heavy,
    pytest.mark.root("each node has its own network namespace"),
    pytest.mark.timeout(settings.SOAK_SECONDS + 1800),
]

#: The applications have short sessions, so that they resume quickly after a kill.
BROKERS = mirroring.SMALL | {"group.min.session.timeout.ms": "1000"}
#: Each line has this word and a unique one. So the output shows each skipped line, even if others were repeated.
COMMON = "all"
JOBS, WORKERS = "jobs", "workers"


class Applications:
    """A word count, a connector and a share group, with their input."""

    def __init__(self, cluster, directory):
        self.cluster, self.fed, self.workers = cluster, 0, []
        self.words = WordCount(cluster, "words", directory, replicas=3)
        self.lines = FileSource(cluster, rdkafka.create_topic(cluster.bootstrap, "lines", replicas=3), directory)
        self.lines.feed(1)
        rdkafka.create_topic(cluster.bootstrap, JOBS, 2, replicas=3)
        configure_group(cluster.brokers, WORKERS)
        self._running = ExitStack()

    def move_to(self, cluster) -> None:
        self.cluster = self.words.broker = self.lines.broker = cluster
        self.workers = []

    def start(self) -> None:
        self._running.enter_context(self.words.instance(name=f"streams-{self.cluster.directory.name}"))
        self._running.enter_context(self.lines.worker())
        self.workers.append(Worker(self.cluster.bootstrap, WORKERS, JOBS))
        self._running.callback(self.workers[-1].kill)

    def kill(self) -> None:
        self._running.close()

    @contextmanager
    def running(self):
        self.start()
        try:
            yield
        finally:
            self.kill()

    @contextmanager
    def feeding(self, has_jobs: bool = True):
        """Gives each application 20 inputs per second. All of them are acknowledged at the end."""
        client, reports = rdkafka.producer(self.cluster.bootstrap), rdkafka.Deliveries()
        stopped = threading.Event()

        def feed() -> None:
            while not stopped.wait(0.25):
                for number in range(self.fed, self.fed + 5):
                    client.produce(self.words.text, f"{COMMON} w{number}", partition=number % 2, on_delivery=reports)
                    if has_jobs:
                        client.produce(JOBS, f"job{number}", partition=number % 2, on_delivery=reports)
                self.fed += 5
                self.lines.feed(5)
                client.poll(0)

        feeder = threading.Thread(target=feed)
        feeder.start()
        try:
            yield
        finally:
            stopped.set()
            feeder.join()
        reports.wait(client)

    def read(self, topic: str) -> list[str]:
        return [value for partition in rdkafka.values(self.cluster.bootstrap, topic, 2).values() for value in partition]

    def delivered(self) -> list[str]:
        return [delivery.value for worker in self.workers for delivery in worker.deliveries]

    def finish(self, done_jobs: set[str]) -> None:
        """Waits until each input that this cluster has was processed. `done_jobs` were delivered at the source."""
        words = {line.split()[1] for line in self.read(self.words.text)}
        jobs, lines = set(self.read(JOBS)), set(self.lines.lines)
        assert min(len(words), len(jobs)) > self.fed / 2
        with self.running():
            self.lines.feed(100)
            is_counted = lambda seen: words <= {count.split()[0] for count in seen}
            until_committed("a count of each word", self.cluster, self.words.counts, 2, is_counted)
            is_summed = lambda seen: any(word == COMMON and int(n) >= len(words) for word, n in map(str.split, seen))
            until_committed("the count of all lines", self.cluster, self.words.counts, 2, is_summed)
            until_committed("each line of the file", self.cluster, self.lines.topic, 1, lines.issubset)
            until("each job", lambda: jobs <= done_jobs | set(self.delivered()))


def cut(standby, source_nodes) -> None:
    standby.network.split([node.machine for node in standby.brokers], [node.machine for node in source_nodes])


def disturb(dice: random.Random, source, standbys, applications: Applications) -> None:
    """Causes one failure, and ends it. A long outage of a link outlasts a purge of Streams' repartition topic."""
    standby = dice.choice(standbys)
    kind = dice.choice(["source", "source", "standby", "standby", "whole standby", "link", "link", "applications"])
    print(time.strftime("%T"), kind, standby.directory.name, flush=True)
    if kind == "link":
        cut(standby, dice.choice([source.brokers, [dice.choice(source.brokers)]]))
        time.sleep(dice.choice([5, 45]))
        source.network.heal()
    elif kind == "applications":
        applications.kill()
        applications.start()
    else:
        cluster = source if kind == "source" else standby
        for node in cluster.brokers if kind == "whole standby" else [dice.choice(cluster.brokers)]:
            node.kill()
        time.sleep(dice.choice([0, 12]))
        view.until_whole(cluster.start(), JOBS, 2)
    time.sleep(10)


def until_healthy(mirror: mirroring.Mirror) -> None:
    def is_healthy() -> bool:
        rows = mirror.describe()["partitions"]
        assert not [row for row in rows if row["state"] == "FAILED"], rows
        return bool(rows) and all(row["state"] == "MIRRORING" for row in rows)

    until(f"the mirror in {mirror.destination.directory.name}", is_healthy)


def check_exact(applications: Applications, done_jobs: set[str]) -> None:
    counts = Counter(applications.words.written())
    expected = [f"w{number} 1" for number in range(applications.fed)]
    assert counts == Counter(expected + [f"{COMMON} {number + 1}" for number in range(applications.fed)])
    lines = applications.lines.written()
    assert lines == applications.lines.lines[: len(lines)]
    assert sorted(applications.delivered()) == sorted(set(applications.read(JOBS)) - done_jobs) != []


def test_moves_streams_connect_and_a_queue_after_kills_and_outages(new_cluster, tmp_path):
    source = new_cluster("3", kind="kafka", hosts="ipv4", overrides=BROKERS | kafka3.PATIENT).start()
    standbys = [new_cluster("3", hosts=source.network, first_host=at, overrides=BROKERS).start() for at in (10, 20)]
    planned, emergency = (mirroring.Mirror(source, standby) for standby in standbys)
    for mirror in planned, emergency:
        file = mirroring.write_properties(tmp_path / "mirror.properties", {"bootstrap.servers": source.bootstrap})
        mirror.run("--create", "--mirror-config", file)
    applications, dice = Applications(source, tmp_path), random.Random(settings.SEED)

    with applications.running():
        applications.lines.create()
        with applications.feeding():
            deadline = time.monotonic() + settings.SOAK_SECONDS
            while time.monotonic() < deadline:
                disturb(dice, source, standbys, applications)
            until_healthy(planned)
            until_healthy(emergency)
            # Outputs fall behind their inputs, and the connector's lines behind its offsets.
            leaders = {view.partitions(source, topic)[0].leader for topic in (applications.words.counts, "lines")}
            cut(emergency.destination, [source.nodes[leader] for leader in leaders])
            time.sleep(40)
            cut(emergency.destination, source.brokers)
            print(emergency.run("--stop"))
        until("all jobs", lambda: len(set(applications.delivered())) == applications.fed)
        applications.workers[-1].leave()
    done_jobs = set(applications.delivered())
    # The next input waits at the cutover. Only the queue must be empty, because Kafka reports an outdated start offset.
    with applications.feeding(has_jobs=False):
        time.sleep(3)
    # The killed applications' transactions must time out first, which can take longer than `Mirror.run` waits.
    done = subprocess.run(planned.command("--stop", "--drain"), capture_output=True, text=True)
    print(done.stdout, done.stderr)
    assert done.returncode == 0
    for node in source.brokers:
        node.kill()

    applications.move_to(planned.destination)
    with applications.feeding():
        time.sleep(1)
    applications.finish(done_jobs)
    check_exact(applications, done_jobs)
    applications.move_to(emergency.destination)
    applications.finish(done_jobs)
