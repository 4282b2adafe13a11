"""The registry stores its id reservations in hidden cluster-wide broker configs, which must coexist with tools that
manage the other configs."""

import itertools
import random
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.clients.registry import Api, enable, record
from harness.disks.machines import QUICK
from harness.nodes import own_state
from harness.nodes.acls import KINDS, PROPERTIES, acl
from harness.nodes.own_state import NOTE
from harness.nodes.view import BROKER_CONFIGS
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection

pytestmark = [pytest.mark.only("ottla", reason="Kafka has no registry"), pytest.mark.xdist_group("schemas-notes")]

DENIED, INVALID_REQUEST = 31, 42


def defaults(node) -> dict[str, str | None]:
    """Returns the dynamic defaults. Secrets have the value None."""
    with Connection(node) as client:
        (result,) = client.ask(*requests.describe_configs(4, BROKER_CONFIGS, "", None))["Results"]
    return {one["Name"]: None if one["IsSensitive"] else one["Value"] for one in result["Configs"]}


def test_keeps_the_notes_when_a_tool_writes_all_defaults_back(registry, broker):
    """Before Kafka 4.0, `kafka-configs` does that with each change. It fails if a value is secret."""
    contexts = ["", ":.ssl.key.password:", f":.{'x' * 254}:", ":..:"]
    assert [registry.register(f"{context}a", record("A")) for context in contexts] == [1] * len(contexts)
    old = defaults(broker)
    assert NOTE not in old and None not in old.values()
    registry.register("b", record("B"))
    notes = own_state.stored(broker)
    assert len(notes) == len(contexts)
    configs = [{"Name": key, "Value": value} for key, value in (old | {"log.retention.ms": "3600000"}).items()]
    resource = {"ResourceType": BROKER_CONFIGS, "ResourceName": "", "Configs": configs}
    with Connection(broker) as client:
        assert client.ask("AlterConfigs", 1, {"Resources": [resource]})["Responses"][0]["ErrorCode"] == 0
    until("the change", lambda: defaults(broker) == old | {"log.retention.ms": "3600000"})
    assert own_state.stored(broker) == notes


@pytest.mark.long
def test_notes_ids_when_brokers_have_only_cluster_action(new_cluster):
    cluster = new_cluster("1+1", overrides=PROPERTIES | {"ottla.schema.registry.authentication.listener": "PLAINTEXT"})
    (controller,), (broker,) = cluster.controllers, cluster.brokers
    enable(broker)
    cluster.start()
    nodes, administrator, operator = "127.0.0.1", "127.0.0.2", "127.0.0.3"
    rules = [acl("all", kind, "kafka-cluster" if kind == "cluster" else "*", administrator) for kind in KINDS]
    rules += [acl("cluster-action", "cluster", "kafka-cluster", nodes), acl("write", "topic", "t", nodes)]
    rules += [acl(operation, "cluster", "kafka-cluster", operator) for operation in ("alter", "alter-configs")]
    with Connection(broker, source=administrator) as client:
        assert not any(one["ErrorCode"] for one in client.ask("CreateAcls", 3, {"Creations": rules})["Results"])

    def error(*changes: dict, source: str = nodes) -> int:
        with Connection(controller, port=controller.controller_port, source=source) as client:
            return own_state.send(client, *changes)

    setting = {"Name": "log.retention.ms", "ConfigOperation": 0, "Value": "3600000"}
    until("the ACLs", lambda: error(setting) == DENIED)
    assert Api(broker).register("t-value", record("A")) == 1
    note = own_state.stored(controller)[NOTE]
    rewrite = own_state.change(NOTE, note, note)
    assert error(rewrite) == error(setting, source=operator) == 0
    assert error(rewrite, source=operator) == error(rewrite, source="127.0.0.9") == DENIED
    # The permission to write Ottla's own state does not extend to ordinary configs.
    assert error(rewrite, setting) == error(own_state.change("log.roll.ms", "", "1")) == INVALID_REQUEST


@pytest.mark.long
def test_skips_an_abandoned_id_while_other_changes_go_on(new_cluster):
    cluster = new_cluster("1+2", overrides=QUICK)
    enable(*cluster.brokers)
    waiting, busy = (Api(node) for node in cluster.start().brokers)
    assert waiting.register("a", record("A")) == 1
    # A node reserved the id 2 and then died.
    abandoned = {"skipped": 0, "highest": 2, "mark": 0, "count": 2, "last": [2, "AVRO-other"]}
    own_state.write(cluster.brokers[0], NOTE, abandoned)
    ends = threading.Event()

    def change() -> None:
        levels = itertools.cycle(["FULL", "NONE"])
        while not ends.wait(0.3):
            busy.ok("PUT", "/config/other", {"compatibility": next(levels)})

    with ThreadPoolExecutor() as pool:
        changes = pool.submit(change)
        try:
            assert waiting.register("b", record("B")) == 4
        finally:
            ends.set()
        changes.result()


@pytest.mark.long
def test_imports_in_any_order_through_all_nodes(new_cluster):
    cluster = new_cluster("3", overrides=QUICK)
    enable(*cluster.brokers)
    apis, ids = [Api(node) for node in cluster.start().brokers], random.sample(range(1, 5000), 500)
    apis[0].ok("PUT", "/mode", {"mode": "IMPORT"})
    for api, number in zip(itertools.cycle(apis), ids):
        assert api.register(f"s{number}", record(f"R{number}") | {"id": number}) == number
    apis[0].ok("PUT", "/mode", {"mode": "READWRITE"})
    assert apis[1].register("new", record("New")) == max(ids) + 1
