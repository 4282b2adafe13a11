"""Node's two clients of the registry, and that of franz-go."""

import fcntl
import json
import os
import subprocess

import pytest

from harness import settings

pytestmark = [
    pytest.mark.only("ottla", reason="Kafka has no registry"),
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.xdist_group("schemas-clients"),
]

INSTALLED = settings.CACHE / "schema-clients"
VALUE = {"name": "Ann"}
#: A schema in each format, and the end of the bytes of VALUE.
FORMATS = {
    "AVRO": ('{"type":"record","name":"Buy","namespace":"shop","fields":[{"name":"name","type":"string"}]}', b"\6Ann"),
    "JSON": ('{"type":"object","properties":{"name":{"type":"string"}}}', b'{"name":"Ann"}'),
    "PROTOBUF": ('syntax = "proto3"; package shop; message Buyer { string name = 1; }', b"\n\3Ann"),
}


@pytest.fixture(scope="module")
def run():
    """Installs the clients. Runs a program, and returns the JSON that it prints."""
    with (settings.CACHE / "go.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        subprocess.run([settings.ROOT / "setup", "schema-clients"], check=True)

    def printed(*command):
        environment = os.environ | {"NODE_PATH": str(INSTALLED / "node_modules")}
        done = subprocess.run(command, capture_output=True, text=True, env=environment, timeout=settings.PATIENCE)
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    return printed


@pytest.mark.parametrize(
    ("client", "kind"), [("confluent", "AVRO"), ("confluent", "JSON"), *(("kafkajs", kind) for kind in FORMATS)]
)
def test_serializes_and_reads_a_record_with_node(run, registry, unique, client, kind):
    (schema, payload), topic = FORMATS[kind], unique("topic")
    script = settings.ROOT / "schema-clients/clients.js"
    seen = run("node", script, client, kind, registry.url, topic, schema, json.dumps(VALUE))
    schema_id = registry.get(f"/subjects/{topic}-value/versions/1")["id"]
    assert (bytes.fromhex(seen["hex"]), seen["read"]) == (b"\0" + schema_id.to_bytes(4) + payload, VALUE)


@pytest.mark.parametrize("kind", FORMATS)
def test_registers_finds_and_deletes_with_franz_go(run, registry, unique, kind):
    seen = run(INSTALLED / "registry", registry.url, unique("subject"), kind, FORMATS[kind][0])
    life = {"version": 1, "found": True, "format": kind, "level": "FULL", "compatible": True, "deleted": [1]}
    assert seen == life | {"error": 40401}
