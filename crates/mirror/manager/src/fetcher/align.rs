//! Compares the logs of mirrored partitions with those in the source cluster, before the fetcher copies
//! batches.
//!
//! The local log must stay a prefix of the source's, which may have been truncated or replaced after any
//! error. A partition is therefore fetched only while it has a [`Cursor`], a fetch position for which this
//! has been checked. To *align* a partition is to create its cursor:
//!
//! 1. OffsetForLeaderEpoch requests find the end of the last leader epoch that both logs have (KIP-279).
//! 2. ListOffsets requests return the source's log start offset and high watermark.
//! 3. [`Cursor::align`] checks them against the local log, and the fetcher begins to fetch the partition.
//!
//! After a problem here or in a later fetch, [`Fetcher::fail_partition`] drops the cursor and schedules
//! another comparison. It also starts the remedy, if there is one: it truncates records that the source lacks
//! if the operator has consented (`--recover --truncate`), requests a higher local leader epoch, or has the
//! source's metadata refreshed.

use std::{collections::BTreeMap, ops::Range};

use ottla_client::{Destination, Error, OffsetSpec, topic_name};
use ottla_codec::messages::{
    OffsetForLeaderEpochRequest,
    offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic},
};
use ottla_mirror_core::{Cursor, MirrorProblem, SourceLog, next_epoch_to_ask};
use ottla_mirror_state::MirrorChange;
use ottla_replica_core::MirroredLog;
use ottla_replica_manager::{LogEnd, MirrorWriteError};
use ottla_service::block_in_place;
use ottla_storage_core::EpochEnd;
use ottla_types::{ErrorCode, LeaderEpoch, TopicPartition, TopicPartitionId};
use tracing::warn;

use super::{Fetcher, PartitionToMirror, position};
use crate::requests::MAX_PARTITIONS;

/// Milliseconds by which a comparison may run early, so that it can share requests with other partitions.
const EARLY_MS: i64 = 40;

type EpochEnds = BTreeMap<TopicPartition, Result<EpochEnd, ErrorCode>>;
/// A partition with its local log, and the epoch whose end offset is requested from the source.
type EpochQuery<'a> = (&'a PartitionToMirror, &'a MirroredLog, LeaderEpoch);

impl Fetcher {
    /// Compares the logs of the partitions whose backoff has expired. Returns true if there were any.
    pub(super) async fn align_due(&mut self) -> bool {
        let now = self.now().plus(EARLY_MS);
        let mut keys: Vec<_> = self.unaligned.extract_if(|_, at| *at <= now).map(|(key, _)| key).collect();
        keys.sort_unstable();
        let mut due = Vec::new();
        for key in keys {
            let Some(entry) = self.entries.get(&key) else { continue };
            match entry.job.led.replica.mirrored_log() {
                Some(local) => due.push((entry.job.clone(), local)),
                None => self.fail_partition(key, MirrorProblem::Waiting(MirrorWriteError::Disk.to_string())),
            }
        }
        if due.is_empty() {
            return false;
        }
        let logs = self.source_logs(&due).await;
        block_in_place(|| {
            for ((job, local), source) in due.iter().zip(logs) {
                if let Err(problem) = source.and_then(|source| self.align(job, local, &source)) {
                    self.fail_partition(job.led.replica.id(), problem);
                }
            }
        });
        true
    }

    /// Creates the cursor of a partition if the source's log continues the local one, and starts to fetch it.
    fn align(
        &mut self,
        job: &PartitionToMirror,
        local: &MirroredLog,
        source: &SourceLog,
    ) -> Result<(), MirrorProblem> {
        let replica = &job.led.replica;
        job.led.progress.lock().record_source_end(source.end, self.link.context.clock.wall());
        // Reads the header of the local batch at an offset. `None` if the local log has none on disk.
        let batch_at = |offset| {
            if offset < replica.view().local_start {
                Ok(None)
            } else {
                let batch = replica.batches(offset).next().transpose();
                let unreadable =
                    |error| MirrorProblem::Waiting(format!("cannot read a batch of the local log: {error}"));
                Ok(batch.map_err(unreadable)?.map(|batch| batch.header))
            }
        };
        let entry = self.entries.get_mut(&replica.id()).ok_or(MirrorProblem::Unchecked)?;
        let cursor = entry.cursor.insert(Cursor::align(job.params, local, source, &batch_at)?);
        self.core.assign(replica.id(), job.source_epoch, position(cursor));
        Ok(())
    }

    /// Returns the source's log for each of these partitions, which are sorted by topic.
    async fn source_logs(
        &self,
        due: &[(PartitionToMirror, MirroredLog)],
    ) -> Vec<Result<SourceLog, MirrorProblem>> {
        let epoch_ends = match self.epoch_ends(due).await {
            Ok(ends) => ends,
            // The source lacks these versions of OffsetForLeaderEpoch, so all epoch ends count as unknown.
            Err(Error::Unsupported { .. }) => EpochEnds::new(),
            Err(error) => return vec![Err(MirrorProblem::Waiting(error.to_string())); due.len()],
        };
        let leaders: Vec<_> =
            due.iter().map(|(job, _)| (job.led.replica.name().clone(), self.leader)).collect();
        let starts = self.source.client.offsets_at(leaders.clone(), OffsetSpec::EARLIEST).await;
        let ends = self.source.client.offsets_at(leaders.clone(), OffsetSpec::LATEST).await;
        let source_log_of = |partition: &TopicPartition| {
            let epoch_end = epoch_ends.get(partition).copied().unwrap_or(Ok(EpochEnd::UNKNOWN))?;
            Ok(SourceLog { start: starts[partition]?, end: ends[partition]?, epoch_end })
        };
        leaders
            .iter()
            .map(|(partition, _)| source_log_of(partition).map_err(MirrorProblem::of_code))
            .collect()
    }

