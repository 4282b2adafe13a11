"""A proxy between a client and a broker. It can delay Produce requests, refuse them, or replace their responses.

Tests use it to reproduce, request by request, the effects of a leader change at a certain moment.
"""

import socket
import struct
import threading

from harness import settings
from harness.ports import free_port
from harness.wire.connection import Request
from harness.wire.encoding import Reader, Writer, frame  # noqa: TID251
from harness.wire.schema import messages

PRODUCE, END_TXN, OTTLA_REPORT = 0, 26, 30_002
NOT_LEADER_OR_FOLLOWER, OUT_OF_ORDER_SEQUENCE_NUMBER = 6, 45

#: How the relay handles a Produce request. PASS: the broker gets the request, and the client gets the response. HIDE:
#: the broker gets the request, but the client gets NOT_LEADER_OR_FOLLOWER. A leader that resigns before all replicas
#: have the batch responds like this. REFUSE: the broker does not get the request, and the client gets the same error.
#: SWALLOW: the broker gets the request, and the client gets no more responses on that connection.
PASS, HIDE, REFUSE, SWALLOW = "pass", "hide", "refuse", "swallow"
_NOT_LEADER = {"ErrorCode": NOT_LEADER_OR_FOLLOWER, "BaseOffset": -1}


class Relay:
    """Listens on its own port. The broker must advertise this port, or clients would connect directly."""

    def __init__(self):
        self.port = free_port()
        self._broker: tuple[str, int] | None = None
        self._listener = socket.create_server(("127.0.0.1", self.port))
        self._changed = threading.Condition()
        self._plans: list[list[str]] = []
        self._held = 0
        #: The broker's response to each Produce request that it got, as (treatment, error code).
        self.answers: list[tuple[str, int]] = []
        # The API to delay, the delayed request, and whether its transaction has ended.
        self._delayed: int | None = None
        self._late: bytes | None = None
        self._ended = False
        #: The error code of the broker's response to the delayed request.
        self.late_error: int | None = None
        #: The API whose requests end their connections.
        self.lost: int | None = None
        #: Changes the bytes of each response, except for those to Produce.
        self.change = lambda response: response
        #: Sees the bytes of each request before the broker does, except for Produce.
        self.inspect = lambda request: None

    def to(self, broker) -> Relay:
        """Starts to forward connections to this broker."""
        self._broker = (broker.host, broker.port)
        threading.Thread(target=self._accept, daemon=True).start()
        return self

    def close(self) -> None:
        self._listener.close()

    # ---- functions for tests

    def hold(self, *plans: tuple[str, ...]) -> None:
        """Holds the next Produce requests until there are as many as in the first plan, and then treats them as
        planned. Later requests use the next plan. All of them come over one connection."""
        with self._changed:
            self._plans, self._held = [list(plan) for plan in plans], 0

    def until_held(self, count: int) -> None:
        """Waits until this many requests have been held."""
        with self._changed:
            assert self._changed.wait_for(lambda: self._held >= count, settings.PATIENCE), (
                f"{self._held} of {count} requests came"
            )

    def delay(self, key: int) -> None:
        """Holds the next Produce or EndTxn request back, so that the client sends it again.
        The broker gets the old request after the first accepted Produce of the next transaction."""
        self._delayed = key

    # ---- connections

    def _accept(self) -> None:
        while True:
            try:
                client, _ = self._listener.accept()
            except OSError:
                return
            threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        """Forwards requests one by one, except for those that are held."""
        with client, socket.create_connection(self._broker) as broker:
            try:
                while (request := _receive(client)) is not None and _key(request) != self.lost:
                    if _key(request) == self._delayed:
                        self._delayed, self._late = None, request
                        return _ignore(client)
                    if _key(request) != PRODUCE:
                        self.inspect(request)
                        client.sendall(frame(self.change(_ask(broker, request))))
                        self._ended = self._late is not None and (self._ended or _key(request) == END_TXN)
                        continue
                    for what, one in self._gather(client, broker, request):
                        answer = self._produce(broker, what, one)
                        if what == SWALLOW:
                            return _ignore(client)
                        self._deliver_late(broker)
                        client.sendall(frame(answer))
            except ConnectionError, OSError:
                return

    def _gather(self, client: socket.socket, broker: socket.socket, first: bytes) -> list[tuple[str, bytes]]:
        with self._changed:
            plan = self._plans.pop(0) if self._plans else []
        requests = []
        while plan:
            if _key(first) == PRODUCE:
                with self._changed:
                    self._held += 1
                    self._changed.notify_all()
            else:
                # Other requests are forwarded in between, because responses must keep their order.
                plan.insert(len(requests), PASS)
            requests.append(first)
            if len(requests) == len(plan):
                return list(zip(plan, requests))
            first = _receive(client)
            if first is None:
                raise ConnectionResetError
        return [(PASS, first)]

    def _deliver_late(self, broker: socket.socket) -> None:
        # A broker refuses the next transaction's Produce until the markers of the last one are written.
        if self._ended and self.answers[-1:] == [(PASS, 0)]:
            request, self._late, self._ended = self._late, None, False
            answer = _ask(broker, request)
            response = _decoded(request, answer)
            self.late_error = (_partition(response) if _key(request) == PRODUCE else response)["ErrorCode"]

    def _produce(self, broker: socket.socket, what: str, request: bytes) -> bytes:
        if _key(request) != PRODUCE:
            return _ask(broker, request)
        if what == REFUSE:
            return _refusal(request)
        answer = _ask(broker, request)
        response = _decoded(request, answer)
        with self._changed:
            self.answers.append((what, _partition(response)["ErrorCode"]))
        if what == HIDE:
            _partition(response).update(_NOT_LEADER)
            return _encoded(request, response)
        return answer


