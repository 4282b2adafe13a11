//! Recovers a controller's state at startup, and repairs its files after a crash or corruption.
//!
//! The metadata is stored in three places: checkpoint files (snapshots), the Kafka-format metadata log with
//! the committed batches, and *raft's state*, which is raft's own log, term and vote in a RocksDB store.
//! Every batch is written to raft's log first, so after a crash the metadata log may lag behind raft's log,
//! but should never be ahead of it. [`recover`] takes these steps:
//!
//! 1. It marks raft's state as unusable if its log has a gap or ends before the metadata log, which means
//!    that the store has lost writes or that Kafka has used the directory.
//! 2. It loads the newest intact snapshot and replays the metadata log. A corrupt tail is truncated if raft's
//!    log still has those batches.
//! 3. It compares the two logs to find the last applied entry. Raft applies the later ones again.
//! 4. If raft's state is missing or unusable, it creates a new one. A single voter continues from the
//!    metadata log, provided that log is complete (ADR 0009). Any other member *rejoins*: it does not count
//!    as a voter until it has caught up with the others (ADR 0025).

use std::collections::VecDeque;

use bytes::Bytes;
use ottla_records::Batch;
use ottla_state_machine::StateMachine;
use ottla_types::Offset;
use raft::eraftpb::{ConfChange, ConfChangeSingle, ConfChangeV2, Entry, EntryType};

use crate::{
    Codec, Disk, MetadataLog, Options, RaftError,
    disk::Files,
    store::{CompactionPoint, RaftStore},
};

mod new_store;
mod replay;
mod snapshot;

pub(crate) use replay::restore;
use replay::{Header, ReplayedState};
use snapshot::SnapshotSelection;

/// Result of the recovery.
pub(crate) struct Recovered<S> {
    pub(crate) replayed: ReplayedState<S>,
    pub(crate) store: RaftStore,
    pub(crate) log: Box<dyn MetadataLog>,
    pub(crate) files: Box<dyn Files>,
    /// Index of the last entry whose batch is in the metadata log.
    pub(crate) applied: u64,
    /// Points at which raft's log may be compacted.
    pub(crate) compaction_points: CompactionPoints,
}

