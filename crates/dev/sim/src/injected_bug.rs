//! Bugs that can be injected deliberately, to show that the checks detect them.
//!
//! Each bug is implemented in the simulation's own drivers, or by altering the input or output of a core, so
//! production code contains none of them.
//!
//! Each bug names the check that must detect it, and the options that its runs need. No seed is stored for
//! it, because any change to a core changes which seeds expose the bug. Instead, `tests/injected_bugs.rs`
//! searches for one.

use crate::variant::RunFeatures;

macro_rules! faults {
    ($(
        $(#[doc = $doc:literal])*
        $name:ident = $text:literal, by $check:literal, with [$($option:ident),*];
    )*) => {
        /// A deliberately injected bug.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum InjectedBug {
            $($(#[doc = $doc])* $name,)*
        }

        impl InjectedBug {
            /// All injectable bugs.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// Returns the name for the command line.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }

            /// Returns the name of the check that must detect the bug.
            #[must_use]
            pub fn check(self) -> &'static str {
                [$($check),*][self as usize]
            }

            /// Returns a variant with only the options that the bug needs, because other options would make
            /// it trigger less often.
            pub(crate) fn variant(self) -> RunFeatures {
                [$(RunFeatures { $($option: true,)* ..RunFeatures::default() }),*][self as usize]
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
    /// A controller syncs raft's log, but not the metadata log, which is all that Kafka reads.
    MetadataLogUnsynced = "metadata-log-unsynced", by "metadata-equal", with [blackouts, switches_to_kafka];
    /// A controller writes its logs and raft's hard state, but does not sync them.
    RaftForgetsToSync = "raft-forgets-to-sync", by "metadata-equal", with [blackouts];
    /// A leader acknowledges an acks=all write as soon as it has appended the batch.
    AckBeforeReplication = "ack-before-replication", by "acknowledged-is-committed", with [];
    /// Broker epochs are ignored (KIP-903), so a broker counts as in sync after a restart that lost records.
    IgnoreBrokerEpochs = "ignore-broker-epochs", by "in-sync-have-all", with [blackouts];
    /// Controllers publish their decisions before these are committed.
    ApplyUncommitted = "apply-uncommitted", by "metadata-equal", with [];
    /// The controller accepts any broker into the ISR.
    FencedIntoIsr = "fenced-into-isr", by "in-sync-are-active", with [frequent_faults, reports_gone_brokers];
    /// The preferred replica leads in every epoch in which it is in sync.
    TwoLeaders = "two-leaders", by "one-leader-per-epoch", with [];
    /// Leaders do not check the sequence numbers of idempotent producers.
    SkipSequenceCheck = "skip-sequence-check", by "producer-batches-in-order", with [];
    /// Leaders accept any batch from an unknown producer, even if they have rejected the preceding batch.
    ForgetRefusals = "forget-refusals", by "producer-batches-in-order", with [frequent_faults, deletes];
    /// A new leader starts with an empty producer table.
    ForgetProducers = "forget-producers", by "producer-batches-in-order", with [];
    /// A follower truncates its log to its own high watermark, as before KIP-101.
    TruncateToHighWatermark = "truncate-to-high-watermark", by "truncated-committed", with [];
    /// A broker acts as leader based on stale metadata from its disk, before it is registered.
    LeadBeforeRegistration = "lead-before-registration", by "leader-has-all", with [];
    /// A leader that is the only in-sync replica acknowledges unsynced records.
    NoSyncWhenAlone = "no-sync-when-alone", by "acknowledged-unsynced", with [];
    /// The leader reverts to the old ISR after any error or timeout of its proposal, although the controller
    /// may have applied the change.
    ForgetProposal = "forget-proposal", by "in-sync-have-all",
        with [frequent_faults, drops_alter_partition_responses];
    /// A new coordinator loads its partition only up to the high watermark, which may be old.
    LoadToHighWatermark = "load-to-high-watermark", by "offsets-do-not-go-back", with [];
    /// A new coordinator loads its partition up to the log end, without waiting for replication.
    LoadUnsettled = "load-unsettled", by "offsets-do-not-go-back",
        with [frequent_faults, reports_gone_brokers];
    /// A coordinator treats records as replicated after they timed out.
    CommitAfterTimeout = "tell-past-timeouts", by "offsets-do-not-go-back",
        with [frequent_faults, reports_gone_brokers];
    /// A coordinator responds before its records are replicated.
    AnswerBeforeDurable = "answer-before-durable", by "offsets-do-not-go-back", with [];
    /// Every restart claims that the last shutdown was clean.
    ClaimCleanShutdown = "claim-clean-shutdown", by "in-sync-have-all", with [blackouts];
    /// A broker uses the log directory with the topic's name, even if it belongs to a deleted topic.
    ClaimLogByName = "claim-log-by-name", by "equal-below-high-watermark", with [deletes];
    /// Brokers keep the replicas of deleted topics.
    ServeDeletedTopics = "serve-deleted-topics", by "deleted-topics-are-not-served", with [deletes];
    /// The controller elects any active replica where an unclean election is forbidden.
    UncleanWhereForbidden = "unclean-where-forbidden", by "most-complete-leads",
        with [frequent_faults, reports_gone_brokers];
    /// The controller forgets the last in-sync replicas when it removes them from the ISR.
    ForgetEligible = "forget-eligible", by "has-eligible-replica",
        with [frequent_faults, reports_gone_brokers];
    /// A controller that should join the quorum bootstraps a quorum of its own.
    JoinerBootstraps = "joiner-founds", by "metadata-equal", with [joiners];
    /// A restarted controller believes that it is the only voter.
    VoteAlone = "vote-alone", by "metadata-equal", with [joiners];
    /// Retention deletes records above the high watermark.
    DeleteUncommitted = "delete-uncommitted", by "deleted-are-committed", with [deletes_records];
    /// A leader responds to DeleteRecords before its followers have deleted the records.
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
    /// Fetch responses omit the aborted transactions.
    HideAborted = "hide-aborted", by "reads-committed", with [transactions];
    /// An observer of the metadata quorum continues after a snapshot without applying it.
    SkipSnapshot = "skip-snapshot", by "existing-topics-are-known", with [];
    /// A leader that is the only in-sync replica does not sync while its proposal is pending.
    NoSyncWhileProposing = "no-sync-while-proposing", by "acknowledged-unsynced", with [single];
    /// After a failed sync, startup verifies the log by reading from the page cache.
    TrustPageCache = "trust-page-cache", by "acknowledged-unsynced", with [single, fails_syncs];
    /// After a crash, startup removes the last segment.
    DropLastSegment = "drop-last-segment", by "committed-survives", with [single];
    /// A power failure destroys the last batch although it was synced, as if its page had been written again.
    LoseSyncedBatch = "lose-synced-batch", by "acknowledged-survives", with [single];
    /// Startup does not replay the journal.
    SkipReplay = "skip-replay", by "committed-survives", with [single];
    /// A checkpoint of the journal releases its entries without syncing the segments.
    ReleaseUnsynced = "release-unsynced", by "acknowledged-unsynced", with [single];
    /// Startup opens a log although the journal that its key file refers to is lost.
    HideLostJournal = "hide-lost-journal", by "lost-journal-closes-log",
        with [single, loses_files, frequent_faults];
    /// A truncation keeps the log's key file, so that a replay brings the truncated records back.
    KeepJournalKey = "keep-journal-key", by "equal-below-high-watermark",
        with [always_syncs, frequent_faults];
    /// Startup assumes that every gap between segments is the result of compaction.
    AcceptGaps = "accept-gaps", by "equal-below-high-watermark", with [];
    /// With `ottla.acks.all.fsync=always`, only the leader syncs.
    FollowerSkipsSync = "follower-skips-sync", by "in-sync-have-synced", with [always_syncs, blackouts];
    /// Brokers do not report their logs, so the last known leader leads after a crash of all replicas.
    ElectLastLeader = "elect-last-leader", by "most-complete-leads", with [blackouts];
    /// Heartbeats omit the reports on some logs of leaderless partitions.
    WithholdReports = "withhold-reports", by "logs-are-reported", with [blackouts];
    /// The controller stops waiting for absent replicas before the timeout.
    EndWaitEarly = "end-wait-early", by "most-complete-leads", with [blackouts, ends_recovery_wait];
    /// Startup treats the loss of synced records like a torn write at the end of the log.
    HideLoss = "hide-loss", by "in-sync-have-all", with [loses_files];
    /// Reports do not say that a log has lost its oldest segments.
    HideLostStart = "hide-lost-start", by "most-complete-leads", with [blackouts, loses_files];
    /// A leader's producer table still contains the batches that were in its lost files.
    RememberLostBatches = "remember-lost-batches", by "duplicate-is-stored", with [single, loses_files];
    /// A salvage writes no synthetic markers in place of the markers that were lost in a gap.
    SkipSubstitutes = "skip-substitutes", by "salvage-keeps-outcomes",
        with [single, transactions, loses_files];
    /// Compaction removes tombstones and markers that a replica outside the ISR has not received.
    ForgetDeletions = "forget-deletions", by "compaction-keeps-last-values", with [compacts, modern_groups];
    /// Brokers report every log of a leaderless partition as incomplete, so that no automatic election is
    /// possible.
    ReportBroken = "report-broken", by "replicas-recover", with [blackouts, loses_files];
    /// A voter with a new disk votes before it has caught up.
    WipedVoterVotes = "wiped-voter-votes", by "one-controller-per-term", with [replaces_disks];
    /// Reads do not verify the stored batches.
    ServeDamage = "serve-damage", by "consumed-is-committed", with [bit_rot];
    /// A corrupt replica discards its log to resync, without first leaving the ISR.
    ResyncWhileInSync = "start-over-in-sync", by "in-sync-have-all", with [bit_rot, compacts];
    /// A coordinator tells a member its assignment before the records are replicated.
    AssignBeforeDurable = "assign-before-durable", by "one-owner", with [modern_groups, frequent_faults];
    /// Every consumer heartbeat claims that the member has released its partitions.
    ConfirmRevocation = "confirm-revocation", by "one-owner", with [modern_groups];
    /// A coordinator confirms the commit of a member that it has removed.
    AcceptZombieCommit = "accept-zombie-commit", by "zombies-cannot-commit", with [modern_groups];
    /// The results of background work, such as the topics that match a regular expression, never reach the
    /// coordinator.
    LoseWork = "lose-work", by "groups-settle", with [modern_groups];
    /// A group coordinator keeps the metadata that it was loaded with.
    LoseMetadataChange = "lose-metadata-change", by "groups-settle", with [modern_groups];
    /// A leader confirms an acknowledgement before the share coordinator has stored it.
    ConfirmBeforeStored = "confirm-before-stored", by "share-confirmed-stays",
        with [share_groups, frequent_faults, always_syncs];
    /// A leader treats the gaps in the stored share state as accepted records (KAFKA-18494).
    SkipHoles = "skip-holes", by "share-start-passes-finished",
        with [share_groups, frequent_faults, always_syncs];
    /// A leader tells the share coordinator nothing about its log, as in Kafka.
    HideLogHistory = "hide-log-history", by "share-start-passes-finished",
        with [share_groups, frequent_faults, unclean, blackouts];
    /// A leader treats a failed write of share state as successful.
    IgnoreFailedWrite = "ignore-failed-write", by "share-confirmed-stays",
        with [share_groups, frequent_faults, always_syncs];
    /// A leader archives a record before its dead letter is written.
    FinishBeforeDeadLetter = "finish-before-dead-letter", by "share-start-passes-finished",
        with [share_groups];
    /// A leader ignores the keys of records, although the group requires delivery in order per key.
    DropKeys = "drop-keys", by "share-keys-in-order", with [share_groups, orders_keys];
    /// A leader delivers records of open and aborted transactions, although the group uses `read_committed`.
    ShareUncommitted = "share-uncommitted", by "share-reads-committed",
        with [share_groups, transactions, shares_committed];
    /// A leader treats the records of committed transactions as aborted.
    SkipCommitted = "skip-committed", by "share-start-passes-finished",
        with [share_groups, transactions, shares_committed];
    /// A leader releases records before their acquisition locks expire.
    EndLocksEarly = "end-locks-early", by "share-one-holder", with [share_groups, loses_files];
    /// Brokers treat a started upload as finished, and delete their local segments.
    TrustStartedCopy = "trust-started-copy", by "offloaded-are-copied", with [tiers];
    /// Brokers choose remote segments by their offsets alone, also those of a replaced leader.
    IgnoreLineage = "ignore-lineage", by "offloaded-are-copied", with [tiers, unclean, frequent_faults];
    /// A leader deletes an old unfinished upload, although no other segment contains its records.
    SweepUncovered = "sweep-uncovered", by "offloaded-are-copied", with [tiers];
    /// A follower uses its leader's local log start offset as the log start offset.
    ForgetRemoteStart = "forget-remote-start", by "follower-keeps-log-start", with [tiers];
    /// Leaders never delete the objects of failed uploads.
    NeverSweep = "never-sweep", by "bucket-settles", with [tiers];
    /// A coordinator returns stable offsets without confirming that it still leads.
    SkipBarrier = "skip-barrier", by "offsets-do-not-go-back", with [watches_stable];
    /// The balancer never removes a throttle.
    KeepThrottles = "keep-throttles", by "throttles-end", with [balances];
    /// The balancer ignores that log directories are cordoned.
    MissCordon = "miss-cordon", by "leaving-brokers-empty", with [balances];
    /// A reassignment names only one replica, and is allowed to change the replication factor.
    MoveToOneReplica = "move-to-one-replica", by "moves-keep-factor", with [balances];
    /// The balancer ignores that a log directory has failed.
    MissFailedDir = "miss-failed-dir", by "copies-return", with [balances, two_dirs];
    /// The balancer ignores racks.
    MissRacks = "miss-racks", by "replicas-span-racks", with [balances, racks];
    /// Each node trusts the wall clock of its own machine.
    TrustLocalClock = "believe-machine", by "clock", with [steps_clock];
    /// Heartbeats do not name the leaders that a broker cannot reach.
    HideUnreachable = "hide-unreachable", by "leader-is-reachable", with [blocks_ports];
    /// An isolated broker assumes that it is the last survivor.
    TakeSilentForDead = "take-silent-for-dead", by "steps-aside", with [blocks_ports];
    /// A mirror continues at its log end, and does not compare its log with the source's.
    SkipComparison = "skip-comparison", by "copy-is-prefix", with [mirrors, single];
    /// Leaders keep accepting writes after their topic has become a mirror topic.
    WriteToMirror = "write-to-mirror", by "copy-refuses-writes", with [mirrors, single];
    /// A cutover writes no markers.
    SkipStopMarkers = "skip-stop-markers", by "switch-ends-transactions", with [mirrors, single];
    /// Both clusters issue the same producer ids.
    CountProducerIdsFromZero = "count-producer-ids-from-zero", by "producer-known", with [mirrors, single];
    /// A planned cutover does not wait for the mirror to catch up.
    SkipDrain = "skip-drain", by "planned-switch-is-exact", with [mirrors, single];
    /// A coordinator reports a group as ready, but stores none of the source's offsets.
    SkipOffsets = "skip-offsets", by "planned-switch-keeps-offsets", with [mirrors, single];
    /// A coordinator stores offsets beyond the end of the mirrored partition.
    KeepHighOffsets = "keep-high-offsets", by "groups-skip-nothing", with [mirrors, single];
    /// A coordinator stores offsets before the output for their input is mirrored.
    CopyOffsetsBeforeOutput = "copy-offsets-before-output", by "output-precedes-offsets", with [mirrors, single];
}

impl InjectedBug {
    /// Returns the bug with this command line name.
    #[must_use]
    pub fn by_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|bug| bug.name() == name)
    }
}
