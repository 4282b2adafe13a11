//! Mirrors one partition with the real [`Cursor`]. Each partition sends its own requests, without a fetch
//! session.
//!
//! Simulates `routes.rs`, `fetcher.rs` and `fetcher/align.rs` of `ottla-mirror-manager`.

use bytes::Bytes;
use ottla_mirror_core::{
    Cursor, CursorParams, MirrorProblem, Progress, SourceLog, SourceOffsets, next_epoch_to_ask,
};
use ottla_mirror_state::{MirrorChange, stored::MirroredTopic};
use ottla_records::{BatchBuilder, Producer};
use ottla_storage_core::marker;
use ottla_types::{ErrorCode, LeaderEpoch, MirrorState, Offset, TopicPartitionId};

use super::{Broker, BrokerHandle, RETRY_MS, unanswered};
use crate::{
    InjectedBug,
    env::{Addr, Env},
    log::{Batch, Log},
    message::{FetchPartition, FetchedPartition, Message, Reader, short_name},
    mirroring::{MIRROR, MirrorRequest, MirrorResponse, OUTSIDE, alteration},
    replica::Replica,
};

/// A partition to mirror. If any field changes, the partition needs a new cursor.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Job {
    tp: TopicPartitionId,
    terms: CursorParams,
    pub(super) source: TopicPartitionId,
    pub(super) source_leader: Addr,
    source_epoch: LeaderEpoch,
}

/// Encodes a simulated batch as a real one, whose checksum covers the simulated batch's `content_id`.
fn encode(batch: &Batch) -> Bytes {
    let metadata = &batch.info;
    let builder = BatchBuilder::new(metadata.base_offset).leader_epoch(batch.leader_epoch);
    if let Some(end) = batch.end() {
        return marker(builder, (metadata.producer_id, metadata.epoch), end, metadata.max_timestamp.0);
    }
    let producer =
        Producer { id: metadata.producer_id, epoch: metadata.epoch, base_sequence: metadata.first_sequence };
    let mut builder = builder.producer(producer).transactional(metadata.transactional);
    for _ in metadata.base_offset..=metadata.last_offset {
        builder.append(metadata.max_timestamp.0, None, Some(&batch.content_id.to_be_bytes()), &[]);
    }
    builder.build()
}

fn out_of_date() -> MirrorProblem {
    MirrorProblem::Waiting("the partition has changed, or its disk fails".to_owned())
}

impl BrokerHandle {
    /// Mirrors a partition for as long as this broker leads the mirrored partition.
    pub(super) async fn copy_partition(self, tp: TopicPartitionId) {
        while self.with(move |it, _| it.replicas.get(&tp).is_some_and(|it| it.partition.leads_mirror())).await
        {
            let problem = match self.with(move |broker, _| broker.job(tp)).await {
                Some(job) => self.run_job(job).await.err().unwrap_or(MirrorProblem::Unchecked),
                None => MirrorProblem::of_code(ErrorCode::LEADER_NOT_AVAILABLE),
            };
            let reported = problem.clone();
            self.with(move |broker, env| {
                env.trace_line(|| format!("cannot copy {}: {reported:?}", short_name(tp)));
                broker.progress(tp).record_problem(reported);
            })
            .await;
            match (problem, self.image().await.topic_by_id(tp.topic)) {
                (MirrorProblem::NeedsEpoch(used), Some(topic)) => {
                    let change =
                        MirrorChange::RaiseEpochs(vec![(topic.name.to_string(), tp.partition, used)]);
                    self.ask_controller(alteration(change)).await;
                }
                (MirrorProblem::Unchecked, _) => continue,
                _ => drop(self.refresh().await),
            }
            self.wait(RETRY_MS).await;
        }
        self.with(move |broker, _| broker.link.led.remove(&tp)).await;
    }

    /// Runs one cursor, until a problem occurs or the job changes.
    async fn run_job(&self, job: Job) -> Result<(), MirrorProblem> {
        let mut cursor = self.align(job).await?;
        while self.with(move |broker, _| broker.job(job.tp)).await == Some(job) {
            let mut asked = FetchPartition::of_consumer(job.source, cursor.fetch_offset());
            asked.position.current_leader_epoch = job.source_epoch;
            let request = |id| Message::Fetch { id, reader: Reader::Consumer, partitions: vec![asked] };
            let Message::Fetched { partitions, .. } = self.ask(job.source_leader, request).await else {
                return Err(unanswered());
            };
            cursor = self.with(move |it, env| it.append_copied(env, job, cursor, &partitions[0])).await?;
        }
        Ok(())
    }

