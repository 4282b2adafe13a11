"""Brokers accept or reject the prepared certificate chains of clients and of other nodes."""

from dataclasses import replace

import pytest

from harness import settings
from harness.nodes import chains
from harness.waiting import until


@pytest.mark.parametrize(
    "begin", [("SPIFFE", "subject"), pytest.param("", marks=pytest.mark.long)], ids=["names", "all"]
)
def test_decides_each_chain_of_a_client(new_broker, tmp_path, begin):
    broker, cases = new_broker(), {name: case for name, case in chains.cases().items() if name.startswith(begin)}
    port = chains.add_listener(broker)
    broker.start()
    accepts = lambda case: chains.accepts(port, case.context(tmp_path))
    assert [name for name, case in cases.items() if accepts(case) != case.is_accepted("client")] == []
    if settings.TARGET == "ottla":
        for name, case in cases.items():
            if "client" in case.differences and not case.is_accepted("client"):
                # The log has a rate limit, so a refusal may have to be repeated.
                cause, before = case.results["client"], len(broker.log)
                until(f"the cause for {name!r} in the log", lambda: not accepts(case) and cause in broker.log[before:])


@pytest.mark.only("ottla", reason="the logged cause is Ottla's wording")
def test_refuses_client_when_it_sends_eleven_certificates(new_broker, tmp_path):
    broker, cases = new_broker(), chains.cases()
    port = chains.add_listener(broker)
    broker.start()
    usual, unused = cases["usual"], cases["expired"].chain
    assert [chain.count("BEGIN CERTIFICATE") for chain in (usual.chain, unused)] == [1, 1]

    def accepts(count: int) -> bool:
        return chains.accepts(port, replace(usual, chain=usual.chain + unused * (count - 1)).context(tmp_path))

    assert accepts(10) and not accepts(11)
    until("the cause in the log", lambda: "its chain has more than 10 certificates" in broker.log)


@pytest.mark.long
def test_decides_each_chain_of_a_node(new_broker):
    """Nodes back off between their attempts, so this test omits most chains that have the same result as for a
    client."""
    cases = {
        name: case
        for name, case in chains.cases().items()
        if name.startswith(("host", "SPIFFE", "subject", "version")) or len(set(case.results.values())) > 1
    }
    with chains.FalseController(new_broker()) as controller:
        assert [name for name, case in cases.items() if controller.is_trusted(case) != case.is_accepted("node")] == []
