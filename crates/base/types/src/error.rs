//! Kafka's error codes, and the error that carries one to a client.

use std::{borrow::Cow, fmt};

/// A Kafka error code. Not an enum, so that codes of newer versions can be passed on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct ErrorCode(pub i16);

/// Defines the constants and properties of [`ErrorCode`] from one table. Each row has the number, whether the
/// error is temporary, the Java class relative to `org.apache.kafka.common`, and the default message.
macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $code:literal, $temporary:literal, $class:literal, $text:literal;)*) => {
        impl ErrorCode {
            $($(#[$doc])* pub const $name: Self = Self($code);)*

            fn properties(self) -> Properties {
                let (name, is_temporary, class, message) = match self.0 {
                    $($code => (stringify!($name), $temporary, $class, $text),)*
                    // Kafka's clients also treat the codes of newer versions as `UNKNOWN_SERVER_ERROR`.
                    _ => return Properties { name: "UNKNOWN", ..Self::UNKNOWN_SERVER_ERROR.properties() },
                };
                Properties { name, is_temporary, class, message }
            }
        }
    };
}

struct Properties {
    name: &'static str,
    is_temporary: bool,
    class: &'static str,
    message: &'static str,
}

codes! {
    /// The server failed unexpectedly.
    UNKNOWN_SERVER_ERROR = -1, false, "errors.UnknownServerException", "The server experienced an unexpected error when processing the request.";
    /// No error.
    NONE = 0, false, "", "";
    /// The requested offset is outside the range of the log.
    OFFSET_OUT_OF_RANGE = 1, false, "errors.OffsetOutOfRangeException", "The requested offset is not within the range of offsets maintained by the server.";
    /// A record batch has a wrong checksum, or is otherwise corrupt.
    CORRUPT_MESSAGE = 2, true, "errors.CorruptRecordException", "This message has failed its CRC checksum, exceeds the valid size, has a null key for a compacted topic, or is otherwise corrupt.";
    /// The broker does not know this topic or partition.
    UNKNOWN_TOPIC_OR_PARTITION = 3, true, "errors.UnknownTopicOrPartitionException", "This server does not host this topic-partition.";
    /// The requested fetch size is invalid.
    INVALID_FETCH_SIZE = 4, false, "errors.InvalidFetchSizeException", "The requested fetch size is invalid.";
    /// The partition has no leader at the moment, as during an election.
    LEADER_NOT_AVAILABLE = 5, true, "errors.LeaderNotAvailableException", "There is no leader for this topic-partition as we are in the middle of a leadership election.";
    /// This broker does not lead the partition, or has no replica of it.
    NOT_LEADER_OR_FOLLOWER = 6, true, "errors.NotLeaderOrFollowerException", "For requests intended only for the leader, this error indicates that the broker is not the current leader. For requests intended for any replica, this error indicates that the broker is not a replica of the topic partition.";
    /// The request timed out.
    REQUEST_TIMED_OUT = 7, true, "errors.TimeoutException", "The request timed out.";
    /// The broker is not available.
    BROKER_NOT_AVAILABLE = 8, false, "errors.BrokerNotAvailableException", "The broker is not available.";
    /// The replica is not available on this broker.
    REPLICA_NOT_AVAILABLE = 9, true, "errors.ReplicaNotAvailableException", "The replica is not available for the requested topic-partition. Produce/Fetch requests and other requests intended only for the leader or follower return NOT_LEADER_OR_FOLLOWER if the broker is not a replica of the topic-partition.";
    /// A record batch is larger than the broker accepts.
    MESSAGE_TOO_LARGE = 10, false, "errors.RecordTooLargeException", "The request included a message larger than the max message size the server will accept.";
    /// The request comes from an older controller.
    STALE_CONTROLLER_EPOCH = 11, false, "errors.ControllerMovedException", "The controller moved to another broker.";
    /// The metadata string of a committed offset is too long.
    OFFSET_METADATA_TOO_LARGE = 12, false, "errors.OffsetMetadataTooLarge", "The metadata field of the offset request was too large.";
    /// The connection was lost before a response came.
    NETWORK_EXCEPTION = 13, true, "errors.NetworkException", "The server disconnected before a response was received.";
    /// The coordinator is still loading its state.
    COORDINATOR_LOAD_IN_PROGRESS = 14, true, "errors.CoordinatorLoadInProgressException", "The coordinator is loading and hence can't process requests.";
    /// The coordinator is not available.
    COORDINATOR_NOT_AVAILABLE = 15, true, "errors.CoordinatorNotAvailableException", "The coordinator is not available.";
    /// This broker is not the coordinator of the group or transactional id.
    NOT_COORDINATOR = 16, true, "errors.NotCoordinatorException", "This is not the correct coordinator.";
    /// The topic name is invalid, or clients may not use this topic.
    INVALID_TOPIC_EXCEPTION = 17, false, "errors.InvalidTopicException", "The request attempted to perform an operation on an invalid topic.";
    /// The batch is larger than a log segment.
    RECORD_LIST_TOO_LARGE = 18, false, "errors.RecordBatchTooLargeException", "The request included message batch larger than the configured segment size on the server.";
    /// The partition has fewer in-sync replicas than `min.insync.replicas`. Nothing was written.
    NOT_ENOUGH_REPLICAS = 19, true, "errors.NotEnoughReplicasException", "Messages are rejected since there are fewer in-sync replicas than required.";
    /// The ISR became too small after the records were written.
    NOT_ENOUGH_REPLICAS_AFTER_APPEND = 20, true, "errors.NotEnoughReplicasAfterAppendException", "Messages are written to the log, but to fewer in-sync replicas than required.";
    /// The value of `acks` is invalid.
    INVALID_REQUIRED_ACKS = 21, false, "errors.InvalidRequiredAcksException", "Produce request specified an invalid value for required acks.";
    /// The generation id is not that of the group.
    ILLEGAL_GENERATION = 22, false, "errors.IllegalGenerationException", "Specified group generation id is not valid.";
    /// The member's protocols do not match those of the group.
    INCONSISTENT_GROUP_PROTOCOL = 23, false, "errors.InconsistentGroupProtocolException", "The group member's supported protocols are incompatible with those of existing members or first group member tried to join with empty protocol type or empty protocol list.";
    /// The group id is invalid.
    INVALID_GROUP_ID = 24, false, "errors.InvalidGroupIdException", "The group id is invalid.";
    /// The coordinator does not know this member id.
    UNKNOWN_MEMBER_ID = 25, false, "errors.UnknownMemberIdException", "The coordinator is not aware of this member.";
    /// The session timeout is outside the range that the broker allows.
    INVALID_SESSION_TIMEOUT = 26, false, "errors.InvalidSessionTimeoutException", "The session timeout is not within the range allowed by the broker (as configured by group.min.session.timeout.ms and group.max.session.timeout.ms).";
    /// The group is rebalancing, so the member must join again.
    REBALANCE_IN_PROGRESS = 27, false, "errors.RebalanceInProgressException", "The group is rebalancing, so a rejoin is needed.";
    /// The offset commit is too large.
    INVALID_COMMIT_OFFSET_SIZE = 28, false, "errors.InvalidCommitOffsetSizeException", "The committing offset data size is not valid.";
    /// Access to the topic was denied.
    TOPIC_AUTHORIZATION_FAILED = 29, false, "errors.TopicAuthorizationException", "Topic authorization failed.";
    /// Access to the group was denied.
    GROUP_AUTHORIZATION_FAILED = 30, false, "errors.GroupAuthorizationException", "Group authorization failed.";
    /// Access to the cluster was denied.
    CLUSTER_AUTHORIZATION_FAILED = 31, false, "errors.ClusterAuthorizationException", "Cluster authorization failed.";
    /// The timestamp of a record is outside the allowed range.
    INVALID_TIMESTAMP = 32, false, "errors.InvalidTimestampException", "The timestamp of the message is out of acceptable range.";
    /// The broker does not support the requested SASL mechanism.
    UNSUPPORTED_SASL_MECHANISM = 33, false, "errors.UnsupportedSaslMechanismException", "The broker does not support the requested SASL mechanism.";
    /// The request is not allowed in this state of the SASL handshake.
    ILLEGAL_SASL_STATE = 34, false, "errors.IllegalSaslStateException", "Request is not valid given the current SASL state.";
    /// The broker does not support this version of the API.
    UNSUPPORTED_VERSION = 35, false, "errors.UnsupportedVersionException", "The version of API is not supported.";
    /// A topic with this name already exists.
    TOPIC_ALREADY_EXISTS = 36, false, "errors.TopicExistsException", "Topic with this name already exists.";
    /// The number of partitions is invalid.
    INVALID_PARTITIONS = 37, false, "errors.InvalidPartitionsException", "Number of partitions is below 1.";
    /// The replication factor is invalid or larger than the number of brokers.
    INVALID_REPLICATION_FACTOR = 38, false, "errors.InvalidReplicationFactorException", "Replication factor is below 1 or larger than the number of available brokers.";
    /// The replica assignment is invalid.
    INVALID_REPLICA_ASSIGNMENT = 39, false, "errors.InvalidReplicaAssignmentException", "Replica assignment is invalid.";
    /// The configuration is invalid.
    INVALID_CONFIG = 40, false, "errors.InvalidConfigurationException", "Configuration is invalid.";
    /// This node is not the active controller.
    NOT_CONTROLLER = 41, true, "errors.NotControllerException", "This is not the correct controller for this cluster.";
    /// The request is malformed or contradicts itself.
    INVALID_REQUEST = 42, false, "errors.InvalidRequestException", "This most likely occurs because of a request being malformed by the client library or the message was sent to an incompatible broker. See the broker logs for more details.";
    /// The message format of the topic does not support the request.
    UNSUPPORTED_FOR_MESSAGE_FORMAT = 43, false, "errors.UnsupportedForMessageFormatException", "The message format version on the broker does not support the request.";
    /// The request violates a policy of the cluster.
    POLICY_VIOLATION = 44, false, "errors.PolicyViolationException", "Request parameters do not satisfy the configured policy.";
    /// The sequence number of a producer's batch does not follow the last one.
    OUT_OF_ORDER_SEQUENCE_NUMBER = 45, false, "errors.OutOfOrderSequenceException", "The broker received an out of order sequence number.";
    /// The broker has already written a batch with this sequence number.
    DUPLICATE_SEQUENCE_NUMBER = 46, false, "errors.DuplicateSequenceException", "The broker received a duplicate sequence number.";
    /// The producer's epoch is older than the current one.
    INVALID_PRODUCER_EPOCH = 47, false, "errors.InvalidProducerEpochException", "Producer attempted to produce with an old epoch.";
    /// The transaction is in a state that does not allow the request.
    INVALID_TXN_STATE = 48, false, "errors.InvalidTxnStateException", "The producer attempted a transactional operation in an invalid state.";
    /// The producer id does not belong to this transactional id.
    INVALID_PRODUCER_ID_MAPPING = 49, false, "errors.InvalidPidMappingException", "The producer attempted to use a producer id which is not currently assigned to its transactional id.";
    /// The transaction timeout exceeds `transaction.max.timeout.ms`.
    INVALID_TRANSACTION_TIMEOUT = 50, false, "errors.InvalidTxnTimeoutException", "The transaction timeout is larger than the maximum value allowed by the broker (as configured by transaction.max.timeout.ms).";
    /// Another operation of the same transactional id is in progress.
    CONCURRENT_TRANSACTIONS = 51, true, "errors.ConcurrentTransactionsException", "The producer attempted to update a transaction while another concurrent operation on the same transaction was ongoing.";
    /// The transaction coordinator that sent the markers has been replaced.
    TRANSACTION_COORDINATOR_FENCED = 52, false, "errors.TransactionCoordinatorFencedException", "Indicates that the transaction coordinator sending a WriteTxnMarker is no longer the current coordinator for a given producer.";
    /// Access to the transactional id was denied.
    TRANSACTIONAL_ID_AUTHORIZATION_FAILED = 53, false, "errors.TransactionalIdAuthorizationException", "Transactional Id authorization failed.";
    /// Security features are disabled.
    SECURITY_DISABLED = 54, false, "errors.SecurityDisabledException", "Security features are disabled.";
    /// The broker did not attempt the operation, as another part of the request failed.
    OPERATION_NOT_ATTEMPTED = 55, false, "errors.OperationNotAttemptedException", "The broker did not attempt to execute this operation. This may happen for batched RPCs where some operations in the batch failed, causing the broker to respond without trying the rest.";
    /// A disk failed while the broker accessed the log.
    KAFKA_STORAGE_ERROR = 56, true, "errors.KafkaStorageException", "Disk error when trying to access log file on the disk.";
    /// The broker has no such log directory.
    LOG_DIR_NOT_FOUND = 57, false, "errors.LogDirNotFoundException", "The user-specified log directory is not found in the broker config.";
    /// SASL authentication failed.
    SASL_AUTHENTICATION_FAILED = 58, false, "errors.SaslAuthenticationException", "SASL Authentication failed.";
    /// The broker has no state of this producer id.
    UNKNOWN_PRODUCER_ID = 59, false, "errors.UnknownProducerIdException", "This exception is raised by the broker if it could not locate the producer metadata associated with the producerId in question. This could happen if, for instance, the producer's records were deleted because their retention time had elapsed. Once the last records of the producerId are removed, the producer's metadata is removed from the broker, and future appends by the producer will return this exception.";
    /// The partition is being reassigned already.
    REASSIGNMENT_IN_PROGRESS = 60, false, "errors.ReassignmentInProgressException", "A partition reassignment is in progress.";
    /// Delegation tokens are disabled.
    DELEGATION_TOKEN_AUTH_DISABLED = 61, false, "errors.DelegationTokenDisabledException", "Delegation Token feature is not enabled.";
    /// The delegation token does not exist.
    DELEGATION_TOKEN_NOT_FOUND = 62, false, "errors.DelegationTokenNotFoundException", "Delegation Token is not found on server.";
    /// The delegation token belongs to another principal.
    DELEGATION_TOKEN_OWNER_MISMATCH = 63, false, "errors.DelegationTokenOwnerMismatchException", "Specified Principal is not valid Owner/Renewer.";
    /// Delegation tokens cannot be requested over this kind of connection.
    DELEGATION_TOKEN_REQUEST_NOT_ALLOWED = 64, false, "errors.UnsupportedByAuthenticationException", "Delegation Token requests are not allowed on PLAINTEXT/1-way SSL channels and on delegation token authenticated channels.";
    /// Access to the delegation token was denied.
    DELEGATION_TOKEN_AUTHORIZATION_FAILED = 65, false, "errors.DelegationTokenAuthorizationException", "Delegation Token authorization failed.";
    /// The delegation token has expired.
    DELEGATION_TOKEN_EXPIRED = 66, false, "errors.DelegationTokenExpiredException", "Delegation Token is expired.";
    /// The type of the principal is not supported.
    INVALID_PRINCIPAL_TYPE = 67, false, "errors.InvalidPrincipalTypeException", "Supplied principalType is not supported.";
    /// The group still has members.
    NON_EMPTY_GROUP = 68, false, "errors.GroupNotEmptyException", "The group is not empty.";
    /// The group does not exist.
    GROUP_ID_NOT_FOUND = 69, false, "errors.GroupIdNotFoundException", "The group id does not exist.";
    /// The broker does not know this fetch session.
    FETCH_SESSION_ID_NOT_FOUND = 70, true, "errors.FetchSessionIdNotFoundException", "The fetch session ID was not found.";
    /// The epoch of the fetch session is not the expected one.
    INVALID_FETCH_SESSION_EPOCH = 71, true, "errors.InvalidFetchSessionEpochException", "The fetch session epoch is invalid.";
    /// The leader has no listener of the name that the client used.
    LISTENER_NOT_FOUND = 72, true, "errors.ListenerNotFoundException", "There is no listener on the leader broker that matches the listener on which metadata request was processed.";
    /// Topics cannot be deleted, because `delete.topic.enable` is false.
    TOPIC_DELETION_DISABLED = 73, false, "errors.TopicDeletionDisabledException", "Topic deletion is disabled.";
    /// The leader epoch in the request is older than the broker's.
    FENCED_LEADER_EPOCH = 74, true, "errors.FencedLeaderEpochException", "The leader epoch in the request is older than the epoch on the broker.";
    /// The leader epoch in the request is newer than the broker's.
    UNKNOWN_LEADER_EPOCH = 75, true, "errors.UnknownLeaderEpochException", "The leader epoch in the request is newer than the epoch on the broker.";
    /// The client or the request version does not support the compression type of the records.
    UNSUPPORTED_COMPRESSION_TYPE = 76, false, "errors.UnsupportedCompressionTypeException", "The requesting client does not support the compression type of given partition.";
    /// The broker epoch is not that of the current registration.
    STALE_BROKER_EPOCH = 77, false, "errors.StaleBrokerEpochException", "Broker epoch has changed.";
    /// The leader does not know its high watermark yet, as after an election.
    OFFSET_NOT_AVAILABLE = 78, true, "errors.OffsetNotAvailableException", "The leader high watermark has not caught up from a recent leader election so the offsets cannot be guaranteed to be monotonically increasing.";
    /// The member must join again with the member id from the response.
    MEMBER_ID_REQUIRED = 79, false, "errors.MemberIdRequiredException", "The group member needs to have a valid member id before actually entering a consumer group.";
    /// The preferred leader is not available.
    PREFERRED_LEADER_NOT_AVAILABLE = 80, true, "errors.PreferredLeaderNotAvailableException", "The preferred leader was not available.";
    /// The group has reached its maximum size.
    GROUP_MAX_SIZE_REACHED = 81, false, "errors.GroupMaxSizeReachedException", "The group has reached its maximum size.";
    /// Another member with the same `group.instance.id` has replaced this one.
    FENCED_INSTANCE_ID = 82, false, "errors.FencedInstanceIdException", "The broker rejected this static consumer since another consumer with the same group.instance.id has registered with a different member.id.";
    /// No replica is eligible to lead.
    ELIGIBLE_LEADERS_NOT_AVAILABLE = 83, true, "errors.EligibleLeadersNotAvailableException", "Eligible topic partition leaders are not available.";
    /// The partition already has the requested leader.
    ELECTION_NOT_NEEDED = 84, true, "errors.ElectionNotNeededException", "Leader election not needed for topic partition.";
    /// The partition is not being reassigned.
    NO_REASSIGNMENT_IN_PROGRESS = 85, false, "errors.NoReassignmentInProgressException", "No partition reassignment is in progress.";
    /// The topic cannot be removed while the group subscribes to it.
    GROUP_SUBSCRIBED_TO_TOPIC = 86, false, "errors.GroupSubscribedToTopicException", "Deleting offsets of a topic is forbidden while the consumer group is actively subscribed to it.";
    /// The broker refused a record as invalid.
    INVALID_RECORD = 87, false, "InvalidRecordException", "This record has failed the validation on broker and hence will be rejected.";
    /// The offsets belong to a transaction that is still open.
    UNSTABLE_OFFSET_COMMIT = 88, true, "errors.UnstableOffsetCommitException", "There are unstable offsets that need to be cleared.";
    /// The client has exceeded its quota.
    THROTTLING_QUOTA_EXCEEDED = 89, true, "errors.ThrottlingQuotaExceededException", "The throttling quota has been exceeded.";
    /// A newer producer with the same transactional id has replaced this one.
    PRODUCER_FENCED = 90, false, "errors.ProducerFencedException", "There is a newer producer with the same transactionalId which fences the current one.";
    /// The resource does not exist.
    RESOURCE_NOT_FOUND = 91, false, "errors.ResourceNotFoundException", "A request illegally referred to a resource that does not exist.";
    /// The resource exists already, or the request names it twice.
    DUPLICATE_RESOURCE = 92, false, "errors.DuplicateResourceException", "A request illegally referred to the same resource twice.";
    /// The credential does not meet the requirements.
    UNACCEPTABLE_CREDENTIAL = 93, false, "errors.UnacceptableCredentialException", "Requested credential would not meet criteria for acceptability.";
    /// The voters in the request differ from those of the receiver.
    INCONSISTENT_VOTER_SET = 94, false, "errors.InconsistentVoterSetException", "Indicates that the either the sender or recipient of a voter-only request is not one of the expected voters.";
    /// The feature level is invalid.
    INVALID_UPDATE_VERSION = 95, false, "errors.InvalidUpdateVersionException", "The given update version was invalid.";
    /// The finalized features could not be updated.
    FEATURE_UPDATE_FAILED = 96, false, "errors.FeatureUpdateFailedException", "Unable to update finalized features due to an unexpected server error.";
    /// The principal of a forwarded request cannot be decoded.
    PRINCIPAL_DESERIALIZATION_FAILURE = 97, false, "errors.PrincipalDeserializationException", "Request principal deserialization failed during forwarding. This indicates an internal error on the broker cluster security setup.";
    /// The metadata snapshot does not exist.
    SNAPSHOT_NOT_FOUND = 98, false, "errors.SnapshotNotFoundException", "Requested snapshot was not found.";
    /// The position is outside the metadata snapshot.
    POSITION_OUT_OF_RANGE = 99, false, "errors.PositionOutOfRangeException", "Requested position is not greater than or equal to zero, and less than the size of the snapshot.";
    /// The broker does not know this topic id.
    UNKNOWN_TOPIC_ID = 100, true, "errors.UnknownTopicIdException", "This server does not host this topic ID.";
    /// Another process with this broker id is registered and alive.
    DUPLICATE_BROKER_REGISTRATION = 101, false, "errors.DuplicateBrokerRegistrationException", "This broker ID is already in use.";
    /// The broker is not registered.
    BROKER_ID_NOT_REGISTERED = 102, false, "errors.BrokerIdNotRegisteredException", "The given broker ID was not registered.";
    /// The topic id in the log differs from that in the request.
    INCONSISTENT_TOPIC_ID = 103, true, "errors.InconsistentTopicIdException", "The log's topic ID did not match the topic ID in the request.";
    /// The cluster id in the request is that of another cluster.
    INCONSISTENT_CLUSTER_ID = 104, false, "errors.InconsistentClusterIdException", "The clusterId in the request does not match that found on the server.";
    /// The transactional id does not exist.
    TRANSACTIONAL_ID_NOT_FOUND = 105, false, "errors.TransactionalIdNotFoundException", "The transactionalId could not be found.";
    /// The fetch session contains topics with inconsistent ids.
    FETCH_SESSION_TOPIC_ID_ERROR = 106, true, "errors.FetchSessionTopicIdException", "The fetch session encountered inconsistent topic ID usage.";
    /// A replica may not join the ISR, because its broker is fenced, shutting down or newly registered.
    INELIGIBLE_REPLICA = 107, false, "errors.IneligibleReplicaException", "The new ISR contains at least one ineligible replica.";
    /// A new leader was elected while the request was processed.
    NEW_LEADER_ELECTED = 108, false, "errors.NewLeaderElectedException", "The AlterPartition request successfully updated the partition state but the leader has changed.";
    /// The requested offset is in tiered storage.
    OFFSET_MOVED_TO_TIERED_STORAGE = 109, false, "errors.OffsetMovedToTieredStorageException", "The requested offset is moved to tiered storage.";
    /// The member's epoch is older than the coordinator's. The member must join again.
    FENCED_MEMBER_EPOCH = 110, false, "errors.FencedMemberEpochException", "The member epoch is fenced by the group coordinator. The member must abandon all its partitions and rejoin.";
    /// Another member still uses this `group.instance.id`.
    UNRELEASED_INSTANCE_ID = 111, false, "errors.UnreleasedInstanceIdException", "The instance ID is still used by another member in the consumer group. That member must leave first.";
    /// The coordinator does not support the requested assignor.
    UNSUPPORTED_ASSIGNOR = 112, false, "errors.UnsupportedAssignorException", "The assignor or its version range is not supported by the consumer group.";
    /// The member's epoch is outdated; the client retries with the new one.
    STALE_MEMBER_EPOCH = 113, false, "errors.StaleMemberEpochException", "The member epoch is stale. The member must retry after receiving its updated member epoch via the ConsumerGroupHeartbeat API.";
    /// The request was sent to a broker instead of a controller, or vice versa.
    MISMATCHED_ENDPOINT_TYPE = 114, false, "errors.MismatchedEndpointTypeException", "The request was sent to an endpoint of the wrong type.";
    /// The server does not support this type of endpoint.
    UNSUPPORTED_ENDPOINT_TYPE = 115, false, "errors.UnsupportedEndpointTypeException", "This endpoint type is not supported yet.";
    /// The controller id is unknown.
    UNKNOWN_CONTROLLER_ID = 116, false, "errors.UnknownControllerIdException", "This controller ID is not known.";
    /// The client metrics subscription has changed; the client must fetch the new one.
    UNKNOWN_SUBSCRIPTION_ID = 117, false, "errors.UnknownSubscriptionIdException", "Client sent a push telemetry request with an invalid or outdated subscription ID.";
    /// The client metrics exceed the maximum size.
    TELEMETRY_TOO_LARGE = 118, false, "errors.TelemetryTooLargeException", "Client sent a push telemetry request larger than the maximum size the broker will accept.";
    /// The controller refused the registration as invalid.
    INVALID_REGISTRATION = 119, false, "errors.InvalidRegistrationException", "The controller has considered the broker registration to be invalid.";
    /// The transaction failed, and the producer must abort it.
    TRANSACTION_ABORTABLE = 120, false, "errors.TransactionAbortableException", "The server encountered an error with the transaction. The client can abort the transaction to continue using this transactional ID.";
    /// The record is in a state that does not allow the acknowledgement.
    INVALID_RECORD_STATE = 121, false, "errors.InvalidRecordStateException", "The record state is invalid. The acknowledgement of delivery could not be completed.";
    /// The broker does not know this share session.
    SHARE_SESSION_NOT_FOUND = 122, true, "errors.ShareSessionNotFoundException", "The share session was not found.";
    /// The epoch of the share session is not the expected one.
    INVALID_SHARE_SESSION_EPOCH = 123, true, "errors.InvalidShareSessionEpochException", "The share session epoch is invalid.";
    /// The state epoch of the share group is older than the current one.
    FENCED_STATE_EPOCH = 124, false, "errors.FencedStateEpochException", "The coordinator rejected the request because the state epoch did not match.";
    /// The node id or directory id does not match the voter.
    INVALID_VOTER_KEY = 125, false, "errors.InvalidVoterKeyException", "The voter key doesn't match the receiving replica's key.";
    /// The node is a voter already.
    DUPLICATE_VOTER = 126, false, "errors.DuplicateVoterException", "The voter is already part of the set of voters.";
    /// The voter does not exist.
    VOTER_NOT_FOUND = 127, false, "errors.VoterNotFoundException", "The voter is not part of the set of voters.";
    /// The regular expression is invalid.
    INVALID_REGULAR_EXPRESSION = 128, false, "errors.InvalidRegularExpression", "The regular expression is not valid.";
    /// The client must discard its metadata and connect to the bootstrap servers again.
    REBOOTSTRAP_REQUIRED = 129, false, "errors.RebootstrapRequiredException", "Client metadata is stale. The client should rebootstrap to obtain new metadata.";
    /// The topology of the streams group is invalid.
    STREAMS_INVALID_TOPOLOGY = 130, false, "errors.StreamsInvalidTopologyException", "The supplied topology is invalid.";
    /// The epoch of the streams topology is invalid.
    STREAMS_INVALID_TOPOLOGY_EPOCH = 131, false, "errors.StreamsInvalidTopologyEpochException", "The supplied topology epoch is invalid.";
    /// The epoch of the streams topology is older than the current one.
    STREAMS_TOPOLOGY_FENCED = 132, false, "errors.StreamsTopologyFencedException", "The supplied topology epoch is outdated.";
    /// The broker has reached its maximum number of share sessions.
    SHARE_SESSION_LIMIT_REACHED = 133, true, "errors.ShareSessionLimitReachedException", "The limit of share sessions has been reached.";
    /// The group could not be deleted.
    GROUP_DELETION_FAILED = 134, false, "errors.GroupDeletionFailedException", "DeleteGroups could not complete; see the error message on the per-group result for details.";
    /// The description of the streams topology could not be updated.
    STREAMS_TOPOLOGY_DESCRIPTION_UPDATE_FAILED = 135, false, "errors.StreamsTopologyDescriptionUpdateFailedException", "The broker could not process the topology description update; see the error message for details.";
    /// The controller is not registered.
    CONTROLLER_ID_NOT_REGISTERED = 136, false, "errors.ControllerIdNotRegisteredException", "The given controller ID was not registered.";
}

impl ErrorCode {
    /// Returns Kafka's name of the code; `UNKNOWN` for codes of newer versions.
    pub fn name(self) -> &'static str {
        self.properties().name
    }

    /// Returns Kafka's default message for the code.
    pub fn message(self) -> &'static str {
        self.properties().message
    }

    /// Returns the class of Kafka's exception for the code, relative to `org.apache.kafka.common`.
    pub fn java_class(self) -> &'static str {
        self.properties().class
    }

    /// True if Kafka's protocol marks the code as retriable.
    pub fn is_temporary(self) -> bool {
        self.properties().is_temporary
    }

    /// True for `NONE`.
    pub fn is_ok(self) -> bool {
        self == Self::NONE
    }
}

impl fmt::Debug for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}({})", self.name(), self.0)
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// An error for a client. It becomes part of a response and does not mean that this process failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiError {
    /// The error code, on which the client acts.
    pub code: ErrorCode,
    /// A human-readable description.
    pub message: Option<Cow<'static, str>>,
}

impl ApiError {
    /// Returns an error with a message for the user.
    pub fn new(code: ErrorCode, message: impl Into<Cow<'static, str>>) -> Self {
        Self { code, message: Some(message.into()) }
    }
}

impl From<ErrorCode> for ApiError {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None }
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.message {
            Some(message) => write!(f, "{}: {message}", self.code),
            None => fmt::Display::fmt(&self.code, f),
        }
    }
}

impl std::error::Error for ApiError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_code_with_name_and_number() {
        assert_eq!(ErrorCode::NONE.0, 0);
        assert_eq!(format!("{:?}", ErrorCode::OFFSET_OUT_OF_RANGE), "OFFSET_OUT_OF_RANGE(1)");
        assert_eq!(ErrorCode(12_345).name(), "UNKNOWN");
    }
}
