"""Campaigns in tests. `-s` shows their rounds."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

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


def passed(plan: Plan, directory: Path) -> Outcome:
    """Runs a campaign that must pass. The error has the anomalies, and the command that replays them."""
    with _if_possible():
        outcome = runner.run(plan, directory)
    assert outcome.passed, outcome.report()
    print(outcome.report())
    return outcome


@contextmanager
def started(plan: Plan, directory: Path) -> Iterator[runner.Campaign]:
    """Yields a sound campaign before its first round, for tests that interfere with it."""
    with _if_possible(), runner.Campaign(plan, directory) as campaign:
        assert campaign.is_sound, campaign.outcome.report()
        yield campaign
