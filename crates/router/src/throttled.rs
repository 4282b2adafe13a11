//! The throttle time in responses (KIP-219).

use ottla_codec::messages::*;

/// A response that may tell its client to wait.
pub trait Throttled {
    /// Returns the field for the time in milliseconds. `None` if the API's responses have no such field.
    fn throttle_time_ms(&mut self) -> Option<&mut i32> {
        None
    }
}

macro_rules! throttled {
    ($($response:ident)*) => {$(
        impl Throttled for $response {
            fn throttle_time_ms(&mut self) -> Option<&mut i32> {
                Some(&mut self.throttle_time_ms)
            }
        }
    )*};
}

macro_rules! never_throttled {
    ($($response:ident)*) => {$(impl Throttled for $response {})*};
}

throttled! {
    AddOffsetsToTxnResponse AddPartitionsToTxnResponse AddRaftVoterResponse AllocateProducerIdsResponse
    AlterClientQuotasResponse AlterConfigsResponse AlterPartitionReassignmentsResponse AlterPartitionResponse
    AlterReplicaLogDirsResponse AlterUserScramCredentialsResponse ApiVersionsResponse
    AssignReplicasToDirsResponse BrokerHeartbeatResponse BrokerRegistrationResponse
    ControllerRegistrationResponse CreateAclsResponse CreateDelegationTokenResponse CreatePartitionsResponse CreateTopicsResponse
    DeleteAclsResponse DeleteGroupsResponse DeleteRecordsResponse DeleteTopicsResponse DescribeAclsResponse
    DescribeClientQuotasResponse DescribeClusterResponse DescribeConfigsResponse DescribeDelegationTokenResponse DescribeGroupsResponse
    DescribeLogDirsResponse DescribeProducersResponse DescribeTopicPartitionsResponse
    DescribeTransactionsResponse DescribeUserScramCredentialsResponse ElectLeadersResponse EndTxnResponse
    ExpireDelegationTokenResponse RenewDelegationTokenResponse
    FetchSnapshotResponse FindCoordinatorResponse GetTelemetrySubscriptionsResponse HeartbeatResponse
    IncrementalAlterConfigsResponse InitProducerIdResponse JoinGroupResponse LeaveGroupResponse
    ListConfigResourcesResponse ListGroupsResponse ListOffsetsResponse ListPartitionReassignmentsResponse
    ListTransactionsResponse MetadataResponse OffsetCommitResponse OffsetDeleteResponse OffsetFetchResponse
    OffsetForLeaderEpochResponse ProduceResponse PushTelemetryResponse RemoveRaftVoterResponse
    SyncGroupResponse TxnOffsetCommitResponse UnregisterBrokerResponse UnregisterControllerResponse
    UpdateFeaturesResponse UpdateRaftVoterResponse
    ConsumerGroupDescribeResponse ConsumerGroupHeartbeatResponse StreamsGroupDescribeResponse
    StreamsGroupHeartbeatResponse StreamsGroupTopologyDescriptionUpdateResponse
    AlterShareGroupOffsetsResponse DeleteShareGroupOffsetsResponse DescribeShareGroupOffsetsResponse
    ShareGroupDescribeResponse ShareGroupHeartbeatResponse
}

never_throttled! {
    DescribeQuorumResponse EnvelopeResponse
    OttlaActAsResponse OttlaAlterMirrorResponse OttlaMirrorResponse OttlaNetworkResponse OttlaRaftResponse
    OttlaReportResponse OttlaSchemasResponse
    SaslAuthenticateResponse SaslHandshakeResponse
    WriteTxnMarkersResponse
    DeleteShareGroupStateResponse InitializeShareGroupStateResponse ReadShareGroupStateResponse
    ReadShareGroupStateSummaryResponse WriteShareGroupStateResponse
}
