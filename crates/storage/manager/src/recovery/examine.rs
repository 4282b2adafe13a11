//! Compares the files of a log with what was known about it before the restart, to find out whether records
//! are missing. `load` calls [`examine`] for each log at startup, and decides from the result whether to open
//! the log.
//!
//! A crash may lose unsynced records, and the log then simply ends earlier. If records before the recovery
//! point are missing, that is a *loss* ([`LogLoss`]). To tell the two apart, recovery needs the offsets that
//! the log must contain. They come from "the store", the log directory's RocksDB database, which has two
//! entries for this:
//!
//! - The *checkpoint* lists the log's segments, leader epochs and recovery point.
//! - The *log start entry* ([`LogStart`]) has the first local offset and, for a tiered log, describes the
//!   earlier records that are only in remote storage.
//!
//! If there is no valid checkpoint, because Kafka ran last or the store was lost, the expected offsets come
//! from Kafka's checkpoint files instead. The steps are:
//!
//! 1. List the files, and check that the checkpoint still applies to them.
//! 2. Take back older segments that an operator has restored (`restored_segments`).
//! 3. Work out the expected offsets.
//! 4. Verify the segments, and compare them with those offsets ([`Rebuild`]).
//! 5. Restore the log start, the leader epochs and the remote start.
//!
//! No segment is truncated here, because a log with a loss may have to stay unchanged until it can be
//! repaired. Such changes are collected in a [`Cleanup`], which the caller applies only if it opens the log.

use std::{
    ops::Range,
    path::{Path, PathBuf},
};

use ottla_storage_core::{
    LeaderEpochs,
    recovery::{ExpectedLog, GapPolicy, LogLoss, RecoveryPlan},
};
use ottla_types::{LeaderEpoch, METADATA_TOPIC, Offset, TopicId, TopicPartition};

use crate::{
    config::LogConfig,
    disk::text,
    error::StorageError,
    journal::replay::{read_key, was_not_replayed},
    log::{
        checkpoint::Checkpoint,
        log_start::{LogStart, RemoteStart, read_kafka_snapshot},
        reader::SharedDir,
        state::{LogState, ProducerSnapshots},
    },
    names,
    recovery::{
        cleanup::Cleanup, epochs, loader::LoadReport, producers::ProducerScanResult, rebuild::Rebuild,
        restored_segments,
    },
    segment::partition_files::{self, Listing},
    store::{Family, clean_shutdown::LastShutdown},
};

/// The directory of a log, as parsed from its name.
#[derive(Clone, Debug)]
pub(crate) struct LogLocation {
    pub(crate) partition: TopicPartition,
    /// Name of the directory of a future log; see [`names::future`]. `None` if it has the partition's name.
    pub(crate) future: Option<String>,
}

impl LogLocation {
    /// Returns the location of the partition's current log, as opposed to a future log.
    pub(crate) fn current(partition: &TopicPartition) -> Self {
        Self { partition: partition.clone(), future: None }
    }

    pub(crate) fn path(&self, shared: &SharedDir) -> PathBuf {
        match &self.future {
            Some(future) => shared.path.join(future),
            None => shared.path.join(self.partition.to_string()),
        }
    }
}

/// What the key file of a log says about the journal that it used in the last run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JournalUse {
    /// There is no key file.
    None,
    /// The journal has been replayed, or no longer matters because Kafka has used the log since.
    Finished,
    /// The journal is missing or corrupt, or was replayed without this log, so the log may lack acknowledged
    /// records at its end.
    Lost,
}

