"""Each alert has a test that provokes its condition, and the tests change only the durations in the rules."""

import ast
import re
from pathlib import Path

from harness.checks.prometheus import FILES, shortened


def test_has_a_test_for_each_alert():
    trees = [ast.parse(file.read_text()) for file in Path(__file__).parent.glob("test_*.py")]
    calls = [node for tree in trees for node in ast.walk(tree) if isinstance(node, ast.Call)]
    waits = [call for call in calls if getattr(call.func, "attr", None) == "until_firing"]
    tested = {ast.literal_eval(argument) for call in waits for argument in call.args}
    shipped = set(re.findall(r"- alert: (\w+)", (FILES / "alerts.yml").read_text()))
    assert shipped == tested, "cause the fault of each alert in this directory, and name the alert in `until_firing`"


def test_shortens_only_times_that_a_test_must_wait_for():
    changed = {
        "for: 10m": "for: 10s",
        "increase(errors[1h]) > 0 or increase(errors[2m]) > 0": "increase(errors[60s]) > 0 or increase(errors[5s]) > 0",
        "time() - (done_seconds > 0) > 900 or lag > 900": "time() - (done_seconds > 0) > 15 or lag > 900",
        'max(age_seconds{topic=""}) > 3600': 'max(age_seconds{topic=""}) > 60',
    }
    kept = ["lag > 100000", "left_seconds < 21600 and lag > 600", "late_seconds > 0"]
    assert shortened("\n".join([*changed, *kept])).splitlines() == [*changed.values(), *kept]
