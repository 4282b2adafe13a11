//! The data that a leader exchanges with the controller and with its followers.

use std::{collections::BTreeMap, sync::Arc};

use ottla_metadata::{Image, LeaderRecoveryState, Partition as Assigned, directory::INELIGIBLE};
use ottla_types::{ErrorCode, LeaderEpoch, NodeId, Offset};

use crate::PartitionSettings;

/// State of a broker's registration, as far as this leader knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerRegistration {
    /// Broker epoch, which is new after every start of the broker.
    pub epoch: i64,
    /// True if the broker is neither fenced nor shutting down.
    pub active: bool,
}

/// The registered brokers, which determine the replicas that may join an ISR (KIP-841, KIP-903). The default
/// has no information and permits all replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Brokers(Option<Arc<BTreeMap<NodeId, BrokerRegistration>>>);

impl Brokers {
    /// Creates the list from all registered brokers. Unregistered brokers may not join an ISR.
    pub fn new(registered: impl IntoIterator<Item = (NodeId, BrokerRegistration)>) -> Self {
        Self(Some(Arc::new(registered.into_iter().collect())))
    }

    /// Returns the registered brokers of the metadata.
    pub fn of(image: &Image) -> Self {
        Self::new(image.brokers.values().map(|broker| {
            (broker.id, BrokerRegistration { epoch: broker.epoch, active: broker.is_active() })
        }))
    }

    /// True if the epoch belongs to an earlier start of the broker. An epoch of -1 is never stale.
    pub(super) fn is_stale(&self, broker: NodeId, epoch: i64) -> bool {
        let registration = self.0.as_ref().and_then(|brokers| brokers.get(&broker));
        epoch != NO_BROKER_EPOCH && registration.is_some_and(|registration| registration.epoch > epoch)
    }

    pub(super) fn is_active(&self, broker: NodeId) -> bool {
        let Some(brokers) = &self.0 else { return true };
        brokers.get(&broker).is_some_and(|registration| registration.active)
    }

    /// True if the broker may be in sync. `fetched_with` is the broker epoch of its last fetch, or `None` if
    /// it has not fetched.
    pub(super) fn may_join(&self, broker: NodeId, fetched_with: Option<i64>) -> bool {
        let Some(brokers) = &self.0 else { return true };
        brokers.get(&broker).is_some_and(|registration| {
            registration.active
                && fetched_with.is_some_and(|with| with == NO_BROKER_EPOCH || with == registration.epoch)
        })
    }
}

/// Broker epoch of requests whose version has none.
pub const NO_BROKER_EPOCH: i64 = -1;

/// The controller's decision that this broker leads the partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderTerm {
    /// Epoch of the leader. It increases with every election.
    pub leader_epoch: LeaderEpoch,
    /// Partition epoch. It increases with every change of the partition's metadata, and AlterPartition must
    /// contain it.
    pub partition_epoch: i32,
    /// All replicas, including this broker.
    pub replicas: Vec<NodeId>,
    /// The in-sync replicas.
    pub isr: Vec<NodeId>,
    /// Replicas that a reassignment adds, and that are neither in sync nor eligible to lead.
    pub catching_up_replicas: Vec<NodeId>,
    /// Followers that have made themselves ineligible. Their fetches are ignored, so that they are not
    /// proposed for the ISR.
    pub ineligible: Vec<NodeId>,
    /// True if a reassignment removes replicas as soon as this leader reports that its log is synced.
    pub awaits_sync: bool,
    /// True if the leader must scrub its log before that report, because a removed replica may have the last
    /// intact copy of a batch (docs/adr/0062).
    pub awaits_scrub: bool,
    /// True if the leader was elected uncleanly and has not reported its recovery yet (KIP-704).
    pub recovering: bool,
    /// The registered brokers. [`Event::Brokers`](crate::Event::Brokers) replaces them.
    pub brokers: Brokers,
    /// The settings from the same metadata image as `isr`. The controller chose `isr` for this
    /// `min.insync.replicas`.
    pub settings: PartitionSettings,
}

