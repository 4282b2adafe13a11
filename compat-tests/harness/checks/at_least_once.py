"""Checks the at-least-once delivery of a share group under load, while consumers and brokers are killed.

Each record must be accepted or dead-lettered, and none may be redelivered after its acknowledgement was confirmed. Each
round kills a consumer, a broker or both, and waits until all replicas are in sync and consumption resumes.
"""

import argparse
import itertools
import random
import shutil
import tempfile
import threading
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

from harness import settings
from harness.checks.deliveries import History
from harness.checks.queue import DEAD_LETTER_TOPIC, configure_group, dead_letters_to
from harness.clients.rdkafka import QUICK, Deliveries, produce, producer, read_all
from harness.clients.worker import Worker
from harness.nodes import view
from harness.nodes.broker import short_sessions
from harness.nodes.cluster import Cluster
from harness.topics import make_topic
from harness.waiting import until

TOPIC, DEAD_LETTERS, GROUP = "jobs", "dlq.jobs", "workers"
WORKERS, PARTITIONS = 4, 3
#: The steps of records, with their weights. A record that is always released reaches the delivery limit.
STEPS = {"accept": 88, "release accept": 8, "reject": 3, "release": 1}
OVERRIDES = {
    "offsets.topic.num.partitions": str(PARTITIONS),
    "share.coordinator.state.topic.num.partitions": str(PARTITIONS),
    "share.coordinator.snapshot.update.records.per.snapshot": "50",
    "broker.heartbeat.interval.ms": "200",
    "broker.session.timeout.ms": "3000",
    "replica.fetch.backoff.ms": "50",
    **short_sessions("share"),
}


class AtLeastOnce:
    """A producer and workers on a cluster. Use: `with AtLeastOnce(cluster, seed) as work: work.run(5); work.check()`"""

    def __init__(self, cluster: Cluster, seed: int, say=print):
        self.cluster, self.dice, self.say = cluster, random.Random(seed), say
        self.running: list[Worker] = []
        self.ended: list[Worker] = []
        self._reports, self._stop = Deliveries(), threading.Event()
        self._feeder = threading.Thread(target=self._feed, args=(random.Random(seed),), daemon=True)

    def __enter__(self) -> AtLeastOnce:
        make_topic(self.cluster, TOPIC, PARTITIONS)
        make_topic(self.cluster, DEAD_LETTERS, PARTITIONS, config=DEAD_LETTER_TOPIC)
        config = dead_letters_to(DEAD_LETTERS) | {"share.record.lock.duration.ms": "3000"}
        configure_group(self.cluster.brokers, GROUP, config)
        self._producer = producer(self.cluster.bootstrap)
        self._feeder.start()
        self.running = [self._start() for _ in range(WORKERS)]
        return self

    def __exit__(self, *_) -> None:
        self._stop.set()
        self._feeder.join()
        for worker in self.running:
            worker.kill()

    def _start(self) -> Worker:
        return Worker(self.cluster.bootstrap, GROUP, TOPIC, **QUICK)

    def _feed(self, dice: random.Random) -> None:
        """Produces about 500 records per second."""
        numbers = itertools.count()
        while not self._stop.wait(0.02):
            for steps in dice.choices(list(STEPS), list(STEPS.values()), k=10):
                value, partition = f"{next(numbers)} {steps}", dice.randrange(PARTITIONS)
                self._producer.produce(TOPIC, value, partition=partition, on_delivery=self._reports)
            self._producer.poll(0)

    # ---- rounds

    def run(self, rounds: int) -> None:
        self.until_working()
        for number in range(1, rounds + 1):
            began, killed = time.monotonic(), []
            time.sleep(self.dice.uniform(0, 0.5))
            worker, broker = self.dice.choice([(True, False), (False, True), (True, True)])
            if broker:
                node = self.dice.choice(self.cluster.brokers)
                node.kill()
                killed.append(f"broker {node.number}")
            if worker:
                self.ended.append(self.running.pop(self.dice.randrange(WORKERS)))
                self.ended[-1].kill()
                self.running.append(self._start())
                killed.append("a consumer")
            if broker:
                time.sleep(self.dice.uniform(0, 1))
                node.start()
            self.until_working()
            self.say(f"{number}/{rounds} killed {' and '.join(killed)}: {time.monotonic() - began:.1f} s")

    def until_working(self) -> None:
        """Waits for a new confirmation, and until all replicas are in sync."""
        known = {worker: len(worker.deliveries) for worker in self.running}

        def confirmed() -> bool:
            assert all(worker.process.poll() is None for worker in self.running), "a consumer has ended by itself"
            return any(one.confirmed for worker, count in known.items() for one in worker.deliveries[count:])

        until("a new confirmation", confirmed)
        for topic in (TOPIC, DEAD_LETTERS, "__consumer_offsets", "__share_group_state"):
            view.until_whole(self.cluster, topic, PARTITIONS)

    # ---- result

    def check(self) -> Counter:
        """Stops the load, lets the workers finish, and checks the history. Returns its statistics."""
        self._stop.set()
        self._feeder.join()
        self._reports.wait(self._producer)
        # Records that are redelivered by mistake arrive before these.
        last = [{"value": f"last-{partition}", "partition": partition} for partition in range(PARTITIONS)]
        messages = self._reports.messages + produce(self.cluster.bootstrap, TOPIC, last)
        history = History({message.value().decode() for message in messages})

        def finished() -> bool:
            history.deliveries = [one for worker in self.ended + self.running for one in worker.deliveries]
            history.dead_letters = {one.value().decode() for one in read_all(self.cluster.bootstrap, DEAD_LETTERS)}
            return not history.unfinished()

        with suppress(AssertionError):  # the anomalies name the records
            until("the end of the work", finished)
        found = history.anomalies()
        assert not found, "\n".join([str(Counter(one.kind for one in found)), *map(str, found[:10])])
        figures = Counter(records=len(history.produced), dead_letters=len(history.dead_letters))
        return figures + Counter("confirmed" if one.confirmed else "unconfirmed" for one in history.deliveries)


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="at-least-once", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rounds", type=int, default=100)
    parser.add_argument("--seed", type=int, default=int(time.time()) % 1_000_000)
    args = parser.parse_args()
    directory = Path(tempfile.mkdtemp(prefix="ottla-at-least-once-"))
    print(f"{settings.TARGET}: {args.rounds} rounds, seed {args.seed}, {directory}", flush=True)
    cluster = Cluster(directory, overrides=OVERRIDES)
    try:
        cluster.start()
        with AtLeastOnce(cluster, args.seed, say=lambda text: print(text, flush=True)) as work:
            work.run(args.rounds)
            print(f"no anomalies: {dict(work.check())}")
    finally:
        cluster.close()
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
