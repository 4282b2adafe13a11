"""The rule with which `scripts/bench` ends Kafka's warm-up, and the origin of its published results."""

import re

import pytest
from bench.publish import PAGE
from bench.rows import MAIN_SUITES
from bench.run import has_stopped_falling

from harness import settings

pytestmark = pytest.mark.only("ottla", reason="the test needs no broker, so one run is enough")


@pytest.mark.parametrize("costs", [[], [3, 3], [8, 5, 3], [8, 5, 5], [8, 5, 5.2, 4], [8, 5, 4, 5.2]])
def test_warm_up_continues_when_one_of_the_last_two_steps_was_cheaper(costs):
    assert not has_stopped_falling(costs)


@pytest.mark.parametrize("costs", [[3, 3, 3], [8, 3, 2.9, 2.9], [8, 3, 4, 3.5]])
def test_warm_up_ends_when_two_steps_save_less_than_five_percent(costs):
    assert has_stopped_falling(costs)


def test_readme_chart_and_manual_show_one_commit():
    assert sorted(re.findall(r"<!-- scripts/bench (\S+) -->", PAGE.read_text())) == sorted(MAIN_SUITES)
    files = [settings.CHECKOUT / "README.md", PAGE, PAGE.with_suffix(".svg")]
    readme, manual, chart = (set(re.findall(r"[Cc]ommit ([0-9a-f]{8})\b", file.read_text())) for file in files)
    assert len(readme) == 1 and readme == manual == chart
