//! The messages on the simulated network. A response carries the id of its request.

use std::{ops::Range, sync::Arc};

use ottla_codec::messages::{FetchRequest, FetchResponse, FetchSnapshotRequest, FetchSnapshotResponse};
use ottla_controller_core::{Command, CommandResponse};
use ottla_groups as groups;
use ottla_metadata::Image;
use ottla_raft::VoterChange;
use ottla_replica_core::{
    FetchPosition,
    fetcher::{PartitionFetch, SessionRequest},
};
use ottla_share_state::state;
use ottla_storage_core::{AbortedTransaction, EpochEnd};
use ottla_transactions::{self as transactions, PendingMarkers, Producer};
use ottla_types::{ErrorCode, LeaderEpoch, NodeId, Offset, TopicPartition, TopicPartitionId};
use uuid::Uuid;

use crate::{
    balancer::BrokerDescription,
    broker::{MarkerResult, ShardId, Write},
    log::Batch,
    mirroring::{MirrorRequest, MirrorResponse},
    network::BatchPosition,
    sharing::ShareRequest,
    tiering::LocalStart,
};

/// One partition of a Fetch request.
#[derive(Clone, Debug)]
pub(crate) struct FetchPartition {
    pub(crate) tp: TopicPartitionId,
    pub(crate) position: FetchPosition,
    /// Log start of the follower; -1 for consumers.
    pub(crate) log_start: Offset,
    /// True if the fetch comes from a replica that is repairing a corrupt batch.
    pub(crate) repairs: bool,
}

impl FetchPartition {
    /// Returns the request of a consumer that knows no leader epochs.
    pub(crate) fn of_consumer(tp: TopicPartitionId, from: Offset) -> Self {
        let position =
            FetchPosition { from, current_leader_epoch: -1, last_fetched_epoch: -1, leader_only: true };
        Self { tp, position, log_start: -1, repairs: false }
    }
}

/// One partition of a Fetch response.
#[derive(Clone, Debug)]
pub(crate) struct FetchedPartition {
    pub(crate) tp: TopicPartitionId,
    pub(crate) error: ErrorCode,
    pub(crate) diverging: Option<EpochEnd>,
    pub(crate) high_watermark: Offset,
    pub(crate) log_start: Offset,
    pub(crate) local_start: Option<Offset>,
    pub(crate) is_stale: bool,
    pub(crate) batches: Vec<Batch>,
    /// Aborted transactions among the batches, for `read_committed`.
    pub(crate) aborted: Vec<AbortedTransaction>,
}

/// The kind of client that fetches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    Consumer,
    /// A consumer with `isolation.level=read_committed`.
    Committed,
    Follower {
        broker: NodeId,
        broker_epoch: i64,
    },
}

