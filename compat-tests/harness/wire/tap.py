"""A proxy that records which client got which error or disconnect from a broker. It can also act like a stalled
network.

It changes no byte, keeps several requests in flight, and passes on a reset as a reset. It has its own listener on the
broker, so the other nodes and the test itself still connect directly.
"""

import socket
import struct
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from harness.nodes.cluster import Node
from harness.ports import free_port
from harness.wire.connection import Request
from harness.wire.encoding import Reader  # noqa: TID251
from harness.wire.schema import api_names, messages

#: The outcomes of a request whose connection the broker has ended. All other outcomes are error codes.
CLOSED, RESET = "closed", "reset"
#: The address from which a broker on loopback sees the clients come.
SOURCE = "127.0.0.9"
_CLIENTS = {"rdkafka": "librdkafka", "kgo": "franz-go"} | dict.fromkeys(("producer", "consumer", "adminclient"), "java")


class Call(NamedTuple):
    """A request of a client with its default client id. `port` is the client's port as the broker sees it."""

    client: str
    request: Request
    frame: bytes
    port: int


class Tap:
    """The proxy between the clients and one broker. Create it before the broker starts."""

    def __init__(self, node: Node):
        self._listener = socket.create_server(("127.0.0.1", free_port()))
        self.bootstrap = f"127.0.0.1:{self._listener.getsockname()[1]}"
        #: The address to which new connections lead.
        self.target = (node.host, free_port())
        self._source = ("" if node.cluster.network else SOURCE, 0)
        self._connections: list[socket.socket] = []
        #: The client, the API and an outcome for each error code in a response, and for each request without one.
        self.outcomes: set[tuple[str, str, int | str]] = set()
        self.heal()
        added = {
            "listeners": f"TAP://{'' if node.cluster.network else node.host}:{self.target[1]}",
            "advertised.listeners": f"TAP://{self.bootstrap}",
            "listener.security.protocol.map": "TAP:PLAINTEXT",
        }
        node.overrides |= {key: f"{node.properties[key]},{value}" for key, value in added.items()}
        node.configure()
        threading.Thread(target=self._accept, daemon=True).start()

    def heal(self) -> None:
        """Lets further requests and responses pass. Both hooks may also wait, or raise a ConnectionError to hang up."""
        #: Returns a number of bytes to stall the connection after that part of the request, or None to pass it on.
        self.on_request: Callable[[Call], int | None] = lambda call: None
        #: Runs when a response begins to arrive, and before the tap reads it.
        self.on_response: Callable[[Call], object] = lambda call: None

    def clients_with(self, outcome: int | str, *apis: str) -> set[str]:
        """Returns the clients that have had this outcome for one of these APIs."""
        return {client for client, api, seen in self.outcomes.copy() if seen == outcome and api in apis}

    def disconnect(self) -> None:
        """Ends the present connections."""
        while self._connections:
            _shut(self._connections.pop(), socket.SHUT_RDWR)

    def close(self) -> None:
        """Ends the present connections, and refuses new ones."""
        _shut(self._listener, socket.SHUT_RDWR)
        self._listener.close()
        self.disconnect()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                self._connections.append(client)
                threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with suppress(OSError, EOFError), client, socket.socket() as broker:
            # The broker can only notice an unread response that does not fit into the sockets.
            broker.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
            for end in (client, broker):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            broker.bind(self._source)
            # The first request names the client, which a broker that refuses the connection would not wait for.
            waiting = deque([_call(_receive(client), broker)])
            has_left = threading.Event()
            uploads = threading.Thread(target=self._upload, args=(client, broker, waiting, has_left), daemon=True)
            try:
                broker.connect(self.target)
                uploads.start()
                self._download(client, broker, waiting)
            except (ConnectionResetError, EOFError) as end:
                is_reset = isinstance(end, ConnectionResetError)
                if waiting and not has_left.is_set():
                    self.outcomes.add((waiting[0].client, waiting[0].request.api, RESET if is_reset else CLOSED))
                client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", is_reset, 0))
            finally:
                # This wakes the other thread without sending anything to the client.
                _shut(client, socket.SHUT_RD)

    def _upload(self, client: socket.socket, broker: socket.socket, waiting: deque, has_left: threading.Event) -> None:
        with suppress(OSError, EOFError):
            call = waiting[0]
            while (passed := self.on_request(call)) is None:
                # If the broker has ended the connection, the other thread reports that.
                with suppress(ConnectionError):
                    broker.sendall(call.frame)
                waiting.append(call := _call(_receive(client), broker))
            broker.sendall(call.frame[:passed])
            while client.recv(65536):
                pass
        has_left.set()
        _shut(broker, socket.SHUT_RDWR)

    def _download(self, client: socket.socket, broker: socket.socket, waiting: deque) -> None:
        while broker.recv(1, socket.MSG_PEEK):
            call = waiting[0]
            self.on_response(call)
            frame = _receive(broker)
            response = call.request.response(frame[4:], int.from_bytes(call.frame[8:12], signed=True))
            self.outcomes.update([(call.client, call.request.api, code) for code in _errors(response)])
            waiting.popleft()
            client.sendall(frame)
        raise EOFError


def _shut(end: socket.socket, how: int) -> None:
    with suppress(OSError):
        end.shutdown(how)


def _receive(peer: socket.socket) -> bytes:
    """Returns a frame with its length."""
    data = b""
    while missing := 4 + (int.from_bytes(data[:4]) if len(data) >= 4 else 0) - len(data):
        if not (piece := peer.recv(missing)):
            raise EOFError
        data += piece
    return data


def _call(frame: bytes, broker: socket.socket) -> Call:
    reader = Reader(frame[4:])
    api, version, _, client_id = api_names()[reader.i16()], reader.i16(), reader.i32(), reader.string()
    schema = messages(api)[0]
    if version in schema.flexible:
        reader.tags()
    request = Request(api, version, schema.decode(version, reader))
    return Call(_CLIENTS[client_id.split("-")[0]], request, frame, broker.getsockname()[1])


def _errors(value) -> list[int]:
    """Returns all error codes in a response, including 0."""
    if isinstance(value, dict):
        return [*([value["ErrorCode"]] if "ErrorCode" in value else []), *_errors(list(value.values()))]
    return [code for one in value for code in _errors(one)] if isinstance(value, list) else []
