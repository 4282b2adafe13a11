"""The requests of `scripts/costs` are valid. Otherwise, it would measure only how fast the broker refuses them."""

import pytest

from harness.costs.shapes import served, shapes
from harness.costs.values import Known
from harness.wire.connection import Connection
from harness.wire.encoding import Reader  # noqa: TID251
from harness.wire.schema import NO_ID, messages

#: Small requests decode quickly. Their longest arrays still need two bytes for the length.
SIZE = 600


@pytest.mark.only("ottla", reason="The tool measures only Ottla.")
def test_builds_valid_requests_for_each_served_api(broker):
    known = Known(["t0", "t1"], [NO_ID, NO_ID], ["g0", "g1"], ["x0", "x1"], 2)
    with Connection(broker) as connection:
        apis = served(connection)
    decoded = {api: [] for api in apis}
    for api, versions in apis.items():
        for text, request in shapes(api, versions, known, SIZE):
            assert len(request.body) <= SIZE, (api, text)
            decoded[api].append(messages(api)[0].decode(request.version, Reader(request.body)))
    assert all(decoded.values())
    groups = [body["Groups"] for body in decoded["DescribeGroups"]]
    assert known.groups in groups
    assert any(len(names) > 100 and set(names) == {"g0"} for names in groups)
    assert any(len(set(names)) > 100 for names in groups)
