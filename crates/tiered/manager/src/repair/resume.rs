//! Compares the log of a *pending leader* with its remote segments, and repairs the log. A pending leader is
//! an elected replica that serves no clients yet, because it would reuse offsets if the bucket had newer
//! records.
//!
//! [`catch_up`] lists the partition's objects, and carries out the step that `plan` chooses:
//!
//! | Finding | Step |
//! |---|---|
//! | The leader epoch was used before (rolled-back metadata) | Ask the controller for a higher one |
//! | The log is behind the bucket | Discard it, and continue after the last remote segment |
//! | The log is empty, and ends before deleted segments | Start after them, so that no offset is reused |
//! | The oldest local segments are lost, but were uploaded | Serve them from the bucket |
//! | Some of them were not uploaded | Wait for the files, or for an operator's consent to skip them |
//! | They are lost, and all remote segments are deleted | Advance the log start |
//!
//! No records are downloaded. The replica only needs a *remote prefix*: the offsets, leader epochs and
//! producer state of the records before its local log, which come from the indexes of a remote segment.

use bytes::Bytes;
use ottla_codec::messages::{
    AlterPartitionRequest, BrokerId,
    alter_partition_request::{BrokerState, PartitionData, TopicData},
};
use ottla_net::blocking::block_in_place;
use ottla_replica_core::{NO_BROKER_EPOCH, election::USED_EPOCH_TAG};
use ottla_replica_manager::{ControllerClient as _, PendingLeader, placeholder_batches};
use ottla_storage_core::{Lineage, RemotePrefix};
use ottla_tiered_core::{
    PartitionSegments, RemoteSegment,
    repair::{PendingLeaderStep, drop_late_uploads, is_log_behind_segment, plan, resumed_prefix},
    scan::RecoveredLog,
};
use ottla_types::{ErrorCode, LeaderEpoch, Millis, Offset, REMOTE_METADATA_TOPIC};
use tracing::warn;

use super::inventory;
use crate::{
    log_start, scan,
    shared::{JobContext, NO_DISK},
};

/// The remedy that is logged if the newest remote segment is corrupt.
const REPAIR_OBJECTS: &str = "Restore the segment's objects, or delete them to discard its records";
/// The error of a replica that has lost records, if its broker may be connected to the wrong bucket.
const NO_CLAIM: &str = "the bucket has no claim of this cluster. Check ottla.remote.storage.url and its \
                        mount. If they are right, run ottla remote claim";

