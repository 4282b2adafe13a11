"""A broker does not forward a request that the controller would not read."""

import pytest

from harness.wire.connection import Connection

UNKNOWN_TOPIC, MESSAGE_TOO_LARGE = 3, 10


@pytest.mark.only("ottla", reason="the check is Ottla's own")
def test_refuses_a_request_when_its_envelope_is_too_large(new_cluster):
    cluster = new_cluster("1+1", overrides={"socket.request.max.bytes": "20000"}).start()
    with Connection(cluster.brokers[0]) as client:
        # The request has about 30 bytes besides the name, and its Envelope about 150 more.
        [refused] = client.ask("DeleteTopics", 4, {"TopicNames": ["t" * 19_950], "TimeoutMs": 5000})["Responses"]
        [served] = client.ask("DeleteTopics", 4, {"TopicNames": ["t" * 19_720], "TimeoutMs": 5000})["Responses"]
    assert (refused["ErrorCode"], served["ErrorCode"]) == (MESSAGE_TOO_LARGE, UNKNOWN_TOPIC)