/// Recovers a member. `options` has the initial voters, in case raft has never run here.
///
/// It first decides whether raft's stored state is usable, then replays the newest intact snapshot and the
/// metadata log, and then compares the two logs. If raft's state is missing or unusable, it creates a new
/// one.
pub(crate) fn recover<M: StateMachine>(
    codec: &Codec<M>,
    initial: M::State,
    disk: Disk,
    options: &Options,
) -> Result<Recovered<M::State>, RaftError> {
    let Disk { keys, mut log, mut files, .. } = disk;
    let old_store = RaftStore::open(keys)?;
    // The offset at which the metadata log would end after all of raft's entries. It is `None` if raft's
    // state is missing, if raft's log has a gap, or if the metadata log is longer.
    let raft_end = old_store.as_ref().ok().map(end_offset_of_raft_log).transpose()?.flatten();
    let raft_end = raft_end.filter(|end| !extends_past_raft_log(&*log, *end));
    // From here on, `raft` is `Some` only while raft's stored state is still considered usable.
    let raft = if raft_end.is_some() { old_store.as_ref().ok() } else { None };
    let mut selection = SnapshotSelection::read(&*files, raft_end)?;
    let mut replayed =
        ReplayedState::begin(codec, initial, options.initial_voters.membership(), &mut selection)?;
    let raft_start = raft.map(|raft| raft.compaction_point().offset);
    let mut corruption = replayed.read_log(codec, &mut *log, &*files, &selection, raft_start)?;
    let raft = raft.filter(|raft| !is_outdated(raft, &replayed));
    // Becomes the last applied index and the compaction points, if the two logs match.
    let mut progress = None;
    if let Some(raft) = raft
        && corruption.is_none()
    {
        let mut points = CompactionPoints::new(raft.compaction_point(), options.max_entries);
        match last_applied(raft, log.end(), &replayed.headers, &mut points) {
            Ok(applied) => progress = Some((applied, points)),
            Err(error @ RaftError::Contradiction { .. }) => corruption = Some(error),
            Err(error) => return Err(error),
        }
    }
    // The epoch in the `quorum-state` file shows whether this node took part in a term that its logs lack.
    let recorded_term = u64::try_from(files.recorded_epoch()?.unwrap_or(0)).unwrap_or(0);
    // The first voter of a dynamic quorum looks like a single voter if it has lost both logs, although other
    // voters may have joined since.
    let has_lost_all =
        raft.is_none() && replayed.end == 0 && recorded_term > 0 && replayed.quorum.kraft_version > 0;
    let is_alone = new_store::is_alone(raft, &replayed.quorum, options);
    if is_alone && has_lost_all {
        corruption =
            Some(RaftError::Corrupt { offset: 0, why: format!("it is empty in epoch {recorded_term}") });
    }
    let is_alone = is_alone && !has_lost_all;
    let (mut store, (applied, compaction_points)) = match (old_store, progress, corruption) {
        // A single voter has no other member from which it could get the lost records.
        (_, _, Some(error)) if is_alone => return Err(error),
        // Raft's state matches the metadata log, so it is kept.
        (Ok(store), Some(progress), _) => (store, progress),
        (old_store, _, corruption) => {
            let store = match is_alone {
                true => new_store::for_single_voter(old_store, &replayed, recorded_term, &mut *log, options)?,
                false => new_store::for_rejoining(old_store, &replayed, corruption, &mut *log, options)?,
            };
            let compaction_point = store.compaction_point();
            (store, (compaction_point.index, CompactionPoints::new(compaction_point, options.max_entries)))
        }
    };
    if !is_alone && store.lost_term().is_none() && recorded_term > store.hard_state().term {
        tracing::warn!(
            "Raft's store lacks epoch {recorded_term}, which quorum-state names. This controller does not \
             vote until it is up to date"
        );
        store.set_rejoining(true)?;
    }
    selection.corrupt.iter().try_for_each(|(id, why)| files.quarantine(*id, why))?;
    // A stored membership change was necessarily committed, so raise the commit index to it. A leader cannot
    // offer a snapshot until it has applied that change, and the quorum may depend on a voter that is waiting
    // for a snapshot.
    store.raise_commit_index(applied.max(store.conf_index()));
    Ok(Recovered { replayed, store, log, files, applied, compaction_points })
}

/// True if the metadata log has records after `raft_end`. Ottla writes every batch to raft's log first, so
/// either Kafka wrote these records or raft's store has lost writes.
fn extends_past_raft_log(log: &dyn MetadataLog, raft_end: Offset) -> bool {
    if log.end() <= raft_end {
        return false;
    }
    // A corrupt base offset also moves the end of the log, so count the records instead of trusting it.
    let mut end = log.start();
    let read = log.read(end, &mut |batch| {
        end += i64::from(batch.header.last_offset_delta) + 1;
        Ok(())
    });
    read.is_err() || end > raft_end
}

/// True if raft's state must be discarded, because it does not match the metadata log or holds nothing worth
/// keeping.
fn is_outdated<S>(raft: &RaftStore, replayed: &ReplayedState<S>) -> bool {
    if raft.lost_term().is_some() && raft.last_entry_index() <= 1 {
        // This member is rejoining and has no entries yet. With static voters, its state is created anew,
        // because the operator may have changed `controller.quorum.voters` since the last startup.
        return replayed.quorum.kraft_version == 0;
    }
    // Ottla syncs a new term before it writes anything in it, so a later epoch in the metadata log must come
    // from Kafka.
    u64::try_from(replayed.epoch).is_ok_and(|epoch| epoch > raft.hard_state().term)
}

/// Returns the end offset of the metadata log after all entries of raft's log are applied. `None` if entries
/// are missing in between.
fn end_offset_of_raft_log(raft: &RaftStore) -> Result<Option<Offset>, RaftError> {
    let compaction_point = raft.compaction_point();
    let mut index = compaction_point.index;
    let mut end = compaction_point.offset;
    while index < raft.last_entry_index() {
        let entries = raft.read(index + 1, raft.last_entry_index() + 1, 1 << 20)?;
        if entries.is_empty() {
            return Ok(None);
        }
        for entry in entries {
            index += 1;
            if entry.index != index {
                return Ok(None);
            }
            end += batch_of(&entry)?.map_or(0, |batch| i64::from(batch.header.last_offset_delta) + 1);
        }
    }
    Ok(Some(end))
}

