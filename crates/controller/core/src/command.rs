//! The commands that the controller handles, and their responses.

use ottla_security_core::{Principal, quotas::Requester};
use ottla_state_machine::{CoreRequest, CoreTypes};

use crate::{Controller, RequestSender, prelude::*};

/// The evidence that a broker's process has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerLossEvidence {
    /// Its port refuses connections. This is no proof, because a firewall can cause the same.
    RefusedConnection,
    /// A new process has taken over its log directories.
    Restart,
}

/// A command. Each command that carries a request gets the [`CommandResponse`] of the same name.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// Starts the work of a new active controller. Sent by the controller itself.
    Activate,
    /// Fences a broker whose session timed out. Sent by the controller itself.
    FenceStale(NodeId),
    /// Fences a broker at once, without waiting for its session timeout. If the only evidence is a refused
    /// connection, and the broker is the last ISR member of some partitions, it keeps those partitions and
    /// stays unfenced.
    ///
    /// Ignored if the broker sent a heartbeat after `since` or registered again. Has no response.
    BrokerLost {
        /// Node id of the broker.
        id: NodeId,
        /// Broker epoch that its last heartbeat named.
        epoch: i64,
        /// Time at which the last connection closed, by the clock that decisions use.
        since: Millis,
        /// The evidence that the sender observed.
        evidence: BrokerLossEvidence,
    },
    /// Gives leadership back to preferred replicas. Sent by the controller itself, periodically.
    ElectPreferredLeaders,
    /// Elects leaders for leaderless partitions that allow unclean elections. Sent by the controller itself,
    /// periodically.
    ElectLeaderless,
    /// Runs an unclean recovery: elects the most complete log of each leaderless partition, based on the
    /// brokers' reports. Sent by the controller itself.
    UncleanRecovery,
    /// Writes a `NoOpRecord`. Sent by the controller itself, periodically.
    WriteNoOp,
    /// Registers a broker that starts.
    RegisterBroker(BrokerRegistrationRequest),
    /// Removes a broker from the cluster, on an operator's request.
    UnregisterBroker(UnregisterBrokerRequest),
    /// Renews a broker's session. Also asks for unfencing, fencing or a controlled shutdown.
    BrokerHeartbeat(BrokerHeartbeatRequest),
    /// Registers a controller that starts (KIP-919).
    RegisterController(ControllerRegistrationRequest),
    /// Removes a controller's registration, on an operator's request (API key 94).
    UnregisterController(UnregisterControllerRequest),
    /// Creates topics (KIP-4). Refuses a topic that the request names twice.
    CreateTopics(CreateTopicsRequest),
    /// Deletes topics by name or id. Versions before 6 fill `topic_names`.
    DeleteTopics(DeleteTopicsRequest),
    /// Adds partitions to topics (KIP-195).
    CreatePartitions(CreatePartitionsRequest),
    /// Changes individual configs (KIP-339).
    IncrementalAlterConfigs(IncrementalAlterConfigsRequest),
    /// Replaces the whole configuration of resources (API key 33). Configs that the request omits return to
    /// their defaults.
    AlterConfigs(AlterConfigsRequest),
    /// Elects preferred or unclean leaders (KIP-183, KIP-460).
    ElectLeaders(ElectLeadersRequest),
    /// Starts or cancels reassignments of replicas (KIP-455, KIP-860).
    AlterPartitionReassignments(AlterPartitionReassignmentsRequest),
    /// Lists reassignments in progress (KIP-455). Changes nothing.
    ListPartitionReassignments(ListPartitionReassignmentsRequest),
    /// Changes finalized feature levels (KIP-584, KIP-778). The number is the current `kraft.version`.
    ///
    /// Raft changes `kraft.version`, not the controller. To raise its level, the caller first asks raft and
    /// then sends this command.
    UpdateFeatures(UpdateFeaturesRequest, i16),
    /// Records which log directories hold a broker's replicas (KIP-858).
    AssignReplicasToDirs(AssignReplicasToDirsRequest),
    /// Records the ISR changes that a partition's leader requests (KIP-497).
    AlterPartition(AlterPartitionRequest),
    /// Allocates a block of producer ids to a broker (KIP-730).
    AllocateProducerIds(AllocateProducerIdsRequest),
    /// Creates ACLs (KIP-140).
    CreateAcls(CreateAclsRequest),
    /// Deletes the ACLs that match filters (KIP-140).
    DeleteAcls(DeleteAclsRequest),
    /// Changes the SCRAM credentials of users (KIP-554).
    AlterScramCredentials(AlterUserScramCredentialsRequest),
    /// Changes the quotas of users, clients and addresses (KIP-546).
    AlterClientQuotas(AlterClientQuotasRequest),
    /// Changes a mirror of another cluster, or its topics (KIP-1279).
    AlterMirror(OttlaAlterMirrorRequest),
    /// Runs the inner command under the client's quota for creating and deleting partitions (KIP-599). The
    /// response includes the throttle time.
    Metered(Requester, Box<Self>),
    /// Runs the inner command, which arrived over a connection, and names its sender in the audit log.
    WithSender(Arc<RequestSender>, Box<Self>),
    /// Creates a delegation token for a client (KIP-48).
    CreateToken(CreateDelegationTokenRequest, Principal),
    /// Extends the lifetime of a delegation token, on request of a client.
    RenewToken(RenewDelegationTokenRequest, Principal),
    /// Shortens the lifetime of a delegation token, on request of a client.
    ExpireToken(ExpireDelegationTokenRequest, Principal),
    /// Removes expired delegation tokens. Sent by the controller itself, periodically.
    RemoveExpiredTokens,
}