    /// Returns the end of the last common epoch of each partition.
    async fn epoch_ends<'a>(&self, due: &'a [(PartitionToMirror, MirroredLog)]) -> Result<EpochEnds, Error> {
        // If the topic was writable here before it was mirrored, the local log can end with epochs that the
        // source never had, so the first request names at most the source's current epoch.
        let highest_source_epoch =
            |job: &PartitionToMirror| if job.source_epoch < 0 { i32::MAX } else { job.source_epoch };
        let mut unresolved: Vec<_> = due
            .iter()
            .map(|(job, local)| (job, local, local.last_epoch().min(highest_source_epoch(job))))
            .collect();
        let mut ends = EpochEnds::new();
        while !unresolved.is_empty() {
            let responses = self.ask_for_epochs(&unresolved).await?;
            // Returns the partition's next query, or `None` if it has failed or needs no further query.
            let next_query = |(job, local, requested_epoch): EpochQuery<'a>| {
                let epoch_end = responses.get(job.led.replica.name())?.ok()?;
                Some((job, local, next_epoch_to_ask(local, requested_epoch, epoch_end)?))
            };
            unresolved = unresolved.into_iter().filter_map(next_query).collect();
            ends.extend(responses);
        }
        Ok(ends)
    }

    async fn ask_for_epochs(&self, queries: &[EpochQuery<'_>]) -> Result<EpochEnds, Error> {
        let request = epochs_request(queries);
        let (_, response) =
            self.source.client.once_in_versions(2..=4, Destination::Node(self.leader), |_| request).await?;
        let mut ends = EpochEnds::new();
        for topic in response.topics {
            for partition in topic.partitions {
                let end = match ErrorCode(partition.error_code) {
                    ErrorCode::NONE => {
                        Ok(EpochEnd { epoch: partition.leader_epoch, end_offset: partition.end_offset })
                    }
                    // Before Kafka 2.3, only brokers are authorized to send this request.
                    ErrorCode::CLUSTER_AUTHORIZATION_FAILED => Ok(EpochEnd::UNKNOWN),
                    code => Err(code),
                };
                ends.insert(TopicPartition::new(topic.topic.as_str(), partition.partition), end);
            }
        }
        Ok(ends)
    }

    /// Drops the cursor of a partition, and schedules the next comparison of its logs.
    pub(super) fn fail_partition(&mut self, key: TopicPartitionId, problem: MirrorProblem) {
        let now = self.now();
        let Some(entry) = self.entries.get_mut(&key) else { return };
        entry.cursor = None;
        entry.source_start = 0;
        self.core.remove(&key);
        self.unaligned.insert(key, now.plus(entry.backoff.next_wait().as_millis() as i64));
        let problem = truncate_if_allowed(&entry.job, problem);
        match problem {
            MirrorProblem::NeedsEpoch(used) => {
                self.low_epochs.push((entry.job.led.replica.name().topic.to_string(), key.partition, used));
            }
            MirrorProblem::Waiting(_) => self.link.refresh_requested.notify_one(),
            _ => {}
        }
        entry.job.led.report_problem(problem);
    }

    /// Asks the controller for higher leader epochs for the partitions in `low_epochs`. A local leader needs
    /// one when the epochs of the source's batches reach its own, and after it has truncated its log. If the
    /// request fails, the next comparison triggers a retry.
    pub(super) async fn raise_epochs(&mut self) {
        for partitions in std::mem::take(&mut self.low_epochs).chunks(MAX_PARTITIONS) {
            if let Err(error) = self.link.alter(MirrorChange::RaiseEpochs(partitions.to_vec())).await {
                warn!("The mirror {} cannot raise leader epochs: {error}", self.link.name);
            }
        }
    }
}

fn epochs_request(queries: &[EpochQuery<'_>]) -> OffsetForLeaderEpochRequest {
    let topics = queries.chunk_by(|a, b| a.0.led.replica.id().topic == b.0.led.replica.id().topic).map(
        |topic_queries| {
            let partitions = topic_queries.iter().map(|(job, _, epoch)| {
                OffsetForLeaderPartition::default()
                    .with_partition(job.led.replica.name().partition)
                    .with_current_leader_epoch(job.source_epoch)
                    .with_leader_epoch(*epoch)
            });
            let name = topic_name(&topic_queries[0].0.led.replica.name().topic);
            OffsetForLeaderTopic::default().with_topic(name).with_partitions(partitions.collect())
        },
    );
    OffsetForLeaderEpochRequest::default().with_replica_id((-1).into()).with_topics(topics.collect())
}

/// Truncates the records that the source lacks, if the operator has consented. Returns the remaining problem.
fn truncate_if_allowed(job: &PartitionToMirror, problem: MirrorProblem) -> MirrorProblem {
    let Some(Range { start: fork, end }) = problem.truncatable_range() else { return problem };
    let replica = &job.led.replica;
    if replica.is_unsafe_to_truncate(fork) {
        return problem.into_untruncatable();
    }
    let Some(offset) = problem.truncation(job.params.consent) else { return problem };
    let expected_end = LogEnd { leader_epoch: job.params.leader_epoch, offset: end };
    match block_in_place(|| replica.truncate_mirrored(expected_end, offset)) {
        Ok(path) => {
            warn!(
                "The mirror has removed the offsets {offset} to {} of {}. {} keeps them. Read the files with \
                 kafka-dump-log, and delete the directory when you no longer need it",
                end - 1,
                replica.name(),
                path.display()
            );
            // Followers and readers assume that the batch at an offset never changes within a leader epoch.
            MirrorProblem::NeedsEpoch(expected_end.leader_epoch)
        }
        Err(error) => MirrorProblem::Waiting(error.to_string()),
    }
}