/// Returns the batch that an entry adds to the metadata log, if any.
pub(crate) fn batch_of(entry: &Entry) -> Result<Option<Batch>, RaftError> {
    let bad = |why| RaftError::InvalidRecords { offset: -1, why };
    let change;
    let data: &[u8] = if entry.data.is_empty() || entry.entry_type == EntryType::EntryNormal as i32 {
        &entry.data
    } else {
        change = conf_change(entry)?;
        &change.context
    };
    if data.is_empty() {
        return Ok(None);
    }
    Batch::parse(&Bytes::copy_from_slice(data), 0).map(Some).map_err(|error| bad(error.to_string()))
}

/// Decodes an entry that changes the members.
pub(crate) fn conf_change(entry: &Entry) -> Result<ConfChangeV2, RaftError> {
    use prost::Message as _;
    let bad = |_| RaftError::BadStore { what: "a change of the members" };
    if entry.entry_type == EntryType::EntryConfChange as i32 {
        let old = ConfChange::decode(&*entry.data).map_err(bad)?;
        let single = ConfChangeSingle { change_type: old.change_type, node_id: old.node_id };
        Ok(ConfChangeV2 { changes: vec![single], context: old.context, ..ConfChangeV2::default() })
    } else {
        ConfChangeV2::decode(&*entry.data).map_err(bad)
    }
}

/// Evenly spaced points at which raft's log may be compacted.
pub(crate) struct CompactionPoints {
    last: u64,
    step: u64,
    points: VecDeque<CompactionPoint>,
}

impl CompactionPoints {
    /// Records points after `compaction_point`, two for every `max_entries` entries.
    pub(crate) fn new(compaction_point: CompactionPoint, max_entries: u64) -> Self {
        Self { last: compaction_point.index, step: (max_entries / 2).max(1), points: VecDeque::new() }
    }

    /// Records a point after an applied entry, if it is far enough from the last point. `offset` is the end
    /// of the metadata log after this entry.
    pub(crate) fn entry_applied(&mut self, entry: &Entry, offset: Offset) {
        if entry.index >= self.last + self.step {
            self.last = entry.index;
            self.points.push_back(CompactionPoint { index: entry.index, term: entry.term, offset });
        }
    }

    /// Returns the newest point that still leaves enough entries for slow followers.
    pub(crate) fn take_due(&mut self) -> Option<CompactionPoint> {
        let mut compaction_point = None;
        while self.points.len() > 2 {
            compaction_point = self.points.pop_front();
        }
        compaction_point
    }
}

/// Returns the index of the last entry whose batch is in the metadata log already. Later entries are applied
/// again.
fn last_applied(
    raft: &RaftStore,
    log_end: Offset,
    headers: &[Header],
    compaction_points: &mut CompactionPoints,
) -> Result<u64, RaftError> {
    let compaction_point = raft.compaction_point();
    let mut applied = compaction_point.index;
    let mut offset = compaction_point.offset;
    while applied < raft.last_entry_index() && offset < log_end {
        let entries = raft.read(applied + 1, raft.last_entry_index() + 1, 1 << 20)?;
        if entries.is_empty() {
            return Err(RaftError::BadStore { what: "an entry" });
        }
        for entry in entries {
            if offset >= log_end {
                break;
            }
            if let Some(batch) = batch_of(&entry)? {
                let at = headers.binary_search_by_key(&offset, |(base, _, _)| *base);
                let same = at.is_ok_and(|at| {
                    let (_, epoch, crc) = headers[at];
                    u64::from(epoch.unsigned_abs()) == entry.term && crc == batch.header.crc
                });
                // The log before the newest snapshot was not read, so there is nothing to compare with.
                if !same && headers.first().is_some_and(|(first, _, _)| offset >= *first) {
                    return Err(RaftError::Contradiction { offset });
                }
                offset += i64::from(batch.header.last_offset_delta) + 1;
            }
            applied = entry.index;
            compaction_points.entry_applied(&entry, offset);
        }
    }
    if offset != log_end {
        return Err(RaftError::Contradiction { offset });
    }
    Ok(applied)
}
