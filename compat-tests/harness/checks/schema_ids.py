"""Clients that register schemas on all nodes at once, and the check that no id is assigned to two schemas."""

import http.client
import itertools
import json
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from harness.clients.registry import Api, record
from harness.waiting import until

#: The request timeout in seconds. The node may still store the schema.
TIMEOUT = 5


class Registrations:
    """Two clients for each node, during a `with` block. Each schema is an Avro record with a subject of its own.
    Neighboring clients register the same schemas, so nodes compete for ids and for subjects."""

    def __init__(self, nodes: list):
        self.apis = [Api(node, timeout=TIMEOUT) for node in nodes]
        #: All pairs of id and record name that any node has returned to a client.
        self.told: list[tuple[int, str]] = []
        #: Acknowledged ids that a node has not known afterwards.
        self.unknown: list[tuple[int, str]] = []
        self._ends = threading.Event()

    def __enter__(self) -> Registrations:
        self._pool = ThreadPoolExecutor(2 * len(self.apis))
        self._clients = [self._pool.submit(self._run, n // 2, api) for n, api in enumerate(2 * self.apis)]
        return self

    def __exit__(self, *_) -> None:
        self._ends.set()
        self._pool.shutdown()
        for client in self._clients:
            client.result()

    def _run(self, series: int, api: Api) -> None:
        for number in itertools.takewhile(lambda _: not self._ends.is_set(), itertools.count()):
            try:
                self._register(api, f"S{series}_{number}")
            except OSError, http.client.HTTPException:
                time.sleep(0.1)

    def _register(self, api: Api, name: str) -> None:
        answer = api.call("POST", f"/subjects/{name}/versions", record(name))
        assert answer.status in (200, 503), answer
        if answer.status == 503:
            return
        schema_id = answer.body["id"]
        self.told.append((schema_id, name))
        other = random.choice(self.apis)
        found = other.call("GET", f"/schemas/ids/{schema_id}")
        if found.status == 200:
            self.told.append((schema_id, json.loads(found.body["schema"])["name"]))
        elif found.status != 503:
            self.unknown.append((schema_id, other.address))

    def progress(self) -> None:
        """Waits for some further registrations."""
        enough = len(set(self.told)) + 15
        until("further registrations", lambda: len(set(self.told)) >= enough or any(c.done() for c in self._clients))

    def check(self, nodes: list) -> None:
        """Checks that ids and schemas belong together one to one, and that each node has all of them."""
        pairs = set(self.told)
        for node in nodes:
            stored = {(one["id"], json.loads(one["schema"])["name"]) for one in Api(node).get("/schemas")}
            assert pairs - stored == set(), f"{node} lacks schemas"
            assert len(stored) == len({number for number, _ in stored}) == len({name for _, name in stored})
