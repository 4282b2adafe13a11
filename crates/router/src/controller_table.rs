//! The dispatch table of a controller's listeners, with one line per API.

use ottla_config::{BrokerConfig, Settings};
use ottla_controller_core::supported_features;
use ottla_security_core::quotas::Quotas;
use ottla_types::Clock;

use crate::{
    BrokerConnections, DispatchTable, Loggers, MetadataLogView, SupportedApi,
    api::*,
    configs::direct::ControllerConfigs,
    controller_request::OnController,
    prelude::*,
    quorum::{quorum_leader::QuorumLeader, voters::Voters},
    quotas::QuotaMeter,
    revocations::{AwaitBackup, ConfirmBackup},
    table::{ApiRegistration, all_served},
    tokens::TokensOnController,
};

/// The components of a controller that handlers use.
pub struct ControllerServices {
    /// Id of this controller.
    pub node_id: NodeId,
    /// Id of the cluster.
    pub cluster_id: Arc<str>,
    /// The configuration at startup.
    pub config: Arc<BrokerConfig>,
    /// Every configured value with its source.
    pub settings: Arc<Settings>,
    /// The newest committed image. A broker in this process may not have applied it yet.
    pub image: Arc<ImageCell>,
    /// The metadata quorum, to which this controller belongs.
    pub quorum: Arc<dyn Quorum>,
    /// Sends raft messages to the other controllers, including those that travel in responses.
    pub raft_sender: ottla_membership::quorum::transport::Sender,
    /// The metadata log on this node. Observers fetch it.
    pub metadata_log: Arc<dyn MetadataLogView>,
    /// Clock for the time of each observer's last fetch.
    pub clock: Arc<dyn Clock>,
    /// Is told which connections brokers use for heartbeats. `()` ignores them.
    pub broker_connections: Arc<dyn BrokerConnections>,
    /// Levels of this process's loggers.
    pub loggers: Loggers,
    /// Waits for the backup of ACLs and users. `None` without backups.
    pub confirm_backup: Option<ConfirmBackup>,
    /// Collects this node's reports for the console.
    pub reporter: crate::Reporter,
    /// Reports this node's clock and the peers that it cannot reach.
    pub network_watch: Arc<ottla_membership::network::NetworkWatch>,
    /// Client quotas, which also apply to requests that brokers forward.
    pub quotas: Arc<Quotas>,
}

/// Returns the APIs of a controller's listeners.
#[must_use]
pub fn controller_table(services: &ControllerServices) -> DispatchTable {
    // Envelope dispatches its inner requests through a second table, which has only the APIs that brokers
    // forward.
    let mut forwarded_apis = lines();
    forwarded_apis.extend(private_lines());
    forwarded_apis.retain(|line| envelope::is_forwarded(line.served.key));
    let forwarded_apis = Arc::new(DispatchTable::of(forwarded_apis, services));
    let mut lines = lines();
    lines.push(envelope(forwarded_apis));
    lines.extend(private_lines());
    DispatchTable::of(lines, services)
}

/// Ottla's private APIs, which ApiVersions advertises only to Ottla's own clients.
fn private_lines() -> Vec<ApiRegistration<ControllerServices>> {
    vec![
        line(|s| ottla_report::OttlaReport::new(s.reporter.clone())),
        line(|s| ottla_network::OttlaNetwork(s.network_watch.clone())),
        line(command::<OttlaAlterMirrorRequest>),
        line(|s| {
            let sender = s.raft_sender.clone();
            let connections = s.broker_connections.clone();
            ottla_raft::OttlaRaft::new(s.quorum.clone(), sender, connections, s.cluster_id.clone(), s.node_id)
        }),
    ]
}

/// Returns the APIs and versions of [`controller_table`], sorted by key. Needs no running controller.
#[must_use]
pub fn controller_served() -> Vec<SupportedApi> {
    let mut lines = lines();
    lines.push(envelope(Arc::default()));
    all_served(lines)
}

fn line<H: Handler>(
    handler: impl Fn(&ControllerServices) -> H + 'static,
) -> ApiRegistration<ControllerServices> {
    ApiRegistration::new(handler)
}

/// Returns the table line for Envelope. `inner` has the APIs that brokers forward.
fn envelope(inner: Arc<DispatchTable>) -> ApiRegistration<ControllerServices> {
    line(move |s| envelope::Envelope {
        handlers: inner.clone(),
        image: s.image.clone(),
        meter: QuotaMeter::new(s.quotas.clone(), s.clock.clone()),
    })
}

/// Wraps a handler so that a revocation of access is answered only after it is backed up.
fn awaiting_backup<H>(s: &ControllerServices, inner: H) -> AwaitBackup<H> {
    AwaitBackup { inner, config: s.config.clone(), image: s.image.clone(), confirm: s.confirm_backup.clone() }
}

fn voters(s: &ControllerServices) -> Voters {
    Voters::new(s.quorum.clone(), &s.cluster_id, &s.config)
}

fn command<R>(s: &ControllerServices) -> OnController<R> {
    OnController::new(s.quorum.clone())
}

fn configs<R>(s: &ControllerServices) -> ControllerConfigs<R> {
    ControllerConfigs { controller: command(s), image: s.image.clone() }
}

/// All lines except Envelope, which needs the others.
fn lines() -> Vec<ApiRegistration<ControllerServices>> {
    let mut lines = quorum_lines();
    lines.extend(broker_lines());
    lines.extend(operator_lines());
    lines
}

