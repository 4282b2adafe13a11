"""The requests of `scripts/costs` are valid. Otherwise, it would measure only how fast the broker refuses them."""

import pytest

from harness.costs import checked
from harness.costs.shapes import served, shapes
from harness.costs.special import envelope, special
from harness.costs.values import RECOMPRESSED, Known
from harness.wire.connection import Connection, Request
from harness.wire.encoding import Reader  # noqa: TID251
from harness.wire.schema import NO_ID, messages

pytestmark = pytest.mark.only("ottla", reason="The tool measures only Ottla.")

#: Small requests decode quickly. Their longest arrays still need two bytes for the length.
SIZE = 1000


def test_builds_valid_requests_for_each_served_api(broker):
    known = Known(["t0", "t1"], [NO_ID, NO_ID], ["g0", "g1"], ["x0", "x1"], 2)
    with Connection(broker) as connection, Connection(broker, port=broker.controller_port) as controller:
        apis = served(controller) | served(connection)
    decoded = {api: [] for api in apis}
    for api, versions in apis.items():
        for text, request, *_ in shapes(api, versions, known, SIZE):
            assert len(request.body) <= SIZE, (api, text)
            decoded[api].append(messages(api)[0].decode(request.version, Reader(request.body)))
    assert all(decoded.values())
    groups = [body["Groups"] for body in decoded["DescribeGroups"]]
    assert known.groups in groups
    assert any(len(names) > 100 and set(names) == {"g0"} for names in groups)
    assert any(len(set(names)) > 100 for names in groups)
    commits = [body for body in decoded["OffsetCommit"] if len(body["GroupId"]) > 100]
    assert any(len(body["Topics"][0]["Partitions"]) == known.partitions for body in commits)


def test_builds_bombs_that_the_broker_stores(broker, topic):
    known = Known([topic(partitions=2)], [], [], [], 2)
    topic(name=RECOMPRESSED, config={"compression.type": "gzip"})
    with Connection(broker) as connection:
        for text, request in special("Produce", known, SIZE):
            if "large window" not in text:  # a limit of the broker may refuse these
                [written] = connection.ask(*request)["Responses"]
                assert {partition["ErrorCode"] for partition in written["PartitionResponses"]} == {0}, text


@pytest.mark.long
def test_builds_batches_that_reach_the_checks_of_schemas(new_broker):
    with Connection(new_broker().start()) as connection:
        checked.create(connection)
        for _, text, request in checked.checked(SIZE):
            [written] = connection.ask(*request)["Responses"][0]["PartitionResponses"]
            assert len(request.encoded()) <= SIZE, text
            assert (written["ErrorCode"], bool(written["RecordErrors"])) == (
                (87, True) if "invalid" in text else (0, False)
            )


def test_builds_an_envelope_that_the_controller_opens(broker):
    inner = Request("ListPartitionReassignments", 0)
    with Connection(broker, port=broker.controller_port) as controller:
        answer = controller.ask(*envelope(inner, "ANONYMOUS"))
    assert inner.response(answer["ResponseData"], 1)["ErrorCode"] == 0
