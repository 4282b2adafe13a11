//! Decides what happens to the objects of a topic that is deleted, or missing from the metadata.
//!
//! The objects of a deleted topic stay in the bucket for a grace period, during which an operator can
//! *undelete* the topic. The progress is recorded in *notices*, small objects in `ottla-topics/`, so that any
//! broker can continue. [`Notices::next_action`] takes these steps:
//!
//! 1. A broker that has applied the topic's deletion writes the `Deleted` notice, and the grace period
//!    begins.
//! 2. When the period is over, it writes the `Purged` notice and reads all notices again. An undelete writes
//!    `Undeleted` and then reads them too, so at least one of the two sees the other.
//! 3. It *purges* the topic, that is, deletes its objects.
//!
//! A topic that is merely missing, without an applied deletion or a notice, is *orphaned*. Its objects are
//! kept, because the metadata may be outdated.
//!
//! A topic can be undeleted and deleted again. It keeps its id when that happens, but gets higher leader
//! epochs, so the epoch in a notice or in the metadata tells which deletion it refers to.

use ottla_metadata::Image;
use ottla_types::{LeaderEpoch, Millis, TopicId};

use super::GracePeriod;
use crate::description;

/// Number of leader epochs that an undeleted topic skips, because clients may have seen later epochs than the
/// bucket records.
const SKIPPED_EPOCHS: LeaderEpoch = 100_000;

/// The kind of a notice, which is a small object next to a topic's description that contains an epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoticeKind {
    /// The topic is deleted. The grace period begins with this object.
    Deleted,
    /// The deletion of the topic's objects may have begun.
    Purged,
    /// The topic was undeleted. Any evidence of a deletion with a lower epoch no longer counts.
    Undeleted,
}

impl NoticeKind {
    /// All kinds.
    pub const ALL: [Self; 3] = [Self::Deleted, Self::Purged, Self::Undeleted];

    /// Returns the suffix of the object's name, which follows the topic id and a dot.
    pub fn extension(self) -> &'static str {
        match self {
            Self::Deleted => "deleted",
            Self::Purged => "purged",
            Self::Undeleted => "undeleted",
        }
    }

    /// Returns the full name of the object.
    pub fn object(self, prefix: &str, topic: TopicId) -> String {
        format!("{}{topic}.{}", description::directory(prefix), self.extension())
    }
}

/// The contents of a notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The topic's last epoch before its deletion, or its first epoch after being undeleted.
    pub epoch: LeaderEpoch,
    /// The store's clock when the object was written.
    pub at: Millis,
}

/// The notices of one topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Notices {
    /// See [`NoticeKind::Deleted`].
    pub deleted: Option<Notice>,
    /// See [`NoticeKind::Purged`].
    pub purged: Option<Notice>,
    /// See [`NoticeKind::Undeleted`].
    pub undeleted: Option<Notice>,
}

/// What a broker's metadata, which may be outdated, says about a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// The metadata has the topic.
    Exists,
    /// The broker has applied the deletion of the topic, which had this last leader epoch.
    Removed(LeaderEpoch),
    /// The metadata says nothing about the topic.
    Unknown,
}

impl Presence {
    /// Looks a topic up.
    pub fn in_image(image: &Image, topic: TopicId) -> Self {
        match image.topic_by_id(topic) {
            Some(_) => Self::Exists,
            None => image.removed_topics.get(topic).map_or(Self::Unknown, Self::Removed),
        }
    }
}

/// The next step for a topic's objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicCleanupAction {
    /// The topic is in use.
    Keep,
    /// The topic is in use, so the notices of its deletion must be removed.
    RemoveNotices,
    /// The topic is missing, but there is no evidence of a deletion. Its objects are kept until an operator
    /// decides.
    Orphaned,
    /// The broker writes this notice, reads all notices, and decides again.
    Write(NoticeKind, LeaderEpoch),
    /// The grace period is running. It began at this time, by the store's clock.
    Wait(Millis),
    /// The broker deletes the objects.
    Purge,
}

impl TopicCleanupAction {
    /// True if this decision remains valid without reading the `listed` notices again, provided that the
    /// topic's presence has not changed.
    pub fn still_holds(self, listed: &[NoticeKind], grace: GracePeriod) -> bool {
        match self {
            Self::Wait(since) => listed == [NoticeKind::Deleted] && !grace.is_over(since),
            Self::Orphaned => listed.is_empty(),
            _ => false,
        }
    }
}

impl Notices {
    /// Returns the lowest epoch at which evidence of a deletion still counts.
    pub fn first_valid_epoch(&self) -> LeaderEpoch {
        self.undeleted.map_or(0, |notice| notice.epoch)
    }

    /// Returns the notice of the deletion, unless the topic was undeleted since.
    pub fn deletion(&self) -> Option<Notice> {
        self.deleted.filter(|notice| notice.epoch >= self.first_valid_epoch())
    }

    /// True if some of the topic's objects may be gone.
    pub fn is_purged(&self) -> bool {
        self.purged.is_some_and(|notice| notice.epoch >= self.first_valid_epoch())
    }

    /// True if the topic was deleted and has not been undeleted.
    pub fn is_deleted(&self) -> bool {
        self.deletion().is_some() || self.is_purged()
    }

    /// Returns the leader epoch with which the topic is undeleted. `known_epoch` is an epoch that the topic
    /// has had.
    pub fn undelete_epoch(&self, known_epoch: LeaderEpoch) -> LeaderEpoch {
        let all = [self.deleted, self.purged, self.undeleted].into_iter().flatten();
        all.map(|notice| notice.epoch).fold(known_epoch, LeaderEpoch::max).saturating_add(SKIPPED_EPOCHS)
    }

    /// Returns the epoch of the deletion that the broker has applied, unless that deletion was undone.
    /// Without one, the broker must confirm that its metadata is current before it acts.
    pub fn applied_deletion(&self, presence: Presence) -> Option<LeaderEpoch> {
        match presence {
            Presence::Removed(epoch) if epoch >= self.first_valid_epoch() => Some(epoch),
            _ => None,
        }
    }

    /// Decides the next step.
    pub fn next_action(&self, presence: Presence, grace: GracePeriod) -> TopicCleanupAction {
        if presence == Presence::Exists {
            return if self.deleted.or(self.purged).is_some() {
                TopicCleanupAction::RemoveNotices
            } else {
                TopicCleanupAction::Keep
            };
        }
        // This broker has applied a deletion that no notice records yet.
        if let Some(epoch) = self.applied_deletion(presence)
            && self.deleted.is_none_or(|notice| notice.epoch < epoch)
        {
            return TopicCleanupAction::Write(NoticeKind::Deleted, epoch);
        }
        match self.deletion() {
            _ if self.is_purged() => TopicCleanupAction::Purge,
            Some(notice) if grace.is_over(notice.at) => {
                TopicCleanupAction::Write(NoticeKind::Purged, notice.epoch)
            }
            Some(notice) => TopicCleanupAction::Wait(notice.at),
            None => TopicCleanupAction::Orphaned,
        }
    }
}
