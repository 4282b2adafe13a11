"""An HTTP client for a console that requires no login, for tests without a browser."""

import html
import http.client
import re
from contextlib import closing
from typing import NamedTuple
from urllib.parse import urlencode

from harness import settings
from harness.clients.browser import ADDRESS, token


class Page(NamedTuple):
    status: int
    location: str | None
    source: str

    @property
    def text(self) -> str:
        """Returns the page without its tags."""
        return html.unescape(re.sub("<[^>]*>", "", self.source))

    @property
    def offsets(self) -> list[int]:
        """Returns the offsets in a list of records, in ascending order."""
        return sorted(map(int, re.findall(r'<td class="n"><a [^>]*>(\d+)</a>', self.source)))


class Visitor:
    """Sends its requests from the address `source`, which ACLs can name."""

    def __init__(self, node, source: str = "127.0.0.1"):
        self.address, self.source = node.properties[ADDRESS], source

    def _send(self, target: str, body: str | None) -> Page:
        link = http.client.HTTPConnection(self.address, timeout=settings.PATIENCE, source_address=(self.source, 0))
        with closing(link):
            link.request("GET" if body is None else "POST", target, body, {"Origin": f"http://{self.address}"})
            response = link.getresponse()
            return Page(response.status, response.headers["Location"], response.read().decode())

    def get(self, path: str, **query) -> Page:
        return self._send(f"{path}?{urlencode(query)}", None)

    def post(self, target: str, **form) -> Page:
        """Sends a form with this visitor's token."""
        return self._send(target, urlencode({"token": token(self.get("/topics/create").source)} | form))

    def record(self, topic: str, offset: int = 0) -> Page:
        return self.get("/topics/record", topic=topic, partition=0, offset=offset)

    def offsets(self, topic: str, **query) -> list[int]:
        """Returns the offsets on the first page of a list or a search."""
        page = self.get("/topics/records", topic=topic, **query)
        assert page.status == 200, page.text
        return page.offsets
