"""Azurite: Microsoft's emulator of Azure Blob Storage. It checks the signature of each request."""

import base64
import hmac
from email.utils import formatdate
from pathlib import Path
from urllib.parse import urlencode
from xml.etree import ElementTree

from harness.ports import free_port
from harness.stores.server import Server, exchange, installed

VERSION = "3.38.0"
ACCOUNT, CONTAINER = "ottlatests", "records"
KEY = base64.b64encode(b"the key of the tests' account").decode()


class Azure(Server):
    """An emulator with one account and one container."""

    def __init__(self, directory: Path):
        install = ["npm", "install", "--silent", "--no-audit", "--no-fund", "--ignore-scripts", f"azurite@{VERSION}"]
        place, port = installed(f"azurite-{VERSION}", lambda place: [*install, "--prefix", place]), free_port()
        program = ["env", f"AZURITE_ACCOUNTS={ACCOUNT}:{KEY}", place / "node_modules/.bin/azurite-blob"]
        flags = ["--blobHost", "127.0.0.1", "--blobPort", str(port), "--location", "data"]
        super().__init__(directory, port, [*program, *flags, "--disableTelemetry", "--skipApiVersionCheck"])

    @property
    def properties(self) -> dict[str, str]:
        """Returns the properties of a broker that tiers to the container."""
        endpoint = f"http://127.0.0.1:{self.port}/{ACCOUNT}"
        return {
            "ottla.remote.storage.url": f"az://{CONTAINER}/cluster",
            "ottla.remote.storage.options": f"endpoint={endpoint},account_name={ACCOUNT},access_key={KEY}",
        }

    def create_bucket(self) -> bool:
        self._ask("PUT", {"restype": "container"})
        return True

    def names(self, prefix: str) -> set[str]:
        """Returns the names of the first 5,000 objects that begin with the prefix."""
        page = ElementTree.fromstring(self._ask("GET", {"comp": "list", "prefix": prefix, "restype": "container"}))
        return {name.text for name in page.findall("Blobs/Blob/Name")}

    def _ask(self, method: str, query: dict[str, str]) -> bytes:
        """Sends a request for the container, signed with the shared key. The query must be sorted."""
        path, headers = f"/{ACCOUNT}/{CONTAINER}", {"x-ms-date": formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
        lines = lambda pairs: [f"{key}:{value}" for key, value in pairs.items()]
        # Eleven standard headers are absent.
        text = "\n".join([method, *[""] * 11, *lines(headers), f"/{ACCOUNT}{path}", *lines(query)])
        signature = base64.b64encode(hmac.digest(base64.b64decode(KEY), text.encode(), "sha256")).decode()
        headers["authorization"] = f"SharedKey {ACCOUNT}:{signature}"
        status, _, answer = exchange(self.port, method, f"{path}?{urlencode(query)}", headers, b"")
        assert status < 300, answer
        return answer
