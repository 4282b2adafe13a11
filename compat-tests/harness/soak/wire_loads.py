"""Loads over plain connections, because real clients would need a process for each few producers."""

import random
import resource
import socket
import struct
from collections import Counter
from functools import partial

from harness.clients import rdkafka
from harness.nodes.broker import Broker
from harness.soak.pace import SLOWED, Soak
from harness.wire import raw
from harness.wire.connection import Connection, Request

#: The errors of Produce that clients retry: REQUEST_TIMED_OUT, NOT_ENOUGH_REPLICAS and THROTTLING_QUOTA_EXCEEDED.
RETRIABLE = {7, 19, 89}
#: Made-up producer ids begin here, far above those that the broker issues.
_FIRST_ID = 1 << 40


def _block_in_kernel(sender: socket.socket) -> None:
    """Moves a socket's timeout from Python into the kernel, so that one system call sends a whole request.

    With Python's timeout, each of a thousand threads needs the GIL again whenever its send buffer has space. A thread
    that waits for the lock in the middle of a request is a slow sender, which the broker may close."""
    timeval = struct.pack("ll", int(sender.gettimeout()), 0)
    sender.settimeout(None)
    for option in (socket.SO_SNDTIMEO, socket.SO_RCVTIMEO):
        sender.setsockopt(socket.SOL_SOCKET, option, timeval)


class Batches:
    """A topic that gets batches over plain connections."""

    def __init__(self, broker: Broker, topic: str, partitions: int):
        self._broker = broker
        self.topic = rdkafka.create_topic(broker.bootstrap, topic, partitions)
        #: For each partition, the checksum of the acknowledged batch at each offset.
        self._acknowledged: list[dict[int, bytes]] = [{} for _ in range(partitions)]

    def request(self, batches: dict[int, bytes]) -> Request:
        """Returns a request with acks=all, for a batch per partition."""
        data = [{"Index": index, "Records": batch} for index, batch in batches.items()]
        topics = [{"Name": self.topic, "PartitionData": data}]
        return Request("Produce", 3, {"Acks": -1, "TimeoutMs": int(SLOWED * 1000), "TopicData": topics})

    def note(self, batches: dict[int, bytes], response: dict) -> Counter[int]:
        """Remembers the acknowledged batches, and counts the error codes."""
        answers = response["Responses"][0]["PartitionResponses"]
        for answer in answers:
            if answer["ErrorCode"] == 0:
                self._acknowledged[answer["Index"]][answer["BaseOffset"]] = batches[answer["Index"]][17:21]
        errors = Counter(answer["ErrorCode"] for answer in answers)
        assert errors.keys() <= RETRIABLE | {0}, f"no client retries these errors of {self.topic}: {errors}"
        return errors

    def verify(self) -> None:
        """Reads each batch that was acknowledged since the last call."""
        with Connection(self._broker, SLOWED) as connection:
            for index, missing in enumerate(self._acknowledged):
                offset = min(missing, default=0)
                while missing:
                    found = raw.batches(raw.fetch_v4(connection, self.topic, index, offset)[1])
                    assert found, f"{len(missing)} acknowledged batches of {self.topic}-{index} are missing"
                    for batch in found:
                        checksum = batch.data[17:21]
                        assert batch.crc_holds and missing.pop(batch.base_offset, checksum) == checksum
                    offset = found[-1].base_offset + found[-1].count


class Crowd:
    """A thousand idempotent producers with a connection each. Each sends a record every 10 s. Three times in 20
    minutes, all send 1 MB at the same moment."""

    _COUNT = 1000
    _PARTITIONS = 10

    def __init__(self, soak: Soak):
        resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
        self._soak = soak
        self._small = Batches(soak.broker, "crowd", self._PARTITIONS)
        self._large = Batches(soak.broker, "bursts", self._PARTITIONS)
        self._connections = [Connection(soak.broker, SLOWED, client_id=f"service-{n}") for n in range(self._COUNT)]
        for connection in self._connections:
            # The bursts wait in this process, and not in the kernel's memory for all sockets.
            connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 64 << 10)
            _block_in_kernel(connection.socket)
        self._sequences = [0] * self._COUNT

    def run(self) -> None:
        for step in self._soak.steps(max(2, round(self._soak.seconds / 10))):
            # A hundred requests are in flight, so that they share their syncs.
            for first in range(0, self._COUNT, 100):
                self._send_records(range(first, first + 100), step)
            if step % 40 == 1:
                self._burst()

    def _send_records(self, producers: range, step: int) -> None:
        sent = {}
        for number in producers:
            identity = {"producer_id": _FIRST_ID - 1 - number, "epoch": 0, "sequence": self._sequences[number]}
            sent[number] = {number % self._PARTITIONS: raw.build_batch([b"%d %d" % (number, step)], **identity)}
            self._connections[number].send(self._small.request(sent[number]))
        for number, batches in sent.items():
            while not self._small.note(batches, self._connections[number].response())[0]:
                self._retry_later(f"service-{number}")
                self._connections[number].send(self._small.request(batches))
            self._sequences[number] += 1

    def _retry_later(self, client: str) -> None:
        self._soak.sleep(0.1)
        assert not self._soak.is_overdue, f"{client} is still refused long after the end"

    def _burst(self) -> None:
        """Sends the bursts, reads them and deletes them, so that the disk stays small."""
        batch = raw.build_batch([random.randbytes(1_000_000)])
        made = [self._large.request({index: batch}) for index in range(self._PARTITIONS)]
        frames = [request.frame(client_id="burst") for request in made]

        def send(number: int) -> None:
            index, connection = number % self._PARTITIONS, self._connections[number]
            while True:
                connection.write(frames[index])
                response = connection.receive()
                assert response, f"the broker has disconnected service-{number} in a burst"
                if self._large.note({index: batch}, made[index].response(response, 1))[0]:
                    return
                self._retry_later(f"service-{number}")

        self._soak.together(*(partial(send, number) for number in range(self._COUNT)))
        self._large.verify()
        everything = [{"PartitionIndex": index, "Offset": -1} for index in range(self._PARTITIONS)]
        topics = [{"Name": self._large.topic, "Partitions": everything}]
        self._connections[0].ask("DeleteRecords", 1, {"Topics": topics, "TimeoutMs": 30_000})

    def verify(self) -> None:
        for connection in self._connections:
            connection.close()
        self._small.verify()


class Flood:
    """One client with a new producer id for each of a million records. It does not retry refused records."""

    _IDS = 1_000_000
    _PARTITIONS = 50
    _IN_FLIGHT = 20

    def __init__(self, soak: Soak):
        self._soak = soak
        self._batches = Batches(soak.broker, "flood", self._PARTITIONS)
        #: The number of records with each error code.
        self.errors: Counter[int] = Counter()

    def run(self) -> None:
        ids = iter(range(_FIRST_ID, _FIRST_ID + self._IDS))
        batch = lambda: raw.build_batch([b"x"], producer_id=next(ids), epoch=0, sequence=0)
        with Connection(self._soak.broker, SLOWED, client_id="flood") as connection:
            for _ in self._soak.steps(self._IDS // self._PARTITIONS // self._IN_FLIGHT):
                sent = [{index: batch() for index in range(self._PARTITIONS)} for _ in range(self._IN_FLIGHT)]
                connection.send(*map(self._batches.request, sent))
                for batches in sent:
                    self.errors += self._batches.note(batches, connection.response())

    def verify(self) -> None:
        assert self.errors[0] > 0 and self.errors.total() == self._IDS
        self._batches.verify()
