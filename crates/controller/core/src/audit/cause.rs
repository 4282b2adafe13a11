//! The reason and the requester of a decision.

use core::net::IpAddr;
use ottla_security_core::{Principal, relay::RelaySender};

use super::{Escaped, Event};
use crate::{Command, prelude::*};

/// The client that sent a request. For a forwarded request this is the client, not the forwarding broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestSender {
    /// Identity of the client.
    pub principal: Principal,
    /// Address of the client.
    pub address: IpAddr,
    /// Client id of the request; empty if it has none.
    pub client_id: String,
    /// The senders that relayed the request from the client to the controller. Only the last one has
    /// authenticated with the controller.
    pub relays: Vec<RelaySender>,
}

#[derive(Clone, Copy)]
enum Reason {
    /// The controller acted on its own, such as on a timer.
    Rule(&'static str),
    /// The controller compared the logs that the replicas of leaderless partitions have reported.
    Recovery,
    /// The controller detected something about a broker.
    BrokerObserved(NodeId, &'static str),
    /// A broker's message about itself.
    Broker(NodeId, &'static str),
    /// A heartbeat that asks for no change of its broker's state.
    PlainHeartbeat(NodeId),
    /// A leader's AlterPartition request.
    AlterPartition(NodeId),
    /// A request of the API with this name.
    Request(&'static str),
}

/// The part of a command that the audit log needs. Building it does not allocate, so heartbeats stay cheap.
pub(crate) struct AuditCause {
    reason: Reason,
    sender: Option<Arc<RequestSender>>,
}

impl AuditCause {
    /// Returns the cause of a command. `image` is the metadata before the decision.
    pub(crate) fn from_command(image: &Image, command: &Command) -> Self {
        let reason = match command {
            Command::WithSender(sender, command) => {
                return Self { sender: Some(Arc::clone(sender)), ..Self::from_command(image, command) };
            }
            Command::Metered(_, command) => return Self::from_command(image, command),
            Command::Activate if image.features.is_empty() => Reason::Rule("the cluster is new"),
            Command::Activate | Command::RemoveExpiredTokens => Reason::Rule("tokens have expired"),
            Command::ElectPreferredLeaders => Reason::Rule("auto.leader.rebalance.enable is on"),
            Command::ElectLeaderless => Reason::Rule("the periodic check of offline partitions"),
            Command::UncleanRecovery => Reason::Recovery,
            Command::WriteNoOp => Reason::Rule("the metadata log is idle"),
            Command::FenceStale(id) => {
                Reason::BrokerObserved(*id, "sent no heartbeat within broker.session.timeout.ms")
            }
            Command::BrokerLost { id, .. } => {
                Reason::BrokerObserved(*id, "has stopped or refuses connections")
            }
            Command::RegisterBroker(request) => Reason::Broker(request.broker_id.0, "has started"),
            Command::BrokerHeartbeat(request) => heartbeat_reason(image, request),
            Command::AssignReplicasToDirs(request) => {
                Reason::Broker(request.broker_id.0, "reported the log dirs of its replicas")
            }
            Command::AlterPartition(request) => Reason::AlterPartition(request.broker_id.0),
            Command::AllocateProducerIds(_) => Reason::Request("AllocateProducerIds"),
            Command::UnregisterBroker(_) => Reason::Request("UnregisterBroker"),
            Command::RegisterController(_) => Reason::Request("ControllerRegistration"),
            Command::UnregisterController(_) => Reason::Request("UnregisterController"),
            Command::CreateTopics(_) => Reason::Request("CreateTopics"),
            Command::DeleteTopics(_) => Reason::Request("DeleteTopics"),
            Command::CreatePartitions(_) => Reason::Request("CreatePartitions"),
            Command::IncrementalAlterConfigs(_) => Reason::Request("IncrementalAlterConfigs"),
            Command::AlterConfigs(_) => Reason::Request("AlterConfigs"),
            Command::ElectLeaders(_) => Reason::Request("ElectLeaders"),
            Command::AlterPartitionReassignments(_) => Reason::Request("AlterPartitionReassignments"),
            Command::ListPartitionReassignments(_) => Reason::Request("ListPartitionReassignments"),
            Command::UpdateFeatures(..) => Reason::Request("UpdateFeatures"),
            Command::CreateAcls(_) => Reason::Request("CreateAcls"),
            Command::DeleteAcls(_) => Reason::Request("DeleteAcls"),
            Command::AlterScramCredentials(_) => Reason::Request("AlterUserScramCredentials"),
            Command::AlterClientQuotas(_) => Reason::Request("AlterClientQuotas"),
            Command::AlterMirror(_) => Reason::Request("OttlaAlterMirror"),
            Command::CreateToken(..) => Reason::Request("CreateDelegationToken"),
            Command::RenewToken(..) => Reason::Request("RenewDelegationToken"),
            Command::ExpireToken(..) => Reason::Request("ExpireDelegationToken"),
        };
        Self { reason, sender: None }
    }

    pub(super) fn sender(&self) -> Option<&RequestSender> {
        self.sender.as_deref()
    }

    /// True if the command is a leader's AlterPartition request, which confirms that the new ISR members are
    /// in sync.
    pub(super) fn is_from_leader(&self) -> bool {
        matches!(self.reason, Reason::AlterPartition(_))
    }

    /// True if the command elects leaders by comparing the logs of the replicas.
    pub(super) fn is_recovery(&self) -> bool {
        matches!(self.reason, Reason::Recovery)
    }

    /// Returns the reason for one kind of change. It depends on `event`, because a single heartbeat can cause
    /// changes for several reasons.
    pub(super) fn reason(&self, event: Event) -> String {
        match (self.reason, event) {
            (Reason::Broker(id, _) | Reason::PlainHeartbeat(id), Event::Cordoned | Event::Uncordoned) => {
                format!("broker {id} reported its cordoned.log.dirs")
            }
            (Reason::Broker(id, _) | Reason::PlainHeartbeat(id), Event::DirFailed) => {
                format!("broker {id} {FAILED_DIRS}")
            }
            (Reason::PlainHeartbeat(id), Event::Election | Event::IsrShrunk | Event::IsrReplaced) => {
                format!("followers cannot reach broker {id}")
            }
            (Reason::PlainHeartbeat(id), _) => format!("broker {id} sent a heartbeat"),
            (Reason::Broker(id, text) | Reason::BrokerObserved(id, text), _) => format!("broker {id} {text}"),
            (Reason::AlterPartition(id), _) => format!("leader {id} reported its in-sync replicas"),
            (Reason::Recovery, Event::RecoveryElection) => {
                "no replica was known to be complete, as after a crash of all, so their logs were compared"
                    .to_owned()
            }
            (Reason::Recovery, _) => "the replicas have reported their logs".to_owned(),
            (Reason::Rule(text), _) => text.to_owned(),
            (Reason::Request(api), _) => format!("{api} request"),
        }
    }

    /// Returns the requester's name. Requests from the controller's own process have no principal.
    pub(super) fn principal(&self, state: &State) -> String {
        match (self.sender(), self.reason) {
            (Some(sender), _) => Escaped(sender.principal.as_str()).to_string(),
            (None, Reason::Rule(_) | Reason::Recovery | Reason::BrokerObserved(..)) => {
                "the controller".to_owned()
            }
            (None, Reason::Broker(id, _) | Reason::PlainHeartbeat(id) | Reason::AlterPartition(id)) => {
                format!("node {id}")
            }
            (None, Reason::Request(_)) => format!("node {}", state.settings.node_id),
        }
    }
}

const FAILED_DIRS: &str = "reported failed log dirs";

/// Derives the reason from the field of a heartbeat that can change the broker's state or its partitions.
fn heartbeat_reason(image: &Image, request: &BrokerHeartbeatRequest) -> Reason {
    let id = request.broker_id.0;
    if request.want_shut_down {
        Reason::Broker(id, "shuts down")
    } else if request.want_fence {
        Reason::Broker(id, "asked to be fenced")
    } else if image.broker(id).is_some_and(|broker| broker.fenced) {
        Reason::Broker(id, "sends heartbeats and has caught up with the metadata")
    } else if request.offline_log_dirs.is_empty() {
        Reason::PlainHeartbeat(id)
    } else {
        Reason::Broker(id, FAILED_DIRS)
    }
}