/// APIs of the quorum and its log.
fn quorum_lines() -> Vec<ApiRegistration<ControllerServices>> {
    vec![
        line(|s| {
            let log = s.metadata_log.clone();
            let cluster_id = s.cluster_id.clone();
            controller::fetch::Fetch::new(s.quorum.clone(), s.image.clone(), log, cluster_id, s.clock.clone())
        }),
        line(|s| fetch_snapshot::FetchSnapshot {
            leader: QuorumLeader { quorum: s.quorum.clone(), image: s.image.clone() },
            log: s.metadata_log.clone(),
            cluster_id: s.cluster_id.clone(),
        }),
        line(|s| {
            let mut served = controller_served();
            served.extend(all_served(private_lines()));
            let status = s.quorum.status();
            let kraft_version = Arc::new(move || status.borrow().kraft_version);
            api_versions::ApiVersions::new(&served, s.image.clone(), &s.cluster_id, s.node_id, kraft_version)
                .for_controller(supported_features())
        }),
        line(|s| controller::describe_cluster::DescribeCluster {
            image: s.image.clone(),
            quorum: s.quorum.clone(),
            cluster_id: wire(&s.cluster_id),
        }),
        line(|s| describe_quorum::DescribeQuorum {
            quorum: s.quorum.clone(),
            image: s.image.clone(),
            clock: s.clock.clone(),
        }),
        line(|s| add_raft_voter::AddRaftVoter(voters(s))),
        line(|s| remove_raft_voter::RemoveRaftVoter(voters(s))),
        line(|s| update_raft_voter::UpdateRaftVoter::new(voters(s), s.image.clone())),
        line(command::<ControllerRegistrationRequest>),
    ]
}

/// APIs that brokers call on their own behalf.
fn broker_lines() -> Vec<ApiRegistration<ControllerServices>> {
    vec![
        line(|_| sasl_handshake::SaslHandshake),
        line(|_| sasl_authenticate::SaslAuthenticate),
        line(|s| broker_registration::BrokerRegistration {
            quorum: s.quorum.clone(),
            connections: s.broker_connections.clone(),
            image: s.image.clone(),
        }),
        line(|s| broker_heartbeat::BrokerHeartbeat::new(s.quorum.clone(), s.broker_connections.clone())),
        line(command::<AlterPartitionRequest>),
        line(command::<AllocateProducerIdsRequest>),
        line(command::<AssignReplicasToDirsRequest>),
    ]
}

/// APIs of operators and clients, who use them directly or through a broker.
fn operator_lines() -> Vec<ApiRegistration<ControllerServices>> {
    vec![
        line(|s| describe_acls::DescribeAcls { image: s.image.clone() }),
        line(|s| awaiting_backup(s, command::<CreateAclsRequest>(s))),
        line(|s| awaiting_backup(s, command::<DeleteAclsRequest>(s))),
        line(command::<CreateTopicsRequest>),
        line(|s| {
            let enabled = s.config.new_topics.delete_topic_enable;
            delete_topics::DeleteTopics::new(s.quorum.clone(), enabled, s.image.clone())
        }),
        line(command::<CreatePartitionsRequest>),
        line(|s| describe_configs::DescribeConfigs {
            image: s.image.clone(),
            static_settings: s.settings.clone(),
            node_id: s.node_id,
            loggers: s.loggers.clone(),
        }),
        line(configs::<AlterConfigsRequest>),
        line(|s| {
            let loggers = s.loggers.clone();
            incremental_alter_configs::IncrementalAlterConfigs::on_controller(configs(s), s.node_id, loggers)
        }),
        line(command::<ElectLeadersRequest>),
        line(|s| alter_partition_reassignments::AwaitSync {
            inner: command::<AlterPartitionReassignmentsRequest>(s),
            image: s.image.clone(),
        }),
        line(|s| controller::list_partition_reassignments::ListPartitionReassignments {
            image: s.image.clone(),
        }),
        line(|s| update_features::UpdateFeatures::new(s.quorum.clone())),
        line(command::<UnregisterBrokerRequest>),
        line(command::<AlterClientQuotasRequest>),
        line(|s| describe_user_scram_credentials::DescribeUserScramCredentials { image: s.image.clone() }),
        line(|s| awaiting_backup(s, command::<AlterUserScramCredentialsRequest>(s))),
        line(|s| TokensOnController::<CreateDelegationTokenRequest>::new(s.quorum.clone())),
        line(|s| TokensOnController::<RenewDelegationTokenRequest>::new(s.quorum.clone())),
        line(|s| TokensOnController::<ExpireDelegationTokenRequest>::new(s.quorum.clone())),
        line(|s| {
            let secret = s.config.tokens.secret_text();
            describe_delegation_token::DescribeDelegationToken::new(s.image.clone(), secret)
        }),
        line(command::<UnregisterControllerRequest>),
    ]
}

#[cfg(test)]
mod tests {
    use ottla_codec::api;

    use super::*;

    #[test]
    fn has_one_line_per_api() {
        let served = controller_served();
        assert!(served.windows(2).all(|two| two[0].key < two[1].key), "two lines for one API");
        for served in served {
            assert!(api::by_key(served.key).is_none_or(|api| api.controller), "{}", served.name);
        }
    }
}
