//! Removes the replicas that the image no longer places on this broker. Only evidence deletes their logs.

use std::sync::Arc;

use ottla_metadata::{Partition as Assigned, Topic, TopicsDelta};
use ottla_storage::Log;
use ottla_types::{ErrorCode, NodeId};

use super::{Hosting, create::put_aside};
use crate::{HostedTopic, Replica, dirs::Dir, fetcher::Following};

/// The reason why a replica ends.
#[derive(Clone, Copy)]
pub(super) enum Removal {
    /// Its topic was deleted.
    Deleted,
    /// A later state of its partition has other replicas.
    Reassigned,
    /// The image merely lacks it. The image may come from controllers that have started from old disks.
    Absent,
}

impl Removal {
    /// Returns the reason why a change of a partition ends the replica on `node`. `None` if it stays.
    fn after_change(
        node: NodeId,
        before: Option<&Arc<Assigned>>,
        after: Option<&Arc<Assigned>>,
    ) -> Option<Self> {
        match (before, after) {
            (_, Some(after)) if after.is_replica(node) => None,
            (Some(before), Some(after)) if after.partition_epoch > before.partition_epoch => {
                Some(Self::Reassigned)
            }
            _ => Some(Self::Absent),
        }
    }

    /// Returns the error for waiting acknowledgements.
    fn error(self) -> ErrorCode {
        match self {
            Self::Deleted | Self::Absent => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            Self::Reassigned => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        }
    }

    fn dispose(self, dir: &Dir, log: Log) {
        match self {
            Self::Deleted | Self::Reassigned => dir.remove(log),
            Self::Absent => {
                put_aside(dir, log, "the metadata lacks this replica, but shows no deletion or move")
            }
        }
    }
}

impl Hosting {
    /// Removes the replicas that this broker no longer holds.
    pub(super) fn remove_replicas(&mut self, delta: &TopicsDelta) {
        let registry = Arc::clone(&self.parts.registry);
        let image = registry.image();
        let mut remaining = Vec::new();
        let mut removed = Vec::new();
        let deleted = delta.deleted.iter().map(|before| (before, None::<&Arc<Topic>>));
        for (before, after) in
            deleted.chain(delta.changed.iter().map(|(before, after)| (before, Some(after))))
        {
            let Some(hosted) = registry.topic_by_id(before.id) else { continue };
            let removal = |replica: &Arc<Replica>| {
                let number = replica.name.partition;
                match after {
                    Some(after) => Removal::after_change(
                        registry.node,
                        before.partition(number),
                        after.partition(number),
                    ),
                    None if image.removed_topics.get(before.id).is_some() => Some(Removal::Deleted),
                    None => Some(Removal::Absent),
                }
            };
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
        // The registry changes first. Requests that wait for a removed replica look it up again, and must not
        // find it.
        registry.replace(remaining);
        for (replica, why) in removed {
            self.remove(&replica, why);
            self.changes.following.push((replica, Following::NONE));
        }
    }

    /// Ends a replica, and deletes its log or keeps it as a stray. Does so later if its disk hangs.
    pub(super) fn remove(&mut self, replica: &Arc<Replica>, why: Removal) {
        let copy_hangs =
            || replica.with(|owned| owned.future.as_ref().is_some_and(|future| future.dir.hangs()));
        if replica.is_stuck() || copy_hangs() {
            return self.unremoved.push((Arc::clone(replica), why));
        }
        if let Some(future) = replica.with(|owned| owned.future.take())
            && let Some(log) = future.take()
        {
            why.dispose(&future.dir, log);
        }
        if let Some(log) = replica.retire(why.error()) {
            why.dispose(&replica.place().dir, log);
        }
    }
}