#[derive(Clone, Debug)]
pub(crate) enum Message {
    /// To a controller.
    Command {
        id: u64,
        command: Box<Command>,
    },
    /// The response to a `Command`. `Err` contains the active controller, if it is known.
    Answer {
        id: u64,
        answer: Result<Box<CommandResponse>, Option<NodeId>>,
    },
    /// From an observer to a controller.
    FetchLog {
        id: u64,
        request: Box<FetchRequest>,
    },
    LogFetched {
        id: u64,
        response: Box<FetchResponse>,
    },
    /// From an observer to a controller.
    FetchSnapshot {
        id: u64,
        request: Box<FetchSnapshotRequest>,
    },
    SnapshotFetched {
        id: u64,
        response: Box<FetchSnapshotResponse>,
    },
    /// From a controller to the broker of the same process.
    Committed(Arc<Image>),
    /// A Raft message, with the directory id of the sender.
    Raft(Uuid, Arc<crate::quorum::RaftMessage>),
    /// Announces a controller and its directory id to another controller.
    Announce(Uuid),
    /// The raft member `name` received a snapshot.
    SnapshotArrived {
        name: u64,
    },
    /// To a controller.
    ChangeVoters {
        id: u64,
        change: Box<VoterChange>,
    },
    VotersChanged {
        id: u64,
        result: Result<(), ErrorCode>,
    },
    Fetch {
        id: u64,
        reader: Reader,
        partitions: Vec<FetchPartition>,
    },
    Fetched {
        id: u64,
        partitions: Vec<FetchedPartition>,
    },
    /// The Fetch of a follower, in a session (KIP-227).
    FollowerFetch {
        id: u64,
        broker_epoch: i64,
        request: SessionRequest,
    },
    /// The response to `FollowerFetch`. `Ok` contains the id of the fetch session.
    FollowerFetchResponse {
        id: u64,
        session: Result<i32, ErrorCode>,
        partitions: Vec<FetchedPartition>,
    },
    /// A follower's ListOffsets, for the start and end of the leader's logs.
    ListOffsets {
        id: u64,
        partitions: Vec<(TopicPartitionId, LeaderEpoch)>,
    },
    /// A range is `None` if the broker does not lead the partition in the epoch.
    ListOffsetsResponse {
        id: u64,
        ranges: Vec<(TopicPartitionId, LeaderEpoch, Option<Range<Offset>>)>,
        local_starts: Vec<LocalStart>,
    },
    /// A Produce with acks=all.
    Produce {
        turn: BatchPosition,
        id: u64,
        tp: TopicPartitionId,
        batch: Batch,
    },
    Produced {
        id: u64,
        result: Result<Offset, ErrorCode>,
    },
    DeleteRecords {
        id: u64,
        tp: TopicPartitionId,
        /// Records before this offset are deleted; -1 stands for the high watermark.
        before: Offset,
    },
    /// `Ok` has the low watermark.
    RecordsDeleted {
        id: u64,
        result: Result<Offset, ErrorCode>,
    },
    /// A Produce or TxnOffsetCommit within a transaction. If `adds` is true, the broker must add the
    /// partition to the transaction; otherwise the client has already done so.
    Write {
        id: u64,
        producer: Producer,
        adds: bool,
        write: Box<Write>,
    },
    /// To a transaction coordinator.
    Transaction {
        id: u64,
        partition: i32,
        command: Box<transactions::Command>,
    },
    TransactionAnswer {
        id: u64,
        answer: Result<Box<transactions::Response>, ErrorCode>,
    },
    /// WriteTxnMarkers. Each marker comes with the epoch of its coordinator.
    WriteMarkers {
        id: u64,
        markers: Vec<(LeaderEpoch, PendingMarkers<ShardId>)>,
    },
    MarkersWritten {
        id: u64,
        results: Vec<MarkerResult>,
    },
    Group {
        id: u64,
        partition: i32,
        command: Box<groups::Command>,
    },
    GroupAnswer {
        id: u64,
        answer: Result<Box<groups::GroupResponse>, ErrorCode>,
    },
    /// From a share consumer to the leader of a partition.
    Share {
        id: u64,
        request: ShareRequest,
    },
    /// `Ok` has the acquired offsets.
    ShareResponse {
        id: u64,
        result: Result<Vec<Offset>, ErrorCode>,
    },
    /// To a share coordinator.
    ShareState {
        id: u64,
        partition: i32,
        command: Box<state::Command>,
    },
    ShareStateAnswer {
        id: u64,
        answer: Result<Box<state::Response>, ErrorCode>,
    },
    Metadata {
        id: u64,
    },
    MetadataResponse {
        id: u64,
        image: Arc<Image>,
    },
    /// DescribeLogDirs and DescribeConfigs, from the balancer to a broker.
    Describe {
        id: u64,
    },
    Described {
        id: u64,
        described: BrokerDescription,
    },
    /// AlterReplicaLogDirs. There is no response, because the balancer sees the result in its next cluster
    /// snapshot.
    MoveToDir {
        name: TopicPartition,
        dir: usize,
    },
    /// From the balancer to a controller. Only an active one answers, with `MetadataResponse`.
    ListReassignments {
        id: u64,
    },
    /// From a mirror or its tool to a broker.
    Mirror {
        id: u64,
        request: MirrorRequest,
    },
    MirrorAnswer {
        id: u64,
        reply: Result<MirrorResponse, ErrorCode>,
    },
    /// From the network: the connection to the sender is broken. Outstanding requests on this connection get
    /// no response.
    Disconnected,
    /// From the network to controllers: the broker closed its last connection, and its port refuses new ones
    /// (ADR 0011).
    BrokerGone,
}

