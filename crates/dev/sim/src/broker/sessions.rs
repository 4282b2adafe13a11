//! Serves the requests of followers: Fetch with sessions (KIP-227), and ListOffsets.
//!
//! The sessions simulate `fetch_session.rs` of `ottla-router`, except that a response always contains all
//! partitions.

use std::collections::BTreeMap;

use ottla_replica_core::{
    FetchPosition,
    fetcher::{PartitionFetch, SessionRequest},
};
use ottla_types::{ErrorCode, LeaderEpoch, TopicPartitionId};

use super::{Broker, ReplyTo};
use crate::{
    InjectedBug,
    env::Env,
    message::{FetchPartition, Message, Reader},
    tiering::LocalStart,
};

/// The partitions that a leader remembers for one follower.
#[derive(Debug, Default)]
pub(super) struct Session {
    pub(super) id: i32,
    /// Epoch of the next request.
    epoch: i32,
    partitions: BTreeMap<TopicPartitionId, PartitionFetch>,
}

impl Session {
    fn update(&mut self, env: &mut Env<'_>, request: SessionRequest) -> Result<(), ErrorCode> {
        if request.session_epoch == 0 {
            *self = Self { id: i32::try_from(env.id()).expect("few"), ..Self::default() };
        } else if request.session_id != self.id {
            return Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        } else if request.session_epoch != self.epoch {
            return Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        }
        self.epoch += 1;
        self.partitions.retain(|tp, _| !request.forgotten.contains(tp));
        self.partitions.extend(request.partitions);
        Ok(())
    }
}

impl Broker {
    pub(super) fn serve_follower(
        &mut self,
        env: &mut Env<'_>,
        (broker, id): ReplyTo,
        broker_epoch: i64,
        request: SessionRequest,
    ) {
        let session = self.sessions.entry(broker).or_default();
        if let Err(error) = session.update(env, request) {
            return env.send(
                broker,
                Message::FollowerFetchResponse { id, session: Err(error), partitions: Vec::new() },
            );
        }
        let partitions = session.partitions.iter().map(|(tp, fetch)| {
            let position = FetchPosition {
                from: fetch.offset,
                current_leader_epoch: fetch.leader_epoch,
                last_fetched_epoch: if env.has_bug(InjectedBug::SkipTruncation) {
                    -1
                } else {
                    fetch.last_epoch
                },
                leader_only: true,
            };
            FetchPartition { tp: *tp, position, log_start: fetch.log_start, repairs: false }
        });
        let reader = Reader::Follower { broker, broker_epoch };
        let partitions = partitions.collect();
        self.serve_fetch(env, (broker, id), reader, partitions);
    }

    /// Responds with the start and end offsets of the requested logs that this broker leads.
    pub(super) fn serve_ranges(
        &self,
        env: &mut Env<'_>,
        (to, id): ReplyTo,
        partitions: Vec<(TopicPartitionId, LeaderEpoch)>,
    ) {
        let local_starts = partitions.iter().filter_map(|(tp, _)| self.local_start(*tp)).collect();
        let ranges = partitions.into_iter().map(|(tp, epoch)| {
            let leader = self.replicas.get(&tp).filter(|replica| replica.partition.leads() == Some(epoch));
            (tp, epoch, leader.map(|it| it.partition.log_start()..it.partition.log_end()))
        });
        env.send(to, Message::ListOffsetsResponse { id, ranges: ranges.collect(), local_starts });
    }

    /// Returns the local log start offset, if the log has remote records before it.
    fn local_start(&self, tp: TopicPartitionId) -> Option<LocalStart> {
        let partition = &self.replicas.get(&tp)?.partition;
        let offset = Some(partition.local_start()).filter(|offset| *offset > partition.log_start())?;
        let epoch = partition.epochs().epoch_of(offset - 1).unwrap_or(-1);
        Some(LocalStart { tp, offset, epoch, earlier: self.disk.logs.get(&tp)?.read(0, offset, usize::MAX) })
    }
}
