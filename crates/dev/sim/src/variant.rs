//! Optional behaviour of a run. A separate random generator chooses the options from the seed. So a new
//! option does not change the runs that do not use it.

use crate::{PlantedFault, rng::Rng};

/// Runs from this seed up to [`FIRST_TIERED_SEED`] have a share group.
pub const FIRST_SHARE_SEED: u64 = 1_000_000;
/// Runs from this seed up to [`FIRST_BALANCE_SEED`] have tiered topics.
pub const FIRST_TIERED_SEED: u64 = 2_000_000;
/// Runs from this seed up to [`FIRST_CUT_SEED`] have the continuous balancer.
pub const FIRST_BALANCE_SEED: u64 = 3_000_000;
/// Runs with this seed or a higher one have the rules for brokers that are cut off.
pub const FIRST_CUT_SEED: u64 = 4_000_000;

/// The optional behaviour of one run.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Variant {
    /// The operator deletes topics, and creates them again with the same name.
    pub(crate) deletes: bool,
    /// Topics with `unclean.leader.election.enable`.
    pub(crate) unclean: &'static [&'static str],
    /// The operator also requests unclean elections.
    pub(crate) asks_unclean: bool,
    /// Number of controllers beyond the first three that may become voters. If it is not 0, voters are added
    /// and removed.
    pub(crate) joiners: i32,
    /// Controllers notice by closed connections that a broker is gone (ADR 0011). Sometimes the broker is
    /// still alive.
    pub(crate) reports_gone_brokers: bool,
    /// A client deletes records, and the operator changes `retention.bytes`.
    pub(crate) deletes_records: bool,
    /// Clients copy records with transactions. The value is the cluster's `transaction.version`.
    pub(crate) transactions: Option<i16>,
    /// Faults follow each other closely.
    pub(crate) stormy: bool,
    /// Answers to AlterPartition are lost, and the leader then gets no metadata for a while.
    pub(crate) hides_decisions: bool,
    /// The cluster is one node.
    pub(crate) single: bool,
    /// `ottla.acks.all.fsync` is `always` instead of `alone`.
    pub(crate) always_syncs: bool,
    /// Syncs fail.
    pub(crate) fails_syncs: bool,
    /// All nodes lose power at once.
    pub(crate) blackouts: bool,
    /// Nodes lose synced files while they are stopped.
    pub(crate) loses_files: bool,
    /// A node gets an empty disk, perhaps a voter.
    pub(crate) replaces_disks: bool,
    /// The quorum is dynamic, even if no voter is added or removed.
    pub(crate) dynamic: bool,
    /// The new disk has another directory id.
    pub(crate) changes_directory: bool,
    /// `ottla.unclean.recovery.timeout.ms` is shorter than many restarts.
    pub(crate) ends_recovery_wait: bool,
    /// Stored batches get damaged.
    pub(crate) rots: bool,
    /// Disks do not answer for a while.
    pub(crate) hangs: bool,
    /// Disks are full for a while.
    pub(crate) fills: bool,
    /// Consumer groups and a Streams group take the place of the classic group.
    pub(crate) modern_groups: bool,
    /// The monitor of the classic group's lag asks for stable offsets, also from a replaced coordinator.
    pub(crate) watches_stable: bool,
    /// Followers append responses later, as on other processors, and fetch other partitions meanwhile.
    pub(crate) appends_later: bool,
    /// A share group takes the place of the classic group.
    pub(crate) share_groups: bool,
    /// The share group has `ottla.share.key.order.enable`.
    pub(crate) orders_keys: bool,
    /// The share group waits before each retry, and counts open records instead of a span of offsets.
    pub(crate) backs_off: bool,
    /// All topics but the internal ones are tiered.
    pub(crate) tiers: bool,
    /// The continuous balancer runs. Brokers join, get cordoned and die for good.
    pub(crate) balances: bool,
    /// Ports of brokers get cut off. Brokers step aside, and report unreachable leaders (ADR 0048). The other
    /// runs lack these rules, as Kafka's brokers do: no promise may depend on them.
    pub(crate) cuts: bool,
}

