//! Recovers a controller's state at startup, and repairs its files after a crash or corruption.
//!
//! The metadata is stored in three places: checkpoint files (snapshots), the Kafka-format metadata log, and
//! *raft's state*, which is raft's own log, term and vote in a RocksDB store. Every batch is written to
//! raft's log first, so after a crash the metadata log may lag behind raft's log, but should never be ahead
//! of it. [`recover`] takes these steps:
//!
//! 1. It verifies the newest intact snapshot and the metadata log. A corrupt tail is truncated if raft's log
//!    still has those batches.
//! 2. It compares the two logs. If they differ, the store has lost writes or Kafka has used the directory,
//!    and raft's state is unusable. Otherwise the metadata log gets the batches that it lacks.
//! 3. If raft's state is missing or unusable, it creates a new one. A single voter continues from the
//!    metadata log, provided that log is complete (ADR 0009). Any other member *rejoins*: it does not count
//!    as a voter until it has caught up with the others (ADR 0025).
//! 4. It replays the batches that are known to be committed. Raft applies the later ones once a leader has
//!    committed them.

use std::sync::Arc;

use ottla_state_machine::StateMachine;
use ottla_types::LeaderEpoch;

use crate::{
    Codec, Disk, Membership, MetadataLog, Options, RaftError,
    disk::{Files, KeyValueStore},
    store::{CompactionPoint, RaftStore},
};

mod new_store;
mod raft_log;
mod replay;
mod scan;
mod snapshot;

use new_store::NewStore;
use raft_log::RaftLogSummary;
use replay::ReplayedState;
pub(crate) use replay::restore;
use scan::LogScan;
use snapshot::SnapshotSelection;

/// Result of the recovery.
pub(crate) struct Recovered<S> {
    pub(crate) replayed: ReplayedState<S>,
    pub(crate) store: RaftStore,
    pub(crate) log: Box<dyn MetadataLog>,
    pub(crate) files: Box<dyn Files>,
    /// The start of raft's log, followed by the end of each entry.
    pub(crate) entry_ends: Vec<CompactionPoint>,
    /// The last entry that was replayed.
    pub(crate) applied: CompactionPoint,
    /// The epoch in the `quorum-state` file, or 0.
    pub(crate) recorded_epoch: LeaderEpoch,
}

/// Recovers a member. `options` has the initial voters, in case raft has never run here.
pub(crate) fn recover<M: StateMachine>(
    codec: &Codec<M>,
    initial: M::State,
    disk: Disk,
    options: &Options,
) -> Result<Recovered<M::State>, RaftError> {
    let Disk { keys, mut log, mut files, .. } = disk;
    let keys: Arc<dyn KeyValueStore> = keys.into();
    let old = RaftStore::open(&keys)?;
    let snapshots = files.snapshots()?;
    // From here on, `raft` is `Some` only while raft's stored state is still considered usable.
    let raft = old.as_ref().map(RaftLogSummary::read).transpose()?.flatten();
    let raft = raft.filter(|raft| raft.covers(&*log, &snapshots));
    let selection = SnapshotSelection::read(&*files, raft.as_ref())?;
    let quorum = initial_membership(options, &*log);
    let mut scan = LogScan::begin(quorum.clone(), &selection)?;
    let raft_start = raft.as_ref().map(|raft| raft.store.compaction_point().offset);
    let corruption = scan.read_log(&mut *log, &*files, &selection, raft_start)?;
    let raft = raft.filter(|raft| !is_outdated(raft.store, &scan));
    let mut corruption = corruption.or_else(|| raft.as_ref()?.compare(&scan).err());
    // The `quorum-state` file shows whether this node took part in a term that raft's state lacks.
    let recorded_epoch = files.recorded_epoch()?;
    let term = u64::try_from(recorded_epoch.unwrap_or(scan.epoch)).unwrap_or(0);
    let is_alone = new_store::is_alone(raft.as_ref().map(|raft| raft.store), &scan.quorum, options);
    // The first voter of a dynamic quorum looks like a single voter if it has lost both logs, although other
    // voters may have joined since.
    let has_lost_all = raft.is_none() && scan.end == 0 && term > 0 && scan.quorum.kraft_version > 0;
    if is_alone && has_lost_all {
        corruption = Some(RaftError::Corrupt { offset: 0, why: format!("it is empty in epoch {term}") });
    }
    let is_alone = is_alone && !has_lost_all;
    let new = NewStore { keys, old: old.as_ref(), scan: &scan, term, options };
    let (new_store, kept) = match (raft, corruption) {
        // A single voter has no other member from which it could get the lost records.
        (_, Some(error)) if is_alone => return Err(error),
        (Some(raft), None) => {
            raft.append_missing(&mut *log)?;
            (None, Some((raft.ends(), raft.last_committed(selection.end(), is_alone))))
        }
        (_, None) if is_alone => (Some(new.for_single_voter(&mut *log)?), None),
        (_, corruption) => (Some(new.for_rejoining(corruption, &mut *log)?), None),
    };
    let mut store = new_store.or(old).expect("the old state is kept only if it exists");
    let (entry_ends, mut applied) =
        kept.unwrap_or_else(|| (vec![store.compaction_point()], store.compaction_point()));
    if applied.index == 0 {
        // Without raft's log, only the snapshot is known to be committed.
        applied.offset = selection.end();
    }
    if store.spend_vote(term) && !is_alone && store.lost_term().is_none() {
        tracing::warn!(
            "Raft's store lacks epoch {term}, which quorum-state names. This controller does not vote until \
             it is up to date"
        );
        store.set_rejoining(true)?;
    }
    store.raise_commit_index(applied.index);
    selection.corrupt.iter().try_for_each(|(id, why)| files.quarantine(*id, why))?;
    let replayed = ReplayedState::read(codec, initial, quorum, selection, &*log, applied.offset)?;
    let recorded_epoch = recorded_epoch.unwrap_or(0);
    Ok(Recovered { replayed, store, log, files, entry_ends, applied, recorded_epoch })
}

/// Returns the voters before the first record.
///
/// A controller whose configuration names no other one founds a dynamic quorum. An existing log stays static
/// unless its own records say otherwise, because Kafka before 3.9 cannot read a dynamic one.
fn initial_membership(options: &Options, log: &dyn MetadataLog) -> Membership {
    let mut quorum = options.initial_voters.membership();
    if quorum.voters.len() == 1 && log.end() > 0 {
        quorum.kraft_version = 0;
    }
    quorum
}

/// True if raft's state must be discarded, because it does not match the metadata log or holds nothing worth
/// keeping.
fn is_outdated(raft: &RaftStore, scan: &LogScan) -> bool {
    if raft.lost_term().is_some() && raft.last_entry_index() <= 1 {
        // This member is rejoining and has no entries yet. With static voters, its state is created anew,
        // because the operator may have changed `controller.quorum.voters` since the last startup.
        return scan.quorum.kraft_version == 0;
    }
    // Ottla syncs a new term before it writes anything in it, so a later epoch in the metadata log must come
    // from Kafka.
    u64::try_from(scan.epoch).is_ok_and(|epoch| epoch > raft.hard_state().term)
}
