"""SeaweedFS: an S3-compatible server that checks the signature of each request."""

import hashlib
import hmac
import json
import time
from pathlib import Path
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

from harness.ports import free_port
from harness.stores.server import Server, exchange, from_conda_forge

VERSION = "4.18"
BUCKET, REGION = "records", "us-east-1"
KEY_ID, SECRET = "ottla-tests", "Zq7-secret-of-the-bucket"


def program() -> Path:
    """Returns SeaweedFS's binary, which needs no libraries. The first call installs it."""
    return from_conda_forge("seaweedfs", VERSION) / "bin/weed"


class S3(Server):
    """A server with one bucket. Tests share it, each with a prefix of its own."""

    def __init__(self, directory: Path, certificate=None, address: str = "127.0.0.1"):
        """Listens on `address`. With a certificate of `harness.nodes.certificates`, it also has `https_endpoint`."""
        user = {"name": "tests", "credentials": [{"accessKey": KEY_ID, "secretKey": SECRET}], "actions": ["Admin"]}
        (directory / "users.json").write_text(json.dumps({"identities": [user]}))
        parts = ("master", "volume", "filer", "s3")
        self._ports = {f"{part}.{kind}": free_port() for part in parts for kind in ("port", "port.grpc")}
        flags = self._ports | {
            "dir": "data",
            "ip": "127.0.0.1",
            "ip.bind": "127.0.0.1",
            "s3.ip.bind": address,
            "s3.config": "users.json",
            "s3.port.iceberg": 0,
            # Without peers, the master does not wait for an election.
            "master.peers": "none",
            "master.telemetry": "false",
            "master.volumeSizeLimitMB": 256,
            "volume.max": 100,
            "volume.minFreeSpace": 0,
        }
        if certificate:
            port = free_port()
            self.https_endpoint = f"https://127.0.0.1:{port}"
            flags |= {"s3.port.https": port, "s3.cert.file": certificate.certificate, "s3.key.file": certificate.key}
        command = [program(), "server", "-s3", *(f"-{flag}={value}" for flag, value in flags.items())]
        super().__init__(directory, self._ports["s3.port"], command)

    def __exit__(self, *_) -> None:
        super().__exit__()
        # No flag moves all of these sockets.
        for port in self._ports.values():
            for socket in Path("/tmp").glob(f"seaweedfs-*-{port}.sock"):
                socket.unlink()

    def create_bucket(self) -> bool:
        self._ask("PUT", "")
        # The second write waits until the master has run for 15 s.
        return all(self._ask("PUT", name, body=b"x" * 4096)[0] == 200 for name in ("first", "second/object"))

    def put(self, name: str, data: bytes) -> None:
        """Writes an object."""
        status, answer = self._ask("PUT", name, body=data)
        assert status == 200, answer

    def get(self, name: str) -> bytes | None:
        """Returns an object, or None if it does not exist."""
        status, answer = self._ask("GET", name)
        assert status in (200, 404), answer
        return answer if status == 200 else None

    def names(self, prefix: str) -> set[str]:
        """Returns the names of all objects that begin with the prefix."""
        found, query = set(), {"list-type": "2", "prefix": prefix}
        while True:
            status, answer = self._ask("GET", "", query)
            assert status == 200, answer
            page = ElementTree.fromstring(answer)
            found |= {key.text for key in page.findall("{*}Contents/{*}Key") if not key.text.endswith("/")}
            if page.findtext("{*}IsTruncated") != "true":
                return found
            query["continuation-token"] = page.findtext("{*}NextContinuationToken")

    def _ask(self, method: str, name: str, query: dict | None = None, body: bytes = b"") -> tuple[int, bytes]:
        """Sends a request with AWS's signature, version 4."""
        path = quote(f"/{BUCKET}/{name}".rstrip("/"))
        arguments = urlencode(sorted((query or {}).items()), quote_via=quote)
        now, digest = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256(body).hexdigest()
        headers = {"host": f"127.0.0.1:{self.port}", "x-amz-content-sha256": digest, "x-amz-date": now}
        signed, scope = ";".join(headers), f"{now[:8]}/{REGION}/s3/aws4_request"
        request = [method, path, arguments, *(f"{key}:{value}" for key, value in headers.items()), "", signed, digest]
        text = ["AWS4-HMAC-SHA256", now, scope, hashlib.sha256("\n".join(request).encode()).hexdigest()]
        key = f"AWS4{SECRET}".encode()
        for part in [*scope.split("/"), "\n".join(text)]:
            key = hmac.digest(key, part.encode(), "sha256")
        headers["authorization"] = f"{text[0]} Credential={KEY_ID}/{scope},SignedHeaders={signed},Signature={key.hex()}"
        status, _, answer = exchange(self.port, method, f"{path}?{arguments}".rstrip("?"), headers, body)
        return status, answer


def properties(endpoint: str, prefix: str, secret: str = SECRET) -> dict[str, str]:
    """Returns the properties of a broker that tiers to a prefix of the bucket."""
    options = {"endpoint": endpoint, "region": REGION, "access_key_id": KEY_ID, "secret_access_key": secret}
    return {
        "ottla.remote.storage.url": f"s3://{BUCKET}/{prefix}",
        "ottla.remote.storage.options": ",".join(f"{key}={value}" for key, value in options.items()),
    }
