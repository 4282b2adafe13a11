//! Removes the replicas that the image no longer places on this broker.
//!
//! A log is deleted only if the image shows that its topic was deleted or its partition was reassigned.
//! Otherwise the metadata may have been rolled back, so the log is kept as a stray directory. So is the log
//! of a topic that a mirror has set aside.

use std::sync::Arc;

use ottla_metadata::TopicsDelta;
use ottla_replica_core::hosting::RemovalReason;
use ottla_storage::Log;

use super::{Hosting, create::keep_as_stray};
use crate::{HostedTopic, Replica, log_dirs::Dir};

fn dispose(reason: RemovalReason, dir: &Dir, log: Log) {
    if reason.deletes_log() {
        dir.remove(log);
    } else if reason == RemovalReason::SetAside {
        keep_as_stray(dir, log, "its topic was set aside, and its mirror copies it anew");
    } else {
        keep_as_stray(dir, log, "the metadata lacks this replica, but shows no deletion or reassignment");
    }
}

impl Hosting {
    /// Removes the replicas that this broker no longer holds.
    pub(super) fn remove_replicas(&mut self, delta: &TopicsDelta) {
        let registry = Arc::clone(&self.components.registry);
        let image = registry.image();
        let mut remaining = Vec::new();
        let mut removed = Vec::new();
        for before in delta.deleted.iter().chain(delta.changed.iter().map(|(before, _)| before)) {
            let Some(hosted) = registry.topic_by_id(before.id) else { continue };
            let removal =
                |replica: &Arc<Replica>| RemovalReason::of(registry.node, replica.id(), Some(before), &image);
            let stays = |replica: &Arc<Replica>| removal(replica).is_none();
            if hosted.replicas().all(stays) {
                continue;
            }
            removed
                .extend(hosted.replicas().filter_map(|replica| Some((replica.clone(), removal(replica)?))));
            remaining.push(HostedTopic {
                name: Arc::clone(&hosted.name),
                id: hosted.id,
                traffic: Arc::clone(&hosted.traffic),
                partitions: hosted.partitions.iter().map(|held| held.clone().filter(stays)).collect(),
            });
        }
        if removed.is_empty() {
            return;
        }
        // The registry changes first, because requests that wait for a removed replica look it up again, and
        // must not find it.
        registry.replace(remaining);
        for (replica, reason) in removed {
            self.remove(&replica, reason);
            self.changes.following.push(replica.id());
        }
    }

    /// Shuts a replica down, and deletes its log or keeps it as a stray directory. If its disk hangs, this is
    /// postponed.
    pub(super) fn remove(&mut self, replica: &Arc<Replica>, reason: RemovalReason) {
        let copy_hangs =
            || replica.with(|state| state.future.as_ref().is_some_and(|future| future.dir.hangs()));
        if replica.is_stuck() || copy_hangs() {
            return self.pending_removals.push((Arc::clone(replica), reason));
        }
        if let Some(future) = replica.with(|state| state.future.take())
            && let Some(log) = future.take()
        {
            dispose(reason, &future.dir, log);
        }
        if let Some(log) = replica.retire(reason.error()) {
            dispose(reason, &replica.location().dir, log);
        }
    }
}
