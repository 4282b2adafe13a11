"""Simulates remote object storage with high latency by serving a directory through S3's GET, with a delay per request.
Also has a minimal downloader, whose throughput is the baseline.

A real S3 server would use both CPUs of a small machine, whereas this one only calls sendfile.
"""

import http.client
import multiprocessing
import re
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, quote, unquote, urlsplit

from harness.ports import free_port
from harness.stores.s3 import BUCKET

#: The seconds that each request waits.
DELAY = 0.05
#: The baseline downloader has this many requests in flight, each for this many bytes.
PARALLEL, RANGE_BYTES = 16, 2 << 20


class _Server(ThreadingHTTPServer):
    request_queue_size = 256
    directory: Path


class _Handler(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def handle(self) -> None:
        with suppress(ConnectionError):  # the broker was killed
            super().handle()

    def log_message(self, *_) -> None:
        """Prints nothing."""

    def do_GET(self) -> None:
        time.sleep(DELAY)
        query = dict(parse_qsl(urlsplit(self.path).query))
        if "list-type" in query:
            return self._list(query.get("prefix", ""), query.get("start-after", ""))
        file = self.server.directory / unquote(self.path).removeprefix(f"/{BUCKET}").lstrip("/")
        if ".." in file.parts or not file.is_file():
            return self.send_error(404)
        size, asked = file.stat().st_size, re.fullmatch(r"bytes=(\d+)-(\d*)", self.headers.get("Range", ""))
        start, end = (int(asked[1]), min(size, int(asked[2] or size) + 1)) if asked else (0, size)
        self.send_response(206 if asked else 200)
        if asked:
            self.send_header("Content-Range", f"bytes {start}-{end - 1}/{size}")
        self.send_header("Content-Length", str(end - start))
        self.send_header("Last-Modified", formatdate(0, usegmt=True))
        self.send_header("ETag", f'"{size}"')
        self.end_headers()
        with file.open("rb") as opened:
            self.connection.sendfile(opened, start, end - start)

    def _list(self, prefix: str, after: str) -> None:
        """Lists objects on one page. A restarted leader compares its log with them before it serves."""
        root = self.server.directory
        sizes = {str(file.relative_to(root)): file.stat().st_size for file in root.rglob("*") if file.is_file()}
        modified = "<LastModified>1970-01-01T00:00:00Z</LastModified>"
        entries = "".join(
            f"<Contents><Key>{name}</Key><Size>{size}</Size>{modified}</Contents>"
            for name, size in sorted(sizes.items())
            if name.startswith(prefix) and name > after
        )
        body = f"<ListBucketResult>{entries}</ListBucketResult>".encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@contextmanager
def serving(directory: Path) -> Iterator[int]:
    """Serves a directory as a bucket, in a process of its own. Yields the port."""
    with _Server(("127.0.0.1", free_port()), _Handler) as server:
        server.directory = directory
        process = multiprocessing.get_context("fork").Process(target=server.serve_forever, daemon=True)
        process.start()
        try:
            yield server.server_port
        finally:
            process.kill()
            process.join()


def bare_rate(port: int, sizes: dict[str, int]) -> float:
    """Measures the baseline: downloads and discards the objects with these names and sizes. Returns MB/s."""
    ranges = iter([(name, start) for name, size in sizes.items() for start in range(0, size, RANGE_BYTES)])

    def download(_) -> int:
        buffer, total = bytearray(RANGE_BYTES), 0
        with closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
            for name, start in ranges:
                wanted = {"Range": f"bytes={start}-{start + RANGE_BYTES - 1}"}
                connection.request("GET", quote(f"/{BUCKET}/{name}"), headers=wanted)
                total += connection.getresponse().readinto(buffer)
        return total

    began = time.monotonic()
    with ThreadPoolExecutor(PARALLEL) as pool:
        total = sum(pool.map(download, range(PARALLEL)))
    assert total == sum(sizes.values()), f"the bare program got {total} of {sum(sizes.values())} bytes"
    return total / 1e6 / (time.monotonic() - began)
