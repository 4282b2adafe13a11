"""The field names of `--json`, which follow one convention in all commands."""

import re
from collections import defaultdict

import pytest

from harness.cli import Ottla
from harness.clients import registry
from harness.nodes import acls
from harness.waiting import until

pytestmark = pytest.mark.only("ottla", reason="The commands include the registry and the diagnosis")

LISTS = {"acls", "brokers", "findings", "groups", "members", "moves", "partitions", "replicas", "topics", "versions"}
NUMBERS = re.compile(r"id|partition|version|lag|replication_factor|(.*_)?(count|ms|bytes|offset)")
NAMES = {"topic", "group", "user", "profile", "subject", "cluster_id", "topic_id"}


def fields(value):
    """Yields the names and values of all fields, except for nulls and for the settings within `configs`."""
    if isinstance(value, list):
        for item in value:
            yield from fields(item)
    elif isinstance(value, dict):
        for name, item in value.items():
            if item is not None:
                yield name, item
            if name != "configs":
                yield from fields(item)


def test_names_each_thing_alike_in_all_commands(new_broker, tmp_path):
    anonymous = {"ottla.schema.registry.authentication.listener": "PLAINTEXT"}
    broker = new_broker(acls.PROPERTIES | registry.address() | anonymous).start()
    ottla = Ottla(broker.bootstrap)
    ottla.env["OTTLA_REGISTRY"] = registry.Api(broker).url
    (tmp_path / "note.avsc").write_text('"string"')
    outputs = {"create": ottla.json("topic", "create", "orders", "-p", 2, "-c", "retention.ms=7d")}
    until("the leaders", lambda: ottla.run("topic", "describe", "orders", code=None).returncode == 0)
    for command in [
        "topic produce orders hello",
        "topic consume orders",
        "topic list",
        "topic describe orders",
        "topic alter orders --partitions 3 --config retention.ms=1h --dry-run",
        "topic trim orders --all --dry-run",
        "topic delete orders --dry-run",
        "group reset-offsets billing --topic orders --to-start --yes",
        "group list",
        "group describe billing",
        "group delete-offsets billing --topic orders --dry-run",
        "group delete billing --dry-run",
        f"schema register orders-value {tmp_path}/note.avsc",
        "schema list",
        "schema get orders-value",
        "schema delete orders-value --dry-run",
        "user create ann",
        "acl create --principal ann --operation read --topic other",
        "profile create local",
        "profile list",
        "cluster status",
        "cluster can-stop 1",
        "cluster balance --dry-run",
        "user list",
        "acl list",
    ]:
        outputs[command] = ottla.json(*command.split(), input="password\n", code=None)

    types = defaultdict(set)
    for command, output in outputs.items():
        for name, value in fields(output):
            assert re.fullmatch("[a-z]+(_[a-z0-9]+)*", name) and name not in ("name", "error"), (command, name, value)
            expected = list if name in LISTS else int if NUMBERS.fullmatch(name) else str if name in NAMES else object
            assert isinstance(value, expected), (command, name, value)
            types[name].add(type(value))
        assert "--dry-run" not in command or output["applied"] is False, command
    assert NAMES <= set(types)
    assert {name: found for name, found in types.items() if len(found) > 1} == {}
