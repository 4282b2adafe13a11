//! Clocks, random numbers and outgoing messages of a node while it handles one event.

use std::{ops::Range, sync::Arc};

use ottla_balancer_core::Actions;
use ottla_state_machine::Ctx;
use ottla_storage_core::{BatchInfo, RepairResult, recovery::LogLoss};
use ottla_types::{LeaderEpoch, Millis, NodeId, Offset, TopicId, TopicPartitionId};

use crate::{
    InjectedBug,
    log::{Batch, Log, RecordId},
    member_state::{Confirmation, MemberState},
    message::Message,
    mirroring::MirrorEvent,
    rng::Rng,
    sharing::ShareEvent,
    tiering::{RemoteStorage, TierEvent},
    variant::RunFeatures,
};

/// The address of a node or a client.
pub(crate) type Addr = i32;

/// An operator request that waives a durability guarantee.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RiskyRequest {
    UncleanElection,
    /// An unclean election for a partition that has a reason to wait (see `oracle/waits.rs`).
    EndOfWait,
}

/// An event that the checks or the trace need to know.
#[derive(Clone, Debug)]
pub(crate) enum Observation {
    /// A broker whose disk is not hung sends a heartbeat with reports on these logs.
    Reports(Vec<(TopicPartitionId, LeaderEpoch)>),
    /// A controller has received a broker's report on its log of a partition that is leaderless in `epoch`.
    Reported { broker_epoch: i64, tp: TopicPartitionId, epoch: LeaderEpoch },
    /// This broker starts to lead in this epoch. If its log has lost its oldest segments, `incomplete_log`
    /// is that log as it was elected, because retention may move its start before the oracle sees the disk.
    BecameLeader {
        tp: TopicPartitionId,
        epoch: LeaderEpoch,
        high_watermark: Offset,
        incomplete_log: Option<Box<Log>>,
    },
    /// A replica's high watermark moved.
    HighWatermark { tp: TopicPartitionId, epoch: LeaderEpoch, leads: bool, from: Offset, to: Offset },
    /// A follower in `epoch` removed these records from its disk.
    Truncated { tp: TopicPartitionId, epoch: LeaderEpoch, removed: Vec<(Offset, RecordId)> },
    /// A corrupt replica received a copy of a batch.
    Repairs { copied: RepairResult },
    /// A corrupt replica discarded all its records in order to resync.
    ResyncStarted { tp: TopicPartitionId },
    /// A salvage has filled `gaps`, which resulted in `log`. It knew the outcomes of the transactions before
    /// `known_end`.
    Salvaged { tp: TopicPartitionId, log: Box<Log>, gaps: Vec<Range<Offset>>, known_end: Offset },
    /// Startup has found `loss` in a log whose records from `destroyed` on were lost with the journal.
    RecoveredWithoutJournal { tp: TopicPartitionId, destroyed: Offset, loss: Option<LogLoss> },
    /// A follower wrote this batch to its disk.
    Copied { tp: TopicPartitionId, base_offset: Offset, leader_epoch: LeaderEpoch },
    /// A node treats metadata batches as committed. `from` is the index of the first one in its metadata log.
    MetadataCommitted { from: usize },
    /// This controller became active in this term.
    Active { term: LeaderEpoch },
    /// The leader of `epoch` acknowledges all records before `end` with acks=all.
    Acknowledges { tp: TopicPartitionId, epoch: LeaderEpoch, end: Offset },
    /// A leader treats `sent` as a duplicate of its batch at `offset`. `stored` is what its log really
    /// contains there.
    Duplicate { tp: TopicPartitionId, offset: Offset, sent: BatchInfo, stored: Option<BatchInfo> },
    /// A replica deletes the records before `to`, by retention or on request.
    Deletes { tp: TopicPartitionId, epoch: LeaderEpoch, to: Offset },
    /// A leader answered a DeleteRecords request.
    Deleted { tp: TopicPartitionId, epoch: LeaderEpoch, before: Offset },
    /// A producer received an acknowledgement for its batch.
    Acked { tp: TopicPartitionId, base_offset: Offset, content: u64, sent: BatchInfo, from: Addr },
    /// A producer got OUT_OF_ORDER_SEQUENCE_NUMBER for the same batch many times.
    SequenceLost { tp: TopicPartitionId, from: Addr, producer: i64, sequence: i32 },
    /// A consumer received batches.
    Consumed { tp: TopicPartitionId, from: Offset, batches: Vec<Batch> },
    /// A group member was assigned these partitions of its group's topic.
    Assigned { group: Arc<str>, generation: i32, member: Arc<str>, partitions: Vec<i32> },
    /// A member of a modern group has a new view, or got a response that confirms its view.
    MemberState { holding: MemberState, confirmation: Option<Confirmation> },
    /// A member of a modern group sent an offset commit.
    Commits { id: u64 },
    /// The broker `from` accepted the offset commit with this id.
    CommitAccepted { id: u64, from: Addr },
    /// A member requested committed offsets.
    OffsetsAsked { id: u64, stable: bool },
    /// A member received a committed offset.
    OffsetFetched { id: u64, from: Addr, group: Arc<str>, topic: Arc<str>, partition: i32, offset: Offset },
    /// A client begins to copy these offsets of a partition, with this producer id and epoch.
    TransactionBegins { transaction: u64, producer: (i64, i16), partition: i32, originals: Range<Offset> },
    /// A client got the outcome of its transaction.
    TransactionEnded { transaction: u64, commit: bool },
    /// A consumer with `read_committed` got these records from a range of offsets.
    ReadCommitted { tp: TopicPartitionId, range: Range<Offset>, records: Vec<Offset> },
    /// An event in a share partition, on the leader of `epoch`.
    Shares { tp: TopicPartitionId, epoch: LeaderEpoch, event: ShareEvent },
    /// A replica has used remote storage.
    Tiers { tp: TopicPartitionId, event: TierEvent },
    /// The leader of `epoch` changes its log, in a run with two clusters.
    Mirrors { tp: TopicPartitionId, epoch: LeaderEpoch, event: MirrorEvent },
    /// The balancer on this broker begins to send these requests.
    Balances(Actions),
    /// The operator sends a request that may harm these partitions.
    Risks { risk: RiskyRequest, topic: Arc<str>, partitions: Vec<i32> },
    /// The operator's request has completed or timed out. Unless `is_decided` is true, it may still take
    /// effect.
    OperatorDone { is_decided: bool },
    /// A broker with metadata up to `position` answered that the topic does not exist.
    UnknownTopic { topic: TopicId, position: Offset },
    /// A broker with metadata up to `position` acknowledged a batch or served a read.
    Served { topic: TopicId, position: Offset },
    /// This broker may exit: the controller granted its shutdown.
    Stopped,
    /// A line for the trace.
    Trace(String),
}

