"""Reads and writes the state that Ottla stores in hidden configs in the metadata log, as its own nodes do (ADR
0082)."""

import json
import subprocess

from harness import settings
from harness.nodes.view import BROKER_CONFIGS
from harness.wire.connection import Connection

PREFIX = "ottla.state."
#: The key of the schema registry's state for the default context.
NOTE = f"{PREFIX}schema.ids.in."
_EXPECTED_TAG = 10000


def stored(node, kind: int = BROKER_CONFIGS, name: str = "") -> dict[str, str]:
    """Returns the state of one resource, as kafka-dump-log shows it in the node's metadata log."""
    files = ",".join(map(str, sorted((node.data / "__cluster_metadata-0").glob("*.log"))))
    line = [settings.OTTLA_BIN, "kafka-dump-log", "--cluster-metadata-decoder", "--files", files]
    out = subprocess.run(line, capture_output=True, text=True, timeout=settings.PATIENCE).stdout
    records = [json.loads(one.split(" payload: ", 1)[1])["data"] for one in out.splitlines() if PREFIX in one]
    own = [one for one in records if (one["resourceType"], one["resourceName"]) == (kind, name)]
    return {key: text for key, text in {one["name"]: one["value"] for one in own}.items() if text is not None}


def change(key: str, expected: str, text: str) -> dict:
    """Returns the entry of an IncrementalAlterConfigs that sets a key if it has the expected text."""
    return {"Name": key, "ConfigOperation": 0, "Value": text, "_tags": {_EXPECTED_TAG: expected}}


def send(connection: Connection, *changes: dict) -> int:
    """Sends changes of the brokers' defaults, and returns the error code."""
    resource = {"ResourceType": BROKER_CONFIGS, "ResourceName": "", "Configs": list(changes)}
    return connection.ask("IncrementalAlterConfigs", 1, {"Resources": [resource]})["Responses"][0]["ErrorCode"]


def write(broker, key: str, value) -> None:
    """Replaces the value of a key with one of version 1."""
    with Connection(broker) as connection:
        assert send(connection, change(key, stored(broker).get(key, ""), f"1:{json.dumps(value)}")) == 0