/// The results of [`examine`] other than the state of the log.
pub(crate) struct ExaminedLog {
    pub(crate) topic_id: TopicId,
    /// The checkpoint, if it is valid.
    pub(crate) checkpoint: Option<Checkpoint>,
    /// True if the store has a checkpoint that is invalid.
    pub(crate) has_invalid_checkpoint: bool,
    /// True if the checkpoint could be used, but differs from the recovered log and must be replaced.
    pub(crate) is_stale: bool,
    pub(crate) has_kafka_files: bool,
    pub(crate) journal: JournalUse,
    pub(crate) plan: RecoveryPlan,
    /// Base offset of the first file whose synced batches differ from those that the checkpoint describes.
    pub(crate) mismatched_segment: Option<Offset>,
    /// The end offset of the older segments that an operator has restored; 0 if there are none.
    pub(crate) restored_end: Offset,
    pub(crate) producer_scan: ProducerScanResult,
    pub(crate) cleanup: Cleanup,
    /// The entry that must replace the log start in the store.
    pub(crate) new_start: Option<LogStart>,
    pub(crate) report: LoadReport,
}

impl ExaminedLog {
    /// Returns the loss that this recovery has found in a log that ends at `log_end`.
    pub(crate) fn loss(&self, log_end: Offset) -> Option<LogLoss> {
        let planned = self.plan.loss;
        let is_doubtful = self.mismatched_segment.is_some() || self.journal == JournalUse::Lost;
        let doubt = is_doubtful.then_some(LogLoss::Closed { end: log_end, missing: 0 });
        // A loss that closes the log takes precedence over one that does not.
        planned.filter(|loss| loss.is_closed()).or(doubt).or(planned)
    }

    /// Describes that loss.
    pub(crate) fn problem(&self) -> String {
        match (self.mismatched_segment, self.plan.missing().next()) {
            (Some(base), None) => {
                format!("{} is not the file that this broker has written", names::segment(base))
            }
            (None, None) if self.journal == JournalUse::Lost => {
                format!(
                    "{} was lost or is corrupt, or could not be replayed into the log, so the newest records may be missing",
                    names::JOURNAL
                )
            }
            _ => format!("the offsets {} are missing", format_ranges(self.plan.missing())),
        }
    }
}

/// Returns a text such as `10 to 19, 40 to 49`.
pub(crate) fn format_ranges<'a>(offsets: impl IntoIterator<Item = &'a Range<Offset>>) -> String {
    let ranges: Vec<_> =
        offsets.into_iter().map(|range| format!("{} to {}", range.start, range.end - 1)).collect();
    ranges.join(", ")
}

