"""Two clusters of three nodes cut over back and forth while failures interrupt the steps."""

import pytest

from harness import settings
from harness.campaign import forks
from harness.campaign.failures import mirror
from harness.campaign.plan import Plan
from harness.wire.raw import build_batch

pytestmark = [pytest.mark.only("ottla", reason="no release of Kafka has mirrors"), pytest.mark.timeout(1800)]

ROOT = pytest.mark.root("mounts file systems on loop devices, and cuts links")
CUTOVERS = "emergency-switch,planned-switch"


def interrupted(outcome) -> set[str]:
    return {name.split()[-1] for name in outcome.figures if name.startswith("interrupted steps")}


@pytest.mark.long
def test_cuts_over_and_fails_back_when_a_leader_is_killed(run_campaign):
    assert interrupted(run_campaign(Plan(f"{CUTOVERS},kill", in_order=True, aim="switch"))) == {"stop", "drain"}


@ROOT
@pytest.mark.long
def test_cuts_over_and_fails_back_when_failures_mix(run_campaign):
    assert interrupted(run_campaign(Plan("mirror", rounds=3)))


@ROOT
@pytest.mark.explore
@pytest.mark.parametrize("part", range(10))
def test_cuts_over_and_fails_back_a_hundred_times(run_campaign, part):
    options = {"fs": ("ext4", "xfs")[part // 2 % 2], "fsync": ("alone", "always")[part % 2]}
    run_campaign(Plan("mirror", 10 * settings.SEED + part, rounds=10, **options))


@ROOT
@pytest.mark.explore
@pytest.mark.parametrize("aim", ["source", "copy"])
@pytest.mark.parametrize("failure", ["kill", "cut-all-mirror-links", "power-cut"])
def test_cuts_over_and_fails_back_when_each_step_fails(run_campaign, failure, aim):
    outcome = run_campaign(Plan(f"{CUTOVERS},{failure}", settings.SEED, in_order=True, aim=aim))
    assert interrupted(outcome) >= {"copy", "drain", "start", "recover"}


@pytest.fixture
def new_cutover_driver(new_campaign):
    return lambda failures: new_campaign(Plan(failures)).site.extensions[mirror.CutoverDriver]


@pytest.mark.long
def test_control_finds_each_anomaly_when_it_is_planted(new_cutover_driver):
    driver = new_cutover_driver(CUTOVERS)
    main, standby, history = driver.main, driver.standby, driver.site.history
    driver.mirror.run("--stop", "--drain")
    driver.check_exact()
    earliest = mirror.offsets(standby)

    driver.applications.work()
    driver.applications.end_transaction()
    with pytest.raises(AssertionError, match=r"(?s)acknowledged at offset.*committed \d+, but has"):
        driver.check_exact()

    partition = mirror.PARTITIONS[0]
    split = lambda: forks.split(forks.log(main, partition), forks.log(standby, partition), partition)
    copied, left = split()
    with pytest.raises(AssertionError, match="had reached"):
        forks.accept_loss(history, partition, copied, mirror.end(main, partition))
    with pytest.raises(AssertionError, match="has not kept"):
        forks.check_kept(main, partition, left)

    # The source's offsets are beyond the end of the mirror topic.
    forks.accept_loss(history, partition, copied, 0)
    with pytest.raises(AssertionError, match="which is not in range"):
        forks.accept_repeats(history, mirror.offsets(main), earliest)

    standby.client.produce(partition, build_batch([b"foreign"]))
    with pytest.raises(AssertionError, match="is no prefix"):
        split()


@ROOT
@pytest.mark.long
def test_keeps_a_planned_cutover_when_all_power_fails(new_cutover_driver):
    driver = new_cutover_driver("planned-switch,power-cut-all")
    driver.standby.sync()
    driver.applications.write()
    driver.mirror.run("--stop", "--drain")
    driver.standby.cut_power(*driver.standby.brokers)
    mirror.settle(driver.standby)
    driver.check_exact()


@ROOT
@pytest.mark.long
def test_keeps_the_records_before_copied_offsets_when_all_power_is_cut(new_cutover_driver):
    driver = new_cutover_driver("emergency-switch,power-cut-all")
    driver.lose_copied_tail()
    driver.mirror.run("--stop")
    offsets = mirror.offsets(driver.standby)
    assert offsets == driver.site.history.offsets
    for (_, partition), offset in offsets.items():
        assert offset <= mirror.end(driver.standby, partition)