    async fn align(&self, job: Job) -> Result<Cursor, MirrorProblem> {
        let local = self.with(move |broker, _| broker.replicas[&job.tp].partition.mirrored_log()).await;
        let mut epoch = local.last_epoch().min(job.source_epoch);
        let epoch_end = loop {
            let request = MirrorRequest::EpochEnd { tp: job.source, current: job.source_epoch, epoch };
            let MirrorResponse::EpochEnd(answer) = self.ask_source(job.source_leader, request).await? else {
                return Err(unanswered());
            };
            match next_epoch_to_ask(&local, epoch, answer) {
                Some(next) => epoch = next,
                None => break answer,
            }
        };
        let offsets = self.ask_source(job.source_leader, MirrorRequest::Offsets(job.source)).await?;
        let MirrorResponse::Offsets(start, end) = offsets else {
            return Err(unanswered());
        };
        self.with(move |broker, env| {
            broker.progress(job.tp).record_source_end(end, env.wall);
            let progress = broker.progress(job.tp).clone();
            let (_, log) = broker.replica(job.tp).ok_or_else(out_of_date)?;
            let header =
                |batch: &Batch| ottla_records::Batch::parse(&encode(batch), 0).expect("it is whole").header;
            if env.has_bug(InjectedBug::SkipComparison) {
                let source = SourceLog { start, end, epoch_end: ottla_storage_core::EpochEnd::UNKNOWN };
                let terms = CursorParams { start_epoch: None, ..job.terms };
                return Cursor::align(terms, &local, &source, &progress, &|_| Ok(None));
            }
            let batch_at = |offset| Ok(log.read(offset, Offset::MAX, 1).first().map(header));
            Cursor::align(job.terms, &local, &SourceLog { start, end, epoch_end }, &progress, &batch_at)
        })
        .await
    }
}

impl Broker {
    pub(super) fn progress(&mut self, tp: TopicPartitionId) -> &mut Progress {
        self.link.led.get_mut(&tp).expect("only the partition's own task removes its progress")
    }

    /// Returns `None` unless this broker must mirror the partition and knows its leader in the source
    /// cluster.
    pub(super) fn job(&self, tp: TopicPartitionId) -> Option<Job> {
        let name = &self.image.topic_by_id(tp.topic)?.name;
        let copy = MirroredTopic::find(&self.image, MIRROR, name)?;
        let source = TopicPartitionId { topic: copy.source_id?, ..tp };
        let theirs = self.link.source_image.as_ref()?.partition_by_id(source.topic, source.partition)?;
        let terms = CursorParams {
            leader_epoch: self.replicas.get(&tp)?.partition.leads()?,
            start_epoch: copy.start_epoch,
            tombstone_ms: None,
            complete_at: None,
            holds_positions: false,
        };
        let job = Job {
            tp,
            terms,
            source,
            source_leader: OUTSIDE + theirs.leader,
            source_epoch: theirs.leader_epoch,
        };
        (copy.state == MirrorState::Mirroring && theirs.has_leader()).then_some(job)
    }

    /// Returns the replica if the mirror may change its log, which must still end at `end`, as it did when
    /// the mirror last saw it.
    fn copy(&mut self, env: &Env<'_>, job: Job, end: Offset) -> Option<(&mut Replica, &mut Log)> {
        let works = !env.hangs && !env.is_full;
        self.replica(job.tp)
            .filter(|(it, _)| works && it.partition.accepts_mirrored(job.terms.leader_epoch, end))
    }

    fn append_copied(
        &mut self,
        env: &mut Env<'_>,
        job: Job,
        mut cursor: Cursor,
        found: &FetchedPartition,
    ) -> Result<Cursor, MirrorProblem> {
        if !found.error.is_ok() {
            return Err(MirrorProblem::of_code(found.error));
        }
        let seen = cursor.log_end();
        let records = found.batches.iter().map(encode).collect::<Vec<_>>().concat().into();
        // No marker is ever compacted away here, so the source's last stable offset is not needed.
        let source = SourceOffsets { start: found.log_start, stable: 0, end: found.high_watermark };
        let accepted = cursor.accept(&records, source, self.progress(job.tp), env.wall);
        if accepted.start.is_some() || !accepted.batches.is_empty() {
            let (replica, log) = self.copy(env, job, seen).ok_or_else(out_of_date)?;
            let is_accepted = |it: &&Batch| {
                accepted.batches.iter().any(|real| real.header.base_offset == it.info.base_offset)
            };
            let batches = found.batches.iter().filter(is_accepted).cloned().collect();
            replica.append_copied(env, log, accepted.start, batches);
        }
        accepted.problem.map_or(Ok(()), Err)?;
        cursor.confirm(self.progress(job.tp), env.wall);
        Ok(cursor)
    }
}
