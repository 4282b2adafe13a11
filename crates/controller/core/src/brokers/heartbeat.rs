//! Handles BrokerHeartbeat on the active controller (KIP-631, KIP-858, KIP-1066).
//!
//! A heartbeat renews the broker's session, and can request a change of its state ([`BrokerTransition`]):
//!
//! | State | Condition | Transition |
//! |---|---|---|
//! | fenced | wants to serve, and has read its own registration | `Unfenced` |
//! | unfenced | wants to be fenced | `Fenced` |
//! | unfenced | wants to shut down, but still leads partitions | `ShuttingDown`: its leaderships move |
//! | shutting down | leads nothing, and all active brokers know that | `ShutDown`: fenced, and may exit |
//! | any other | wants to shut down, and leads nothing | `ShutDown` |
//!
//! The heartbeat also reports failed and cordoned log directories. Ottla's brokers add two tagged fields,
//! which are passed on to other modules: the state of their logs in leaderless partitions (`recovery`), and
//! the brokers that they cannot reach (`reachability`).

use crate::{partitions::AffectedPartitions, prelude::*};

/// State change that a heartbeat causes. Kafka's rules are in
/// `BrokerHeartbeatManager.calculateNextBrokerState`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BrokerTransition {
    Same,
    Fenced,
    Unfenced,
    ShuttingDown,
    ShutDown,
}

impl DecisionBuilder<'_, '_> {
    /// Renews the session of a broker. Changes the broker's state as requested, if the rules allow it.
    pub(crate) fn heartbeat(&mut self, request: &BrokerHeartbeatRequest) -> BrokerHeartbeatResponse {
        let mut response = BrokerHeartbeatResponse::default();
        let id = request.broker_id.0;
        if let Err(code) = self.check_broker_epoch(id, request.broker_epoch) {
            response.error_code = code.0;
            return response;
        }
        let broker = self.image().broker(id).cloned().expect("the broker epoch was checked");
        // Reports that followers cannot reach this broker are acted on only if its heartbeats are steady. A
        // longer gap suggests that the broker was paused, in which case those reports are out of date.
        let recently = self.ctx.now.plus(-self.state.settings.broker_session_timeout_ms * 2 / 3);
        let is_steady = self.soft_state.has_heartbeat_after(id, broker.epoch, recently);
        self.soft_state.record_heartbeat(
            id,
            broker.epoch,
            request.current_metadata_offset,
            self.ctx.now,
            self.state,
        );
        // Unclean elections skip an unfenced broker that may be dead, so they are retried below now that it
        // has proved to be alive. This must be read first, because `store_log_reports` clears the suspicion.
        let seemed_dead = broker.is_active() && self.soft_state.recovery.may_be_dead(id);
        self.store_log_reports(&broker, request);
        // The broker epoch is the offset of the broker's registration record.
        response.is_caught_up = request.current_metadata_offset >= broker.epoch;
        let next = self.next_state(&broker, request, response.is_caught_up);
        match next {
            BrokerTransition::Same if seemed_dead => self.elect_after_return(id, &request.offline_log_dirs),
            BrokerTransition::Same => {}
            BrokerTransition::Fenced => self.fence(&broker),
            BrokerTransition::Unfenced => {
                self.set_fenced(&broker, false);
                self.elect_after_return(id, &request.offline_log_dirs);
            }
            BrokerTransition::ShuttingDown => self.shut_down(&broker),
            BrokerTransition::ShutDown => {
                self.record_shutdown(&broker);
                self.fence(&broker);
                self.soft_state.forget(id);
            }
        }
        response.should_shut_down = next == BrokerTransition::ShutDown;
        response.is_fenced = match next {
            BrokerTransition::Fenced | BrokerTransition::ShutDown => true,
            BrokerTransition::Unfenced | BrokerTransition::ShuttingDown => false,
            BrokerTransition::Same => broker.fenced,
        };
        self.on_dirs_failed(&broker, &request.offline_log_dirs, response.is_fenced);
        if let Some(cordoned) = &request.cordoned_log_dirs
            && self.state.metadata_version() >= levels::CORDONED_DIRS
            && dirs_differ(broker.cordoned_log_dirs.as_deref(), cordoned)
        {
            self.change_registration(&broker, |change| change.cordoned_log_dirs = Some(cordoned.clone()));
        }
        self.handle_reachability_report(request, is_steady, &mut response);
        response
    }

