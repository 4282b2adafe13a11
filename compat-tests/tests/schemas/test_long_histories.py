"""A subject with more versions than one decision or one batch of the registry covers."""

import pytest

from harness.clients import rdkafka
from harness.clients.registry import TOPIC, Api, record, stored, switch_on

pytestmark = [pytest.mark.only("ottla", reason="Kafka has no registry"), pytest.mark.long]

SUBJECT = "long" * 50
VERSIONS = list(range(1, 5001))


@pytest.fixture
def api(new_broker) -> Api:
    broker = new_broker().start()
    rdkafka.create_topic(broker.bootstrap, TOPIC, config={"cleanup.policy": "compact"})
    rdkafka.produce(broker.bootstrap, TOPIC, [stored(SUBJECT, number, number, f"V{number}") for number in VERSIONS])
    return switch_on(broker)


def test_searches_all_versions_in_the_first_lookup(api: Api):
    assert api.answered("POST", f"/subjects/{SUBJECT}", record("Unknown")).error == (404, 40403)


def test_lists_all_versions_when_the_subject_is_deleted_permanently(api: Api):
    assert api.ok("DELETE", f"/subjects/{SUBJECT}") == VERSIONS
    assert api.ok("DELETE", f"/subjects/{SUBJECT}?permanent=true") == VERSIONS
    assert api.get("/subjects?deleted=true") == []
