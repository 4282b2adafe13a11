//! Requests that brokers serve: Produce, and Fetch with long polls.

use ottla_replica_core::{Origin, View, refused::Stream};
use ottla_types::{ErrorCode, Millis, Offset, TopicId, TopicPartitionId};

use super::Broker;
use crate::{
    PlantedFault,
    disk::Disk,
    env::{Addr, Env, Note},
    log::Batch,
    message::{FetchPartition, FetchedPartition, Message, Reader},
    replica::Ticket,
};

/// A fetch that waits for new records.
#[derive(Debug)]
pub(super) struct Parked {
    to: Addr,
    id: u64,
    reader: Reader,
    /// The id of a follower's session.
    session: Option<i32>,
    partitions: Vec<FetchPartition>,
    pub(super) deadline: Millis,
}

/// Longest time that a fetch waits.
const MAX_WAIT_MS: i64 = 150;

impl Broker {
    pub(super) fn produce(
        &mut self,
        env: &mut Env<'_>,
        disk: &mut Disk,
        (to, id): (Addr, u64),
        stream: (u64, TopicPartitionId),
        batch: &Batch,
    ) {
        let mut result = self.append_batch(env, disk, (to, id), stream, (batch, Origin::ClientFromZero));
        if result == Err(ErrorCode::UNKNOWN_PRODUCER_ID) {
            result = self.append_batch(env, disk, (to, id), stream, (batch, Origin::Client));
        }
        if result.is_err() {
            env.send(to, Message::Produced { id, result });
        }
    }

    /// Appends a client's batch. The error may be that of an earlier batch.
    fn append_batch(
        &mut self,
        env: &mut Env<'_>,
        disk: &mut Disk,
        (to, id): (Addr, u64),
        (connection, tp): (u64, TopicPartitionId),
        (batch, origin): (&Batch, Origin),
    ) -> Result<Offset, ErrorCode> {
        let ticket = |base_offset| Ticket::Produce { to, id, base_offset };
        let result = match self.replicas.get_mut(&tp).zip(disk.logs.get_mut(&tp)) {
            Some((replica, log)) => replica.append(env, log, batch.clone(), (origin, ticket)),
            None => Err(self.why_absent(env, tp.topic)),
        };
        if env.has(PlantedFault::ForgetRefusals) {
            return result;
        }
        result.map_err(|code| {
            let stream = || Stream { connection, topic: (tp.topic, "".into()), partition: tp.partition };
            let replica = self.replicas.get(&tp);
            let epoch = replica.and_then(|it| it.partition.epoch_if_no_appends(batch.facts.producer_id));
            self.refused.answer(env.now, stream, &batch.facts, code, epoch)
        })
    }

    pub(super) fn serve_fetch(
        &mut self,
        env: &mut Env<'_>,
        disk: &mut Disk,
        (to, id): (Addr, u64),
        (reader, session): (Reader, Option<i32>),
        partitions: Vec<FetchPartition>,
    ) {
        self.parked.retain(|parked| parked.to != to || parked.reader != reader);
        self.parked.push(Parked { to, id, reader, session, partitions, deadline: env.now.plus(MAX_WAIT_MS) });
        let parked = self.parked.len() - 1;
        self.try_parked(env, disk, parked, true);
    }

    pub(super) fn serve_parked(&mut self, env: &mut Env<'_>, disk: &mut Disk) {
        for at in (0..self.parked.len()).rev() {
            self.try_parked(env, disk, at, false);
        }
    }

    /// Answers a fetch if there are new records, or if it has waited long enough. The `first` attempt always
    /// reads, because the read reports the follower's position.
    fn try_parked(&mut self, env: &mut Env<'_>, disk: &mut Disk, at: usize, first: bool) {
        let parked = &self.parked[at];
        let reader = parked.reader;
        let late = parked.deadline <= env.now;
        if !first && !late && !self.has_news(disk, parked) {
            return;
        }
        let mut found = Vec::with_capacity(parked.partitions.len());
        for asked in self.parked[at].partitions.clone() {
            let mut one = None;
            self.with_replica(env, disk, asked.tp, |replica, env, log| {
                let (mut read, proposal) = replica.read(env, log, reader, &asked);
                let is_unconfirmed = asked.repairs
                    && !env.hangs
                    && View::of(&replica.partition).may_have_unconfirmed(asked.position.from);
                if is_unconfirmed && let Some(batch) = log.unconfirmed(asked.position.from) {
                    read.error = ErrorCode::NONE;
                    read.batches = vec![batch.clone()];
                }
                one = Some(read);
                proposal
            });
            let mut read = one.unwrap_or_else(|| no_records(asked.tp, self.why_absent(env, asked.tp.topic)));
            if read.error == ErrorCode::NONE
                && read.diverging.is_none()
                && let Err(error) = self.read_remote(env, disk, (reader, asked.position.from), &mut read)
            {
                read.error = error;
            }
            if !matches!(reader, Reader::Follower { .. }) && read.error == ErrorCode::NONE {
                env.note(Note::Served { topic: asked.tp.topic, position: self.image.position.offset });
            }
            found.push(read);
        }
        let news = |it: &FetchedPartition| {
            it.error != ErrorCode::NONE
                || it.diverging.is_some()
                || it.holes.is_some()
                || !it.batches.is_empty()
        };
        if late || found.iter().any(news) {
            let Parked { to, id, session, .. } = self.parked.remove(at);
            let response = match session {
                Some(session) => Message::Replicated { id, session: Ok(session), partitions: found },
                None => Message::Fetched { id, partitions: found },
            };
            env.send(to, response);
        }
    }

    /// Returns the error for a partition without a local replica, like `absent` in the router's
    /// `topics/topic_ref.rs`.
    fn why_absent(&self, env: &mut Env<'_>, topic: TopicId) -> ErrorCode {
        if self.image.topic_by_id(topic).is_some() {
            return ErrorCode::NOT_LEADER_OR_FOLLOWER;
        }
        env.note(Note::Unknown { topic, position: self.image.position.offset });
        ErrorCode::UNKNOWN_TOPIC_ID
    }

    fn has_news(&self, disk: &Disk, parked: &Parked) -> bool {
        parked.partitions.iter().any(|asked| {
            let (Some(replica), Some(log)) = (self.replicas.get(&asked.tp), disk.logs.get(&asked.tp)) else {
                return true;
            };
            let end = match parked.reader {
                Reader::Consumer => replica.partition.high_watermark(),
                Reader::Committed => replica.partition.last_stable_offset(),
                Reader::Follower { .. } => log.end(),
            };
            let moved = asked.position.current_leader_epoch >= 0
                && asked.position.current_leader_epoch != replica.partition.leader_epoch();
            replica.partition.leads().is_none() || moved || end > asked.position.from
        })
    }
}

pub(crate) fn no_records(tp: TopicPartitionId, error: ErrorCode) -> FetchedPartition {
    FetchedPartition {
        tp,
        error,
        diverging: None,
        holes: None,
        high_watermark: -1,
        log_start: -1,
        local_start: None,
        batches: Vec::new(),
        aborted: Vec::new(),
    }
}