/// Inputs and outputs of a node while it handles one event.
pub(crate) struct Env<'a> {
    pub(crate) node: NodeId,
    /// The node's monotonic clock.
    pub(crate) now: Millis,
    /// The node's wall clock.
    pub(crate) wall: Millis,
    /// The earliest wall clock time that could be correct, which is used for expiry.
    pub(crate) earliest: Millis,
    /// True while the disk that holds the partitions does not respond.
    pub(crate) hangs: bool,
    /// True while that disk has no free space for appends.
    pub(crate) is_full: bool,
    /// True if the run keeps a trace.
    pub(crate) traces: bool,
    pub(crate) rng: &'a mut Rng,
    pub(crate) remote: &'a mut RemoteStorage,
    pub(crate) out: &'a mut Vec<(Addr, Message)>,
    pub(crate) notes: &'a mut Vec<Observation>,
    pub(crate) bug: Option<InjectedBug>,
    pub(crate) variant: &'a RunFeatures,
    pub(crate) next_id: &'a mut u64,
}

impl Env<'_> {
    /// Returns a new unique id.
    pub(crate) fn id(&mut self) -> u64 {
        *self.next_id += 1;
        *self.next_id
    }

    pub(crate) fn send(&mut self, to: Addr, message: Message) {
        self.out.push((to, message));
    }

    pub(crate) fn note(&mut self, note: Observation) {
        self.notes.push(note);
    }

    pub(crate) fn trace_line(&mut self, text: impl FnOnce() -> String) {
        if self.traces {
            self.notes.push(Observation::Trace(text()));
        }
    }

    pub(crate) fn has_bug(&self, bug: InjectedBug) -> bool {
        self.bug == Some(bug)
    }

    /// Calls a core with this node's time and random numbers.
    pub(crate) fn with_ctx<R>(&mut self, work: impl FnOnce(&mut Ctx<'_>) -> R) -> R {
        let rng = &mut *self.rng;
        let mut draw = || rng.next();
        work(&mut Ctx { now: self.now, wall: self.wall, earliest: self.earliest, rng: &mut draw })
    }
}
