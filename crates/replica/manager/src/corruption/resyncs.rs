//! Supervises replicas that have lost records, until they have replicated them again (docs/adr/0081).
//!
//! An *incomplete* replica (one with a *loss*) lacks records that it had synced to disk. If necessary it
//! *resyncs*: it moves its segments to a `-stray` directory, called the *old log*, and fetches the whole
//! partition from the leader. The fetchers do the copying. [`Resyncs::run`], which the scrubber thread of the
//! log directory calls, does the rest:
//!
//! 1. It makes the replica *ineligible*: the broker reports it to the controller as offline, which keeps it
//!    out of the ISR and prevents its election.
//! 2. Once the replica has caught up, it syncs the log to disk and makes the replica eligible again.
//! 3. When the metadata shows that the replica can be elected again, it deletes the old log, provided that
//!    the new one has replaced all its records. Otherwise the old log is left to the operator, because it may
//!    be their only copy.

use std::sync::{Arc, atomic::Ordering};

use ottla_replica_core::hosting::has_replaced;
use ottla_storage::OldLog;

use crate::{Replica, components::Components, log_dirs::Dir, partition::IneligibleReason};

/// Time in ms after which the progress of the replicas is checked again.
const CHECK_MS: i64 = 500;

/// The resyncs in one log directory.
pub(crate) struct Resyncs {
    components: Components,
    dir: Arc<Dir>,
    old_logs: Vec<OldLog>,
}

impl Resyncs {
    pub(crate) fn new(components: Components, dir: Arc<Dir>) -> Self {
        Self { components, dir, old_logs: Vec::new() }
    }

    /// Does the work that is due. Returns the time in ms until the next call; `None` if no work is left.
    pub(crate) fn run(&mut self) -> Option<i64> {
        let Self { components, dir, old_logs } = self;
        // The generation is 0 until the first metadata image has created the replicas.
        if components.registry.generation() == 0 || dir.is_offline() || dir.hangs() {
            return (!dir.is_offline()).then_some(CHECK_MS);
        }
        let mut changed = std::mem::take(&mut *dir.resyncs.changed.lock());
        // Update each replica, and keep those whose sync has failed for the next call.
        changed.retain(|id| {
            components.registry.by_id(*id).is_some_and(|it| update_eligibility(components, &it).is_none())
        });
        let has_failures = !changed.is_empty();
        dir.resyncs.changed.lock().append(&mut changed);
        // List the old logs at the first call, and again after one was added.
        if !dir.resyncs.is_listed.swap(true, Ordering::AcqRel) {
            *old_logs = dir.ok_or_fail(dir.storage.old_logs()).unwrap_or_default();
        }
        // Keep the old logs that cannot be deleted or left to the operator yet.
        old_logs.retain(|old| dispose_old_log(components, dir, old).is_none());
        (has_failures || !old_logs.is_empty()).then_some(CHECK_MS)
    }
}

/// Makes an incomplete replica ineligible, or a resynced one eligible again. Returns `None` if its disk has
/// failed to sync.
fn update_eligibility(components: &Components, replica: &Replica) -> Option<()> {
    let image = components.registry.image();
    let assigned = image.partition_by_id(replica.topic_id, replica.name.partition);
    let loss = replica.peek(|state| state.partition.loss());
    if loss.is_none() {
        sync(replica)?;
    }
    let must_leave_isr =
        loss.zip(assigned).is_some_and(|(loss, it)| loss.must_be_ineligible(it.replicas.len()));
    components.assignments.set_ineligible(replica, IneligibleReason::Loss, must_leave_isr);
    Some(())
}

/// Syncs the log of a replica, and then the directory's RocksDB store, which records that the replica is no
/// longer incomplete.
fn sync(replica: &Replica) -> Option<()> {
    let location = Arc::clone(&replica.location());
    replica.on_disk(|| location.reader.sync_up_to(location.reader.log_end()))?;
    replica.on_disk(|| location.dir.storage.sync_store())
}

/// Deletes an old log if the resync has replaced all its records, and otherwise leaves it to the operator.
/// Returns `None` while the resync is still running.
fn dispose_old_log(components: &Components, dir: &Dir, old: &OldLog) -> Option<()> {
    let replica = components.registry.by_id(old.id);
    let is_replaced = match &replica {
        Some(replica) if replica.is_offline() => return None,
        Some(replica) => replica.peek(|state| has_replaced(&state.partition, state.is_eligible, old.end))?,
        None => components.registry.image().removed_topics.get(old.id.topic).is_some(),
    };
    if is_replaced {
        // The new log must be durable before the old one is deleted.
        replica.map_or(Some(()), |replica| sync(&replica))?;
        dir.ok_or_fail(dir.storage.delete_old_log(old))?;
    } else {
        dir.ok_or_fail(old.keep())?;
        tracing::warn!(
            "{} may have the only copy of some records: they were never committed, or a leader election has \
             discarded them. Read the files with kafka-dump-log, and delete the directory if its data is \
             not needed",
            old.path.display()
        );
    }
    Some(())
}