impl Message {
    /// True for responses. They use the connection that the other side opened.
    pub(crate) fn is_response(&self) -> bool {
        matches!(
            self,
            Self::Answer { .. }
                | Self::VotersChanged { .. }
                | Self::LogFetched { .. }
                | Self::SnapshotFetched { .. }
                | Self::FollowerFetchResponse { .. }
                | Self::ListOffsetsResponse { .. }
                | Self::Fetched { .. }
                | Self::Produced { .. }
                | Self::RecordsDeleted { .. }
                | Self::GroupAnswer { .. }
                | Self::TransactionAnswer { .. }
                | Self::MarkersWritten { .. }
                | Self::ShareResponse { .. }
                | Self::ShareStateAnswer { .. }
                | Self::MetadataResponse { .. }
                | Self::Described { .. }
                | Self::MirrorAnswer { .. }
        )
    }

    /// True for messages that are sent like datagrams, without a connection. They may arrive out of order,
    /// and the sender does not notice their loss.
    pub(crate) fn is_connectionless(&self) -> bool {
        matches!(self, Self::Raft(..) | Self::Announce(..) | Self::BrokerGone | Self::SnapshotArrived { .. })
    }

    /// True for requests that may arrive a second time, long after the first one.
    pub(crate) fn may_be_repeated(&self) -> bool {
        matches!(
            self,
            Self::Write { .. }
                | Self::Transaction { .. }
                | Self::WriteMarkers { .. }
                | Self::ShareState { .. }
        ) && !self.is_ambiguous_when_late()
    }

    /// True if the receiver would apply a late request to the next transaction.
    ///
    /// This can happen below `transaction.version` 2, where consecutive transactions share a producer epoch
    /// (KIP-890, KIP-1228).
    pub(crate) fn is_ambiguous_when_late(&self) -> bool {
        match self {
            Self::Write { adds, write, .. } => !adds && matches!(**write, Write::Offsets(_)),
            Self::Transaction { command, .. } => {
                matches!(
                    **command,
                    transactions::Command::End(transactions::EndTxn { client_version: 0, .. })
                )
            }
            Self::WriteMarkers { markers, .. } => markers.iter().any(|(_, it)| it.markers.client_version < 2),
            _ => false,
        }
    }

    /// Returns the request id if this is a request to join or leave a group, or to stay in it.
    pub(crate) fn membership_request(&self) -> Option<u64> {
        match self {
            Self::Group { id, command, .. } if !matches!(**command, groups::Command::Offsets(_)) => Some(*id),
            _ => None,
        }
    }

