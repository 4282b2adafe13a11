"""The share group of the workload. Its consumers speak the wire protocol, so they know when a fetch began."""

import random
import time

from harness.checks.deliveries import ACCEPT, REJECT, RELEASE, Delivery, History
from harness.checks.queue import configure_group, dead_letters_to
from harness.disks.client import GROUP, Client, error_in
from harness.disks.logs import Partition, records
from harness.waiting import until
from harness.wire import share
from harness.wire.raw import batches

#: Errors that an acknowledgement gets after a restart or a change of leader: the record or the session is gone.
GONE = (share.INVALID_RECORD_STATE, share.SHARE_SESSION_NOT_FOUND, share.INVALID_SHARE_SESSION_EPOCH)
TYPES = {ACCEPT: share.ACCEPT, RELEASE: share.RELEASE, REJECT: share.REJECT}
#: The acknowledgements of the workload's consumers, repeated according to their frequency. None leaves the record
#: unacknowledged until the session ends.
MIXED = (*[ACCEPT] * 6, RELEASE, RELEASE, REJECT, None)


class Consumers:
    """A share group on the partitions of one topic, and its history."""

    def __init__(self, client: Client, name: str, partitions: list[Partition], dead_letters: Partition):
        self.name, self.partitions, self.dead_letters = name, partitions, dead_letters
        self.history = History()
        configure_group(client.cluster.brokers, name, dead_letters_to(dead_letters[0]))
        self._topic_id = self._create_state(client)

    def _create_state(self, client: Client) -> str:
        """Lets a member join until it has all partitions, and returns their topic id. Fetches need no membership."""
        member = {"GroupId": self.name, "MemberId": "first", "MemberEpoch": 0}

        def beat(**more) -> dict:
            return client.insist((GROUP, self.name), "ShareGroupHeartbeat", 1, member | more)

        def assigned() -> str | None:
            answer = beat(SubscribedTopicNames=[self.partitions[0][0]])
            member["MemberEpoch"] = answer["MemberEpoch"]
            topics = (answer["Assignment"] or {}).get("TopicPartitions", [])
            return next((one["TopicId"] for one in topics if len(one["Partitions"]) == len(self.partitions)), None)

        topic_id = until(f"the assignment of {self.name}", assigned)
        beat(MemberEpoch=-1)
        return topic_id

    def work(self, client: Client, member: str, partition: Partition, answers: list[str | None]) -> list[Delivery]:
        """Opens a session and fetches at most one record per entry of `answers`. Then sends these acknowledgements, and
        closes the session."""

        def ask(api: str, accept: tuple[int, ...], acknowledgements: list[dict], **body) -> dict:
            entry = {"PartitionIndex": partition[1], "AcknowledgementBatches": acknowledgements}
            topics = [{"TopicId": self._topic_id, "Partitions": [entry]}]
            body |= {"GroupId": self.name, "MemberId": member, "Topics": topics}
            return client.insist(partition, api, 2, body, accept)

        began, most = time.monotonic(), {"MaxRecords": len(answers), "BatchSize": len(answers)}
        # A paused broker still serves a fetch that this client has abandoned. Its closed connection ends the session.
        # If it opens the session after this fetch has, it supersedes this one. Real clients then open a new session.
        ended = (share.SHARE_SESSION_NOT_FOUND, *([share.INVALID_SHARE_SESSION_EPOCH] if client.repeats else []))
        fetched = ask("ShareFetch", ended, [], MaxWaitMs=20, MinBytes=1, ShareAcquireMode=share.RECORD_LIMIT, **most)
        if error_in(fetched):
            return []
        got = {
            offset: Delivery(value, count, answer, began, time.monotonic())
            for (offset, count, value), answer in zip(_acquired(fetched), answers)
        }
        self.history.deliveries += got.values()
        acknowledgements = [share.ack(offset, offset, TYPES[one.answer]) for offset, one in got.items() if one.answer]
        if not error_in(ask("ShareAcknowledge", GONE, acknowledgements, ShareSessionEpoch=share.CLOSE)):
            for one in got.values():
                one.confirmed = time.monotonic()
        return list(got.values())

    def consume(self, client: Client, dice: random.Random, member: str):
        """Makes one operation of the workload per step. A consumer with a closed client does nothing more."""
        while True:
            try:
                got = self.work(client, member, dice.choice(self.partitions), dice.choices(MIXED, k=8))
            except AssertionError:
                if not client.closed:
                    raise
                got = []
            yield {"share deliveries": len(got), "share confirmations": sum(bool(one.confirmed) for one in got)}

    def drain(self, client: Client) -> bool:
        """Accepts the available records, and reads the dead letters. True if all produced records are finished."""
        for partition in self.partitions:
            while self.work(client, "last", partition, [ACCEPT] * 100):
                pass
        if reading := client.read(self.dead_letters):
            self.history.dead_letters = {text(record.value or b"") for record in reading.records}
        return not self.history.unfinished()


def text(value: bytes) -> str:
    """Returns a record's value as the history has it."""
    return value.decode().strip()


def _acquired(response: dict) -> list[tuple[int, int, str]]:
    """Returns the offset, delivery count and value of each acquired record, in the order of the offsets."""
    return sorted(
        (record.offset, acquired["DeliveryCount"], text(record.value))
        for topic in response["Responses"]
        for partition in topic["Partitions"]
        for batch in batches(partition["Records"] or b"")
        for record in records(batch)
        for acquired in partition["AcquiredRecords"]
        if acquired["FirstOffset"] <= record.offset <= acquired["LastOffset"]
    )
