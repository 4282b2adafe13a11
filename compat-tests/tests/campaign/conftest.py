"""Fixtures that run fault injection campaigns. `-s` shows their rounds."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest

from harness.campaign import runner
from harness.campaign.plan import Plan
from harness.campaign.report import Outcome
from harness.disks.skips import if_applicable
from harness.stores.server import NoStore


@contextmanager
def _if_possible() -> Iterator[None]:
    try:
        with if_applicable():
            yield
    except NoStore as reason:
        pytest.skip(f"not applicable: {reason}")


@pytest.fixture
def run_campaign(tmp_path):
    """Runs a campaign that must pass. On failure, the error lists the anomalies and the command that replays them."""

    def run(plan: Plan) -> Outcome:
        with _if_possible():
            outcome = runner.run(plan, tmp_path)
        assert outcome.passed, outcome.report()
        print(outcome.report())
        return outcome

    return run


@pytest.fixture
def new_campaign(tmp_path):
    """Starts a campaign without running a round, for tests that interfere with it."""
    with ExitStack() as stack:

        def start(plan: Plan) -> runner.Campaign:
            with _if_possible():
                campaign = stack.enter_context(runner.Campaign(plan, tmp_path))
            assert campaign.can_continue, campaign.outcome.report()
            return campaign

        yield start
