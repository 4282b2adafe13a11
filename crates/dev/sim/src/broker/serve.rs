//! Serves Produce and Fetch requests, including long polling.

use ottla_replica_core::{PartitionView, refused::BatchStream};
use ottla_storage_core::Origin;
use ottla_types::{ErrorCode, Millis, TopicId, TopicPartitionId};

use super::{Broker, ReplyTo};
use crate::{
    InjectedBug,
    env::{Addr, Env, Observation},
    log::Batch,
    message::{FetchPartition, FetchedPartition, Message, Reader},
    mirroring::OUTSIDE,
    replica::PendingAck,
};

/// A fetch that waits for new records.
#[derive(Debug)]
pub(super) struct DelayedFetch {
    to: Addr,
    id: u64,
    reader: Reader,
    /// The id of the follower's fetch session. It is stored here because a delayed request from the
    /// follower's previous process can replace the session while this fetch waits.
    session: i32,
    partitions: Vec<FetchPartition>,
    pub(super) deadline: Millis,
}

/// Longest time that a fetch waits.
const MAX_WAIT_MS: i64 = 150;

impl Broker {
    pub(super) fn produce(
        &mut self,
        env: &mut Env<'_>,
        client: ReplyTo,
        (connection, tp): (u64, TopicPartitionId),
        batch: &Batch,
    ) {
        let stream = || BatchStream { connection, topic: (tp.topic, "".into()), partition: tp.partition };
        for origin in [Origin::ClientFromZero, Origin::Client] {
            let pending_ack = |base_offset| PendingAck::Produce(client, base_offset);
            let result = match self.replica(tp) {
                Some((replica, log)) => replica.append(env, log, batch.clone(), (origin, pending_ack)),
                None => Err(self.why_absent(env, tp.topic)),
            };
            let Err(mut code) = result else { return };
            if !env.has_bug(InjectedBug::ForgetRefusals) {
                let replica = self.replicas.get(&tp);
                let epoch = replica.and_then(|it| it.partition.epoch_if_no_appends(batch.info.producer_id));
                // The error may be that of an earlier batch.
                code = self.refused.error_for(env.now, stream, &batch.info, code, epoch);
            }
            if code != ErrorCode::UNKNOWN_PRODUCER_ID || origin == Origin::Client {
                return env.send(client.0, Message::Produced { id: client.1, result: Err(code) });
            }
        }
    }

    pub(super) fn serve_fetch(
        &mut self,
        env: &mut Env<'_>,
        (to, id): ReplyTo,
        reader: Reader,
        partitions: Vec<FetchPartition>,
    ) {
        // A new fetch replaces the client's waiting one, except for a mirror, which sends one request per
        // partition.
        self.parked.retain(|parked| to > OUTSIDE || parked.to != to || parked.reader != reader);
        let session = self.sessions.get(&to).map_or(0, |session| session.id);
        let deadline = env.now.plus(MAX_WAIT_MS);
        self.try_fetch(env, DelayedFetch { to, id, reader, session, partitions, deadline });
    }

    pub(super) fn serve_parked(&mut self, env: &mut Env<'_>) {
        for parked in std::mem::take(&mut self.parked) {
            if parked.deadline <= env.now || self.is_fetch_ready(env, &parked) {
                self.try_fetch(env, parked);
            } else {
                self.parked.push(parked);
            }
        }
    }

    /// Responds to a fetch if there are new records or it has waited long enough. The first attempt always
    /// reads, because the read is what reports the follower's position to the leader.
    fn try_fetch(&mut self, env: &mut Env<'_>, fetch: DelayedFetch) {
        let DelayedFetch { to, id, reader, deadline, .. } = fetch;
        let partitions: Vec<_> = fetch.partitions.iter().map(|asked| self.read(env, reader, asked)).collect();
        let news =
            |it: &FetchedPartition| !it.error.is_ok() || it.diverging.is_some() || !it.batches.is_empty();
        if deadline > env.now && !partitions.iter().any(news) {
            self.parked.push(fetch);
        } else if let Reader::Follower { .. } = reader {
            env.send(to, Message::FollowerFetchResponse { id, session: Ok(fetch.session), partitions });
        } else {
            env.send(to, Message::Fetched { id, partitions });
        }
    }

    pub(super) fn read(
        &mut self,
        env: &mut Env<'_>,
        reader: Reader,
        asked: &FetchPartition,
    ) -> FetchedPartition {
        let Some((replica, log)) = self.replica(asked.tp) else {
            return no_records(asked.tp, self.why_absent(env, asked.tp.topic));
        };
        let mut read = replica.read(env, log, reader, asked);
        if asked.repairs
            && let Some(last) = read.batches.last()
        {
            log.sync_to(last.info.last_offset + 1);
        }
        let is_unconfirmed = asked.repairs
            && !env.hangs
            && PartitionView::of(&replica.partition).may_have_unconfirmed(asked.position.from);
        if is_unconfirmed && let Some(batch) = log.unconfirmed(asked.position.from) {
            read.error = ErrorCode::NONE;
            read.batches = vec![batch.clone()];
        }
        if read.error == ErrorCode::NONE
            && read.diverging.is_none()
            && let Err(error) = self.read_remote(env, (reader, asked.position.from), &mut read)
        {
            read.error = error;
        }
        if !matches!(reader, Reader::Follower { .. }) && read.error == ErrorCode::NONE {
            env.note(Observation::Served { topic: asked.tp.topic, position: self.image.position.offset });
        }
        read
    }

    /// Returns the error for a partition without a local replica, like `absent` in the router's
    /// `topics/topic_ref.rs`.
    fn why_absent(&self, env: &mut Env<'_>, topic: TopicId) -> ErrorCode {
        if self.image.topic_by_id(topic).is_some() {
            return ErrorCode::NOT_LEADER_OR_FOLLOWER;
        }
        env.note(Observation::UnknownTopic { topic, position: self.image.position.offset });
        ErrorCode::UNKNOWN_TOPIC_ID
    }

    fn is_fetch_ready(&self, env: &Env<'_>, parked: &DelayedFetch) -> bool {
        parked.partitions.iter().any(|asked| {
            let Some(replica) = self.replicas.get(&asked.tp) else { return true };
            let end = replica.bound(env, parked.reader);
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
        high_watermark: -1,
        log_start: -1,
        local_start: None,
        is_stale: false,
        batches: Vec::new(),
        aborted: Vec::new(),
    }
}
