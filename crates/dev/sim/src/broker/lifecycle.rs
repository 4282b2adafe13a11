//! A broker's life cycle: registration, heartbeats and controlled shutdown.

use ottla_codec::{
    messages::{
        BrokerHeartbeatRequest, BrokerId, BrokerRegistrationRequest, broker_registration_request::Listener,
    },
    text::wire,
};
use ottla_controller_core::{Answer, Command, registration_request};
use ottla_replica_core::{
    recovery::{REPORTS_TAG, encode_reports},
    standing::STANDING_TAG,
};
use ottla_types::{ErrorCode, NodeId};

use super::{Asked, Broker, REQUEST_TIMEOUT_MS, dirs::log_dir};
use crate::{
    PlantedFault,
    disk::Disk,
    env::{Env, Note},
    message::Message,
    quorum::reported,
};

/// The cluster id of every simulated cluster.
pub(crate) const CLUSTER: &str = "simulated";
/// Time between two heartbeats.
const HEARTBEAT_MS: i64 = 150;

/// A broker's state in its life cycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lifecycle {
    Registering,
    Running,
    /// Waits for the controller's permission to exit.
    Leaving,
}

impl Broker {
    /// Starts a controlled shutdown.
    pub(crate) fn leave(&mut self, env: &mut Env<'_>) {
        if self.lifecycle == Lifecycle::Running {
            self.lifecycle = Lifecycle::Leaving;
            self.next_heartbeat = env.now;
        }
    }

    pub(super) fn ask_controller(&mut self, env: &mut Env<'_>, disk: &Disk) {
        if self.asked.as_ref().is_some_and(|asked| asked.deadline <= env.now) {
            self.asked = None;
            self.try_another(env, None);
        }
        if self.asked.is_some() || self.next_heartbeat > env.now {
            return;
        }
        let command = match self.lifecycle {
            Lifecycle::Registering => Command::RegisterBroker(self.registration(env)),
            Lifecycle::Running | Lifecycle::Leaving => Command::BrokerHeartbeat(self.heartbeat(env, disk)),
        };
        let id = env.id();
        env.send(self.hint, Message::Command { id, command: Box::new(command) });
        self.asked = Some(Asked { id, deadline: env.now.plus(REQUEST_TIMEOUT_MS) });
    }

    /// Returns a heartbeat with the reports about all logs that have no leader.
    fn heartbeat(&self, env: &mut Env<'_>, disk: &Disk) -> BrokerHeartbeatRequest {
        let mut heartbeat = BrokerHeartbeatRequest::default()
            .with_broker_id(BrokerId(self.id))
            .with_broker_epoch(self.epoch)
            .with_current_metadata_offset(self.image.position.offset)
            .with_offline_log_dirs(self.failed_dir.into_iter().collect())
            .with_want_shut_down(self.lifecycle == Lifecycle::Leaving);
        if env.variant.cuts && !env.has(PlantedFault::HideUnreachable) {
            heartbeat.unknown_tagged_fields.insert(STANDING_TAG, self.standing.report().encode());
        }
        if env.has(PlantedFault::ElectLastLeader) {
            return heartbeat;
        }
        let reports = self.replicas.iter().skip(usize::from(env.has(PlantedFault::WithholdReports)));
        let reports =
            reports.filter_map(|(tp, it)| Some((*tp, it.partition.report(&disk.logs[tp].history)?)));
        let reports: Vec<_> = if env.variant.single { Vec::new() } else { reports.collect() };
        for (tp, report) in &reports {
            env.trace_line(|| format!("reports {}: {report:?}", crate::message::short(*tp)));
        }
        heartbeat.unknown_tagged_fields.insert(REPORTS_TAG, encode_reports(&reports));
        if !env.hangs {
            env.note(Note::Reports(reported(&heartbeat)));
        }
        heartbeat
    }

    fn registration(&self, env: &Env<'_>) -> BrokerRegistrationRequest {
        let listener = Listener::default().with_name(wire("PLAINTEXT")).with_host(wire("simulated"));
        let claims = env.has(PlantedFault::ClaimCleanShutdown) || env.has(PlantedFault::IgnoreBrokerEpochs);
        registration_request(self.id, CLUSTER, self.incarnation)
            .with_listeners(vec![listener])
            .with_log_dirs((0..env.variant.dirs()).map(|dir| log_dir(self.id, dir)).collect())
            .with_rack(env.variant.rack(self.id).as_deref().map(wire))
            .with_previous_broker_epoch(if claims { self.last_epoch } else { self.previous_epoch })
    }

    /// Chooses the next controller to ask: `leader` if it is known, else a random one.
    pub(super) fn try_another(&mut self, env: &mut Env<'_>, leader: Option<NodeId>) {
        let drawn = self.controllers[env.rng.index(self.controllers.len())];
        self.hint = leader.unwrap_or(drawn);
    }

    pub(super) fn answered(
        &mut self,
        env: &mut Env<'_>,
        id: u64,
        answer: Result<Box<Answer>, Option<NodeId>>,
    ) {
        if self.altering.as_ref().is_some_and(|altering| altering.id == id) {
            return self.altered(env, answer);
        }
        if self.assignments.sent.as_ref().is_some_and(|(asked, _)| asked.id == id) {
            return self.dirs_answered(env.now, answer);
        }
        let Some(asked) = self.asked.take_if(|asked| asked.id == id) else { return };
        self.next_heartbeat = env.now.plus(HEARTBEAT_MS);
        match answer.map(|answer| *answer) {
            Err(leader) => {
                self.try_another(env, leader);
                self.next_heartbeat = env.now.plus(50);
            }
            Ok(Answer::RegisterBroker(answer)) => {
                if answer.error_code == 0 {
                    self.epoch = answer.broker_epoch;
                    self.lifecycle = Lifecycle::Running;
                    self.next_heartbeat = env.now;
                    env.trace_line(|| format!("registered with epoch {}", answer.broker_epoch));
                }
            }
            Ok(Answer::BrokerHeartbeat(answer)) => {
                self.renew_session(env, asked.deadline.plus(-REQUEST_TIMEOUT_MS), &answer);
                if answer.error_code != 0 {
                    let code = ErrorCode(answer.error_code);
                    env.trace_line(|| format!("heartbeat refused: {}", code.name()));
                    // A late registration of an earlier process has replaced this one. An operator restarts
                    // it.
                    if code == ErrorCode::STALE_BROKER_EPOCH {
                        env.note(Note::Stopped);
                    }
                } else if self.lifecycle == Lifecycle::Leaving && answer.should_shut_down {
                    env.note(Note::Stopped);
                }
            }
            Ok(_) => {}
        }
    }
}
