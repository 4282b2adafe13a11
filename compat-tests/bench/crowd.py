"""Many members of a consumer group (KIP-848) in one process. They only send heartbeats, each on its own connection."""

import asyncio
import time
import uuid
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from harness import settings
from harness.wire.connection import Place, Request

#: The errors of a coordinator that is not ready, after which a member retries its heartbeat.
_NOT_READY = (14, 15, 16)


class Member:
    """A member that confirms a new assignment at once, and otherwise waits for the interval of the response."""

    def __init__(self, group: str, topics: list[str], streams: tuple[asyncio.StreamReader, asyncio.StreamWriter]):
        self.names, self.topics = {"GroupId": group, "MemberId": str(uuid.uuid4())}, topics
        self.reader, self.writer = streams
        self.epoch, self.leaves = 0, False
        self.owned: list[dict] = []
        #: The number of partitions that the broker knows this member to own. None while it does not know.
        self.confirmed: int | None = None

    async def _ask(self, fields: dict) -> dict:
        request = Request("ConsumerGroupHeartbeat", 1, self.names | {"MemberEpoch": self.epoch} | fields)
        self.writer.write(request.frame())
        size = int.from_bytes(await self.reader.readexactly(4))
        return request.response(await self.reader.readexactly(size), 1)

    async def heartbeat(self) -> float:
        """Sends one heartbeat, and returns the seconds until the next one."""
        fields = {"RebalanceTimeoutMs": 300_000, "SubscribedTopicNames": self.topics} if self.epoch == 0 else {}
        response = await self._ask(fields | ({"TopicPartitions": self.owned} if self.confirmed is None else {}))
        if response["ErrorCode"] in _NOT_READY:
            self.confirmed = None
            return 0.1
        assert response["ErrorCode"] == 0, f"a heartbeat failed: {response}"
        self.epoch = response["MemberEpoch"]
        if response["Assignment"] and _places(response["Assignment"]["TopicPartitions"]) != _places(self.owned):
            self.owned, self.confirmed = response["Assignment"]["TopicPartitions"], None
            return 0
        self.confirmed = sum(len(topic["Partitions"]) for topic in self.owned)
        return response["HeartbeatIntervalMs"] / 1000

    async def run(self) -> None:
        """Sends heartbeats until `leaves` is set, and then leaves."""
        while not self.leaves:
            await asyncio.sleep(await self.heartbeat())
        await self.leave()

    async def leave(self) -> None:
        await self._ask({"MemberEpoch": -1})


def _places(topics: list[dict]) -> set[tuple[str, int]]:
    return {(topic["TopicId"], partition) for topic in topics for partition in topic["Partitions"]}


class Crowd:
    """The members of one group. `topics` has the number of partitions of each topic."""

    def __init__(self, place: Place, group: str, topics: dict[str, int]):
        self.place, self.group, self.topics = place, group, topics
        self.members: list[Member] = []
        self.tasks: list[asyncio.Task] = []

    async def connect(self, count: int) -> list[Member]:
        """Returns members that have not joined yet."""
        connect = lambda: asyncio.open_connection(self.place.host, self.place.port)
        return [Member(self.group, list(self.topics), await connect()) for _ in range(count)]

    async def join(self, members: list[Member]) -> None:
        """Lets the members join together, and waits until the group is stable."""
        self.members += members
        self.tasks += [asyncio.create_task(member.run()) for member in members]
        deadline = time.monotonic() + settings.PATIENCE
        while not self._is_stable():
            assert time.monotonic() < deadline, f"{self.group} did not become stable"
            await self.stay(0.05)
        owned = set().union(*(_places(member.owned) for member in self.members))
        assert len(owned) == sum(self.topics.values()), "a partition has two owners"

    async def leave(self) -> None:
        """Lets each member leave instead of its next heartbeat."""
        for member in self.members:
            member.leaves = True
        await asyncio.gather(*self.tasks)

    async def stay(self, seconds: float) -> None:
        """Waits while the members send heartbeats. Fails if a member has failed."""
        await asyncio.sleep(seconds)
        for task in self.tasks:
            assert not task.done(), f"a member failed: {task.exception()!r}"

    def _is_stable(self) -> bool:
        """True if all members have the same epoch, and have confirmed an even assignment of all partitions."""
        sizes = [member.confirmed for member in self.members]
        if None in sizes or len({member.epoch for member in self.members}) > 1:
            return False
        return sum(sizes) == sum(self.topics.values()) and max(sizes) - min(sizes) <= 1


@asynccontextmanager
async def crowd(place: Place, group: str, topics: dict[str, int]) -> AsyncIterator[Crowd]:
    """Yields a group without members. At the end, its members stop without leaving."""
    made = Crowd(place, group, topics)
    try:
        yield made
    finally:
        for task, member in zip(made.tasks, made.members):
            task.cancel()
            member.writer.close()
