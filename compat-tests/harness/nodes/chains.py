"""Prepared certificate chains, and peers that present them. Python's ssl sends any chain, so the broker alone decides.

crates/security/tls/tests/certificates/cases/create generates the chains and lists their expected results.
"""

import socket
import ssl
from dataclasses import dataclass
from pathlib import Path

from harness import settings
from harness.nodes.broker import Broker
from harness.ports import free_port

FILES = settings.CHECKOUT / "crates/security/tls/tests/certificates/cases"
#: The properties of a node that presents an ordinary certificate, and trusts the CAs of all cases.
STORES = {
    "ssl.keystore.type": "PEM",
    "ssl.keystore.location": str(FILES / "good.pem"),
    "ssl.truststore.type": "PEM",
    "ssl.truststore.location": str(FILES / "trusted.pem"),
}
#: ApiVersions of version 0, with the correlation id 7.
REQUEST = b"\0\0\0\x0a\0\x12\0\0\0\0\0\x07\xff\xff"


@dataclass
class Case:
    """A chain in the format PEM. `results` has `accepted` or Ottla's cause of the refusal, for `client` and `node`."""

    results: dict[str, str]
    #: The roles in which Kafka decides otherwise. docs/tls.md lists these differences.
    differences: list[str]
    chain: str

    def is_accepted(self, role: str) -> bool:
        """True if the broker under test must accept the chain in this role."""
        return (self.results[role] == "accepted") != (settings.TARGET == "kafka" and role in self.differences)

    def context(self, directory: Path, protocol=ssl.PROTOCOL_TLS_CLIENT) -> ssl.SSLContext:
        """Returns settings that present the chain, and verify nothing."""
        context = ssl.SSLContext(protocol)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.set_ciphers("DEFAULT:@SECLEVEL=0")
        (directory / "shown.pem").write_text(self.chain)
        context.load_cert_chain(directory / "shown.pem", FILES / "key.pem")
        return context


def cases() -> dict[str, Case]:
    """Returns all cases by their names."""
    found = {}
    for text in ("\n" + (FILES / "chains.pem").read_text()).split("\ncase ")[1:]:
        head, chain = text.split("\n", 1)
        name, client, node, differences = head.split(" | ")
        found[name] = Case({"client": client, "node": node}, differences.split(), f"{chain}\n")
    return found


def add_listener(broker: Broker) -> int:
    """Gives a broker the listener SSL, which demands certificates of clients. Returns its port."""
    port = free_port()
    for key in ("listeners", "advertised.listeners"):
        broker.properties[key] += f",SSL://{broker.host}:{port}"
    broker.properties["listener.security.protocol.map"] += ",SSL:SSL"
    broker.properties |= STORES | {"ssl.client.auth": "required"}
    broker.write_config()
    return port


def connect(port: int, context: ssl.SSLContext, session: ssl.SSLSession | None = None) -> ssl.SSLSocket:
    plain = socket.create_connection(("127.0.0.1", port), timeout=settings.PATIENCE)
    plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return context.wrap_socket(plain, session=session)


def is_served(client: ssl.SSLSocket) -> bool:
    """True if a request gets its response."""
    client.sendall(REQUEST)
    with client.makefile("rb") as reader:
        return reader.read(int.from_bytes(reader.read(4), "big"))[:4] == REQUEST[8:12]


def accepts(port: int, context: ssl.SSLContext, session: ssl.SSLSession | None = None) -> bool:
    """True if the broker serves a new client with these settings."""
    try:
        with connect(port, context, session) as client:
            return is_served(client)
    except ssl.SSLError, ConnectionResetError, BrokenPipeError:
        return False


class FalseController:
    """Starts a broker whose only controller is this object, at `localhost`."""

    def __init__(self, broker: Broker):
        self.broker, self.listener = broker, socket.create_server(("127.0.0.1", broker.controller_port))
        self.listener.settimeout(settings.PATIENCE)
        broker.properties |= STORES | {
            "process.roles": "broker",
            "node.id": "2",
            "listeners": f"PLAINTEXT://{broker.bootstrap}",
            "listener.security.protocol.map": "CONTROLLER:SSL,PLAINTEXT:PLAINTEXT",
            "controller.quorum.voters": f"1@localhost:{broker.controller_port}",
            "initial.broker.registration.timeout.ms": "900000",
            "reconnect.backoff.ms": "5",
            "reconnect.backoff.max.ms": "10",
        }
        broker.write_config()
        broker.begin()

    def __enter__(self) -> FalseController:
        return self

    def __exit__(self, *_) -> None:
        self.listener.close()

    def is_trusted(self, case: Case) -> bool:
        """Presents a chain to the broker. True if it sends a request, and False if it sends an alert."""
        context = case.context(self.broker.directory, ssl.PROTOCOL_TLS_SERVER)
        # The broker may have abandoned a connection that has waited. Such a connection ends without an alert.
        for _ in range(20):
            plain = self.listener.accept()[0]
            plain.settimeout(settings.PATIENCE)
            try:
                with context.wrap_socket(plain, server_side=True) as node:
                    if node.recv(1):
                        return True
            except (ssl.SSLError, ConnectionError) as error:
                if "ALERT" in str(error) and "USER_CANCELLED" not in str(error):
                    return False
        raise AssertionError(f"the broker sends neither a request nor an alert:\n{self.broker.tail()}")