impl LeaderTerm {
    /// Returns the term of a partition's leader. All arguments must come from the same metadata image.
    pub fn of(assigned: &Assigned, brokers: Brokers, settings: PartitionSettings) -> Self {
        // A cancellation needs no scrub unless it removes an in-sync replica, because it must be able to end
        // a reassignment that is stuck on corruption without an intact copy.
        let may_remove_copy = !assigned.is_reassignment_canceled()
            || assigned.removing_replicas.iter().any(|node| assigned.is_in_sync(*node));
        let has_left =
            |node: &NodeId| !assigned.is_in_sync(*node) && assigned.directory_of(*node) == Some(INELIGIBLE);
        Self {
            leader_epoch: assigned.leader_epoch,
            partition_epoch: assigned.partition_epoch,
            replicas: assigned.replicas.clone(),
            isr: assigned.isr.clone(),
            catching_up_replicas: assigned.adding_replicas_catching_up().collect(),
            ineligible: assigned.replicas.iter().copied().filter(has_left).collect(),
            awaits_sync: assigned.reassignment_awaits_fsync(),
            awaits_scrub: assigned.reassignment_awaits_fsync() && may_remove_copy,
            recovering: assigned.leader_recovery_state == LeaderRecoveryState::Recovering,
            brokers,
            settings,
        }
    }
}

/// A proposed change of the ISR, for an AlterPartition request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrProposal {
    /// Epoch of this leader.
    pub leader_epoch: LeaderEpoch,
    /// Partition epoch on which the proposal is based.
    pub partition_epoch: i32,
    /// The proposed ISR. Every AlterPartition request also reports that the leader has recovered from an
    /// unclean election.
    pub isr: Vec<NodeId>,
    /// Number of in-sync replicas before the change.
    pub members_before: usize,
    /// Broker epoch of each replica's last fetch. It is -1 if it is unknown, and for the leader itself. The
    /// sender of the proposal fills in the leader's epoch.
    pub broker_epochs: Vec<i64>,
}

/// The controller's response to an [`IsrProposal`]. There is no `IsrResponse` after errors that leave the
/// current ISR unknown. The proposal then stays pending, and the members of both sets count as in sync until
/// the controller publishes the partition again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IsrResponse {
    /// The controller has set this ISR. The leader applies it at once only if no replica was removed.
    ///
    /// A smaller ISR takes effect only when it arrives in the metadata, because the controller may have used
    /// a higher `min.insync.replicas` that this broker does not know yet. In that case the controller keeps
    /// the removed replicas as eligible leaders (KIP-966), and they would lack any records that this leader
    /// committed without them.
    Decided {
        /// Epoch of the leader.
        leader_epoch: LeaderEpoch,
        /// Partition epoch after the change.
        partition_epoch: i32,
        /// The new ISR.
        isr: Vec<NodeId>,
    },
    /// The controller has refused the proposal, and the previous ISR is still valid (`INELIGIBLE_REPLICA`,
    /// `OPERATION_NOT_ATTEMPTED`). The leader may propose the change again later.
    Refused,
}

/// The meaning of one partition of an AlterPartition response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IsrOutcome {
    /// The leader gets this answer.
    Answered(IsrResponse),
    /// The proposal must be sent again.
    Retry,
    /// The metadata of this broker or of the controller is out of date. The next image has the current ISR.
    Dropped(ErrorCode),
}

impl IsrOutcome {
    /// True if the next request must be delayed, because it would repeat the proposal.
    pub fn needs_pause(&self) -> bool {
        matches!(self, Self::Retry | Self::Answered(IsrResponse::Refused))
    }

    /// Interprets the fields of the response.
    pub(crate) fn of(
        error: ErrorCode,
        leader_epoch: LeaderEpoch,
        partition_epoch: i32,
        isr: Vec<NodeId>,
    ) -> Self {
        match error {
            ErrorCode::NONE => Self::Answered(IsrResponse::Decided { leader_epoch, partition_epoch, isr }),
            ErrorCode::INELIGIBLE_REPLICA | ErrorCode::OPERATION_NOT_ATTEMPTED => {
                Self::Answered(IsrResponse::Refused)
            }
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::UNKNOWN_TOPIC_ID
            | ErrorCode::FENCED_LEADER_EPOCH
            | ErrorCode::INVALID_UPDATE_VERSION
            | ErrorCode::INVALID_REQUEST
            | ErrorCode::NEW_LEADER_ELECTED => Self::Dropped(error),
            _ => Self::Retry,
        }
    }
}

/// The fields of a follower's Fetch request that the leader needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerFetch {
    /// The follower.
    pub broker: NodeId,
    /// Broker epoch of the follower; [`NO_BROKER_EPOCH`] if the request has none (KIP-903).
    pub broker_epoch: i64,
    /// Fetch offset. The follower has all records before it.
    pub offset: Offset,
    /// Log start of the follower; -1 if the request has none.
    pub log_start: Offset,
}
