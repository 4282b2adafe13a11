//! Constants, messages and events for runs in which two clusters mirror each other.

use bytes::Bytes;
use ottla_codec::messages::OttlaAlterMirrorRequest;
use ottla_controller_core::Command;
use ottla_mirror_core::{Action, Note, Status};
use ottla_mirror_state::{AlterMirrorRequest, MirrorChange, to_json};
use ottla_storage_core::EpochEnd;
use ottla_types::{LeaderEpoch, Offset, TopicPartitionId};

use crate::{
    client::{INPUT, OUTPUT},
    env::Addr,
    log::RecordId,
    message::Message,
};

/// Name of each cluster's mirror of the other one.
pub(crate) const MIRROR: &str = "other";
/// The mirrored topics, with their numbers of partitions.
pub(crate) const TOPICS: [(&str, i32); 2] = [(INPUT, 2), (OUTPUT, 1)];
/// The address of the `kafka-cluster-mirrors` tool. A broker of the other cluster is addressed by this number
/// plus its id.
pub(crate) const OUTSIDE: Addr = 10_000;

/// A request that only mirrors and their tool send.
#[derive(Clone, Debug)]
pub(crate) enum MirrorRequest {
    /// OttlaMirror, with the JSON of an [`Action`].
    Query(Bytes),
    /// OffsetForLeaderEpoch.
    EpochEnd { tp: TopicPartitionId, current: LeaderEpoch, epoch: LeaderEpoch },
    /// ListOffsets for the log start and the high watermark.
    Offsets(TopicPartitionId),
}

/// The response to a [`MirrorRequest`].
#[derive(Clone, Debug)]
pub(crate) enum MirrorResponse {
    Status(Box<Status>),
    EpochEnd(EpochEnd),
    Offsets(Offset, Offset),
}

/// A change that a leader makes to its log, as reported to the oracle.
#[derive(Clone, Debug)]
pub(crate) enum MirrorEvent {
    /// The batch at this offset was fetched from the source cluster.
    Copied(Offset),
    /// A client or a coordinator of this cluster has appended a batch.
    Written { is_marker: bool },
    /// The mirror replaces the log, which has these records and gaps, by an empty one.
    Truncated(Vec<(Offset, RecordId)>),
}

/// How often each kind of checked event occurred in a run with two clusters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MirrorCounts {
    /// Mirrored batches.
    pub batches: usize,
    /// Planned cutovers.
    pub planned: usize,
    /// Emergency cutovers.
    pub emergencies: usize,
    /// Topics that the operator has set aside, so that they are copied anew.
    pub new_copies: usize,
    /// Committed offsets that were compared after a planned cutover.
    pub offsets: usize,
}

/// True if the topic with this name is mirrored.
pub(crate) fn is_mirrored(topic: &str) -> bool {
    TOPICS.iter().any(|(name, _)| *name == topic)
}

pub(crate) fn query(id: u64, action: &Action) -> Message {
    Message::Mirror { id, request: MirrorRequest::Query(to_json(action)) }
}

pub(crate) fn alteration(change: MirrorChange) -> Box<Command> {
    let json = to_json(&AlterMirrorRequest { mirror: MIRROR.to_owned(), change });
    Box::new(Command::AlterMirror(OttlaAlterMirrorRequest::default().with_json(json.into())))
}

/// Merges the brokers' responses to a query into `status`. A missing response is recorded as an error note.
pub(crate) fn merged(mut status: Status, answers: Vec<Message>) -> Status {
    for answer in answers {
        match answer {
            Message::MirrorAnswer { reply: Ok(MirrorResponse::Status(report)), .. } => status.merge(*report),
            _ => drop(status.notes.insert(Note::error("a broker has not answered".to_owned()))),
        }
    }
    status
}

/// A set of concurrent requests, each with its id, its destination and its response once that has arrived.
#[derive(Default)]
pub(crate) struct PendingRequests(Vec<(u64, Addr, Option<Message>)>);

impl PendingRequests {
    pub(crate) fn add(&mut self, id: u64, to: Addr) {
        self.0.push((id, to, None));
    }

    /// Stores `message` if it completes a request, either as its response or as a disconnect. Returns true
    /// only for a response.
    pub(crate) fn offer(&mut self, from: Addr, message: &Message) -> bool {
        let answered = match message {
            Message::Answer { id, .. }
            | Message::Fetched { id, .. }
            | Message::Produced { id, .. }
            | Message::GroupAnswer { id, .. }
            | Message::MetadataResponse { id, .. }
            | Message::MirrorAnswer { id, .. } => Some(*id),
            Message::Disconnected => None,
            _ => return false,
        };
        let mut ended = self.0.iter_mut().filter(|it| it.1 == from && answered.is_none_or(|id| id == it.0));
        ended.any(|(.., response)| {
            response.get_or_insert_with(|| message.clone());
            answered.is_some()
        })
    }

    /// True if there is at least one request, and all requests have completed.
    pub(crate) fn is_complete(&self) -> bool {
        !self.0.is_empty() && self.0.iter().all(|(.., response)| response.is_some())
    }

    /// Removes all requests and returns their responses, with [`Message::Disconnected`] for a missing one.
    pub(crate) fn take(&mut self) -> Vec<Message> {
        self.0.drain(..).map(|(.., response)| response.unwrap_or(Message::Disconnected)).collect()
    }
}
