"""The checker for share groups detects injected bugs, and tolerates the races that a correct broker can have."""

import pytest

from harness.checks.deliveries import ACCEPT, REJECT, RELEASE, Delivery, History


def delivery(answer: str | None, began: float, confirmed: float | None = None, value: str = "a") -> Delivery:
    return Delivery(value, 1, answer, began, began + 5, confirmed)


def kinds(*deliveries: Delivery, dead_letters: str = "") -> list[str]:
    return [anomaly.kind for anomaly in History({"a"}, list(deliveries), set(dead_letters)).anomalies()]


@pytest.mark.parametrize("answer", [None, RELEASE, REJECT])
def test_finds_skip_when_record_has_no_dead_letter(answer):
    assert kinds(delivery(answer, 0, 6)) == ["skipped"]
    assert kinds(delivery(answer, 0, 6), dead_letters="b") == ["skipped"]
    assert kinds(delivery(answer, 0, 6), dead_letters="a") == []


def test_finds_skip_when_record_is_never_delivered():
    assert kinds(delivery(ACCEPT, 0, 6, value="b")) == ["skipped"]


@pytest.mark.parametrize("answer", [ACCEPT, REJECT])
def test_finds_return_when_fetch_follows_confirmation(answer):
    assert kinds(delivery(answer, 0, 6), delivery(ACCEPT, 7, 13)) == ["returned"]
    assert kinds(delivery(ACCEPT, 7, 13), delivery(answer, 0, 6)) == ["returned"]


def test_allows_return_when_fetch_began_earlier():
    assert kinds(delivery(ACCEPT, 0, 6), delivery(ACCEPT, 5, 11)) == []


@pytest.mark.parametrize("first", [delivery(ACCEPT, 0), delivery(REJECT, 0), delivery(RELEASE, 0, 6)])
def test_allows_return_when_record_may_be_open(first):
    assert kinds(first, delivery(ACCEPT, 7, 13)) == []
