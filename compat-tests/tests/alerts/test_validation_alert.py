"""The alert about schema validation of records."""

import pytest

from harness.clients import rdkafka
from harness.ports import free_port
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import build_batch

pytestmark = [pytest.mark.only("ottla", reason="the alerts are for Ottla"), pytest.mark.long]


def test_fires_when_a_broker_cannot_read_the_schemas(new_broker, watch):
    broker = new_broker({"ottla.http.address": f"127.0.0.1:{free_port()}"}).start()
    rdkafka.create_topic(broker.bootstrap, "checked", config={"confluent.value.schema.validation": "true"})
    prometheus = watch(broker)
    prometheus.until_silent("SchemaValidationUnavailable")
    with Connection(broker) as connection:
        connection.ask(*requests.produce(9, "checked", build_batch([bytes(5)])))
    prometheus.until_firing("SchemaValidationUnavailable")