impl Variant {
    /// Returns the options of the run with this seed. With a planted fault, the run has only the options that
    /// the fault needs. Other options would make the fault rarer.
    pub(crate) fn of(seed: u64, fault: Option<PlantedFault>) -> Self {
        match fault {
            None if seed >= FIRST_CUT_SEED => Self::draw_with_cuts(seed),
            None if seed >= FIRST_BALANCE_SEED => Self::draw_with_balancer(seed),
            None if seed >= FIRST_TIERED_SEED => Self::draw_with_tiers(seed),
            None if seed >= FIRST_SHARE_SEED => Self::draw_with_share_group(seed),
            None => Self::draw(seed),
            Some(PlantedFault::ClaimLogByName | PlantedFault::ServeDeletedTopics) => {
                Self { deletes: true, ..Self::default() }
            }
            Some(PlantedFault::JoinerFounds | PlantedFault::VoteAlone) => {
                Self { joiners: 2, ..Self::default() }
            }
            Some(PlantedFault::DeleteUncommitted | PlantedFault::AnswerDeletionEarly) => {
                Self { deletes_records: true, ..Self::default() }
            }
            Some(fault) if (PlantedFault::MarkerLost..=PlantedFault::HideAborted).contains(&fault) => {
                Self { transactions: Some(2), ..Self::default() }
            }
            Some(PlantedFault::NoSyncWhileProposing) => Self { single: true, ..Self::default() },
            Some(PlantedFault::TrustPageCache) => Self { single: true, fails_syncs: true, ..Self::default() },
            Some(PlantedFault::FollowerSkipsSync) => {
                Self { always_syncs: true, blackouts: true, ..Self::default() }
            }
            Some(
                PlantedFault::ElectLastLeader
                | PlantedFault::ForgetHardState
                | PlantedFault::RaftForgetsToSync
                | PlantedFault::ClaimCleanShutdown
                | PlantedFault::IgnoreBrokerEpochs,
            ) => Self { blackouts: true, ..Self::default() },
            Some(
                PlantedFault::FencedIntoIsr | PlantedFault::LoadUnsettled | PlantedFault::TellPastTimeouts,
            ) => Self { stormy: true, reports_gone_brokers: true, ..Self::default() },
            Some(PlantedFault::ForgetProposal) => {
                Self { stormy: true, hides_decisions: true, ..Self::default() }
            }
            Some(PlantedFault::SkipBarrier) => Self { watches_stable: true, ..Self::default() },
            Some(PlantedFault::HideLoss) => Self { loses_files: true, ..Self::default() },
            Some(PlantedFault::WipedVoterVotes) => Self { replaces_disks: true, ..Self::default() },
            Some(PlantedFault::ServeDamage | PlantedFault::StartOverInSync) => {
                Self { rots: true, ..Self::default() }
            }
            Some(PlantedFault::AssignBeforeDurable) => {
                Self { modern_groups: true, stormy: true, ..Self::default() }
            }
            Some(
                PlantedFault::ConfirmRevocation
                | PlantedFault::AcceptZombieCommit
                | PlantedFault::LoseWork
                | PlantedFault::LoseMetadataChange,
            ) => Self { modern_groups: true, ..Self::default() },
            Some(
                PlantedFault::ConfirmBeforeStored | PlantedFault::SkipHoles | PlantedFault::IgnoreFailedWrite,
            ) => Self { share_groups: true, stormy: true, always_syncs: true, ..Self::default() },
            Some(PlantedFault::DropKeys) => Self { share_groups: true, orders_keys: true, ..Self::default() },
            Some(PlantedFault::FinishBeforeDeadLetter | PlantedFault::EndLocksEarly) => {
                Self { share_groups: true, ..Self::default() }
            }
            Some(PlantedFault::IgnoreLineage) => {
                Self { tiers: true, unclean: &["orders", "events"], stormy: true, ..Self::default() }
            }
            Some(
                PlantedFault::TrustStartedCopy
                | PlantedFault::SweepUncovered
                | PlantedFault::ForgetRemoteStart
                | PlantedFault::NeverSweep,
            ) => Self { tiers: true, ..Self::default() },
            Some(PlantedFault::KeepThrottles | PlantedFault::MissCordon | PlantedFault::MoveToOneReplica) => {
                Self { balances: true, ..Self::default() }
            }
            Some(PlantedFault::HideUnreachable | PlantedFault::TakeSilentForDead) => {
                Self { cuts: true, ..Self::default() }
            }
            Some(_) => Self::default(),
        }
    }

    /// True if the voters of the quorum have directory ids (KIP-853).
    pub(crate) fn is_dynamic(&self) -> bool {
        self.dynamic || self.joiners > 0
    }

