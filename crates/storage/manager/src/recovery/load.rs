//! Opens the logs of a log directory at startup, and hands each to the caller's [`Loader`].
//!
//! A log's *checkpoint* is its state as last written to the log directory's RocksDB store. If the files lack
//! records that were already synced to disk, the log has a *loss* ([`LogLoss`]), and its replica is
//! incomplete. For each log, [`load_one`] takes these steps:
//!
//! 1. It compares the files with the checkpoint (`examine`), without truncating them.
//! 2. It writes any loss to the store as a separate entry, because the next checkpoint will describe only the
//!    remaining records and would hide the loss.
//! 3. If the files contradict the checkpoint, for example because a segment in the middle is missing, the log
//!    stays *closed* (docs/adr/0081): its files are left unchanged, and the loader gets an empty placeholder.
//!    The log stays that way until it is replicated again from a leader, or an operator restores the files or
//!    accepts the loss (a *salvage*).
//! 4. Otherwise it applies the pending file changes, such as the truncation of a torn write, and [`finish`]
//!    restores the producer state.

use std::{
    fs,
    num::NonZero,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use ottla_storage_core::recovery::LogLoss;
use ottla_types::{METADATA_TOPIC, Offset, TopicId};

use crate::{
    disk::{gradual_delete::remove_if_there, parallel::in_parallel, text},
    error::StorageError,
    log::{
        Log,
        checkpoint::{self, Checkpoint, CheckpointOptions},
        log_start::LogStart,
        reader::SharedDir,
        state::{ClosedLogInfo, LogState},
    },
    names,
    recovery::{
        examine::{ExaminedLog, JournalUse, LogLocation, examine, repair_topic_id, stored_checkpoint},
        loader::{LoadReport, Loader, PartitionLoader},
        producers,
    },
    segment::{partition_files, write::PAGE},
};

/// Startup uses one thread for this many logs, because on a newly attached disk each log waits for several
/// reads.
const LOGS_PER_THREAD: usize = 4;

/// Opens all logs on `threads` threads. With 0, the number of threads is derived from the number of logs.
pub(crate) fn load_all(
    shared: &Arc<SharedDir>,
    locations: &[LogLocation],
    loader: &dyn Loader,
    threads: usize,
) -> Result<LoadReport, StorageError> {
    let threads = match threads {
        0 => {
            let processors = thread::available_parallelism().map_or(1, NonZero::get);
            (locations.len() / LOGS_PER_THREAD).max(processors).min(shared.files.max_threads().max(2))
        }
        n => n,
    };
    let has_failed = AtomicBool::new(false);
    let load = |location| {
        if has_failed.load(Ordering::Relaxed) {
            return Ok(LoadReport::default());
        }
        load_directory(shared, location, loader).inspect_err(|_| has_failed.store(true, Ordering::Relaxed))
    };
    let mut report = LoadReport::default();
    for log_report in in_parallel(locations.iter().collect(), threads, load) {
        report.add(log_report?);
    }
    Ok(report)
}

/// Opens the log of one directory. If that fails, the loader decides whether loading continues.
fn load_directory(
    shared: &Arc<SharedDir>,
    location: &LogLocation,
    loader: &dyn Loader,
) -> Result<LoadReport, StorageError> {
    let LogLocation { partition, future } = location;
    let loaded = read_topic_id(shared, location).and_then(|id| match id {
        Some(id) => {
            let partition_loader = match future {
                Some(_) => loader.begin_future(partition, id),
                None => Some(loader.begin(partition, id)),
            };
            partition_loader.map_or(Ok(LoadReport::default()), |partition_loader| {
                load_one(shared, location, partition_loader, id)
            })
        }
        None => {
            let dir = location.path(shared);
            tracing::warn!(path = %dir.display(), "removing an empty log whose creation was interrupted");
            partition_files::clear(&dir)?;
            // A directory that contains other files is kept, and later startups skip it too.
            let _ = fs::remove_dir(&dir);
            Ok(LoadReport::default())
        }
    });
    loaded.or_else(|error| {
        if future.is_none() {
            // Two overlapping segments are left for the operator to resolve, and the checkpoint is kept for
            // the next attempt. Without it, recovery could mistake a file that the operator has restored for
            // the remains of an interrupted truncation, and would end the log at that file.
            let needs_checkpoint =
                matches!(error, StorageError::Overlap { .. }) && shared.last_shutdown.was_ottla();
            loader.failed(partition, error)?;
            shared.register_unopened(partition);
            if needs_checkpoint {
                return Ok(LoadReport::default());
            }
        } else if error.is_corruption() {
            tracing::warn!("The future log of {partition} is corrupt and is renamed to -stray: {error}");
            let stray = shared.retired_path(partition, TopicId::ZERO, names::RetiredDirKind::Stray);
            let from = location.path(shared);
            fs::rename(&from, stray).map_err(StorageError::io("rename", &from))?;
        } else {
            return Err(error);
        }
        // The log was not verified, but after a clean shutdown of this run, its old checkpoint would be
        // trusted. Delete the checkpoint, so that the next startup verifies the whole log.
        shared.forget_checkpoint(partition)?;
        Ok(LoadReport::default())
    })
}

/// Returns the topic id of a log. It is [`TopicId::ZERO`] if the log exists but its topic is unknown. `None`
/// means that the process died while it created the log.
pub(crate) fn read_topic_id(
    shared: &SharedDir,
    location: &LogLocation,
) -> Result<Option<TopicId>, StorageError> {
    let partition = &location.partition;
    let dir = location.path(shared);
    let path = dir.join(names::PARTITION_METADATA);
    let text = text::read_optional(&path)?.unwrap_or_default();
    let written = text::parse_partition_metadata(&text).filter(|id| *id != TopicId::ZERO);
    // The file is not exactly as a broker writes it, so try to repair it with the checkpoint's topic id.
    if written.is_none_or(|id| text.trim_end() != text::partition_metadata_text(id)) {
        let checkpoint = stored_checkpoint(shared, partition)?.as_deref().and_then(Checkpoint::from_bytes);
        if let Some(id) = repair_topic_id(&dir, &text, checkpoint.as_ref())? {
            return Ok(Some(id));
        }
    }
    if written.is_some() {
        return Ok(written);
    }
    let start = LogStart::read(&shared.store, partition, TopicId::ZERO)?.map(|start| start.offset);
    let start = start.or_else(|| shared.kafka_checkpoints.log_starts.get(partition).copied()).unwrap_or(0);
    // The log never had records: it starts at 0, and has at most an empty segment with base offset 0.
    if start == 0 && partition_files::list(&dir)?.segments.iter().all(|&segment| segment == (0, 0)) {
        return Ok(None);
    }
    // A power failure can leave zeros in a file that was not synced.
    if text.trim_matches(|c: char| c == '\0' || c.is_whitespace()).is_empty() {
        return Ok(Some(TopicId::ZERO));
    }
    let what = "it has no topic id, so the partition stays offline. Stop the broker and remove this file to assign the \
                log to the topic of that name, or move the directory away to start with an empty log";
    Err(StorageError::Corrupt { path, what: what.into() })
}

/// Opens one log and passes it to `loader`.
pub(crate) fn load_one(
    shared: &Arc<SharedDir>,
    location: &LogLocation,
    loader: Box<dyn PartitionLoader>,
    topic_id: TopicId,
) -> Result<LoadReport, StorageError> {
    let config = loader.config();
    let partition = &location.partition;
    let (mut state, examined) = examine(shared, location, topic_id, &config)?;
    let stored_loss = shared.stored_loss(partition, examined.topic_id);
    // The metadata log is never closed, because Raft repairs it.
    let new_loss = if &*partition.topic == METADATA_TOPIC { None } else { examined.loss(state.log_end) };
    let loss = LogLoss::merge(stored_loss, new_loss, state.log_start);
    if let Some(loss) = loss {
        let problem = if new_loss.is_some() {
            examined.problem()
        } else {
            "an earlier startup found them missing".to_owned()
        };
        let remedy = if examined.journal == JournalUse::Lost && loss.is_closed() {
            ". If you still have the file ottla-journal, stop the broker and put it back"
        } else {
            ""
        };
        if new_loss.is_none() && loss.gap().is_some() && !loss.lacks_end() {
            // An operator has accepted this loss, so it is no longer an error.
            tracing::info!(
                "{partition} was salvaged, which has given up any records that it had lost. If another replica \
                 leads, that replica's log replaces this one"
            );
        } else {
            report_loss(shared, location, loss, &problem, remedy);
        }
        if loss.is_closed() {
            let problem = problem + remedy;
            let closed =
                Some(Box::new(ClosedLogInfo { end: state.end_of_files(), size: state.size(), problem }));
            state = LogState { closed, ..LogState::empty(0, shared.clock.wall().0) };
        }
    }
    let mut log = Log::new(shared, partition, examined.topic_id, state, location.future.clone(), config);
    // The next startup must also leave a closed log closed. It can find the loss again by comparing the files
    // with the checkpoint, so the loss only has to be stored if there is no checkpoint.
    let is_stored = if log.is_closed() {
        stored_loss.is_some() || examined.checkpoint.is_some()
    } else {
        loss == stored_loss
    };
    if !is_stored {
        // The next checkpoint would hide a new loss, so the log must not be opened unless this entry is
        // stored.
        let must_store = new_loss.is_some() && !log.is_closed();
        let result = shared.store_loss(partition, examined.topic_id, loss);
        result.or_else(|error| if must_store { Err(error) } else { error.ignore_if_temporary() })?;
    }
    log.loss = loss.map(Box::new);
    if log.is_closed() {
        loader.done(log);
        return Ok(LoadReport { logs: 1, truncated_bytes: 0, ..examined.report });
    }
    examined.cleanup.apply(&log)?;
    finish(log, &examined, loader)?;
    Ok(LoadReport { logs: 1, ..examined.report })
}

fn report_loss(shared: &SharedDir, location: &LogLocation, loss: LogLoss, problem: &str, remedy: &str) {
    let consequence = match loss {
        LogLoss::Start { .. } => {
            "The log now starts at a later offset. If the leader has the missing records, this replica \
             replicates the whole log again. Otherwise, to keep them, stop the broker and put the files back"
        }
        LogLoss::End | LogLoss::Salvaged { .. } => "They are fetched from another replica if possible",
        LogLoss::Closed { .. } => {
            "The log stays closed and unchanged until another replica leads. If there is none, stop the \
             broker and restore the files, or discard the missing records with an unclean election or \
             `ottla storage salvage`"
        }
    };
    let path = location.path(shared);
    tracing::error!(
        "{} has lost records: {problem} in {}{remedy}. {consequence}",
        location.partition,
        path.display()
    );
}

/// Restores the producer state of a log whose files need no more changes, brings its entries in the store up
/// to date, and passes the log to `loader`. A salvage also ends here, and that is the only case in which the
/// log is still marked as closed.
pub(crate) fn finish(
    log: Log,
    examined: &ExaminedLog,
    mut loader: Box<dyn PartitionLoader>,
) -> Result<(), StorageError> {
    let reader = log.reader();
    let shared = &reader.shared;
    let checkpoint = examined.checkpoint.as_ref();
    if examined.has_invalid_checkpoint {
        // The checkpoint no longer matches the files. Delete it, because recovery after a crash would
        // otherwise use it.
        shared.forget_checkpoint(log.partition())?;
    }
    if examined.journal != JournalUse::None {
        remove_if_there(&reader.path().join(names::JOURNAL_KEY))?;
    }
    if examined.journal == JournalUse::Lost {
        // An operator has accepted this loss, and the key must not come back to close the log again.
        text::sync_path(&reader.path())?;
    }
    // Kafka's indexes and producer snapshots may describe batches that the recovered log does not have.
    if examined.has_kafka_files && (checkpoint.is_none() || examined.report.truncated_bytes > 0) {
        partition_files::remove_all(partition_files::stale_kafka_files(
            &reader.path(),
            None,
            log.log_end(),
        )?)?;
    }
    if let Some(entry) = &examined.new_start {
        entry.write(&reader)?;
        shared.sync_store()?;
    }
    if examined.restored_end > 0 {
        preserve_restored_segments(&log, examined.restored_end).or_else(StorageError::ignore_if_temporary)?;
    }
    producers::restore(&log, checkpoint, &examined.producer_scan, &mut *loader)?;
    let was_closed = reader.state.write().closed.take().is_some();
    if was_closed {
        // `replication-offset-checkpoint` still has the high watermark from before the loss, which must not
        // apply to new batches.
        shared.high_watermarks_file.record_lowered(log.partition());
        shared.correct_high_watermark(log.partition())?;
    }
    if examined.is_stale || was_closed {
        // Replace the stale checkpoint now instead of at the next regular one, because a restart in between
        // could mistake new batches at the same offsets for the lost ones.
        let _one_at_a_time = shared.checkpointing.lock();
        let is_shorter = checkpoint.is_some_and(|stale| log.log_end() < stale.recovery_point);
        // A sync is needed only if the log has lost synced records.
        let options = CheckpointOptions { include_log_start: false, sync: is_shorter || was_closed };
        checkpoint::write_with_epoch_file(&reader, options)?;
    }
    if examined.report.recovered > 0 || checkpoint.is_none() || examined.is_stale {
        reader.mark_dirty();
    }
    if examined.report.recovered == 0 {
        prefetch_last_page(&log);
    }
    loader.done(log);
    Ok(())
}

/// Preserves the segments that an operator has restored by hard-linking them into a `-stray` directory.
/// Retention may be about to delete them, and so does a follower whose leader no longer has them.
fn preserve_restored_segments(log: &Log, end: Offset) -> Result<(), StorageError> {
    let path = log.keep_segments(end)?;
    tracing::warn!(
        "{} has its records before offset {end} again. Because retention or its leader may delete them, the \
         restored files are also kept in {}. Delete that directory when you no longer need it",
        log.partition(),
        path.display()
    );
    Ok(())
}

/// Prefetches the partly filled page that the next append will write to. On a newly attached disk, the first
/// append to each log would otherwise wait for that read.
fn prefetch_last_page(log: &Log) {
    let (base, size) = {
        let state = log.reader.state.read();
        (state.active().base, state.active().size)
    };
    if size % PAGE != 0
        && let Ok(file) = fs::File::open(log.reader.segment_path(base))
    {
        ottla_os::prefetch(&file, size - 1, NonZero::new(1));
    }
}
