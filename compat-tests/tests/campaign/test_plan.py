"""The options of `scripts/chaos`, and the rounds that a seed generates. These tests need no broker."""

import shlex
from collections import Counter

import pytest

from harness.campaign.command import parse
from harness.campaign.failure import Form, Loss
from harness.campaign.failures import BY_NAME, FAMILIES
from harness.campaign.plan import Plan

pytestmark = pytest.mark.only("ottla", reason="the test needs no broker, so one run is enough")


def names(plan: Plan) -> list[list[str]]:
    return [[failure.name for failure in failures] for failures in plan.schedule()]


def test_repeats_the_rounds_when_the_printed_command_is_run():
    plan = Plan("disk,network,bucket", seed=7, rounds=50, budget=15, fs="xfs", in_order=False, overlap=0.8)
    again = parse(shlex.split(plan.command())[1:])
    assert again == plan and names(again) == names(plan)
    assert names(plan) != names(Plan("disk,network,bucket", seed=8, rounds=50, overlap=0.8))


def test_gives_each_failure_its_turn_when_no_count_is_given():
    assert Counter(name for name, *_ in names(Plan("disk"))) == Counter(failure.name for failure in FAMILIES["disk"])


def test_overlaps_only_conditions_of_other_families():
    rounds = list(Plan("disk,network,bucket", rounds=200).schedule())
    assert {"disk", "network", "bucket"} in [{failure.family for failure in failures} for failures in rounds]
    for first, *others in rounds:
        assert first.overlaps or not others
        assert all(other.form is Form.CONDITION and other.family != first.family for other in others)


@pytest.mark.parametrize("failures", ["process", "corruption", "planned-switch,emergency-switch,kill"])
def test_needs_no_root_when_no_failure_does(failures):
    needs = Plan(failures).needs
    assert not (needs.hosts or needs.disks or needs.bucket)


def test_permits_a_loss_only_when_several_nodes_do_not_sync():
    permitted = lambda **options: Plan("bucket", **options).permitted_loss(BY_NAME["lose-catalog"])
    assert [permitted(), permitted(nodes="1"), permitted(fsync="always")] == [Loss.UNSYNCED, Loss.NONE, Loss.NONE]


@pytest.mark.parametrize(
    "options, reason",
    [
        ("--failures dsk", "'dsk' is neither a family"),
        ("--failures disk --target kafka", "disk needs --target ottla"),
        ("--failures network --nodes 1", "network needs at least three nodes"),
        ("--failures remove-voter", "remove-voter needs --quorum dynamic"),
        ("--failures mirror,failed-sync", "cannot interrupt the steps"),
        ("--failures corruption,corrupt-snapshot-running", "cannot be combined"),
        ("--cuts 5", "--cuts counts power cuts"),
        ("--nodes three", "'three' is not a layout"),
    ],
)
def test_explains_the_reason_when_options_do_not_fit(capsys, options, reason):
    with pytest.raises(SystemExit, match="2"):
        parse(options.split())
    assert reason in capsys.readouterr().err
