"""A share group of real clients on one topic, with the steps that its tests share."""

from harness.checks.deliveries import Delivery
from harness.clients.rdkafka import produce
from harness.clients.worker import Worker
from harness.nodes import view
from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.groups import GROUP_CONFIGS

#: The config of a topic for dead letters.
DEAD_LETTER_TOPIC = {"errors.deadletterqueue.group.enable": "true"}


def dead_letters_to(topic: str) -> dict[str, str]:
    """Returns the group configs for dead letters with the record's key and value."""
    return {"errors.deadletterqueue.topic.name": topic, "errors.deadletterqueue.copy.record.enable": "true"}


def configure_group(brokers: list, group: str, config: dict[str, str] | None = None) -> None:
    """Lets a share group start at the first record, and sets more configs. Waits until all brokers have them."""
    key = "share.auto.offset.reset"
    view.configure(brokers[0], GROUP_CONFIGS, group, {key: "earliest"} | (config or {}))
    for broker in brokers:
        until(f"the configs of {group}", lambda: view.config_by(broker, GROUP_CONFIGS, group, key) == "earliest")


class Queue:
    """A new group on one broker. The end of a `with` statement kills its workers."""

    def __init__(self, broker, group: str, topic: str, config: dict[str, str] | None = None):
        self.broker, self.group, self.topic = broker, group, topic
        self.workers: list[Worker] = []
        configure_group([broker], group, config)

    def __enter__(self) -> Queue:
        return self

    def __exit__(self, *_) -> None:
        for worker in self.workers:
            worker.kill()

    def join(self, client: str = "librdkafka", **config) -> Worker:
        self.workers.append(Worker(self.broker.bootstrap, self.group, self.topic, client, **config))
        return self.workers[-1]

    def add(self, *values: str, **config) -> None:
        """Produces records. harness/clients/worker.py describes their values."""
        produce(self.broker.bootstrap, self.topic, [{"value": value} for value in values], **config)

    def deliveries(self) -> list[Delivery]:
        """Returns the deliveries to all workers, in the order of their arrival."""
        return sorted((one for worker in self.workers for one in worker.deliveries), key=lambda one: one.arrived)

    def counts(self) -> dict[str, list[int]]:
        """Returns the delivery counts with which each value has arrived."""
        counts: dict[str, list[int]] = {}
        for one in self.deliveries():
            counts[one.value] = sorted([*counts.get(one.value, []), one.count])
        return counts

    def holder(self, value: str, count: int = 1) -> Worker:
        """Waits for this delivery of a value, and returns its worker."""
        has = lambda worker: any((one.value, one.count) == (value, count) for one in worker.deliveries)
        return until(f"delivery {count} of {value!r}", lambda: next(filter(has, self.workers), None))

    def lag(self) -> int | None:
        """Returns the lag of the first partition. None if the broker does not know it yet."""
        asked = {"GroupId": self.group, "Topics": [{"TopicName": self.topic, "Partitions": [0]}]}
        with Connection(self.broker) as connection:
            [group] = connection.ask("DescribeShareGroupOffsets", 1, {"Groups": [asked]})["Groups"]
        found = [p["Lag"] for topic in group["Topics"] for p in topic["Partitions"] if not p["ErrorCode"]]
        return found[0] if found and found[0] >= 0 else None

    def finish(self) -> None:
        """Waits until the group has no lag. Then all running workers leave, and must have had no error."""
        until("a lag of 0", lambda: self.lag() == 0)
        for worker in self.workers:
            if worker.process.returncode is None:
                worker.leave()
            assert not worker.errors
