"""Two clusters of three nodes switch back and forth while failures interrupt the steps."""

import pytest

from harness import settings
from harness.campaign import forks
from harness.campaign.failures import mirror
from harness.campaign.plan import Plan
from harness.wire.raw import build_batch

pytestmark = [pytest.mark.only("ottla", reason="no release of Kafka has mirrors"), pytest.mark.timeout(1800)]

ROOT = pytest.mark.root("mounts file systems on loop devices, and cuts links")
SWITCHES = "emergency-switch,planned-switch"


def interrupted(outcome) -> set[str]:
    return {name.split()[-1] for name in outcome.figures if name.startswith("interrupted steps")}


def test_switches_and_fails_back_when_a_leader_is_killed(run_campaign):
    assert interrupted(run_campaign(Plan(f"{SWITCHES},kill", in_order=True, aim="switch"))) == {"stop", "drain"}


@ROOT
@pytest.mark.long
def test_switches_and_fails_back_when_failures_mix(run_campaign):
    assert interrupted(run_campaign(Plan("mirror", rounds=3)))


@ROOT
@pytest.mark.explore
@pytest.mark.parametrize("part", range(10))
def test_switches_and_fails_back_a_hundred_times(run_campaign, part):
    options = {"fs": ("ext4", "xfs")[part // 2 % 2], "fsync": ("alone", "always")[part % 2]}
    run_campaign(Plan("mirror", 10 * settings.SEED + part, rounds=10, **options))


@ROOT
@pytest.mark.explore
@pytest.mark.parametrize("aim", ["source", "copy"])
@pytest.mark.parametrize("failure", ["kill", "cut-all-mirror-links", "power-cut"])
def test_switches_and_fails_back_when_each_step_fails(run_campaign, failure, aim):
    outcome = run_campaign(Plan(f"{SWITCHES},{failure}", settings.SEED, in_order=True, aim=aim))
    assert interrupted(outcome) >= {"copy", "drain", "start", "truncate"}


@pytest.fixture
def new_switcher(new_campaign):
    return lambda failures: new_campaign(Plan(failures)).site.extensions[mirror.Switcher]


@pytest.mark.long
def test_control_finds_each_anomaly_when_it_is_planted(new_switcher):
    switcher = new_switcher(SWITCHES)
    main, standby, history = switcher.main, switcher.standby, switcher.site.history
    switcher.mirror.run("--stop", "--drain")
    switcher.check_exact()
    earliest = mirror.offsets(standby)

    switcher.applications.work()
    switcher.applications.end_transaction()
    with pytest.raises(AssertionError, match=r"(?s)acknowledged at offset.*committed \d+, but has"):
        switcher.check_exact()

    partition = mirror.PARTITIONS[0]
    split = lambda: forks.split(forks.log(main, partition), forks.log(standby, partition), partition)
    copied, left = split()
    with pytest.raises(AssertionError, match="had reached"):
        forks.accept_loss(history, partition, copied, mirror.end(main, partition))
    with pytest.raises(AssertionError, match="has not kept"):
        forks.check_kept(main, partition, left)

    # The source's offsets are beyond the copy.
    forks.accept_loss(history, partition, copied, 0)
    with pytest.raises(AssertionError, match="which is not in range"):
        forks.accept_repeats(history, mirror.offsets(main), earliest)

    standby.client.produce(partition, build_batch([b"foreign"]))
    with pytest.raises(AssertionError, match="is no prefix"):
        split()


@ROOT
@pytest.mark.long
def test_keeps_a_planned_switch_when_all_power_is_cut(new_switcher):
    switcher = new_switcher("planned-switch,power-cut-all")
    switcher.standby.sync()
    switcher.applications.write()
    switcher.mirror.run("--stop", "--drain")
    switcher.standby.cut_power(*switcher.standby.brokers)
    mirror.settle(switcher.standby)
    switcher.check_exact()


@ROOT
@pytest.mark.long
def test_keeps_lowered_offsets_when_all_power_is_cut(new_switcher):
    switcher = new_switcher("emergency-switch,power-cut-all")
    standby = switcher.standby
    switcher.lose_copied_tail(is_certain=True)
    beyond = mirror.offsets(standby)
    switcher.mirror.run("--stop")
    lowered = mirror.offsets(standby)
    assert lowered != beyond
    standby.cut_power(*standby.brokers)
    mirror.settle(standby)
    assert mirror.offsets(standby) == lowered
