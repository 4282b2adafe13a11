"""Checks that `ottla cluster status` and the pages of the console show the same, expected findings."""

import html
import re
import time
from collections.abc import Callable
from urllib.parse import urlencode

from harness import balancing, settings
from harness.clients.browser import request

#: The color of each severity. The first three are problems.
TONES = {"critical": "bad", "warning": "warn", "unknown": "warn", "note": "plain", "good": "good"}
PROBLEMS = ("critical", "warning", "unknown")


def alerts(node, path: str, **query: str) -> list[tuple[str, str]]:
    """Returns the color and the text of each box on a page."""
    boxes = re.findall(r'<div class="alert (\w+)" role="\w+">(.*?)</div>', page(node, path, **query), re.S)
    return [(tone, html.unescape(re.sub("<.*?>", "", text))) for tone, text in boxes]


def page(node, path: str, **query: str) -> str:
    status, _, text = request(node, f"{path}?{urlencode(query)}")
    assert status == 200, text
    return text


def eventually(check: Callable[[], dict]) -> dict:
    """Repeats a check until it passes. Unlike `until`, this ends with the check's own error."""
    deadline = time.monotonic() + settings.PATIENCE
    while True:
        try:
            return check()
        except AssertionError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.3)


def _status(node, severity: str) -> dict:
    """Returns the command's JSON output. If there is a problem, neither the command nor the overview may report good
    health."""
    done = balancing.run(node, "status", "--json")
    assert "error" not in done.json
    if severity in PROBLEMS:
        assert (done.status, done.json["healthy"]) == (3, False)
        assert "is healthy" not in page(node, "/")
    return done.json


def _ageless(text: str) -> str:
    """Removes an age in seconds, which grows from one page to the next."""
    return re.sub(r", or (≥ )?\d+ s\b", "", text)


def check_verdict(node, group: str, severity: str, kind: str, words: str = "") -> dict:
    """Checks a group's diagnosis in the command, the group's page, the list and the overview. Returns the command's
    group."""
    found = [one for one in _status(node, severity)["groups"] if one["group"] == group]
    assert found, f"the command lacks {group}"
    verdict, tone = found[0]["findings"][0], TONES[severity]
    assert (verdict["severity"], verdict["kind"]) == (severity, kind), found
    assert words in f"{verdict['evidence']} {verdict['remedy']}", found
    evidence = _ageless(verdict["evidence"])
    boxes = [box for box in alerts(node, "/groups/show", group=group) if "No answer from" not in box[1]]
    assert boxes[0][0] == tone and evidence in _ageless(boxes[0][1]), boxes
    assert f'>{group}</a></td><td><span class="badge {tone}">{kind}<' in page(node, "/groups", q=group)
    named = [(shown, evidence in _ageless(text)) for shown, text in alerts(node, "/") if f"Group {group}:" in text]
    assert named == ([(tone, True)] if severity in PROBLEMS else []), named
    return found[0]


def until_verdict(node, group: str, severity: str, kind: str, words: str = "") -> dict:
    return eventually(lambda: check_verdict(node, group, severity, kind, words))


def until_findings(node, *expected: tuple[str, str, str], paths: tuple[str, ...] = ("/", "/brokers")) -> dict:
    """Waits for findings on the cluster, each as severity, kind and words. Returns the command's JSON output."""

    def check() -> dict:
        status = _status(node, expected[0][0])
        pages = [alerts(node, path) for path in paths]
        for severity, kind, words in expected:
            all_evidence = [
                one["evidence"] for one in status["findings"] if (one["severity"], one["kind"]) == (severity, kind)
            ]
            assert any(words in evidence for evidence in all_evidence), (kind, status["findings"])
            for boxes in pages:
                assert any(tone == TONES[severity] and words in text for tone, text in boxes), (kind, boxes)
        return status

    return eventually(check)
