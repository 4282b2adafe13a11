//! Opens logs: trusts the last checkpoint as far as it is valid, and verifies the rest.

use std::{
    fs,
    num::NonZero,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use ottla_replica_core::recovery::{Expected, Gaps};
use ottla_types::{LeaderEpoch, METADATA_TOPIC, Offset, TopicId, TopicPartition};
use rustix::fs::{Advice, fadvise};

use crate::{
    checkpoint::{self, Checkpoint},
    epochs,
    fault::Fault,
    leftovers::{self, Listing},
    load::{LoadReport, Loader, PartitionLoader},
    log::Log,
    log_start::{LogStart, Remote, read_kafka_snapshot},
    names,
    parallel::in_parallel,
    producers,
    reader::SharedDir,
    rebuild::Rebuild,
    start::Start,
    state::{Snapshots, State},
    store::Family,
    text,
    write::PAGE,
};

/// Number of logs for which a start uses another thread. On a newly attached disk, each log waits for several
/// reads.
const LOGS_PER_THREAD: usize = 4;

/// The directory of a log, as parsed from its name.
#[derive(Clone, Debug)]
pub(crate) struct Place {
    pub(crate) partition: TopicPartition,
    /// Name of the directory of a future log; see [`names::future`]. `None` if it has the partition's name.
    pub(crate) future: Option<String>,
}

impl Place {
    /// Returns the place of the partition's own log.
    pub(crate) fn of(partition: &TopicPartition) -> Self {
        Self { partition: partition.clone(), future: None }
    }

    pub(crate) fn path(&self, shared: &SharedDir) -> PathBuf {
        match &self.future {
            Some(future) => shared.path.join(future),
            None => shared.path.join(self.partition.to_string()),
        }
    }
}

/// Opens all logs on `threads` threads. With 0, the number of threads follows the number of logs.
pub(crate) fn load_all(
    shared: &Arc<SharedDir>,
    places: &[Place],
    loader: &dyn Loader,
    threads: usize,
) -> Result<LoadReport, Fault> {
    let threads = match threads {
        0 => {
            let processors = thread::available_parallelism().map_or(1, NonZero::get);
            (places.len() / LOGS_PER_THREAD).max(processors).min(shared.files.max_threads().max(2))
        }
        n => n,
    };
    let has_failed = AtomicBool::new(false);
    let load = |place| {
        if has_failed.load(Ordering::Relaxed) {
            return Ok(LoadReport::default());
        }
        load_found(shared, place, loader).inspect_err(|_| has_failed.store(true, Ordering::Relaxed))
    };
    let mut report = LoadReport::default();
    for one in in_parallel(places.iter().collect(), threads, load) {
        report.add(one?);
    }
    Ok(report)
}

/// Opens the log of one directory. If that fails, the loader decides whether loading continues.
fn load_found(shared: &Arc<SharedDir>, place: &Place, loader: &dyn Loader) -> Result<LoadReport, Fault> {
    let Place { partition, future } = place;
    let loaded = read_topic_id(shared, place).and_then(|id| match id {
        Some(id) => {
            let one = match future {
                Some(_) => loader.begin_future(partition, id),
                None => Some(loader.begin(partition, id)),
            };
            one.map_or(Ok(LoadReport::default()), |one| load_one(shared, place, one, id))
        }
        None => {
            let dir = place.path(shared);
            tracing::warn!(path = %dir.display(), "removing an empty log whose creation was interrupted");
            leftovers::clear(&dir)?;
            // A directory with other files stays, and later starts skip it, too.
            let _ = fs::remove_dir(&dir);
            Ok(LoadReport::default())
        }
    });
    loaded.or_else(|fault| {
        if future.is_none() {
            // Only the checkpoint tells a restored file from the remains of a truncation, which end the log.
            let needs_checkpoint = matches!(fault, Fault::Overlap { .. }) && shared.start.ours();
            loader.failed(partition, fault)?;
            if needs_checkpoint {
                return Ok(LoadReport::default());
            }
        } else if fault.is_damage() {
            tracing::warn!("A copy of {partition} is damaged. It is renamed and kept: {fault}");
            let stray = names::aside(partition, shared.unique(TopicId::ZERO), names::Aside::Stray);
            let from = place.path(shared);
            fs::rename(&from, shared.path.join(stray)).map_err(Fault::io("rename", &from))?;
        } else {
            return Err(fault);
        }
        // After a clean shutdown of this run, the old checkpoint would count as valid. Delete it, so that the
        // next start verifies the whole log.
        shared.forget_checkpoint(partition)?;
        Ok(LoadReport::default())
    })
}

/// Returns the topic id of a log. It is [`TopicId::ZERO`] if the log exists but its topic is unknown. `None`
/// means that the process died while it created the log.
pub(crate) fn read_topic_id(shared: &SharedDir, place: &Place) -> Result<Option<TopicId>, Fault> {
    let partition = &place.partition;
    let dir = place.path(shared);
    let path = dir.join(names::PARTITION_METADATA);
    let text = text::read_optional(&path)?.unwrap_or_default();
    let written = text::parse_partition_metadata(&text).filter(|id| *id != TopicId::ZERO);
    if written.is_none_or(|id| text.trim_end() != text::partition_metadata_text(id)) {
        let known = stored_checkpoint(shared, partition)?.as_deref().and_then(Checkpoint::from_bytes);
        if let Some(id) = mend_topic_id(&dir, &text, known.as_ref())? {
            return Ok(Some(id));
        }
    }
    if written.is_some() {
        return Ok(written);
    }
    let start = LogStart::read(&shared.store, partition, TopicId::ZERO)?.map(|start| start.offset);
    let start = start.or_else(|| shared.texts.log_starts.get(partition).copied()).unwrap_or(0);
    if start == 0 && leftovers::list(&dir)?.segments.iter().all(|&segment| segment == (0, 0)) {
        return Ok(None);
    }
    // A power cut can leave zeros in a file that was not synced.
    if text.trim_matches(|c: char| c == '\0' || c.is_whitespace()).is_empty() {
        return Ok(Some(TopicId::ZERO));
    }
    let what = "it has no topic id, so the partition stays offline. Stop the broker and remove this file to assign the \
                log to the topic of that name, or move the directory away to start with an empty log";
    Err(Fault::Damaged { path, what: what.into() })
}

/// Writes `partition.metadata` again if its `text` is a shortened or slightly changed one for the
/// checkpoint's topic. Returns that topic's id then.
fn mend_topic_id(dir: &Path, text: &str, checkpoint: Option<&Checkpoint>) -> Result<Option<TopicId>, Fault> {
    let Some(id) = checkpoint.map(|known| known.topic_id).filter(|id| !id.is_zero()) else { return Ok(None) };
    let path = dir.join(names::PARTITION_METADATA);
    let expected = text::partition_metadata_text(id);
    // Two random ids differ in almost all characters.
    if text.is_empty() || expected.chars().zip(text.chars()).filter(|(a, b)| a != b).count() > 2 {
        return Ok(None);
    }
    tracing::error!(
        "{} is damaged. It is written again with the topic id {id}. Check the disk",
        path.display()
    );
    text::replace(&path, expected.as_bytes(), true).or_else(Fault::unless_temporary)?;
    Ok(Some(id))
}

/// Opens one log and passes it to `loader`.
pub(crate) fn load_one(
    shared: &Arc<SharedDir>,
    place: &Place,
    mut loader: Box<dyn PartitionLoader>,
    mut topic_id: TopicId,
) -> Result<LoadReport, Fault> {
    let config = loader.config();
    let partition = &place.partition;
    let dir = place.path(shared);
    let mut listing = leftovers::list(&dir)?;
    let stored = stored_checkpoint(shared, partition)?;
    let parsed = stored.as_deref().and_then(Checkpoint::from_bytes);
    if parsed.as_ref().is_some_and(|known| known.topic_id != topic_id) && !topic_id.is_zero() {
        topic_id = mend_topic_id(&dir, &text::partition_metadata_text(topic_id), parsed.as_ref())?
            .unwrap_or(topic_id);
    }
    // A log without its topic id cannot use the checkpoint, but it must have the synced records.
    let nameless = if topic_id.is_zero() { parsed.clone() } else { None };
    let checkpoint = parsed.filter(|parsed| is_valid(parsed, topic_id, &listing));
    let entry = LogStart::read(&shared.store, partition, topic_id)?;
    let start = stored_log_start(shared, partition, entry.as_ref(), checkpoint.as_ref());
    let expected = match &checkpoint {
        Some(checkpoint) => expected_by(checkpoint, partition, &listing, start),
        None => expected_by_texts(shared, partition, &dir, &listing, start, nameless.as_ref())?,
    };
    let mut rebuild = Rebuild::new(shared, partition, &dir, &config, checkpoint.as_ref());
    let loss = rebuild.run(&mut listing, &expected)?;
    let loss = if &*partition.topic == METADATA_TOPIC { None } else { loss };
    let mut report = rebuild.report;
    let findings = std::mem::take(&mut rebuild.findings);
    let changed = report.recovered > 0;
    let last_of = std::mem::take(&mut rebuild.last_of);
    let stale = rebuild.stale || loss.is_some();
    let mut state = rebuild.into_state(&listing);
    let stale = checkpoint.as_ref().filter(|known| stale || state.log_end < known.log_end);
    restore_log_start(shared, partition, &dir, start, &mut state)?;
    let epochs_file = listing.has_epochs.then(|| dir.join(names::EPOCHS));
    restore_epochs(shared, epochs_file.as_deref(), checkpoint.as_ref(), &last_of, &mut state)?;
    let new_entry = restore_remote(shared, place, entry, checkpoint.is_some(), &mut state)?;
    if stored.is_some() && checkpoint.is_none() {
        // The checkpoint no longer matches the files. Delete it, or a start after a kill would use it.
        shared.forget_checkpoint(partition)?;
    }
    if listing.has_kafka_files && (checkpoint.is_none() || report.truncated_bytes > 0) {
        leftovers::remove_all(leftovers::of_kafka(&dir, None, state.log_end)?)?;
    }
    state.snapshots = Snapshots::default();
    let mut log = Log::new(shared, partition, topic_id, state, place.future.clone(), config);
    // The loss is stored first, because a new checkpoint hides it.
    log.note_loss(loss).or_else(Fault::unless_temporary)?;
    if let Some(entry) = new_entry {
        entry.write(&log.reader())?;
        shared.sync_store()?;
    }
    producers::restore(&mut log, checkpoint.as_ref(), &findings, &mut *loader)?;
    findings.restored.replaced.remove(&log)?;
    if let Some(stale) = stale {
        // Replace the stale checkpoint now, not at the next regular one. A start in between could mistake new
        // batches at the same offsets for the lost ones.
        let _one_at_a_time = shared.checkpointing.lock();
        // `leader-epoch-checkpoint` must not contain epochs of lost batches, in case the store is lost.
        checkpoint::write_one(&log.reader(), false, log.log_end() < stale.recovery_point)?;
    }
    if changed || checkpoint.is_none() || stale.is_some() {
        log.reader().mark_dirty();
    }
    if !changed {
        prefetch_last_page(&log);
    }
    report.logs = 1;
    loader.done(log);
    Ok(report)
}

/// Begins to read the page that the next append continues. Otherwise, on a newly attached disk, the first
/// appends to many logs would each wait for that read.
fn prefetch_last_page(log: &Log) {
    let (base, size) = {
        let state = log.reader.state.read();
        (state.active().base, state.active().size)
    };
    if size % PAGE != 0
        && let Ok(file) = fs::File::open(log.reader.segment_path(base))
    {
        // This is only a hint.
        let _ = fadvise(&file, size - 1, NonZero::new(1), Advice::WillNeed);
    }
}

/// Returns the checkpoint of a log in the store. `None` if there is none, or if Kafka has used the log dir
/// since.
fn stored_checkpoint(shared: &SharedDir, partition: &TopicPartition) -> Result<Option<Vec<u8>>, Fault> {
    if shared.start.ours() {
        shared.store.get(Family::Index, &names::checkpoint_key(partition))
    } else {
        Ok(None)
    }
}

/// False if no part of a checkpoint is valid.
fn is_valid(checkpoint: &Checkpoint, topic_id: TopicId, listing: &Listing) -> bool {
    // Kafka's index file beside the active segment means that Kafka has written to the log since.
    let active = checkpoint.segments.last().map_or(0, |segment| segment.base);
    checkpoint.topic_id == topic_id && listing.newest_kafka_index.is_none_or(|base| base < active)
}

/// Returns the records that the files must have according to a checkpoint. `start` is the stored log start.
fn expected_by(
    checkpoint: &Checkpoint,
    partition: &TopicPartition,
    listing: &Listing,
    start: Offset,
) -> Expected {
    // Raft finds holes itself, and a snapshot may replace the first segments.
    let first = match &*partition.topic == METADATA_TOPIC {
        true => listing.segments.first().map_or(0, |&(base, _)| base),
        false => checkpoint.next_needed(0),
    };
    Expected { start: start.max(first), synced: checkpoint.recovery_point, gaps: Gaps::Known }
}

/// Returns the records that a log without a valid checkpoint must have, according to Kafka's text files.
/// `nameless` is the checkpoint of a log that has lost its topic id.
fn expected_by_texts(
    shared: &SharedDir,
    partition: &TopicPartition,
    dir: &Path,
    listing: &Listing,
    start: Offset,
    nameless: Option<&Checkpoint>,
) -> Result<Expected, Fault> {
    let texts = &shared.texts;
    let [flushed, cleaned] = [&texts.recovery_points, &texts.cleaned].map(|of| of.get(partition).copied());
    // In a dir that Ottla has used last, the text may describe an earlier log of that name.
    let by_others = if shared.start.ours() { None } else { flushed };
    let synced = nameless.map(|known| known.recovery_point).or(by_others);
    let first = listing.segments.first().map_or(0, |&(base, _)| base);
    let (first, normal) = match (listing.newest_kafka_index, shared.start) {
        _ if &*partition.topic == METADATA_TOPIC => (first, Some(Offset::MAX)),
        // Kafka's followers also copy the gaps of their leaders.
        (Some(_), Start::Clean | Start::ForeignClean) => (first, Some(Offset::MAX)),
        (Some(_), Start::Killed | Start::ForeignUnclean) => (first, flushed.max(cleaned)),
        (None, _) => match nameless {
            Some(known) => (known.next_needed(0).max(known.log_start), cleaned),
            None => (start_of_epochs(dir, listing)?.unwrap_or(first), cleaned),
        },
    };
    let gaps = Gaps::NormalUpTo(normal.unwrap_or(0));
    Ok(Expected { start: start.max(first), synced: synced.unwrap_or(0), gaps })
}

/// Returns the log start according to `leader-epoch-checkpoint`, whose first entry moves with it. A log
/// without this file is younger than the first checkpoint, and begins at 0.
fn start_of_epochs(dir: &Path, listing: &Listing) -> Result<Option<Offset>, Fault> {
    // The epochs of a tiered log begin before its first segment.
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

/// Returns the log start, which segments do not contain. It is 0 if it is unknown.
fn stored_log_start(
    shared: &SharedDir,
    partition: &TopicPartition,
    entry: Option<&LogStart>,
    checkpoint: Option<&Checkpoint>,
) -> Offset {
    let stored = entry.map(|entry| entry.offset).or(checkpoint.map(|checkpoint| checkpoint.log_start));
    let stored = if shared.start.ours() { stored } else { None };
    stored.or_else(|| shared.texts.log_starts.get(partition).copied()).unwrap_or(0)
}

/// Restores the remote records of a log. Returns the entry that must replace the one
/// in the store.
fn restore_remote(
    shared: &SharedDir,
    place: &Place,
    entry: Option<LogStart>,
    has_checkpoint: bool,
    state: &mut State,
) -> Result<Option<LogStart>, Fault> {
    let offset = state.log_start;
    let is_same = entry.as_ref().is_some_and(|entry| entry.offset == offset);
    if has_checkpoint || is_same && shared.start.ours() {
        entry.unwrap_or_default().apply_remote(state);
        return Ok(None);
    }
    // Kafka may have moved both starts since we wrote them, up or down.
    let remote_before = entry.as_ref().and_then(|entry| entry.remote.as_ref());
    let ours = if shared.start.ours() { entry.as_ref() } else { None };
    let start = ours.map(|entry| remote_before.map_or(entry.offset, Remote::start));
    let start = start.or_else(|| shared.texts.log_starts.get(&place.partition).copied());
    let mut new =
        LogStart { offset, remote: Remote::of_texts(&place.partition, start, state), ..Default::default() };
    new.apply_remote(state);
    if new.remote.is_some() {
        new.producers = read_kafka_snapshot(&place.path(shared), offset)?;
    }
    let is_outdated = entry.is_some() && !is_same && !shared.start.ours();
    Ok((is_outdated || new.remote.is_some() || remote_before.is_some()).then_some(new))
}

/// Sets the log start, and empties a log that ends before it.
fn restore_log_start(
    shared: &SharedDir,
    partition: &TopicPartition,
    dir: &Path,
    stored: Offset,
    state: &mut State,
) -> Result<(), Fault> {
    let first = state.segments[0].base;
    state.log_start = stored.max(first);
    if state.log_start > state.log_end {
        if state.size() > 0 {
            tracing::warn!(
                %partition, log_start = state.log_start, log_end = state.log_end,
                "the log ends before its start offset: removing all segments"
            );
            for segment in &state.segments {
                let path = dir.join(names::segment(segment.base));
                fs::remove_file(&path).map_err(Fault::io("remove", &path))?;
            }
        }
        *state = State::empty(state.log_start, shared.clock.wall().0);
        // An empty file shows where the log begins, even if the store is lost.
        let path = dir.join(names::segment(state.log_start));
        fs::File::create(&path).map_err(Fault::io("create", &path))?;
        // Without this file and the store, a start would expect the log to begin at 0.
        text::replace(&dir.join(names::EPOCHS), text::epochs_text(&[]).as_bytes(), false)
            .or_else(Fault::unless_temporary)?;
    }
    Ok(())
}

/// Restores the epochs from the checkpoint or Kafka's `file`, and from the verified batches.
fn restore_epochs(
    shared: &SharedDir,
    file: Option<&Path>,
    checkpoint: Option<&Checkpoint>,
    last_of: &[(LeaderEpoch, Offset)],
    state: &mut State,
) -> Result<(), Fault> {
    let found = std::mem::take(&mut state.epochs);
    let as_it_was = checkpoint.is_none_or(|known| state.log_end >= known.log_end);
    let clean = shared.start == Start::Clean && as_it_was;
    let known = match checkpoint {
        Some(checkpoint) => checkpoint.epochs.clone(),
        None => {
            let text = file.map(text::read_optional).transpose()?.flatten();
            text.and_then(|text| text::parse_epochs(&text)).unwrap_or_default()
        }
    };
    state.epochs = known.clone();
    if let Some(checkpoint) = checkpoint.filter(|known| known.recovery_point < known.log_end) {
        // Later epochs come from the verified batches, which may differ from the checkpoint.
        epochs::truncate_from_end(&mut state.epochs, checkpoint.recovery_point);
    }
    epochs::remove_contradicted(&mut state.epochs, last_of);
    for (epoch, start) in found {
        if state.epochs.last().is_none_or(|&(last, _)| epoch > last) {
            epochs::assign(&mut state.epochs, epoch, start);
        }
    }
    if !clean {
        epochs::truncate_from_end(&mut state.epochs, state.log_end);
    }
    // After a kill, `leader-epoch-checkpoint` may be older than the checkpoint in the store.
    state.epochs_changed = state.epochs != known || !clean && !known.is_empty();
    Ok(())
}