    /// Decides the next state from the current one and the broker's request.
    ///
    /// A broker is unfenced only after it has read its own registration in the metadata. A broker may shut
    /// down once it leads no partition and all active brokers have read this in the metadata.
    fn next_state(
        &self,
        broker: &BrokerRegistration,
        request: &BrokerHeartbeatRequest,
        caught_up: bool,
    ) -> BrokerTransition {
        let id = broker.id;
        if broker.fenced {
            return match (request.want_shut_down, request.want_fence) {
                (true, _) => BrokerTransition::ShutDown,
                // A broker in controlled shutdown is unfenced only after it has registered again.
                (false, false) if caught_up && !broker.in_controlled_shutdown => BrokerTransition::Unfenced,
                _ => BrokerTransition::Same,
            };
        }
        let leads_any_partition =
            || self.image().topics.iter().any(|topic| topic.partitions.iter().any(|p| p.leader == id));
        if broker.in_controlled_shutdown {
            let Some(shutdown_offset) = self.soft_state.shutdown_offset(id) else {
                // Another controller moved the leaders. The offset of these moves is unknown here, so
                // `shut_down` sets a new one.
                return BrokerTransition::ShuttingDown;
            };
            let others = self.image().brokers.values().filter(|other| other.is_active());
            let lowest = others.map(|other| self.soft_state.metadata_offset(other.id)).min();
            return if leads_any_partition() {
                BrokerTransition::ShuttingDown
            } else if lowest.is_none_or(|lowest| lowest >= shutdown_offset) {
                BrokerTransition::ShutDown
            } else {
                BrokerTransition::Same
            };
        }
        match (request.want_fence, request.want_shut_down) {
            (true, true) => BrokerTransition::ShutDown,
            (true, false) => BrokerTransition::Fenced,
            (false, true) if leads_any_partition() => BrokerTransition::ShuttingDown,
            (false, true) => BrokerTransition::ShutDown,
            (false, false) => BrokerTransition::Same,
        }
    }

    /// Fences a broker. The same decision first moves the leadership of its partitions to other brokers.
    fn fence(&mut self, broker: &BrokerRegistration) {
        self.remove_from_partitions(broker.id, usize::MAX);
        if !broker.fenced {
            self.set_fenced(broker, true);
        }
    }

    /// Elects a broker that has become available again as the leader of leaderless partitions, where the
    /// rules allow it.
    fn elect_after_return(&mut self, id: NodeId, offline: &[uuid::Uuid]) {
        let is_affected = |partition: &ottla_metadata::Partition| {
            !partition.has_leader() && partition.directory_of(id).is_some_and(|dir| !offline.contains(&dir))
        };
        self.change_partitions(&AffectedPartitions {
            unfenced_broker: Some(id),
            ..AffectedPartitions::matching(&is_affected)
        });
    }

    /// Begins or continues a controlled shutdown: moves leadership away from the broker and removes it from
    /// all ISRs. The broker may stop once all active brokers have read these changes.
    fn shut_down(&mut self, broker: &BrokerRegistration) {
        let id = broker.id;
        self.record_shutdown(broker);
        let before = self.records.len();
        self.remove_from_partitions(id, usize::MAX);
        if self.records.len() > before || self.soft_state.shutdown_offset(id).is_none() {
            let at = self.next_record_offset() - 1;
            self.soft_state.set_shutdown_offset(id, Some(at));
        }
    }

    /// Records that a broker is in controlled shutdown. Kafka skips this for a broker that leads nothing, but
    /// here the other brokers need it to tell a clean shutdown from a crash, because Metadata responses keep
    /// listing a crashed broker.
    fn record_shutdown(&mut self, broker: &BrokerRegistration) {
        if broker.is_active() && self.state.metadata_version() >= levels::CONTROLLED_SHUTDOWN {
            self.change_registration(broker, |change| change.in_controlled_shutdown = 1);
        }
    }
}

/// True if the reported cordoned log directories differ from the recorded ones, ignoring their order.
fn dirs_differ(recorded: Option<&[uuid::Uuid]>, reported: &[uuid::Uuid]) -> bool {
    let sorted = |dirs: &[uuid::Uuid]| {
        let mut dirs = dirs.to_vec();
        dirs.sort_unstable();
        dirs
    };
    recorded.is_none_or(|recorded| sorted(recorded) != sorted(reported))
}