    fn draw_with_share_group(seed: u64) -> Self {
        let drawn = Self::draw(seed);
        Self {
            share_groups: true,
            orders_keys: seed % 2 == 1,
            backs_off: seed % 4 >= 2,
            transactions: None,
            modern_groups: false,
            // A loss of records ends the checks of the group, so the options that allow one are left out.
            deletes: false,
            unclean: &[],
            loses_files: false,
            replaces_disks: false,
            rots: false,
            ends_recovery_wait: false,
            always_syncs: drawn.always_syncs || drawn.blackouts,
            ..drawn
        }
    }

    fn draw_with_tiers(seed: u64) -> Self {
        let drawn = Self::draw(seed);
        // Unclean elections leave segments of replaced leaders in the bucket, so more runs allow them.
        let allows_unclean = drawn.transactions.is_none() && seed % 2 == 1;
        Self {
            tiers: true,
            unclean: if allows_unclean { &["orders", "events"] } else { drawn.unclean },
            deletes_records: drawn.deletes_records || drawn.transactions.is_none() && seed % 4 >= 2,
            modern_groups: false,
            deletes: false,
            loses_files: false,
            rots: false,
            ..drawn
        }
    }

    fn draw_with_balancer(seed: u64) -> Self {
        Self {
            balances: true,
            single: false,
            // An allowed loss could hide one that a move has caused.
            unclean: &[],
            // A dead node takes a copy of its logs along, and perhaps a vote. No second one may get lost.
            joiners: 0,
            loses_files: false,
            replaces_disks: false,
            rots: false,
            ..Self::draw(seed)
        }
    }

    fn draw_with_cuts(seed: u64) -> Self {
        let drawn = if seed % 4 == 3 { Self::draw_with_balancer(seed) } else { Self::draw(seed) };
        // The first cut must be the only fault, and must leave a quorum.
        Self { cuts: true, single: false, hides_decisions: false, joiners: 0, ..drawn }
    }

    fn draw(seed: u64) -> Self {
        let mut rng = Rng::new(seed ^ 0x7465_6D70_6572);
        let deletes = rng.permille(350);
        let unclean: &[&[&str]] = &[&["orders"], &["events"], &["orders", "events"]];
        let unclean = if rng.permille(350) { unclean[rng.index(unclean.len())] } else { &[] };
        let asks_unclean = rng.permille(500);
        let joiners = if rng.permille(350) { i32::try_from(rng.between(1, 2)).expect("few") } else { 0 };
        let reports_gone_brokers = rng.permille(500);
        let deletes_records = rng.permille(350);
        let transactions = rng.permille(400).then(|| rng.pick(&[0, 1, 2, 2, 2]).expect("some"));
        let drawn = Self {
            deletes,
            unclean,
            asks_unclean,
            joiners,
            reports_gone_brokers,
            deletes_records,
            transactions,
            stormy: rng.permille(300),
            hides_decisions: rng.permille(150),
            single: rng.permille(120),
            always_syncs: rng.permille(300),
            fails_syncs: rng.permille(400),
            blackouts: rng.permille(400),
            loses_files: rng.permille(400),
            replaces_disks: rng.permille(400) && joiners == 0,
            dynamic: rng.permille(400),
            changes_directory: rng.permille(500),
            ends_recovery_wait: rng.permille(200),
            rots: rng.permille(800),
            hangs: rng.permille(250),
            fills: rng.permille(200),
            modern_groups: rng.permille(400) && transactions.is_none(),
            watches_stable: rng.permille(200),
            appends_later: rng.permille(250),
            ..Self::default()
        };
        // Lost files could take the last healthy copy of a damaged batch.
        let drawn = Self { rots: drawn.rots && !drawn.loses_files && !drawn.replaces_disks, ..drawn };
        // Without the wait, an old coordinator that stays away could commit assignments beside its successor.
        let drawn = Self { ends_recovery_wait: drawn.ends_recovery_wait && !drawn.modern_groups, ..drawn };
        let drawn = if drawn.single {
            Self { joiners: 0, replaces_disks: false, dynamic: false, ..drawn }
        } else {
            drawn
        };
        if transactions.is_none() {
            return drawn;
        }
        // The checks compare copies with their originals, so no option may delete or lose the originals.
        let drawn =
            Self { deletes: false, unclean: &[], deletes_records: false, loses_files: false, ..drawn };
        // A transaction needs many nodes at once. Few would be committed between frequent faults.
        Self { stormy: false, hides_decisions: false, ..drawn }
    }
}