/// Brings the log up to date with the bucket. Returns false if the replica must wait for its next leader
/// epoch.
///
/// # Errors
/// A message that states the cause and the remedy.
pub(super) async fn catch_up(shared: &JobContext, pending_leader: &PendingLeader) -> Result<bool, String> {
    // Segments of other clusters are recognized with the help of the topic id of `__remote_log_metadata`.
    // Outdated cluster metadata may lack that topic, so have it created.
    let has_catalog = shared.replicas.image().topic(REMOTE_METADATA_TOPIC).is_some();
    shared.metadata.want_topic();
    // An empty listing of the wrong bucket proves nothing, so a replica with lost records needs a *claim*,
    // the object with which a cluster becomes the owner of a bucket.
    let needs_claim =
        has_catalog && pending_leader.replica.view().has_loss && shared.owner.generation().is_none();
    if needs_claim && shared.owner.history().await?.incarnations().is_empty() {
        return Err(NO_CLAIM.to_owned());
    }
    let catalog = shared
        .metadata
        .with_segments(pending_leader.replica.id(), PartitionSegments::clone)
        .unwrap_or_default();
    let inventory = inventory(shared, &pending_leader.replica, &catalog).await?;
    let state = block_in_place(|| pending_leader.log()).ok_or(NO_DISK)?;
    let log = &state.lineage;
    if catalog.finished().any(|segment| inventory.lacks(&segment) && is_log_behind_segment(log, &segment)) {
        // The catalog (`__remote_log_metadata`) lists newer segments that the bucket lacks. They may have
        // expired, but this broker may also be connected to the wrong bucket, so confirm that this cluster
        // owns it.
        shared.owner.confirm().await?;
    }
    let mut intact = inventory
        .intact_segments(&catalog, pending_leader.active_base())
        .map_err(|corruption| format!("{corruption}. {REPAIR_OBJECTS}"))?;
    drop_late_uploads(&state, pending_leader.leader_epoch, &mut intact);
    let deleted_end = inventory.deleted_end(&catalog);
    let prefix = match plan(&state, pending_leader.leader_epoch, &intact, deleted_end) {
        PendingLeaderStep::SkipEpochs(used) => {
            skip_epochs(shared, pending_leader, used).await?;
            let name = pending_leader.replica.name();
            warn!("The metadata of {name} is older than its records, so it skips their leader epoch {used}");
            return Ok(false);
        }
        PendingLeaderStep::ContinueAfter(last) => {
            let end = last.offsets.end;
            read_remote_prefix(shared, log, intact, end, deleted_end).await?
        }
        PendingLeaderStep::StartAt(start) => RemotePrefix::empty_at(start),
        PendingLeaderStep::AttachRemotePrefix(last) => {
            return attach_remote_prefix(shared, pending_leader, log, last, &intact).await.map(|()| true);
        }
        PendingLeaderStep::AdvanceStart(to) => return advance_start(pending_leader, to).map(|()| true),
        PendingLeaderStep::Lead => return Ok(true),
    };
    let end = prefix.local_start;
    if !block_in_place(|| pending_leader.continue_after(prefix)) {
        return Err(NO_DISK.to_owned());
    }
    shared.counts.resumed_partitions.add(1);
    warn!(
        "{} was behind the bucket: its log ended at offset {}. It continues at offset {end}, after the \
         last uploaded segment. Later records that were not uploaded are lost",
        pending_leader.replica.name(),
        log.log_end
    );
    Ok(true)
}

/// Advances the log start offset past the lost oldest segments, when the bucket no longer has any earlier
/// records.
fn advance_start(pending_leader: &PendingLeader, to: Offset) -> Result<(), String> {
    if !block_in_place(|| pending_leader.advance_start(to)) {
        return Err(NO_DISK.to_owned());
    }
    warn!(
        "{} has lost its oldest local segments, and its remote segments are deleted. It now starts at offset \
         {to}",
        pending_leader.replica.name()
    );
    Ok(())
}

/// Serves the lost oldest segments of a log from the bucket.
async fn attach_remote_prefix(
    shared: &JobContext,
    pending_leader: &PendingLeader,
    log: &Lineage,
    last: &RemoteSegment,
    intact: &[RemoteSegment],
) -> Result<(), String> {
    let read = scan::indexes(&shared.bucket, last).await?;
    let indexes = read.map_err(|corruption| format!("{corruption}. {REPAIR_OBJECTS}"))?;
    let end = last.offsets.end.min(log.local_start);
    let log_start = pending_leader.replica.view().log_start;
    let prefix =
        RecoveredLog::prefix_of(log, log_start, intact, last, &indexes.epochs, indexes.producers_before(end));
    if prefix.has_records() {
        if end < log.local_start && !pending_leader.replica.settings().unclean_election {
            return Err(format!(
                "its files with the offsets {end} to {} are lost, and were not uploaded. Restore the files, or \
                 set unclean.leader.election.enable=true on the topic to accept their loss",
                log.local_start - 1
            ));
        }
        let placeholder_batches = placeholder_batches(&prefix, log.local_start, Millis(last.max_timestamp)).ok_or_else(|| {
            format!(
                "its files with the offsets {end} to {} are lost, and no empty segment can replace them. Restore \
                 the files, or stop the broker and move the partition's directory away",
                log.local_start - 1
            )
        })?;
        block_in_place(|| pending_leader.attach_remote_prefix(&prefix, &placeholder_batches))
            .ok_or(NO_DISK)?;
        warn!(
            "{} has lost its oldest local segments. It serves the offsets {} to {} from the bucket",
            pending_leader.replica.name(),
            prefix.log_start,
            prefix.local_start - 1
        );
    }
    Ok(())
}

