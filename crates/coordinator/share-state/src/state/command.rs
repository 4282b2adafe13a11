//! The requests to the share coordinator, and its responses.

use std::sync::Arc;

use ottla_metadata::{Image, TopicsDelta};
use ottla_state_machine::{CoreRequest, core_requests};
use ottla_types::{ApiError, LeaderEpoch, Offset};

use super::ShareStates;
use crate::{LeaderEpochHistory, ShareKey, StateSummary, StateWrite, StoredState};

/// Creates or replaces the state of a share partition. Sent by the group coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Initialize {
    /// The share partition.
    pub key: ShareKey,
    /// The epoch of the new state, which must not be lower than the stored one. If it equals the stored epoch
    /// and the start offset is unknown, the request changes nothing.
    pub state_epoch: i32,
    /// The start offset. May be [`UNKNOWN_START`](crate::UNKNOWN_START).
    pub start: Offset,
}

impl Initialize {
    /// Returns the request with which a partition's leader recreates lost state. State counts as lost if it
    /// is [missing](crate::errors::is_missing) although the partition is assigned to a member.
    ///
    /// The request uses epoch 0 and group coordinators use higher ones, so it cannot replace their state if
    /// it arrives late. Delivery restarts at the log start offset, because any record may be unfinished.
    #[must_use]
    pub fn after_loss(key: ShareKey) -> Self {
        Self { key, state_epoch: 0, start: 0 }
    }
}

/// Reads the state, and fences the earlier leaders of the partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Read {
    /// The share partition.
    pub key: ShareKey,
    /// The leader epoch of the partition.
    pub leader_epoch: LeaderEpoch,
    /// The leader epochs of the leader's log. The state of records that this log has lost is discarded.
    pub history: LeaderEpochHistory,
}

/// Merges changes into the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// The share partition.
    pub key: ShareKey,
    /// The changes.
    pub write: StateWrite,
}

/// Reads the state without its batches. A share partition without state has an unknown start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summarize {
    /// The share partition.
    pub key: ShareKey,
}

/// Deletes the state, if there is one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delete {
    /// The share partition.
    pub key: ShareKey,
}

/// A request or event.
#[derive(Clone, Debug)]
pub enum Command {
    /// InitializeShareGroupState for one share partition.
    Initialize(Initialize),
    /// ReadShareGroupState for one share partition.
    Read(Read),
    /// WriteShareGroupState for one share partition.
    Write(Write),
    /// ReadShareGroupStateSummary for one share partition.
    Summarize(Summarize),
    /// DeleteShareGroupState for one share partition.
    Delete(Delete),
    /// Partitions have changed in the metadata. An offset reset needs their current leader epochs. See
    /// [`on_change`](Self::on_change).
    SetImage {
        /// The newest metadata.
        image: Arc<Image>,
        /// True if topics were deleted. Their state is deleted, too.
        has_deletions: bool,
    },
    /// Timer: share partitions with an old snapshot get a new one.
    SnapshotCold {
        /// Snapshots before this offset of the log are old.
        before: Offset,
    },
    /// Timer: the log is deleted up to the oldest snapshot that is needed.
    Prune,
}

impl Command {
    /// Returns the command after the metadata changed from `before` to `image`, if the change matters.
    #[must_use]
    pub fn on_change(before: &Image, image: &Arc<Image>) -> Option<Self> {
        let TopicsDelta { created, changed, deleted } = TopicsDelta::between(before, image);
        let has_deletions = !deleted.is_empty();
        (has_deletions || !changed.is_empty() || !created.is_empty())
            .then(|| Self::SetImage { image: image.clone(), has_deletions })
    }
}

/// The response to a command. Errors that come from the log carry no message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// The response to [`Initialize`], [`Write`] and [`Delete`].
    Done(Result<(), ApiError>),
    /// The response to [`Read`].
    State(Result<StoredState, ApiError>),
    /// The response to [`Summarize`].
    Summary(Result<StateSummary, ApiError>),
}

/// Work for the driver: delete the start of the log.
///
/// Each replica must sync its log before it persists the new log start offset. Otherwise, after a power
/// failure, the deletion could survive while the snapshots that replace the deleted records are lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Prune {
    /// The first offset that stays.
    pub before: Offset,
}

core_requests! {
    ShareStates;
    Initialize => Response::Done(Result<(), ApiError>), |it| Command::Initialize(it);
    Read => Response::State(Result<StoredState, ApiError>), |it| Command::Read(it);
    Write => Response::Done(Result<(), ApiError>), |it| Command::Write(it);
    Summarize => Response::Summary(Result<StateSummary, ApiError>), |it| Command::Summarize(it);
    Delete => Response::Done(Result<(), ApiError>), |it| Command::Delete(it);
}

/// A request about one share partition.
pub trait ShareStateRequest:
    CoreRequest<ShareStates, Output = Result<<Self as ShareStateRequest>::Value, ApiError>> + Clone + Send + Sync
{
    /// The content of a successful response.
    type Value: Send + 'static;

    /// True for [`Write`].
    const IS_WRITE: bool;

    /// Returns the share partition.
    fn key(&self) -> &ShareKey;
}

macro_rules! questions {
    ($($question:ty => $value:ty, $is_write:literal;)*) => {$(
        impl ShareStateRequest for $question {
            type Value = $value;

            const IS_WRITE: bool = $is_write;

            fn key(&self) -> &ShareKey {
                &self.key
            }
        }
    )*};
}

questions! {
    Initialize => (), false;
    Read => StoredState, false;
    Write => (), true;
    Summarize => StateSummary, false;
    Delete => (), false;
}