/// Returns the state that a log will have after [`Cleanup::apply`]. No segment is truncated or removed before
/// that call.
pub(crate) fn examine(
    shared: &SharedDir,
    location: &LogLocation,
    mut topic_id: TopicId,
    config: &LogConfig,
) -> Result<(LogState, ExaminedLog), StorageError> {
    let partition = &location.partition;
    let dir = location.path(shared);
    let mut listing = partition_files::list(&dir)?;
    let stored = stored_checkpoint(shared, partition)?;
    let parsed = stored.as_deref().and_then(Checkpoint::from_bytes);
    // If the checkpoint names another topic id, the id in `partition.metadata` may be corrupt.
    if parsed.as_ref().is_some_and(|known| known.topic_id != topic_id) && !topic_id.is_zero() {
        topic_id = repair_topic_id(&dir, &text::partition_metadata_text(topic_id), parsed.as_ref())?
            .unwrap_or(topic_id);
    }
    // A log that has lost its topic id cannot use the checkpoint, but it must still contain the records that
    // the checkpoint lists as synced.
    let checkpoint_without_id = if topic_id.is_zero() { parsed.clone() } else { None };
    let mut checkpoint = parsed.filter(|parsed| is_checkpoint_valid(parsed, topic_id, &listing));
    let start_entry = LogStart::read(&shared.store, partition, topic_id)?;
    let mut cleanup = Cleanup::default();
    let mut restored_end = 0;
    if let Some(known) = &mut checkpoint {
        let first = known.segments[0].base;
        let deleted_before = start_entry.as_ref().map(|start_entry| start_entry.offset);
        restored_segments::adopt_or_discard(
            (partition, &dir, shared.last_shutdown),
            deleted_before,
            known,
            &mut listing,
            &mut cleanup,
        )?;
        // If older segments were adopted, they end where the checkpoint used to begin.
        restored_end = if known.segments[0].base < first { first } else { 0 };
    }
    let start = stored_log_start(shared, partition, start_entry.as_ref(), checkpoint.as_ref());
    let expected = match &checkpoint {
        Some(checkpoint) => expected_by_checkpoint(checkpoint, partition, &listing, start),
        None => expected_by_kafka_checkpoints(
            shared,
            partition,
            &dir,
            &listing,
            start,
            checkpoint_without_id.as_ref(),
        )?,
    };
    let mut rebuild = Rebuild::new(shared, partition, &dir, config, checkpoint.as_ref());
    let plan = rebuild.run(&mut listing, &expected, &mut cleanup)?;
    let Rebuild { report, mismatched_segment, .. } = rebuild;
    let producer_scan = std::mem::take(&mut rebuild.producer_scan);
    let last_batch_of_epoch = std::mem::take(&mut rebuild.last_batch_of_epoch);
    let is_stale = rebuild.stale || plan.loss.is_some() || mismatched_segment.is_some() || restored_end > 0;
    let mut state = rebuild.into_state(&listing);
    let is_stale = checkpoint.as_ref().is_some_and(|known| is_stale || state.log_end < known.log_end);
    restore_log_start(shared, start, &mut state, &mut cleanup);
    let epochs_file = listing.has_epochs.then(|| dir.join(names::EPOCHS));
    restore_epochs(shared, epochs_file.as_deref(), checkpoint.as_ref(), &last_batch_of_epoch, &mut state)?;
    state.epochs_changed |= restored_end > 0;
    state.snapshots = ProducerSnapshots::default();
    state.is_from_kafka = listing.newest_kafka_index >= state.segments.last().map(|active| active.base);
    let lost_from = plan.lost_start.as_ref().map(|lost| lost.start);
    let examined = ExaminedLog {
        new_start: restore_remote(
            shared,
            location,
            start_entry,
            checkpoint.is_some(),
            lost_from,
            &mut state,
        )?,
        has_invalid_checkpoint: stored.is_some() && checkpoint.is_none(),
        has_kafka_files: listing.has_kafka_files,
        journal: journal_use(shared, &dir, &listing, start)?,
        topic_id,
        checkpoint,
        is_stale,
        plan,
        mismatched_segment,
        restored_end,
        producer_scan,
        cleanup,
        report,
    };
    Ok((state, examined))
}

/// Finds out whether the journal had records that the log lacks. `start` is the stored log start.
fn journal_use(
    shared: &SharedDir,
    dir: &Path,
    listing: &Listing,
    start: Offset,
) -> Result<JournalUse, StorageError> {
    if !listing.has_journal_key {
        return Ok(JournalUse::None);
    }
    // A log that Kafka has opened is Kafka's.
    if listing.segments.last().is_some_and(|&(active, _)| listing.newest_kafka_index >= Some(active)) {
        return Ok(JournalUse::Finished);
    }
    let Some(key) = read_key(dir)?.filter(|key| key.journal == shared.journal.id()) else {
        return Ok(JournalUse::Lost);
    };
    // If the log begins after the key's segment, retention has deleted that.
    let needs_segment = listing.segments.first().map_or(start, |&(base, _)| base) <= key.segment;
    Ok(if needs_segment && was_not_replayed(&shared.store, key)? {
        JournalUse::Lost
    } else {
        JournalUse::Finished
    })
}

/// Repairs `partition.metadata` if its content `text` is a truncated or slightly corrupt version of the file
/// for the checkpoint's topic. Returns that topic's id if it did.
pub(crate) fn repair_topic_id(
    dir: &Path,
    text: &str,
    checkpoint: Option<&Checkpoint>,
) -> Result<Option<TopicId>, StorageError> {
    let Some(id) = checkpoint.map(|known| known.topic_id).filter(|id| !id.is_zero()) else { return Ok(None) };
    let path = dir.join(names::PARTITION_METADATA);
    let expected = text::partition_metadata_text(id);
    // Two random ids differ in almost all characters, so a few differences mean corruption and not another
    // topic.
    if text.is_empty() || expected.chars().zip(text.chars()).filter(|(a, b)| a != b).count() > 2 {
        return Ok(None);
    }
    tracing::error!(
        "{} is corrupt and is being rewritten with the topic id {id}. Check the disk",
        path.display()
    );
    text::replace_synced(&path, expected.as_bytes()).or_else(StorageError::ignore_if_temporary)?;
    Ok(Some(id))
}

