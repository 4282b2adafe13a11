"""The name server of a private network. Its injected failures affect only the nodes, never the clients."""

import ipaddress
import socket
import struct
import threading
from contextlib import suppress

_HEADER = 12
#: The IP version of the record types A and AAAA.
_VERSIONS = {1: 4, 28: 6}
_SERVFAIL = 2
_NXDOMAIN = 3
#: The flags of an authoritative response from a recursive server.
_RESPONSE = 0x8580
#: A pointer to the name in the question.
_SAME_NAME = 0xC000 | _HEADER


class Dns:
    """Answers on `address`, in the namespace of the calling thread."""

    def __init__(self, address: str, clients: str):
        self._clients = clients
        #: The true addresses by name.
        self.names: dict[str, list[str]] = {}
        #: The number of queries from nodes.
        self.queries = 0
        self.heal()
        self._socket = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.bind((address, 53))
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    def heal(self) -> None:
        """Ends all injected failures."""
        #: The addresses that nodes get instead of the true ones, by name.
        self.wrong: dict[str, list[str]] = {}
        #: The time in seconds before each answer.
        self.delay = 0.0
        #: True if each answer is SERVFAIL.
        self.failing = False
        #: True if no query is answered.
        self.silent = False

    def _serve(self) -> None:
        while True:
            query, sender = self._socket.recvfrom(1500)
            if not query:
                return
            if sender[0] == self._clients:
                self._send(_answer(query, self.names), sender)
                continue
            self.queries += 1
            if not self.silent:
                answer = _answer(query, None if self.failing else self.names | self.wrong)
                timer = threading.Timer(self.delay, self._send, (answer, sender))
                timer.daemon = True
                timer.start()

    def _send(self, answer: bytes, receiver: tuple) -> None:
        # The receiver may have lost its address meanwhile.
        with suppress(OSError):
            self._socket.sendto(answer, receiver)

    def close(self) -> None:
        # The call fails for a socket without a peer, but still wakes the reader.
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RD)
        self._thread.join()
        self._socket.close()


def _answer(query: bytes, names: dict[str, list[str]] | None) -> bytes:
    """Returns the response to a query (RFC 1035). Without `names`, the response is SERVFAIL."""
    labels = []
    at = _HEADER
    while length := query[at]:
        labels.append(query[at + 1 : at + 1 + length].decode().lower())
        at += 1 + length
    (kind,) = struct.unpack_from(">H", query, at + 1)
    known = [ipaddress.ip_address(one) for one in (names or {}).get(".".join(labels), [])]
    found = [one.packed for one in known if one.version == _VERSIONS.get(kind)]
    code = _SERVFAIL if names is None else 0 if known else _NXDOMAIN
    records = b"".join(struct.pack(">HHHIH", _SAME_NAME, kind, 1, 30, len(one)) + one for one in found)
    return query[:2] + struct.pack(">5H", _RESPONSE | code, 1, len(found), 0, 0) + query[_HEADER : at + 5] + records