impl Command {
    /// True if the command's records may be split over several batches, so that after a failover only the
    /// first of them may be committed. This is safe only for commands about brokers and leaders, because they
    /// change each partition independently and their senders retry them.
    ///
    /// These commands need the split because their number of records grows with the number of partitions in
    /// the cluster. The records of other commands come from a client's request, and Kafka refuses that
    /// request if they are too large.
    pub(crate) fn is_divisible(&self) -> bool {
        if let Self::WithSender(_, command) = self {
            return command.is_divisible();
        }
        matches!(
            self,
            Self::Activate
                | Self::FenceStale(_)
                | Self::BrokerLost { .. }
                | Self::ElectPreferredLeaders
                | Self::ElectLeaderless
                | Self::UncleanRecovery
                | Self::RemoveExpiredTokens
                | Self::RegisterBroker(_)
                | Self::UnregisterBroker(_)
                | Self::BrokerHeartbeat(_)
                | Self::AlterPartition(_)
                | Self::AssignReplicasToDirs(_)
                | Self::ElectLeaders(_)
        )
    }
}

impl CoreTypes for Controller {
    type Command = Command;
    type Response = CommandResponse;
}

/// Defines [`CommandResponse`], and connects each request with its command and its response. Each line is
/// `Variant(Request) -> Response;`. After `with_fields`, the command holds the named fields of the request.
macro_rules! requests {
    (
        $($name:ident($request:ty) -> $response:ty;)*
        [with_fields]
        $($name2:ident($request2:ty: $($field:ident),*) -> $response2:ty;)*
    ) => {
        /// The response to a command. Every field is set, even if older versions of the response lack it,
        /// because encoding drops such fields.
        #[derive(Clone, Debug, PartialEq)]
        #[expect(missing_docs, reason = "each answers the command of its name")]
        pub enum CommandResponse {
            $($name($response),)*
            $($name2($response2),)*
        }

        ottla_state_machine::core_requests! {
            Controller;
            $($request => CommandResponse::$name($response), |it| Command::$name(it);)*
            $($request2 => CommandResponse::$name2($response2), |it| Command::$name2($(it.$field),*);)*
        }
    };
}