/// Returns the checkpoint of a log in the store. `None` if there is none, or if Kafka has used the log
/// directory since it was written.
pub(crate) fn stored_checkpoint(
    shared: &SharedDir,
    partition: &TopicPartition,
) -> Result<Option<Vec<u8>>, StorageError> {
    if shared.last_shutdown.was_ottla() {
        shared.store.get(Family::Index, &names::checkpoint_key(partition))
    } else {
        Ok(None)
    }
}

/// False if the whole checkpoint must be ignored, because it belongs to another topic of the same name or
/// Kafka has written to the log since.
fn is_checkpoint_valid(checkpoint: &Checkpoint, topic_id: TopicId, listing: &Listing) -> bool {
    // An `.index` file for the active segment means that Kafka has written to the log since the checkpoint.
    let active = checkpoint.segments.last().map_or(0, |segment| segment.base);
    checkpoint.topic_id == topic_id && listing.newest_kafka_index.is_none_or(|base| base < active)
}

/// Returns the records that the files must have according to a checkpoint. `start` is the stored log start.
fn expected_by_checkpoint(
    checkpoint: &Checkpoint,
    partition: &TopicPartition,
    listing: &Listing,
    start: Offset,
) -> ExpectedLog {
    // Raft detects gaps in the metadata log itself, and a snapshot may replace its oldest segments.
    let first = match &*partition.topic == METADATA_TOPIC {
        true => listing.segments.first().map_or(0, |&(base, _)| base),
        false => checkpoint.first_required_offset(0),
    };
    ExpectedLog { start: start.max(first), synced: checkpoint.recovery_point, gaps: GapPolicy::Known }
}

/// Returns the records that a log without a valid checkpoint must have, according to Kafka's checkpoint
/// files. `checkpoint_without_id` is the checkpoint of a log that has lost its topic id.
fn expected_by_kafka_checkpoints(
    shared: &SharedDir,
    partition: &TopicPartition,
    dir: &Path,
    listing: &Listing,
    start: Offset,
    checkpoint_without_id: Option<&Checkpoint>,
) -> Result<ExpectedLog, StorageError> {
    let kafka_files = &shared.kafka_checkpoints;
    let [flushed, cleaned] =
        [&kafka_files.recovery_points, &kafka_files.cleaned].map(|offsets| offsets.get(partition).copied());
    // A log with a stored loss may have stayed unopened during the last run, and then got no checkpoint. How
    // that run ended says nothing about its files, so they are treated as after a crash of Kafka.
    let last_run = if shared.losses.contains_key(partition) {
        LastShutdown::KafkaUncleanOrUnknown
    } else {
        shared.last_shutdown
    };
    // If Ottla used the directory last, the recovery point in Kafka's file may describe an earlier log with
    // the same name.
    let synced_by_kafka = if last_run.was_ottla() { None } else { flushed };
    let synced = checkpoint_without_id.map(|known| known.recovery_point).or(synced_by_kafka);
    let first = listing.segments.first().map_or(0, |&(base, _)| base);
    // `first` is where the log must begin. Gaps up to the offset `normal_gaps_end`, such as those left by
    // compaction, do not count as lost records.
    let (first, normal_gaps_end) = match (listing.newest_kafka_index, last_run) {
        _ if &*partition.topic == METADATA_TOPIC => (first, Some(Offset::MAX)),
        // Any gap may be normal, because Kafka's followers also copy the gaps of their leaders.
        (Some(_), LastShutdown::Clean | LastShutdown::KafkaClean) => (first, Some(Offset::MAX)),
        (Some(_), LastShutdown::Unclean | LastShutdown::KafkaUncleanOrUnknown) => {
            (first, flushed.max(cleaned))
        }
        (None, _) => match checkpoint_without_id {
            Some(known) => (known.first_required_offset(0).max(known.log_start), cleaned),
            None => (start_of_epochs(dir, listing)?.unwrap_or(first), cleaned),
        },
    };
    // `GapPolicy::Known` blames a gap after the synced records on the crash, and truncates the log there.
    // That is only safe if it is known which records were synced, as in two cases: the log has a checkpoint
    // and has only lost its topic id, or it is too young to have a checkpoint, so that no records count as
    // synced. A log without `leader-epoch-checkpoint` is that young, because the file is created right after
    // the first checkpoint.
    let is_young = last_run == LastShutdown::Unclean && !listing.has_epochs && !listing.has_kafka_files;
    let gaps = match normal_gaps_end {
        None if is_young || checkpoint_without_id.is_some() => GapPolicy::Known,
        _ => GapPolicy::NormalUpTo(normal_gaps_end.unwrap_or(0)),
    };
    Ok(ExpectedLog { start: start.max(first), synced: synced.unwrap_or(0), gaps })
}

