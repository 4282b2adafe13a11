//! A broker's life cycle: registration, heartbeats and controlled shutdown.

use ottla_codec::{
    messages::{
        BrokerHeartbeatRequest, BrokerId, BrokerRegistrationRequest, broker_registration_request::Listener,
    },
    text::wire,
};
use ottla_controller_core::{Command, CommandResponse, registration_request};
use ottla_replica_core::{
    connectivity::CONNECTIVITY_TAG,
    election::{LogReport, REPORTS_TAG, encode_reports},
};
use ottla_storage_core::recovery::LogLoss;
use ottla_types::{ErrorCode, Millis};

use super::{Broker, ResponseHandler, dirs::log_dir, requests::RETRY_MS};
use crate::{
    InjectedBug,
    env::{Env, Observation},
    message::Message,
    quorum::reported,
};

/// The cluster id of every simulated cluster.
pub(crate) const CLUSTER: &str = "simulated";
/// Time between two heartbeats.
const HEARTBEAT_MS: i64 = 150;

impl Broker {
    /// Starts a controlled shutdown.
    pub(crate) fn leave(&mut self, env: &mut Env<'_>) {
        if self.epoch >= 0 && !self.is_leaving {
            self.is_leaving = true;
            self.next_heartbeat = self.next_heartbeat.map(|_| env.now);
        }
    }

    pub(super) fn send_heartbeat(&mut self, env: &mut Env<'_>) {
        if self.next_heartbeat.take_if(|at| *at <= env.now).is_none() {
            return;
        }
        let command = match self.epoch {
            ..0 => Command::RegisterBroker(self.registration(env)),
            0.. => Command::BrokerHeartbeat(self.heartbeat(env)),
        };
        self.ask_controller(env, command, ResponseHandler::Lifecycle(env.now));
    }

    /// Returns a heartbeat that reports the state of the local log of every leaderless partition.
    fn heartbeat(&self, env: &mut Env<'_>) -> BrokerHeartbeatRequest {
        let mut heartbeat = BrokerHeartbeatRequest::default()
            .with_broker_id(BrokerId(self.id))
            .with_broker_epoch(self.epoch)
            .with_current_metadata_offset(self.image.position.offset)
            .with_offline_log_dirs(self.disk.failed_dir.iter().map(|dir| log_dir(self.id, *dir)).collect())
            .with_want_shut_down(self.is_leaving);
        if env.variant.blocks_ports && !env.has_bug(InjectedBug::HideUnreachable) {
            heartbeat.unknown_tagged_fields.insert(CONNECTIVITY_TAG, self.connectivity.0.report().encode());
        }
        if env.has_bug(InjectedBug::ElectLastLeader) {
            return heartbeat;
        }
        let reports = self.replicas.iter().skip(usize::from(env.has_bug(InjectedBug::WithholdReports)));
        let reports = reports.filter_map(|(tp, it)| Some((*tp, it.partition.report()?)));
        let is_needed =
            |report: &LogReport| !env.variant.single || report.loss.is_some_and(LogLoss::is_closed);
        let mut reports: Vec<_> = reports.filter(|(_, report)| is_needed(report)).collect();
        for (tp, report) in &mut reports {
            report
                .loss
                .take_if(|it| matches!(it, LogLoss::Start { .. }) && env.has_bug(InjectedBug::HideLostStart));
            report.loss = report.loss.or(env.has_bug(InjectedBug::ReportBroken).then_some(LogLoss::End));
            env.trace_line(|| format!("reports {}: {report:?}", crate::message::short_name(*tp)));
        }
        heartbeat.unknown_tagged_fields.insert(REPORTS_TAG, encode_reports(&reports));
        if !env.hangs {
            env.note(Observation::Reports(reported(&heartbeat)));
        }
        heartbeat
    }

    fn registration(&self, env: &Env<'_>) -> BrokerRegistrationRequest {
        let listener = Listener::default().with_name(wire("PLAINTEXT")).with_host(wire("simulated"));
        let claims =
            env.has_bug(InjectedBug::ClaimCleanShutdown) || env.has_bug(InjectedBug::IgnoreBrokerEpochs);
        registration_request(self.id, CLUSTER, self.incarnation)
            .with_listeners(vec![listener])
            .with_log_dirs((0..env.variant.dirs()).map(|dir| log_dir(self.id, dir)).collect())
            .with_rack(env.variant.rack(self.id).as_deref().map(wire))
            .with_previous_broker_epoch(if claims { self.last_epoch } else { self.previous_epoch })
    }

    pub(super) fn lifecycle_answered(&mut self, env: &mut Env<'_>, sent: Millis, response: Message) {
        self.next_heartbeat = Some(env.now.plus(HEARTBEAT_MS));
        match self.controller_response(env, response) {
            None => self.next_heartbeat = Some(env.now.max(sent.plus(RETRY_MS))),
            Some(CommandResponse::RegisterBroker(answer)) if answer.error_code == 0 => {
                self.epoch = answer.broker_epoch;
                self.next_heartbeat = Some(env.now);
                env.trace_line(|| format!("registered with epoch {}", answer.broker_epoch));
            }
            Some(CommandResponse::BrokerHeartbeat(answer)) => {
                if env.variant.blocks_ports {
                    self.connectivity.0.on_heartbeat_response(sent, env.now, &answer);
                }
                match ErrorCode(answer.error_code) {
                    ErrorCode::NONE if !self.is_leaving || !answer.should_shut_down => {}
                    ErrorCode::NONE => env.note(Observation::Stopped),
                    // A delayed registration from an earlier process has replaced this one's, so an operator
                    // restarts the broker.
                    ErrorCode::STALE_BROKER_EPOCH => env.note(Observation::Stopped),
                    code => env.trace_line(|| format!("heartbeat refused: {}", code.name())),
                }
            }
            Some(_) => {}
        }
    }
}