    /// Returns a short description for the trace.
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Command { command, .. } => {
                let text = format!("{command:?}");
                format!("Command {}", text.split(['(', ' ']).next().unwrap_or_default())
            }
            Self::Answer { answer: Ok(_), .. } => "Answer".into(),
            Self::Answer { answer: Err(leader), .. } => format!("Answer not-leader, try {leader:?}"),
            Self::FetchLog { request, .. } => {
                format!("FetchLog from {}", request.topics[0].partitions[0].fetch_offset)
            }
            Self::LogFetched { response, .. } => {
                format!("LogFetched {}", ErrorCode(response.responses[0].partitions[0].error_code).name())
            }
            Self::FetchSnapshot { .. } => "FetchSnapshot".into(),
            Self::SnapshotFetched { .. } => "SnapshotFetched".into(),
            Self::Committed(image) => format!("Committed {}", image.position.offset),
            Self::FollowerFetch { request, .. } => {
                let of = |(tp, at): &(TopicPartitionId, PartitionFetch)| {
                    format!(" {}@{} e{}/{}", short_name(*tp), at.offset, at.leader_epoch, at.last_epoch)
                };
                let partitions: String = request.partitions.iter().map(of).collect();
                format!("Replicate {}{partitions}", request.session_epoch)
            }
            Self::ListOffsets { .. } => "Locate".into(),
            Self::ListOffsetsResponse { ranges, .. } => format!("Located {ranges:?}"),
            Self::Raft(_, message) => crate::quorum::describe(message),
            Self::Fetch { reader, partitions, .. } => {
                let of = |FetchPartition { tp, position: at, .. }: &FetchPartition| {
                    format!(
                        "{}@{} e{}/{}",
                        short_name(*tp),
                        at.from,
                        at.current_leader_epoch,
                        at.last_fetched_epoch
                    )
                };
                format!("Fetch {reader:?} {}", partitions.iter().map(of).collect::<Vec<_>>().join(" "))
            }
            Self::Fetched { partitions, .. } | Self::FollowerFetchResponse { partitions, .. } => {
                let of = |p: &FetchedPartition| {
                    let diverging =
                        p.diverging.map(|end| format!(" diverges at {}/{}", end.epoch, end.end_offset));
                    let error = if p.error == ErrorCode::NONE { "" } else { p.error.name() };
                    format!(
                        "{} {}b hw{}{}{error}",
                        short_name(p.tp),
                        p.batches.len(),
                        p.high_watermark,
                        diverging.unwrap_or_default()
                    )
                };
                format!("Fetched {}", partitions.iter().map(of).collect::<Vec<_>>().join(", "))
            }
            Self::Produce { tp, batch, .. } => {
                let metadata = &batch.info;
                format!(
                    "Produce {} pid {} seq {}",
                    short_name(*tp),
                    metadata.producer_id,
                    metadata.first_sequence
                )
            }
            Self::Produced { result, .. } => format!("Produced {result:?}"),
            Self::DeleteRecords { tp, before, .. } => format!("DeleteRecords {}@{before}", short_name(*tp)),
            Self::RecordsDeleted { result, .. } => format!("RecordsDeleted {result:?}"),
            Self::Group { command, .. } => format!("Group {command:?}").chars().take(200).collect(),
            Self::GroupAnswer { answer, .. } => {
                let text = format!("{answer:?}");
                format!("GroupAnswer {}", text.chars().take(200).collect::<String>())
            }
            Self::Write { producer, adds, write, .. } => {
                let id = producer.producer_id;
                let epoch = producer.producer_epoch;
                let what = match &**write {
                    Write::Batch(tp, batch) => {
                        format!("{} seq {}", short_name(*tp), batch.info.first_sequence)
                    }
                    Write::Offsets(_) => "offsets".to_owned(),
                };
                format!("Write {what} pid {id} epoch {epoch} adds {adds}")
            }
            Self::Transaction { .. }
            | Self::TransactionAnswer { .. }
            | Self::Share { .. }
            | Self::Mirror { .. }
            | Self::MirrorAnswer { .. }
            | Self::ShareResponse { .. }
            | Self::ShareState { .. }
            | Self::ShareStateAnswer { .. }
            | Self::WriteMarkers { .. }
            | Self::MarkersWritten { .. } => format!("{self:?}").chars().take(300).collect(),
            Self::Announce(..) | Self::SnapshotArrived { .. } => "Announce".into(),
            Self::ChangeVoters { change, .. } => format!("{change:?}"),
            Self::VotersChanged { result, .. } => format!("VotersChanged {result:?}"),
            Self::Metadata { .. } => "Metadata".into(),
            Self::MoveToDir { name, dir } => format!("MoveToDir {name} {dir}"),
            Self::Describe { .. } => "Describe".into(),
            Self::Described { .. } => "Described".into(),
            Self::ListReassignments { .. } => "ListReassignments".into(),
            Self::Disconnected => "Disconnected".into(),
            Self::BrokerGone => "BrokerGone".into(),
            Self::MetadataResponse { image, .. } => format!("Metadata at {}", image.position.offset),
        }
    }
}

/// Abbreviates a partition for the trace, as the first characters of the topic id and the partition number.
pub(crate) fn short_name(tp: TopicPartitionId) -> String {
    let id = tp.topic.to_string();
    format!("{}-{}", &id[..4.min(id.len())], tp.partition)
}