/// Returns the log start according to `leader-epoch-checkpoint`, whose first entry advances with the log
/// start. A log without this file has not had its first checkpoint yet, and begins at 0.
fn start_of_epochs(dir: &Path, listing: &Listing) -> Result<Option<Offset>, StorageError> {
    // The epochs of a tiered log begin before its first segment, so a producer snapshot at that segment takes
    // precedence.
    let first = listing.segments.first().map(|&(base, _)| base);
    if first.is_some_and(|base| dir.join(names::kafka_snapshot(base)).exists()) {
        return Ok(first);
    }
    if !listing.has_epochs {
        return Ok(Some(0));
    }
    let epochs = text::read_optional(&dir.join(names::EPOCHS))?.and_then(|text| text::parse_epochs(&text));
    Ok(epochs.and_then(|epochs| epochs.first().map(|&(_, start)| start)))
}

/// Returns the log start offset from the store, or else from Kafka's `log-start-offset-checkpoint`, because
/// it cannot be derived from the segments. Returns 0 if it is unknown.
fn stored_log_start(
    shared: &SharedDir,
    partition: &TopicPartition,
    entry: Option<&LogStart>,
    checkpoint: Option<&Checkpoint>,
) -> Offset {
    let stored = entry.map(|entry| entry.offset).or(checkpoint.map(|checkpoint| checkpoint.log_start));
    let stored = if shared.last_shutdown.was_ottla() { stored } else { None };
    stored.or_else(|| shared.kafka_checkpoints.log_starts.get(partition).copied()).unwrap_or(0)
}

