//! Faults that can be planted, to show that the checks find them.
//!
//! Each fault sits in the simulation's own drivers, or wraps the input and output of a core. Production code
//! has no faults.
//!
//! Each fault has a seed that shows it. If the seed no longer does, `tests/planted.rs` searches and prints
//! another.

macro_rules! faults {
    ($($(#[doc = $doc:literal])* $name:ident = $text:literal, seed $seed:literal;)*) => {
        /// A planted fault.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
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

            /// Returns a seed in which a check finds the fault. A change of a core or driver can change that.
            #[must_use]
            pub fn seed(self) -> u64 {
                [$($seed),*][self as usize]
            }
        }
    };
}

faults! {
    /// A follower does not truncate its log when it diverges from the leader's.
    SkipTruncation = "skip-truncation", seed 1;
    /// The leader assumes that each follower that fetches has the whole log.
    HighWatermarkEarly = "high-watermark-early", seed 0;
    /// Fetches carry no epochs, neither the leader's nor that of the last record.
    IgnoreLeaderEpochs = "ignore-leader-epochs", seed 6;
    /// A restarted controller has forgotten its term and its vote.
    ForgetHardState = "forget-hard-state", seed 6;
    /// Raft writes its log and hard state but does not sync them.
    RaftForgetsToSync = "raft-forgets-to-sync", seed 1;
    /// A leader answers acks=all as soon as it has appended the batch.
    AckBeforeReplication = "ack-before-replication", seed 0;
    /// Broker epochs are ignored (KIP-903), so a broker counts as in sync after a restart that lost records.
    IgnoreBrokerEpochs = "ignore-broker-epochs", seed 1;
    /// Controllers publish their decisions before these are committed.
    ApplyUncommitted = "apply-uncommitted", seed 0;
    /// The controller accepts every broker into the in-sync set.
    FencedIntoIsr = "fenced-into-isr", seed 2;
    /// The preferred replica leads in every epoch in which it is in sync.
    TwoLeaders = "two-leaders", seed 0;
    /// Leaders do not check the sequence numbers of idempotent producers.
    SkipSequenceCheck = "skip-sequence-check", seed 0;
    /// A new leader starts with an empty producer table.
    ForgetProducers = "forget-producers", seed 0;
    /// A follower truncates its log to its own high watermark, as before KIP-101.
    TruncateToHighWatermark = "truncate-to-high-watermark", seed 0;
    /// A broker leads by old metadata from its disk, before it is registered.
    LeadBeforeRegistration = "lead-before-registration", seed 2;
    /// A leader that is the only in-sync replica acknowledges unsynced records.
    NoSyncWhenAlone = "no-sync-when-alone", seed 3;
    /// The leader returns to the old in-sync set after any error or timeout of its proposal. The change
    /// may have been made.
    ForgetProposal = "forget-proposal", seed 6;
    /// A new coordinator loads its partition only up to the high watermark, which may be old.
    LoadToHighWatermark = "load-to-high-watermark", seed 2;
    /// A new coordinator loads its partition up to the log end, without waiting for replication.
    LoadUnsettled = "load-unsettled", seed 25;
    /// A coordinator treats records as replicated after they timed out.
    TellPastTimeouts = "tell-past-timeouts", seed 21;
    /// A coordinator answers before its records are replicated.
    AnswerBeforeDurable = "answer-before-durable", seed 2;
    /// Every restart claims that the last shutdown was clean.
    ClaimCleanShutdown = "claim-clean-shutdown", seed 1;
    /// A broker uses the log directory with the topic's name, even if it belongs to a deleted topic.
    ClaimLogByName = "claim-log-by-name", seed 0;
    /// Brokers keep the replicas of deleted topics.
    ServeDeletedTopics = "serve-deleted-topics", seed 0;
    /// The controller elects any active replica where an unclean election is forbidden.
    UncleanWhereForbidden = "unclean-where-forbidden", seed 116;
    /// The controller forgets the last in-sync replicas when it removes them from the in-sync set.
    ForgetEligible = "forget-eligible", seed 12;
    /// A controller that should join the quorum founds its own quorum.
    JoinerFounds = "joiner-founds", seed 0;
    /// A restarted controller believes that it is the only voter.
    VoteAlone = "vote-alone", seed 3;
    /// Retention deletes records above the high watermark.
    DeleteUncommitted = "delete-uncommitted", seed 0;
    /// A leader answers DeleteRecords before its followers have deleted the records.
    AnswerDeletionEarly = "answer-deletion-early", seed 0;
    /// A leader confirms a transaction marker that it did not write.
    MarkerLost = "marker-lost", seed 1;
    /// InitProducerId does not raise the epoch of a producer.
    KeepProducerEpoch = "keep-producer-epoch", seed 1;
    /// A transaction coordinator does not check the producer's epoch in EndTxn.
    AcceptOldEnd = "accept-old-end", seed 9;
    /// Leaders do not ask the coordinator before the first batch of a transaction (KIP-890).
    SkipVerification = "skip-verification", seed 1;
    /// A new coordinator does not send the markers of prepared transactions.
    ForgetPrepared = "forget-prepared", seed 9;
    /// Open transactions never time out.
    ForgetTimeouts = "forget-timeouts", seed 1;
    /// Offsets of a transaction take effect before the transaction is committed.
    CommitOffsetsEarly = "commit-offsets-early", seed 1;
    /// Consumers with `read_committed` read up to the high watermark.
    ReadUnstable = "read-unstable", seed 1;
    /// Fetch does not name the aborted transactions.
    HideAborted = "hide-aborted", seed 1;
    /// An observer of the metadata quorum continues after a snapshot without applying it.
    SkipSnapshot = "skip-snapshot", seed 8;
    /// A leader that is the only in-sync replica does not sync while its proposal is pending.
    NoSyncWhileProposing = "no-sync-while-proposing", seed 3;
    /// A start after a failed sync verifies the log from the page cache.
    TrustPageCache = "trust-page-cache", seed 4;
    /// A start takes every gap between segments for a result of compaction.
    AcceptGaps = "accept-gaps", seed 8;
    /// With `ottla.acks.all.fsync=always`, only the leader syncs.
    FollowerSkipsSync = "follower-skips-sync", seed 0;
    /// Brokers do not report their logs, so the last known leader leads after a crash of all replicas.
    ElectLastLeader = "elect-last-leader", seed 1;
    /// A start treats the loss of synced records like a torn end.
    HideLoss = "hide-loss", seed 0;
    /// A voter with a new disk votes before it has caught up.
    WipedVoterVotes = "wiped-voter-votes", seed 8;
    /// Reads do not verify the stored batches.
    ServeDamage = "serve-damage", seed 2;
    /// A damaged replica starts over without its withdrawal.
    StartOverInSync = "start-over-in-sync", seed 1;
    /// A coordinator tells a member its assignment before the records are replicated.
    AssignBeforeDurable = "assign-before-durable", seed 9;
    /// Each heartbeat of a consumer says that the member has given up its partitions.
    ConfirmRevocation = "confirm-revocation", seed 0;
    /// A coordinator confirms the commit of a member that it has removed.
    AcceptZombieCommit = "accept-zombie-commit", seed 7;
    /// The topics of regular expressions never reach the coordinator.
    LoseWork = "lose-work", seed 1;
    /// A group coordinator keeps the metadata that it was loaded with.
    LoseMetadataChange = "lose-metadata-change", seed 0;
    /// A leader confirms an acknowledgement before the share coordinator has stored it.
    ConfirmBeforeStored = "confirm-before-stored", seed 1;
    /// A leader takes the holes in the stored state for accepted records (KAFKA-18494).
    SkipHoles = "skip-holes", seed 1;
    /// A leader takes a write of state for stored, although it has failed.
    IgnoreFailedWrite = "ignore-failed-write", seed 24;
    /// A leader finishes a record before its dead letter is written.
    FinishBeforeDeadLetter = "finish-before-dead-letter", seed 0;
    /// A leader does not read the keys of records, although the group wants their order.
    DropKeys = "drop-keys", seed 0;
    /// A leader releases records before their locks end.
    EndLocksEarly = "end-locks-early", seed 0;
    /// Brokers take a started copy for a finished one, and delete their local segments.
    TrustStartedCopy = "trust-started-copy", seed 0;
    /// Brokers choose remote segments by their offsets alone, also those of a replaced leader.
    IgnoreLineage = "ignore-lineage", seed 24;
    /// A leader deletes an old unfinished copy, although no other segment has its records.
    SweepUncovered = "sweep-uncovered", seed 1;
    /// A follower takes its leader's local log start for the log start.
    ForgetRemoteStart = "forget-remote-start", seed 0;
    /// Leaders keep the objects of failed copies.
    NeverSweep = "never-sweep", seed 0;
    /// A coordinator returns stable offsets, and does not confirm that it still leads.
    SkipBarrier = "skip-barrier", seed 0;
    /// The balancer never removes a throttle.
    KeepThrottles = "keep-throttles", seed 0;
    /// The balancer does not see cordons.
    MissCordon = "miss-cordon", seed 2;
    /// A move names only one replica, and may change the replication factor.
    MoveToOneReplica = "move-to-one-replica", seed 0;
    /// Each node believes the wall clock of its machine.
    BelieveMachine = "believe-machine", seed 0;
    /// Heartbeats do not name the leaders that a broker cannot reach.
    HideUnreachable = "hide-unreachable", seed 1;
    /// A broker that is cut off takes itself for the last survivor.
    TakeSilentForDead = "take-silent-for-dead", seed 0;
}

impl PlantedFault {
    /// Returns the fault with this name.
    #[must_use]
    pub fn by_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|fault| fault.name() == name)
    }
}
