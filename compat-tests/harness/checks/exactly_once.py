"""Copies records between topics in transactions, while copiers and brokers are killed. Each record must be copied once.

Each round adds records to the input, kills a copier, a broker or both, and waits until all records are copied.
"""

import argparse
import random
import shutil
import subprocess
import tempfile
import time
from collections import Counter
from pathlib import Path

from confluent_kafka import KafkaException, TopicPartition

from harness import settings
from harness.clients.jvm import launch
from harness.clients.rdkafka import consumer, produce, until_stable, values
from harness.nodes import view
from harness.nodes.broker import short_sessions
from harness.nodes.cluster import Cluster
from harness.topics import make_topic
from harness.waiting import until

#: The names in java/client/Copier.java.
INPUT, OUTPUT, GROUP = "input", "output", "copiers"
COPIERS, PARTITIONS = 3, 6
#: The number of new records in each round, per partition.
RECORDS = 200
OVERRIDES = {
    "transaction.state.log.num.partitions": "5",
    "offsets.topic.num.partitions": "5",
    "group.initial.rebalance.delay.ms": "0",
    **short_sessions("consumer"),
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "1000",
}


class ExactlyOnce:
    """Running copiers on a cluster. Use: `with ExactlyOnce(cluster, seed) as copies: copies.run(5); copies.check()`."""

    def __init__(self, cluster: Cluster, seed: int, say=print, protocol: str = "classic"):
        self.protocol = protocol
        self.cluster, self.dice, self.say = cluster, random.Random(seed), say
        self.count = self.failures = 0
        self.errors = cluster.directory / "copiers.stderr"
        self.names = [f"copier-{number}" for number in range(COPIERS)]
        self.copiers: list[subprocess.Popen] = []

    def __enter__(self) -> ExactlyOnce:
        for topic in (INPUT, OUTPUT):
            make_topic(self.cluster, topic, PARTITIONS)
        self.places = [TopicPartition(INPUT, p) for p in range(PARTITIONS)]
        self.watcher = consumer(self.cluster.bootstrap, GROUP, isolation_level="read_committed")
        self.copiers = [self._start(name) for name in self.names]
        return self

    def __exit__(self, *_) -> None:
        for copier in self.copiers:
            copier.kill()
            copier.wait()
        self.watcher.close()

    def _start(self, name: str) -> subprocess.Popen:
        return launch(
            settings.KAFKA_BROKER_VERSION, "Copier", self.cluster.bootstrap, name, self.protocol, errors=self.errors
        )

    # ---- rounds

    def run(self, rounds: int) -> None:
        for number in range(1, rounds + 1):
            began = time.monotonic()
            self._feed()
            time.sleep(self.dice.uniform(0, 0.5))
            copier, broker = self.dice.choice([(True, False), (False, True), (True, True)])
            killed = []
            if broker:
                node = self.dice.choice(self.cluster.brokers)
                node.kill()
                killed.append(f"broker {node.number}")
            if copier:
                killed.append(self._kill_copier(number))
            if broker:
                time.sleep(self.dice.uniform(0, 3))
                node.begin()
                node.wait_started()
            until("all records to be copied", self._copied, 2 * settings.PATIENCE)
            for topic, partitions in (
                (INPUT, PARTITIONS),
                (OUTPUT, PARTITIONS),
                ("__transaction_state", 5),
                ("__consumer_offsets", 5),
            ):
                view.until_whole(self.cluster, topic, partitions)
            self.say(f"{number}/{rounds} killed {' and '.join(killed)}: {time.monotonic() - began:.1f} s")

    def _feed(self) -> None:
        numbers = range(self.count, self.count + RECORDS)
        produce(
            self.cluster.bootstrap,
            INPUT,
            [{"value": str(n), "partition": p} for n in numbers for p in range(PARTITIONS)],
        )
        self.count += RECORDS

    def _kill_copier(self, number: int) -> str:
        """Replaces a copier by one with the same name, or with another, so that the transaction must time out."""
        victim = self.dice.randrange(COPIERS)
        self.copiers[victim].kill()
        self.copiers[victim].wait()
        killed = self.names[victim]
        if self.dice.random() < 0.3:
            self.names[victim] = f"copier-{victim}-{number}"
        self.copiers[victim] = self._start(self.names[victim])
        return killed

    def _copied(self) -> bool:
        for index, copier in enumerate(self.copiers):
            if copier.poll() is not None:
                self.failures += 1
                self.copiers[index] = self._start(self.names[index])
        try:
            return all(place.offset == self.count for place in self.watcher.committed(self.places, timeout=1))
        except KafkaException:
            return False

    # ---- result

    def check(self) -> None:
        """Compares the output with the input, when all transactions have ended."""
        until_stable(self.cluster.bootstrap, OUTPUT, PARTITIONS)
        wrong = []
        for partition, copies in values(self.cluster.bootstrap, OUTPUT, PARTITIONS).items():
            expected = [f"copy of {number}" for number in range(self.count)]
            if copies != expected:
                missing, repeated = Counter(expected) - Counter(copies), Counter(copies) - Counter(expected)
                wrong.append(
                    f"partition {partition}: missing {list(missing)[:5]}, repeated {list(repeated)[:5]}, "
                    f"or in another order"
                )
        assert not wrong, "\n".join(wrong)


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="exactly-once", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rounds", type=int, default=100)
    parser.add_argument("--seed", type=int, default=int(time.time()) % 1_000_000)
    parser.add_argument("--protocol", choices=["classic", "consumer"], default="classic")
    args = parser.parse_args()
    directory = Path(tempfile.mkdtemp(prefix="ottla-exactly-once-"))
    print(f"{settings.TARGET}: {args.rounds} rounds, seed {args.seed}, {directory}", flush=True)
    cluster = Cluster(directory, overrides=OVERRIDES)
    try:
        cluster.start()
        with ExactlyOnce(
            cluster, args.seed, say=lambda text: print(text, flush=True), protocol=args.protocol
        ) as copies:
            copies.run(args.rounds)
            copies.check()
        print(f"{copies.count * PARTITIONS} records copied exactly once; {copies.failures} copiers ended with an error")
    finally:
        cluster.close()
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
