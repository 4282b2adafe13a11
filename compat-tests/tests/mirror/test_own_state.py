"""Ottla keeps its own state in dynamic configs, but clients neither see nor change it."""

import pytest

from harness import tiering
from harness.clients import registry
from harness.mirroring import POLICY_VIOLATION, Mirror, filled, until_copied, write
from harness.nodes import own_state
from harness.nodes.view import BROKER_CONFIGS, TOPIC_CONFIGS
from harness.wire import requests
from harness.wire.groups import Client

pytestmark = pytest.mark.only("ottla", reason="Kafka has no such state")


def test_hides_and_keeps_its_state_when_clients_use_configs(pair):
    source, destination = pair(destination=registry.address())
    filled(source, "orders")
    Mirror(source, destination).create({"topic.properties.exclude": ".*"})
    until_copied(source, destination, "orders")
    assert registry.Api(destination).register("a", registry.record("A")) == 1
    client = Client(destination)

    def error(*request) -> int:
        return client.ask(*request)["Responses"][0]["ErrorCode"]

    def replace(kind: int, name: str, config: dict[str, str]) -> int:
        configs = [{"Name": key, "Value": value} for key, value in config.items()]
        resource = {"ResourceType": kind, "ResourceName": name, "Configs": configs}
        return error("AlterConfigs", 2, {"Resources": [resource]})

    for kind, name in ((TOPIC_CONFIGS, "orders"), (BROKER_CONFIGS, ""), (BROKER_CONFIGS, "1")):
        [result] = client.ask(*requests.describe_configs(4, kind, name, None, IncludeSynonyms=True))["Results"]
        assert result["ErrorCode"] == 0 and own_state.PREFIX not in str(result)

    of_topic = "ottla.state.mirror.topic"
    used = {(TOPIC_CONFIGS, "orders"): {of_topic}, (BROKER_CONFIGS, ""): {own_state.NOTE, "ottla.state.mirrors.old"}}
    for resource, keys in used.items():
        before = own_state.stored(destination, *resource)
        assert keys <= before.keys()
        for key in before:
            assert error(*requests.alter_configs(*resource, {key: "1:0"})) == tiering.INVALID_CONFIG
            assert error(*requests.alter_configs(*resource, {key: None})) == tiering.INVALID_CONFIG
            assert replace(*resource, {key: "1:0"}) == tiering.INVALID_CONFIG
        # AlterConfigs removes all configs that it does not name, and the cluster must keep min.insync.replicas.
        assert replace(*resource, {"min.insync.replicas": "1"}) == 0
        assert own_state.stored(destination, *resource) == before

    forged = {of_topic: own_state.stored(destination, TOPIC_CONFIGS, "orders")[of_topic]}
    assert tiering.try_create(destination, "forged", forged)["ErrorCode"] == tiering.INVALID_CONFIG
    client.catch_up()
    assert write(destination, "orders")[0] == POLICY_VIOLATION
    tiering.fill(source, "orders", 5)
    until_copied(source, destination, "orders")
