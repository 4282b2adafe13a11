"""A consumer group of real clients on one topic, with the checks that its tests share."""

from confluent_kafka import KafkaException, TopicPartition

from harness.clients.member import Member, until_balanced
from harness.clients.rdkafka import consumer, produce
from harness.waiting import until
from harness.wire.connection import Connection

PARTITIONS = 6


class Group:
    """The running members. `new_member` is the fixture. The topic has `PARTITIONS`, and gives the group its id."""

    def __init__(self, new_member, bootstrap: str, topic: str):
        self.new_member, self.bootstrap, self.topic = new_member, bootstrap, topic
        self.members: list[Member] = []
        self.rounds = 0

    def join(self, client: str, protocol: str = "consumer", **config) -> Member:
        member = self.new_member(self.bootstrap, self.topic, self.topic, client, group_protocol=protocol, **config)
        self.members.append(member)
        return member

    def leave(self, member: Member) -> None:
        self.members.remove(member)
        member.leave()
        assert not member.errors

    def kill(self, member: Member) -> None:
        self.members.remove(member)
        member.kill()

    def reads_and_commits(self) -> None:
        """Waits for an even assignment, and adds a record to each partition. The members must read each new record
        once, and commit it."""
        until_balanced(self.members, PARTITIONS)
        self.rounds += 1
        sent = [f"{self.rounds}-{partition}" for partition in range(PARTITIONS)]
        produce(self.bootstrap, self.topic, [{"value": value, "partition": p} for p, value in enumerate(sent)])
        seen = lambda: sorted(value for member in self.members for value in member.seen() if value in sent)
        until("the new records", lambda: set(seen()) == set(sent))
        self.until_committed(self.rounds)
        assert seen() == sent

    def until_committed(self, offset: int) -> None:
        """Waits until each partition has this committed offset."""
        watcher, places = (
            consumer(self.bootstrap, self.topic),
            [TopicPartition(self.topic, p) for p in range(PARTITIONS)],
        )

        def committed() -> bool:
            try:
                return all(place.offset == offset for place in watcher.committed(places, timeout=1))
            except KafkaException:
                return False

        try:
            until(f"commits of offset {offset}", committed)
        finally:
            watcher.close()

    def until_stable(self, coordinator) -> dict:
        """Waits until the coordinator describes a stable group of the consumer protocol with all members. Returns the
        description."""

        def stable() -> dict | None:
            with Connection(coordinator) as connection:
                [seen] = connection.ask("ConsumerGroupDescribe", 1, {"GroupIds": [self.topic]})["Groups"]
            return seen if seen["GroupState"] == "Stable" and len(seen["Members"]) == len(self.members) else None

        described = until("a stable group", stable)
        until_balanced(self.members, PARTITIONS)
        return described

    def owners(self, coordinator) -> dict[str, set[int]]:
        """Returns the partitions by member id, when the group is stable."""
        return {
            member["MemberId"]: {p for topic in member["Assignment"]["TopicPartitions"] for p in topic["Partitions"]}
            for member in self.until_stable(coordinator)["Members"]
        }
