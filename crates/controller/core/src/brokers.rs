//! The active controller's handling of brokers: registration, sessions and fencing (KIP-500, KIP-631,
//! KIP-841, KIP-966).
//!
//! The submodules handle registrations and heartbeats. This file has the three ways in which the controller
//! takes a broker out of its ISRs and leaderships without being asked by that broker:
//!
//! - `fence_stale`: its session has timed out.
//! - `on_broker_lost`: there is evidence that its process has ended, so the controller need not wait for the
//!   timeout. Kafka has no such shortcut.
//! - `unregister_broker`: an operator removes it from the cluster.
//!
//! Each call is one *decision*, which reads the metadata image and adds metadata records. Sessions and timers
//! (`self.soft`) are not in the metadata, and exist only in the memory of the active controller.

mod heartbeat;
mod refusal;
mod registration;
mod replaced;
mod soft_state;

use crate::{
    BrokerLossEvidence, configs::config_record, directories::CORDONED_DIRS, partitions::AffectedPartitions,
    prelude::*,
};

pub use refusal::registration_refusal;
pub use registration::check_features;
pub(crate) use replaced::ReplacedDirs;
pub use soft_state::SoftState;
pub(crate) use soft_state::Timer;

/// Maximum number of partitions that one decision changes for a broker whose session timed out. The remaining
/// ones are changed in further decisions. Kafka has the same limit for the records in one batch.
pub(crate) const MAX_CHANGES_PER_DECISION: usize = 10_000;

impl DecisionBuilder<'_, '_> {
    /// Checks that a request comes from the broker's current registration.
    pub(crate) fn check_broker_epoch(&self, id: NodeId, epoch: i64) -> Result<(), ErrorCode> {
        match self.image().broker(id) {
            Some(broker) if broker.epoch == epoch => Ok(()),
            // Kafka returns the same error for a broker that is not registered, which makes the broker
            // register again.
            _ => Err(ErrorCode::STALE_BROKER_EPOCH),
        }
    }

    /// Removes a broker from the cluster. The broker's replicas stay assigned, but are no longer in sync.
    pub(crate) fn unregister_broker(
        &mut self,
        request: &UnregisterBrokerRequest,
    ) -> UnregisterBrokerResponse {
        let mut response = UnregisterBrokerResponse::default().with_error_message(None);
        let Some(broker) = self.image().broker(request.broker_id.0).cloned() else {
            response.error_code = ErrorCode::BROKER_ID_NOT_REGISTERED.0;
            response.error_message =
                Some(wire(&format!("Broker ID {} is not currently registered", request.broker_id.0)));
            return response;
        };
        self.remove_from_partitions(broker.id, usize::MAX);
        self.add(UnregisterBrokerRecord {
            broker_id: broker.id,
            broker_epoch: broker.epoch,
            ..Default::default()
        });
        // An operator who empties a broker sets `cordoned.log.dirs`, so that it gets no new replicas. No
        // client could remove that setting once the broker is gone, and the next broker with this id would
        // inherit it.
        if self.image().configs.broker(broker.id).get(CORDONED_DIRS).is_some() {
            self.add(config_record(&ConfigResource::broker(broker.id), CORDONED_DIRS, None));
        }
        self.soft_state.forget(broker.id);
        response
    }

    /// Fences a broker whose session timed out. Moving its partitions away may take several decisions.
    pub(crate) fn fence_stale(&mut self, id: NodeId) {
        let Some(broker) = self.image().broker(id).filter(|broker| !broker.fenced).cloned() else { return };
        if self.soft_state.has_session(id, broker.epoch) {
            // Fencing can take several decisions. A heartbeat arrived before the last one, so the broker
            // stays unfenced.
            return;
        }
        if self.remove_from_partitions(id, MAX_CHANGES_PER_DECISION) {
            // Some partitions remain, so the timer fires again at once to continue in another decision.
            self.soft_state.timers.set(Timer::SessionTimeout(id), self.ctx.now);
        } else {
            self.set_fenced(&broker, true);
        }
    }

    /// Fences a broker whose process seems to have ended, unless a heartbeat came after `since`.
    pub(crate) fn on_broker_lost(
        &mut self,
        id: NodeId,
        epoch: i64,
        since: Millis,
        evidence: BrokerLossEvidence,
    ) {
        if self.check_broker_epoch(id, epoch).is_err()
            || self.soft_state.has_heartbeat_after(id, epoch, since)
        {
            return;
        }
        // Until its next heartbeat, the broker must not win an unclean election, even if it stays unfenced.
        self.soft_state.recovery.suspect(id);
        if evidence == BrokerLossEvidence::RefusedConnection && self.is_last_in_sync(id) {
            // A refused connection does not prove that the broker is dead. Fencing it by mistake would take
            // the partitions offline whose only ISR member it is, or cause unclean elections, so it only
            // leaves the other ISRs.
            let has_others = |partition: &Partition| partition.is_in_sync(id) && partition.isr.len() > 1;
            self.change_partitions(&AffectedPartitions::removing(id, &has_others));
        } else {
            // Cancelling the timer ends the session, because `fence_stale` spares a broker that has one.
            self.soft_state.timers.cancel(&Timer::SessionTimeout(id));
            self.fence_stale(id);
        }
    }

    /// True if the broker leads a partition that has no other in-sync replica.
    fn is_last_in_sync(&self, id: NodeId) -> bool {
        let mut partitions = self.image().topics.iter().flat_map(|topic| topic.partitions.iter());
        partitions.any(|partition| partition.leader == id && partition.isr == [id])
    }

    /// Removes a broker from the ISR and the leadership of at most `limit` partitions. Returns true if some
    /// partitions remain.
    fn remove_from_partitions(&mut self, id: NodeId, limit: usize) -> bool {
        let is_affected = |partition: &Partition| {
            // A cancelled reassignment may be waiting for this broker to repair its replica, even outside the
            // ISR. It must be checked again, because that wait ends when the broker is gone.
            let may_be_awaited = partition.is_reassignment_canceled() && partition.is_replica(id);
            partition.is_in_sync(id) || partition.leader == id || may_be_awaited
        };
        self.change_partitions(&AffectedPartitions {
            limit,
            ..AffectedPartitions::removing(id, &is_affected)
        })
    }

    /// Records that a broker is fenced or unfenced, in the record type of the finalized `metadata.version`.
    fn set_fenced(&mut self, broker: &BrokerRegistration, fenced: bool) {
        let id = broker.id;
        let epoch = broker.epoch;
        if self.state.metadata_version() >= levels::REGISTRATION_CHANGES {
            self.change_registration(broker, |change| change.fenced = if fenced { 1 } else { -1 });
        } else if fenced {
            self.add(FenceBrokerRecord { id, epoch, ..Default::default() });
        } else {
            self.add(UnfenceBrokerRecord { id, epoch, ..Default::default() });
        }
    }

    /// Records a change of a registration. Fields that `change` leaves alone keep their values.
    pub(crate) fn change_registration(
        &mut self,
        broker: &BrokerRegistration,
        change: impl FnOnce(&mut BrokerRegistrationChangeRecord),
    ) {
        let mut record = BrokerRegistrationChangeRecord {
            broker_id: broker.id,
            broker_epoch: broker.epoch,
            ..Default::default()
        };
        change(&mut record);
        self.add(record);
    }
}
