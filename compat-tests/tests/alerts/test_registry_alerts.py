"""Alerts about the schema registry."""

import pytest

from harness.clients import rdkafka
from harness.clients.registry import TOPIC, Api, address, record
from harness.ports import free_port
from harness.waiting import until

pytestmark = [pytest.mark.only("ottla", reason="the alerts are for Ottla"), pytest.mark.long]


def test_fires_when_the_registry_cannot_load_or_write(new_broker, watch):
    broker = new_broker({"ottla.http.address": f"127.0.0.1:{free_port()}"}).start()
    prometheus = watch(broker)
    prometheus.until_silent("SchemaRegistryUnavailable")

    # A single broker cannot create the topic with three replicas.
    assert broker.terminate() == 0
    broker.properties |= address() | {"offsets.topic.replication.factor": "3"}
    broker.write_config()
    api = Api(broker.start())
    prometheus.until_firing("SchemaRegistryUnavailable")
    assert prometheus.branches("SchemaRegistryUnavailable") == [True, False]
    assert api.call("GET", "/subjects").status == 503
    until("the failed request", lambda: all(prometheus.branches("SchemaRegistryUnavailable")))

    rdkafka.create_topic(broker.bootstrap, TOPIC, 2, {"cleanup.policy": "compact"})
    prometheus.until_silent("SchemaRegistryUnavailable", "SchemaRegistryRefusesChanges")
    assert api.answered("POST", "/subjects/refused/versions", record("Refused")).error == (422, 42205)
    prometheus.until_firing("SchemaRegistryRefusesChanges")