def _ignore(client: socket.socket) -> None:
    """Sends no further responses, until the client closes the connection."""
    while _receive(client) is not None:
        pass


def _receive(peer: socket.socket) -> bytes | None:
    size = _exactly(peer, 4)
    return None if size is None else _exactly(peer, struct.unpack(">i", size)[0])


def _exactly(peer: socket.socket, count: int) -> bytes | None:
    data = b""
    while len(data) < count:
        piece = peer.recv(count - len(data))
        if not piece:
            return None
        data += piece
    return data


def _ask(broker: socket.socket, request: bytes) -> bytes:
    broker.sendall(frame(request))
    answer = _receive(broker)
    if answer is None:
        raise ConnectionResetError
    return answer


def _key(request: bytes) -> int:
    return struct.unpack_from(">h", request)[0]


def _version_and_correlation(request: bytes) -> tuple[int, int]:
    return struct.unpack_from(">hi", request, 2)


def _decoded(request: bytes, answer: bytes) -> dict:
    """Decodes the response to Produce or EndTxn."""
    version, correlation = _version_and_correlation(request)
    return Request("Produce" if _key(request) == PRODUCE else "EndTxn", version).response(answer, correlation)


def _encoded(request: bytes, response: dict) -> bytes:
    """Encodes the response to a Produce request of version 9 or later."""
    version, correlation = _version_and_correlation(request)
    assert version >= 9, f"Produce version {version}"
    return Writer().i32(correlation).tags().data + messages("Produce")[1].encode(version, response)


def _partition(response: dict) -> dict:
    """Returns the only partition of a Produce response."""
    [topic] = response["Responses"]
    [partition] = topic["PartitionResponses"]
    return partition


def _refusal(request: bytes) -> bytes:
    """Returns the response NOT_LEADER_OR_FOLLOWER to a Produce request for one partition."""
    reader = Reader(request)
    _, version, _, _, _ = reader.i16(), reader.i16(), reader.i32(), reader.string(), reader.tags()
    [topic] = messages("Produce")[0].decode(version, reader)["TopicData"]
    [partition] = topic.pop("PartitionData")
    refused = topic | {"PartitionResponses": [{"Index": partition["Index"]} | _NOT_LEADER]}
    return _encoded(request, {"Responses": [refused]})
