//! Faults that can be planted, to show that the checks find them.
//!
//! Each fault sits in the simulation's own drivers, or wraps the input and output of a core. Production code
//! has no faults.
//!
//! Each fault names the check that must find it, and the options that its runs need. It has no stored seed,
//! because each change of a core moves the seeds. `tests/planted.rs` searches for one.

use crate::variant::Variant;

macro_rules! faults {
    ($(
        $(#[doc = $doc:literal])*
        $name:ident = $text:literal, by $check:literal, with [$($option:ident),*];
    )*) => {
        /// A planted fault.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum PlantedFault {
            $($(#[doc = $doc])* $name,)*
        }

        impl PlantedFault {
            /// All faults.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// Returns the name for the command line.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }

            /// Returns the name of the check that must find the fault.
            #[must_use]
            pub fn check(self) -> &'static str {
                [$($check),*][self as usize]
            }

            /// Returns only the options that the fault needs. Other options would make it rarer.
            pub(crate) fn variant(self) -> Variant {
                [$(Variant { $($option: true,)* ..Variant::default() }),*][self as usize]
            }
        }
    };
}

faults! {
    /// A follower does not truncate its log when it diverges from the leader's.
    SkipTruncation = "skip-truncation", by "in-sync-have-all", with [];
    /// The leader assumes that each follower that fetches has the whole log.
    HighWatermarkEarly = "high-watermark-early", by "in-sync-have-all", with [];
    /// Fetches carry no epochs, neither the leader's nor that of the last record.
    IgnoreLeaderEpochs = "ignore-leader-epochs", by "in-sync-have-all", with [];
    /// A restarted controller has forgotten its term and its vote.
    ForgetHardState = "forget-hard-state", by "replicas-recover", with [blackouts];
    /// Raft writes its log and hard state but does not sync them.
    RaftForgetsToSync = "raft-forgets-to-sync", by "metadata-equal", with [blackouts];
    /// A leader answers acks=all as soon as it has appended the batch.
    AckBeforeReplication = "ack-before-replication", by "acknowledged-is-committed", with [];
    /// Broker epochs are ignored (KIP-903), so a broker counts as in sync after a restart that lost records.
    IgnoreBrokerEpochs = "ignore-broker-epochs", by "in-sync-have-all", with [blackouts];
    /// Controllers publish their decisions before these are committed.
    ApplyUncommitted = "apply-uncommitted", by "metadata-equal", with [];
    /// The controller accepts every broker into the in-sync set.
    FencedIntoIsr = "fenced-into-isr", by "in-sync-are-active", with [stormy, reports_gone_brokers];
    /// The preferred replica leads in every epoch in which it is in sync.
    TwoLeaders = "two-leaders", by "one-leader-per-epoch", with [];
    /// Leaders do not check the sequence numbers of idempotent producers.
    SkipSequenceCheck = "skip-sequence-check", by "producer-batches-in-order", with [];
    /// Leaders take any batch of an unknown producer, although they have refused the one before it.
    ForgetRefusals = "forget-refusals", by "producer-batches-in-order", with [stormy, deletes];
    /// A new leader starts with an empty producer table.
    ForgetProducers = "forget-producers", by "producer-batches-in-order", with [];
    /// A follower truncates its log to its own high watermark, as before KIP-101.
    TruncateToHighWatermark = "truncate-to-high-watermark", by "truncated-committed", with [];
    /// A broker leads by old metadata from its disk, before it is registered.
    LeadBeforeRegistration = "lead-before-registration", by "leader-has-all", with [];
    /// A leader that is the only in-sync replica acknowledges unsynced records.
    NoSyncWhenAlone = "no-sync-when-alone", by "acknowledged-unsynced", with [];
    /// The leader returns to the old in-sync set after any error or timeout of its proposal. The change
    /// may have been made.
    ForgetProposal = "forget-proposal", by "in-sync-have-all", with [stormy, hides_decisions];
    /// A new coordinator loads its partition only up to the high watermark, which may be old.
    LoadToHighWatermark = "load-to-high-watermark", by "offsets-do-not-go-back", with [];
    /// A new coordinator loads its partition up to the log end, without waiting for replication.
    LoadUnsettled = "load-unsettled", by "offsets-do-not-go-back", with [stormy, reports_gone_brokers];
    /// A coordinator treats records as replicated after they timed out.
    TellPastTimeouts = "tell-past-timeouts", by "offsets-do-not-go-back", with [stormy, reports_gone_brokers];
    /// A coordinator answers before its records are replicated.
    AnswerBeforeDurable = "answer-before-durable", by "offsets-do-not-go-back", with [];
    /// Every restart claims that the last shutdown was clean.
    ClaimCleanShutdown = "claim-clean-shutdown", by "in-sync-have-all", with [blackouts];
    /// A broker uses the log directory with the topic's name, even if it belongs to a deleted topic.
    ClaimLogByName = "claim-log-by-name", by "equal-below-high-watermark", with [deletes];
    /// Brokers keep the replicas of deleted topics.
    ServeDeletedTopics = "serve-deleted-topics", by "deleted-topics-are-not-served", with [deletes];
    /// The controller elects any active replica where an unclean election is forbidden.
    UncleanWhereForbidden = "unclean-where-forbidden", by "most-complete-leads",
        with [stormy, reports_gone_brokers];
    /// The controller forgets the last in-sync replicas when it removes them from the in-sync set.
    ForgetEligible = "forget-eligible", by "has-eligible-replica", with [stormy, reports_gone_brokers];
    /// A controller that should join the quorum founds its own quorum.
    JoinerFounds = "joiner-founds", by "metadata-equal", with [joiners];
    /// A restarted controller believes that it is the only voter.
    VoteAlone = "vote-alone", by "metadata-equal", with [joiners];
    /// Retention deletes records above the high watermark.
    DeleteUncommitted = "delete-uncommitted", by "deleted-are-committed", with [deletes_records];
    /// A leader answers DeleteRecords before its followers have deleted the records.
    AnswerDeletionEarly = "answer-deletion-early", by "in-sync-have-deleted", with [deletes_records];
    /// A leader confirms a transaction marker that it did not write.
    MarkerLost = "marker-lost", by "transactions-do-not-mix", with [transactions];
    /// InitProducerId does not raise the epoch of a producer.
    KeepProducerEpoch = "keep-producer-epoch", by "acknowledged-is-committed", with [transactions];
    /// A transaction coordinator does not check the producer's epoch in EndTxn.
    AcceptOldEnd = "accept-old-end", by "copies-match-positions", with [transactions];
    /// Leaders do not ask the coordinator before the first batch of a transaction (KIP-890).
    SkipVerification = "skip-verification", by "transactions-do-not-mix", with [transactions];
    /// A new coordinator does not send the markers of prepared transactions.
    ForgetPrepared = "forget-prepared", by "transactions-end", with [transactions];
    /// Open transactions never time out.
    ForgetTimeouts = "forget-timeouts", by "transactions-end", with [transactions];
    /// Offsets of a transaction take effect before the transaction is committed.
    CommitOffsetsEarly = "commit-offsets-early", by "copies-match-positions", with [transactions];
    /// A copier begins one record before its committed position.
    CopyAgain = "copy-again", by "copies-once", with [transactions];
    /// Consumers with `read_committed` read up to the high watermark.
    ReadUnstable = "read-unstable", by "reads-committed", with [transactions, loses_files];
    /// Fetch does not name the aborted transactions.
    HideAborted = "hide-aborted", by "reads-committed", with [transactions];
    /// An observer of the metadata quorum continues after a snapshot without applying it.
    SkipSnapshot = "skip-snapshot", by "existing-topics-are-known", with [];
    /// A leader that is the only in-sync replica does not sync while its proposal is pending.
    NoSyncWhileProposing = "no-sync-while-proposing", by "acknowledged-unsynced", with [single];
    /// A start after a failed sync verifies the log from the page cache.
    TrustPageCache = "trust-page-cache", by "acknowledged-unsynced", with [single, fails_syncs];
    /// A start after a crash removes the last segment.
    DropLastSegment = "drop-last-segment", by "committed-survives", with [single];
    /// A power cut takes the last batch although it was synced, as if its page had been written again.
    LoseSyncedBatch = "lose-synced-batch", by "acknowledged-survives", with [single];
    /// A start takes every gap between segments for a result of compaction.
    AcceptGaps = "accept-gaps", by "equal-below-high-watermark", with [];
    /// With `ottla.acks.all.fsync=always`, only the leader syncs.
    FollowerSkipsSync = "follower-skips-sync", by "in-sync-have-synced", with [always_syncs, blackouts];
    /// Brokers do not report their logs, so the last known leader leads after a crash of all replicas.
    ElectLastLeader = "elect-last-leader", by "most-complete-leads", with [blackouts];
    /// Heartbeats lack the reports about some logs without a leader.
    WithholdReports = "withhold-reports", by "logs-are-reported", with [blackouts];
    /// The controller gives up the wait for absent replicas before the timeout.
    EndWaitEarly = "end-wait-early", by "most-complete-leads", with [blackouts, ends_recovery_wait];
    /// A start treats the loss of synced records like a torn end.
    HideLoss = "hide-loss", by "in-sync-have-all", with [loses_files];
    /// Reports do not say that a log has lost its oldest segments.
    HideLostStart = "hide-lost-start", by "most-complete-leads", with [blackouts, loses_files];
    /// A leader still knows the batches that were in its lost files.
    RememberLostBatches = "remember-lost-batches", by "duplicate-is-stored", with [single, loses_files];
    /// A salvage writes no substitutes for the markers in a gap.
    SkipSubstitutes = "skip-substitutes", by "salvage-keeps-outcomes", with [single, transactions, loses_files];
    /// Compaction removes tombstones and markers that a replica outside the ISR has not received.
    ForgetDeletions = "forget-deletions", by "compaction-keeps-last-values", with [compacts, modern_groups];
    /// Brokers report each log without a leader as broken, so that no automatic election is possible.
    ReportBroken = "report-broken", by "replicas-recover", with [blackouts, loses_files];
    /// A voter with a new disk votes before it has caught up.
    WipedVoterVotes = "wiped-voter-votes", by "one-controller-per-term", with [replaces_disks];
    /// Reads do not verify the stored batches.
    ServeDamage = "serve-damage", by "consumed-is-committed", with [rots];
    /// A damaged replica starts over without its withdrawal.
    StartOverInSync = "start-over-in-sync", by "in-sync-have-all", with [rots, compacts];
    /// A coordinator tells a member its assignment before the records are replicated.
    AssignBeforeDurable = "assign-before-durable", by "one-owner", with [modern_groups, stormy];
    /// Each heartbeat of a consumer says that the member has given up its partitions.
    ConfirmRevocation = "confirm-revocation", by "one-owner", with [modern_groups];
    /// A coordinator confirms the commit of a member that it has removed.
    AcceptZombieCommit = "accept-zombie-commit", by "zombies-cannot-commit", with [modern_groups];
    /// The topics of regular expressions never reach the coordinator.
    LoseWork = "lose-work", by "groups-settle", with [modern_groups];
    /// A group coordinator keeps the metadata that it was loaded with.
    LoseMetadataChange = "lose-metadata-change", by "groups-settle", with [modern_groups];
    /// A leader confirms an acknowledgement before the share coordinator has stored it.
    ConfirmBeforeStored = "confirm-before-stored", by "share-confirmed-stays",
        with [share_groups, stormy, always_syncs];
    /// A leader takes the holes in the stored state for accepted records (KAFKA-18494).
    SkipHoles = "skip-holes", by "share-start-passes-finished", with [share_groups, stormy, always_syncs];
    /// A leader tells the share coordinator nothing about its log, as in Kafka.
    HideLogHistory = "hide-log-history", by "share-start-passes-finished",
        with [share_groups, stormy, unclean, blackouts];
    /// A leader takes a write of state for stored, although it has failed.
    IgnoreFailedWrite = "ignore-failed-write", by "share-confirmed-stays",
        with [share_groups, stormy, always_syncs];
    /// A leader finishes a record before its dead letter is written.
    FinishBeforeDeadLetter = "finish-before-dead-letter", by "share-start-passes-finished",
        with [share_groups];
    /// A leader does not read the keys of records, although the group wants their order.
    DropKeys = "drop-keys", by "share-keys-in-order", with [share_groups, orders_keys];
    /// A leader delivers open and aborted records, although the group has `read_committed`.
    ShareUncommitted = "share-uncommitted", by "share-reads-committed",
        with [share_groups, transactions, shares_committed];
    /// A leader takes the records of committed transactions for aborted ones.
    SkipCommitted = "skip-committed", by "share-start-passes-finished",
        with [share_groups, transactions, shares_committed];
    /// A leader releases records before their locks end.
    EndLocksEarly = "end-locks-early", by "share-one-holder", with [share_groups, loses_files];
    /// Brokers take a started copy for a finished one, and delete their local segments.
    TrustStartedCopy = "trust-started-copy", by "offloaded-are-copied", with [tiers];
    /// Brokers choose remote segments by their offsets alone, also those of a replaced leader.
    IgnoreLineage = "ignore-lineage", by "offloaded-are-copied", with [tiers, unclean, stormy];
    /// A leader deletes an old unfinished copy, although no other segment has its records.
    SweepUncovered = "sweep-uncovered", by "offloaded-are-copied", with [tiers];
    /// A follower takes its leader's local log start for the log start.
    ForgetRemoteStart = "forget-remote-start", by "follower-keeps-log-start", with [tiers];
    /// Leaders keep the objects of failed copies.
    NeverSweep = "never-sweep", by "bucket-settles", with [tiers];
    /// A coordinator returns stable offsets, and does not confirm that it still leads.
    SkipBarrier = "skip-barrier", by "offsets-do-not-go-back", with [watches_stable];
    /// The balancer never removes a throttle.
    KeepThrottles = "keep-throttles", by "throttles-end", with [balances];
    /// The balancer does not see cordons.
    MissCordon = "miss-cordon", by "leaving-brokers-empty", with [balances];
    /// A move names only one replica, and may change the replication factor.
    MoveToOneReplica = "move-to-one-replica", by "moves-keep-factor", with [balances];
    /// The balancer does not see that a log dir has failed.
    MissFailedDir = "miss-failed-dir", by "copies-return", with [balances, two_dirs];
    /// The balancer does not see racks.
    MissRacks = "miss-racks", by "replicas-span-racks", with [balances, racks];
    /// Each node believes the wall clock of its machine.
    BelieveMachine = "believe-machine", by "clock", with [steps_clock];
    /// Heartbeats do not name the leaders that a broker cannot reach.
    HideUnreachable = "hide-unreachable", by "leader-is-reachable", with [cuts];
    /// A broker that is cut off takes itself for the last survivor.
    TakeSilentForDead = "take-silent-for-dead", by "steps-aside", with [cuts];
    /// A mirror continues at its log end, and does not compare its log with the source's.
    SkipComparison = "skip-comparison", by "copy-is-prefix", with [mirrors, single];
    /// A mirror removes the records that the source lacks, and does not wait for the operator.
    AssumeConsent = "assume-consent", by "cuts-need-consent", with [mirrors, single];
    /// Leaders take writes as soon as a switch begins.
    WriteWhileStopping = "write-while-stopping", by "copy-refuses-writes", with [mirrors, single];
    /// A switch writes no markers.
    SkipStopMarkers = "skip-stop-markers", by "switch-ends-transactions", with [mirrors, single];
    /// A switch does not reset the copied producers whose ids this cluster has issued, too.
    KeepCopiedProducers = "keep-copied-producers", by "producer-known", with [mirrors, single];
    /// A planned switch does not wait for the copy.
    SkipDrain = "skip-drain", by "planned-switch-is-exact", with [mirrors, single];
    /// A coordinator reports a group as ready, but stores none of the source's offsets.
    SkipOffsets = "skip-offsets", by "planned-switch-keeps-offsets", with [mirrors, single];
    /// A coordinator stores offsets beyond the copy, and the switch does not lower them.
    KeepHighOffsets = "keep-high-offsets", by "groups-skip-nothing", with [mirrors, single];
}

impl PlantedFault {
    /// Returns the fault with this name.
    #[must_use]
    pub fn by_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|fault| fault.name() == name)
    }
}
