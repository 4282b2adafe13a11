//! The fate of a whole topic's objects.
//!
//! A topic that is brought back keeps its id, and gets higher epochs. So an epoch tells which of its
//! deletions a piece of evidence belongs to.

use ottla_metadata::Image;
use ottla_types::{LeaderEpoch, Millis, TopicId};

use super::Grace;
use crate::description;

/// Number of epochs that a returning topic skips. Clients may have seen later epochs than the bucket has.
const SKIPPED_EPOCHS: LeaderEpoch = 100_000;

/// A small object beside a topic's description. Its text is an epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoticeKind {
    /// The topic is deleted. The grace period begins with this object.
    Deleted,
    /// The deletion of the topic's objects may have begun.
    Purged,
    /// The topic is brought back. All evidence with a lower epoch is void.
    Undeleted,
}

impl NoticeKind {
    /// All kinds.
    pub const ALL: [Self; 3] = [Self::Deleted, Self::Purged, Self::Undeleted];

    /// Returns the end of the object's name, after the topic id and a dot.
    pub fn extension(self) -> &'static str {
        match self {
            Self::Deleted => "deleted",
            Self::Purged => "purged",
            Self::Undeleted => "undeleted",
        }
    }

    /// Returns the whole name of the object.
    pub fn object(self, prefix: &str, topic: TopicId) -> String {
        format!("{}{topic}.{}", description::directory(prefix), self.extension())
    }
}

/// The contents of a notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The topic's last epoch before its deletion, or its first epoch after its return.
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

/// A topic in a broker's metadata, which may be outdated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// The metadata has the topic.
    Exists,
    /// The broker has applied the deletion of the topic, whose last epoch this was.
    Removed(LeaderEpoch),
    /// The metadata says nothing about the topic.
    Unknown,
}

impl Presence {
    /// Looks a topic up.
    pub fn of(image: &Image, topic: TopicId) -> Self {
        match image.topic_by_id(topic) {
            Some(_) => Self::Exists,
            None => image.removed_topics.get(topic).map_or(Self::Unknown, Self::Removed),
        }
    }
}

/// The next step for a topic's objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The topic is in use.
    Keep,
    /// The topic is in use, so the notices of its deletion must go.
    Withdraw,
    /// The topic is missing without evidence of a deletion. Its objects wait for an operator.
    Orphaned,
    /// The broker writes this notice, reads all notices, and decides again.
    Write(NoticeKind, LeaderEpoch),
    /// The grace period runs, since this time of the store.
    Wait(Millis),
    /// The broker deletes the objects.
    Purge,
}

impl Fate {
    /// True if this decision needs no new look at the `listed` notices, as long as the presence is the same.
    pub fn still_holds(self, listed: &[NoticeKind], grace: Grace) -> bool {
        match self {
            Self::Wait(since) => listed == [NoticeKind::Deleted] && !grace.is_over(since),
            Self::Orphaned => listed.is_empty(),
            _ => false,
        }
    }
}

impl Notices {
    /// Returns the lowest epoch of evidence that is not void.
    pub fn first_valid_epoch(&self) -> LeaderEpoch {
        self.undeleted.map_or(0, |notice| notice.epoch)
    }

    /// Returns the notice of the deletion, unless it is void.
    pub fn deletion(&self) -> Option<Notice> {
        self.deleted.filter(|notice| notice.epoch >= self.first_valid_epoch())
    }

    /// True if some of the topic's objects may be gone.
    pub fn is_purged(&self) -> bool {
        self.purged.is_some_and(|notice| notice.epoch >= self.first_valid_epoch())
    }

    /// True if the topic is deleted, and was not brought back.
    pub fn is_deleted(&self) -> bool {
        self.deletion().is_some() || self.is_purged()
    }

    /// Returns the epoch with which the topic returns. `known` is an epoch that the topic has had.
    pub fn epoch_of_return(&self, known: LeaderEpoch) -> LeaderEpoch {
        let all = [self.deleted, self.purged, self.undeleted].into_iter().flatten();
        all.map(|notice| notice.epoch).fold(known, LeaderEpoch::max).saturating_add(SKIPPED_EPOCHS)
    }

    /// Returns the epoch of the deletion that the broker has applied, unless that deletion was undone.
    /// Without one, the broker must confirm that its metadata is current before it acts.
    pub fn witnessed(&self, presence: Presence) -> Option<LeaderEpoch> {
        match presence {
            Presence::Removed(epoch) if epoch >= self.first_valid_epoch() => Some(epoch),
            _ => None,
        }
    }

    /// Decides the next step.
    pub fn fate(&self, presence: Presence, grace: Grace) -> Fate {
        if presence == Presence::Exists {
            return if self.deleted.or(self.purged).is_some() { Fate::Withdraw } else { Fate::Keep };
        }
        if let Some(epoch) = self.witnessed(presence)
            && self.deleted.is_none_or(|notice| notice.epoch < epoch)
        {
            return Fate::Write(NoticeKind::Deleted, epoch);
        }
        match self.deletion() {
            _ if self.is_purged() => Fate::Purge,
            Some(notice) if grace.is_over(notice.at) => Fate::Write(NoticeKind::Purged, notice.epoch),
            Some(notice) => Fate::Wait(notice.at),
            None => Fate::Orphaned,
        }
    }
}
