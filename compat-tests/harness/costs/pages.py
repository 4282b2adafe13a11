"""Opens each page of the console, for the largest objects and for the most expensive records."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from harness import settings
from harness.clients import browser
from harness.costs import records, state
from harness.costs.measure import ENVIRONMENT, Cost, Meter
from harness.costs.shapes import Shape
from harness.costs.values import CONSUMERS, SHARES, Known
from harness.wire.connection import Connection


class Page(NamedTuple):
    """Takes the place of a request."""

    url: str

    @property
    def api(self) -> str:
        return self.url.partition("?")[0]


class PageResponse:
    """Reads a page until its connection ends."""

    def __init__(self, connection: Connection):
        self._socket, self.size, self.is_complete = connection.socket, 0, False

    def read_piece(self) -> None:
        piece = self._socket.recv(1 << 18)
        assert self.size or b"Location: /login?" not in piece, "the session has ended"
        if not piece and not self.size:
            raise TimeoutError
        self.size, self.is_complete = self.size + len(piece), not piece


class _PageMeter(Meter):
    response = PageResponse

    def prepare(self, client: state.Client, shape: Shape) -> bytes:
        address = self.broker.properties[browser.ADDRESS]
        cookie = browser.session(self.broker, client.user, state.PASSWORD)
        if client in self._connections:
            self._connections[client].close()
        self._connections[client] = Connection(self.broker, port=int(address.rpartition(":")[2]))
        head = f"GET {shape.request.url} HTTP/1.1\r\nHost: {address}\r\nCookie: {cookie}\r\n"
        return f"{head}Connection: close\r\n\r\n".encode()


def paths() -> list[str]:
    """Reads the console's own table, so that a new page gets a row."""
    table = (settings.CHECKOUT / "crates/console/src/server.rs").read_text()
    return re.findall(r'^    "(/[^"]*)" => ', table, re.MULTILINE)


def run(directory: Path, chosen: list[str] | None = None, memory: int = 2_000_000_000) -> Iterator[list[Cost]]:
    """Yields the costs of each page."""
    if unknown := set(chosen or []) - set(paths()):
        raise SystemExit(f"The console has no page {', '.join(sorted(unknown))}")
    broker = state.StatefulBroker(directory)
    broker.properties |= browser.address() | {"ottla.console.authentication.listener": state.BROKER}
    broker.write_config()
    broker.prefix = ("prlimit", f"--data={memory}", "--core=0", "env", *ENVIRONMENT)
    with broker:
        known = state.fill(broker)
        with Connection(broker) as connection:
            for kind in records.KINDS:
                records.write(connection, kind, known.topics[1])
        meter = _PageMeter(broker, known)
        for path in chosen or paths():
            usual, *others = _shapes(path, known)
            costs = [meter.measure(state.Client(state.ALLOWED), shape) for shape in (usual, *others)]
            yield [*costs, meter.measure(state.Client(state.DENIED), usual)]
        meter.close()


def _shapes(path: str, known: Known) -> Iterator[Shape]:
    usual = f"{path}?topic={known.topics[0]}&broker=1&id={known.transactions[0]}&user=u000&offset=0"
    yield Shape("the largest objects", Page(f"{usual}&group={known.groups[0]}"))
    yield Shape("one partition", Page(f"{usual}&group={known.groups[0]}&partition=0"))
    yield Shape("long names", Page(f"{path}?" + "&".join(f"{name}={'%22' * 6000}" for name in ("topic", "group", "q"))))
    for group in (CONSUMERS, SHARES) if path.startswith("/groups/") else ():
        yield Shape(f"group {group}", Page(f"{usual}&group={group}"))
    for url in (page.format(topic=kind) for page in records.PAGES for kind in records.KINDS):
        if Page(url).api == path:
            yield Shape(f"`{url.partition('?')[2]}`", Page(url))
