"""Two clusters of three nodes switch back and forth under faults. `-s` shows the rounds."""

import math
from contextlib import ExitStack, closing

import pytest

from harness import settings
from harness.disks.skips import if_applicable
from harness.mirror_campaign import checks, faults
from harness.mirror_campaign.rounds import Campaign, KilledLeaders, MixedFaults, OneFault, say
from harness.mirror_campaign.site import PARTITIONS, two_sites
from harness.wire.raw import build_batch

pytestmark = pytest.mark.only("ottla", reason="no release of Kafka has mirrors")

#: The most switches of one pair of clusters. Further ones get a new pair, with the next seed.
ROUNDS = 10


@pytest.fixture
def new_campaign(tmp_path):
    with ExitStack() as stack:

        def make(kind: type[Campaign], seed: int = 0, file_system: str | None = None, fsync: str = "alone", **more):
            with if_applicable():
                sites = stack.enter_context(two_sites(tmp_path, file_system, fsync))
            return stack.enter_context(closing(kind(sites, seed, **more)))

        yield make


def test_switches_and_fails_back_when_a_leader_is_killed(new_campaign):
    campaign = new_campaign(KilledLeaders)
    campaign.emergency_round()
    campaign.planned_round()


@pytest.mark.long
@pytest.mark.root("mounts file systems on loop devices, and cuts links")
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("seed", range(math.ceil(settings.MIRROR_SWITCHES / ROUNDS)))
def test_switches_and_fails_back_when_faults_mix(new_campaign, seed):
    campaign = new_campaign(MixedFaults, seed, ("ext4", "xfs")[seed // 2 % 2], ("alone", "always")[seed % 2])
    for number in range(settings.MIRROR_SWITCHES)[seed * ROUNDS :][:ROUNDS]:
        run = campaign.dice.choice([campaign.planned_round, campaign.emergency_round])
        say(f"switch {number + 1}: {run.__name__} to {campaign.standby.name}")
        run()


@pytest.mark.long
@pytest.mark.root("mounts file systems on loop devices, and cuts links")
@pytest.mark.timeout(600)
@pytest.mark.parametrize("hits_source", [True, False], ids=["source", "copy"])
@pytest.mark.parametrize("fault", [faults.kill, faults.cut_all_links, faults.cut_power])
def test_switches_and_fails_back_when_each_step_has_a_fault(new_campaign, fault, hits_source):
    campaign = new_campaign(OneFault, file_system="ext4", fault=fault, hits_source=hits_source)
    campaign.emergency_round()
    campaign.planned_round()
    assert campaign.hit >= {"copy", "drain", "start", "truncate"}


@pytest.mark.long
def test_control_finds_each_fault_when_it_is_planted(new_campaign):
    campaign = new_campaign(Campaign)
    campaign.mirror.run("--stop", "--drain")
    campaign.check_exact()
    earliest = campaign.standby.offsets()

    campaign.applications.work()
    campaign.applications.end_transaction()
    with pytest.raises(AssertionError, match=r"(?s)was acknowledged at offset.*committed \d+, but has"):
        campaign.check_exact()

    partition = PARTITIONS[0]
    copied, left = checks.split_at_fork(campaign.main.log(partition), campaign.standby, partition)
    with pytest.raises(AssertionError, match="had reached"):
        checks.accept_loss(campaign.ledger, partition, copied, campaign.main.end(partition))
    with pytest.raises(AssertionError, match="has not kept"):
        checks.check_kept(campaign.main, partition, left)

    # The source's offsets are beyond the copy.
    checks.accept_loss(campaign.ledger, partition, copied, 0)
    with pytest.raises(AssertionError, match="which is not in range"):
        checks.accept_repeats(campaign.ledger, campaign.main.offsets(), earliest)

    campaign.standby.client.produce(partition, build_batch([b"foreign"]))
    with pytest.raises(AssertionError, match="is no prefix"):
        checks.split_at_fork(campaign.main.log(partition), campaign.standby, partition)


@pytest.mark.long
@pytest.mark.root("mounts file systems on loop devices")
def test_keeps_a_planned_switch_when_all_power_is_cut(new_campaign):
    campaign = new_campaign(Campaign, file_system="ext4")
    campaign.standby.sync()
    campaign.applications.write()
    campaign.mirror.run("--stop", "--drain")
    campaign.standby.cut_power(*campaign.standby.brokers)
    campaign.standby.settle()
    campaign.check_exact()


@pytest.mark.long
@pytest.mark.root("mounts file systems on loop devices")
def test_keeps_lowered_offsets_when_all_power_is_cut(new_campaign):
    campaign = new_campaign(MixedFaults, file_system="ext4")
    campaign.lose_copied_tail()
    beyond = campaign.standby.offsets()
    campaign.mirror.run("--stop")
    lowered = campaign.standby.offsets()
    assert lowered != beyond
    campaign.standby.cut_power(*campaign.standby.brokers)
    campaign.standby.settle()
    assert campaign.standby.offsets() == lowered