requests! {
    AllocateProducerIds(AllocateProducerIdsRequest) -> AllocateProducerIdsResponse;
    AlterClientQuotas(AlterClientQuotasRequest) -> AlterClientQuotasResponse;
    AlterConfigs(AlterConfigsRequest) -> AlterConfigsResponse;
    AlterPartition(AlterPartitionRequest) -> AlterPartitionResponse;
    AlterPartitionReassignments(AlterPartitionReassignmentsRequest) -> AlterPartitionReassignmentsResponse;
    AlterScramCredentials(AlterUserScramCredentialsRequest) -> AlterUserScramCredentialsResponse;
    AssignReplicasToDirs(AssignReplicasToDirsRequest) -> AssignReplicasToDirsResponse;
    BrokerHeartbeat(BrokerHeartbeatRequest) -> BrokerHeartbeatResponse;
    RegisterBroker(BrokerRegistrationRequest) -> BrokerRegistrationResponse;
    RegisterController(ControllerRegistrationRequest) -> ControllerRegistrationResponse;
    CreateAcls(CreateAclsRequest) -> CreateAclsResponse;
    CreatePartitions(CreatePartitionsRequest) -> CreatePartitionsResponse;
    CreateTopics(CreateTopicsRequest) -> CreateTopicsResponse;
    DeleteAcls(DeleteAclsRequest) -> DeleteAclsResponse;
    DeleteTopics(DeleteTopicsRequest) -> DeleteTopicsResponse;
    ElectLeaders(ElectLeadersRequest) -> ElectLeadersResponse;
    IncrementalAlterConfigs(IncrementalAlterConfigsRequest) -> IncrementalAlterConfigsResponse;
    ListPartitionReassignments(ListPartitionReassignmentsRequest) -> ListPartitionReassignmentsResponse;
    AlterMirror(OttlaAlterMirrorRequest) -> OttlaAlterMirrorResponse;
    UnregisterBroker(UnregisterBrokerRequest) -> UnregisterBrokerResponse;
    UnregisterController(UnregisterControllerRequest) -> UnregisterControllerResponse;
    [with_fields]
    CreateToken(WithPrincipal<CreateDelegationTokenRequest>: request, client)
        -> CreateDelegationTokenResponse;
    ExpireToken(WithPrincipal<ExpireDelegationTokenRequest>: request, client)
        -> ExpireDelegationTokenResponse;
    RenewToken(WithPrincipal<RenewDelegationTokenRequest>: request, client)
        -> RenewDelegationTokenResponse;
    UpdateFeatures(FeatureUpdate: request, kraft_version)
        -> UpdateFeaturesResponse;
}

/// A request whose result depends on its sender.
#[derive(Debug)]
pub struct WithPrincipal<R> {
    /// The request.
    pub request: R,
    /// The sender.
    pub client: Principal,
}

/// The input of [`Command::UpdateFeatures`].
#[derive(Debug)]
pub struct FeatureUpdate {
    /// The request.
    pub request: UpdateFeaturesRequest,
    /// The current level of `kraft.version`.
    pub kraft_version: i16,
}

/// A request and its sender. See [`Command::WithSender`].
#[derive(Debug)]
pub struct WithSender<Q> {
    /// The request.
    pub request: Q,
    /// The sender.
    pub sender: Arc<RequestSender>,
}

impl<Q: CoreRequest<Controller>> CoreRequest<Controller> for WithSender<Q> {
    type Output = Q::Output;

    fn command(self) -> Command {
        Command::WithSender(self.sender, Box::new(self.request.command()))
    }

    fn answer(answer: CommandResponse) -> Option<Q::Output> {
        Q::answer(answer)
    }
}

/// A request that a client's quota may limit. See [`Command::Metered`].
#[derive(Debug)]
pub struct Metered<Q> {
    /// The request.
    pub request: Q,
    /// The client. `None` if no quota applies.
    pub client: Option<Requester>,
}

impl<Q: CoreRequest<Controller>> CoreRequest<Controller> for Metered<Q> {
    type Output = Q::Output;

    fn command(self) -> Command {
        let command = self.request.command();
        match self.client {
            Some(client) => Command::Metered(client, Box::new(command)),
            None => command,
        }
    }

    fn answer(answer: CommandResponse) -> Option<Q::Output> {
        Q::answer(answer)
    }
}