/// Reads the remote prefix of the log, up to `end`, from the bucket.
async fn read_remote_prefix(
    shared: &JobContext,
    log: &Lineage,
    intact: Vec<RemoteSegment>,
    end: Offset,
    deleted_end: Offset,
) -> Result<RemotePrefix, String> {
    let read = scan::recover_log(&shared.bucket, intact, log.log_start..log.local_start).await;
    let (mut recovered, problems) = read?;
    if recovered.prefix.local_start != end {
        let corruption = problems.first().map_or("the last segment has wrong leader epochs", String::as_str);
        return Err(format!("{corruption}. {REPAIR_OBJECTS}"));
    }
    let log_start = log_start::read(&shared.bucket, &recovered.segments, recovered.prefix.log_start).await?;
    recovered.prefix.log_start = log_start.min(end);
    recovered.prefix.epochs.advance_start(recovered.prefix.log_start);
    resumed_prefix(log, recovered, deleted_end).map_err(|gap| {
        format!(
            "the bucket lacks the offsets {} to {}, and the outdated local log has some of them. Restore the \
             objects, or stop the broker and move the partition's directory away",
            gap.start,
            gap.end - 1
        )
    })
}

/// Asks the controller for a leader epoch above `used`.
pub(super) async fn skip_epochs(
    shared: &JobContext,
    pending_leader: &PendingLeader,
    used: LeaderEpoch,
) -> Result<(), String> {
    let request = epoch_request(shared, pending_leader, used).ok_or("the partition or the broker is gone")?;
    let response = shared.controller.alter_partition(request).await;
    let response = response.map_err(|error| format!("the request to the controller failed: {error}"))?;
    let partition = response.topics.first().and_then(|topic| topic.partitions.first());
    let error = ErrorCode(partition.map_or(response.error_code, |partition| partition.error_code));
    if partition.is_none_or(|partition| partition.leader_epoch <= used) {
        return Err(format!(
            "leader epoch {used} was used before, and the controller did not assign a higher one ({error}). \
             Make an Ottla node of this version the active controller"
        ));
    }
    Ok(())
}

/// Returns an AlterPartition request that reports `used` in Ottla's own tagged field. A controller that
/// ignores this field changes nothing.
fn epoch_request(
    shared: &JobContext,
    pending_leader: &PendingLeader,
    used: LeaderEpoch,
) -> Option<AlterPartitionRequest> {
    let image = shared.replicas.image();
    let id = pending_leader.replica.id();
    let assigned = image.partition_by_id(id.topic, id.partition)?;
    let broker = image.broker(shared.replicas.node())?;
    let member =
        |node| BrokerState::default().with_broker_id(BrokerId(node)).with_broker_epoch(NO_BROKER_EPOCH);
    let mut partition = PartitionData::default()
        .with_partition_index(id.partition)
        .with_leader_epoch(pending_leader.leader_epoch)
        .with_partition_epoch(assigned.partition_epoch)
        .with_new_isr_with_epochs(assigned.isr.iter().copied().map(member).collect())
        .with_leader_recovery_state(assigned.leader_recovery_state.value());
    partition.unknown_tagged_fields.insert(USED_EPOCH_TAG, Bytes::copy_from_slice(&used.to_be_bytes()));
    let topic = TopicData::default().with_topic_id(id.topic.0).with_partitions(vec![partition]);
    let request = AlterPartitionRequest::default().with_broker_id(BrokerId(broker.id));
    Some(request.with_broker_epoch(broker.epoch).with_topics(vec![topic]))
}