/// Restores the remote prefix of a log: the part before its local start that is only in remote storage.
/// Returns the log start entry that must replace the one in the store, if any. If the oldest segments are
/// lost, `lost_from` is their first offset.
fn restore_remote(
    shared: &SharedDir,
    location: &LogLocation,
    entry: Option<LogStart>,
    has_checkpoint: bool,
    lost_from: Option<Offset>,
    state: &mut LogState,
) -> Result<Option<LogStart>, StorageError> {
    let offset = state.log_start;
    let entry_matches_start = entry.as_ref().is_some_and(|entry| entry.offset == offset);
    // The stored entry is trusted if the log has a valid checkpoint. Without one, it is trusted if Ottla ran
    // last and the entry matches the log start.
    if has_checkpoint || entry_matches_start && shared.last_shutdown.was_ottla() {
        entry.unwrap_or_default().apply_remote(state);
        return Ok(None);
    }
    // The stored entry may be missing or outdated, because Kafka can move the local and the remote start in
    // either direction. Build a new one from Kafka's checkpoint files and the leader epochs.
    let remote_before = entry.as_ref().and_then(|entry| entry.remote.as_ref());
    let own_entry = if shared.last_shutdown.was_ottla() { entry.as_ref() } else { None };
    let start = own_entry.map(|entry| remote_before.map_or(entry.offset, RemoteStart::start));
    let start = start.or_else(|| shared.kafka_checkpoints.log_starts.get(&location.partition).copied());
    // Lost segments also leave a start and epochs before the first file, so only records before the lost ones
    // show that the log is tiered. If the bucket has the lost ones, an elected replica attaches them later.
    let remote = RemoteStart::from_kafka_checkpoints(&location.partition, start, state)
        .filter(|remote| lost_from.is_none_or(|lost| remote.start() < lost));
    let mut new_entry = LogStart { offset, remote, ..Default::default() };
    new_entry.apply_remote(state);
    if new_entry.remote.is_some() {
        new_entry.producers = read_kafka_snapshot(&location.path(shared), offset)?;
    }
    let is_outdated = entry.is_some() && !entry_matches_start && !shared.last_shutdown.was_ottla();
    // Only the entry shows that records were deleted on purpose once their segment is lost and put back.
    let is_missing = entry.is_none() && offset > state.segments[0].base;
    // The new entry must also be stored if Kafka has moved the log start, or if the old or the new entry has
    // a remote prefix.
    Ok((is_missing || is_outdated || new_entry.remote.is_some() || remote_before.is_some())
        .then_some(new_entry))
}

/// Sets the log start, and empties a log that ends before it.
fn restore_log_start(shared: &SharedDir, stored: Offset, state: &mut LogState, cleanup: &mut Cleanup) {
    state.log_start = stored.max(state.segments[0].base);
    if state.log_start > state.log_end {
        let files = state.segments.iter().filter(|segment| segment.size > 0);
        cleanup.removed.extend(files.map(|segment| (segment.base, "the log ends before its start offset")));
        // Files with valid batches are removed, so only those without any still need to be truncated.
        cleanup.truncations.retain(|(_, torn)| torn.start == 0);
        cleanup.needs_empty_segment = true;
        *state = LogState::empty(state.log_start, shared.clock.wall().0);
    }
}

/// Restores the epochs from the checkpoint or Kafka's `file`, and from the verified batches.
/// `last_batch_of_epoch` has the base offset of the last verified batch of each epoch.
fn restore_epochs(
    shared: &SharedDir,
    file: Option<&Path>,
    checkpoint: Option<&Checkpoint>,
    last_batch_of_epoch: &[(LeaderEpoch, Offset)],
    state: &mut LogState,
) -> Result<(), StorageError> {
    let is_not_shortened = checkpoint.is_none_or(|known| state.log_end >= known.log_end);
    let clean = shared.last_shutdown == LastShutdown::Clean && is_not_shortened;
    let known = match checkpoint {
        Some(checkpoint) => checkpoint.epochs.clone(),
        None => {
            let text = file.map(text::read_optional).transpose()?.flatten();
            text.and_then(|text| text::parse_epochs(&text)).unwrap_or_default()
        }
    };
    let mut kept = known.clone();
    if let Some(checkpoint) = checkpoint.filter(|known| known.recovery_point < known.log_end) {
        // Later epochs come from the verified batches, which may differ from the checkpoint.
        kept.retain(|(_, start)| *start < checkpoint.recovery_point);
    }
    epochs::remove_contradicted(&mut kept, last_batch_of_epoch);
    // Add the later epochs that the scan has found.
    state.epochs = LeaderEpochs::new(kept.iter().chain(state.epochs.entries()).copied());
    // A crash or a shortened log can leave epochs that begin at or after the log end.
    if !clean {
        state.epochs.truncate_to(state.log_end);
    }
    // After a kill, `leader-epoch-checkpoint` may be older than the checkpoint in the store.
    state.epochs_changed = state.epochs.entries() != known || !clean && !known.is_empty();
    Ok(())
}
