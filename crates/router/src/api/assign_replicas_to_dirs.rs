//! AssignReplicasToDirs (73), version 0 (KIP-858).
//!
//! A broker reports which of its log directories hold which replicas.

use std::ops::RangeInclusive;

use ottla_codec::messages::{AssignReplicasToDirsRequest, AssignReplicasToDirsResponse};
use ottla_membership::controller::NodeRequest;
use ottla_security_core::acl::Operation;
use ottla_types::ApiError;

use crate::controller_request::{CommandRequest, ControllerRequest, OnController};

pub(crate) type AssignReplicasToDirs = OnController<AssignReplicasToDirsRequest>;

impl ControllerRequest for AssignReplicasToDirsRequest {
    const REQUIRED_OPERATION: Operation = Operation::ClusterAction;

    fn refuse(&self, _: i16, error: &ApiError) -> AssignReplicasToDirsResponse {
        AssignReplicasToDirsResponse::default().with_error_code(error.code.0)
    }
}

impl CommandRequest for AssignReplicasToDirsRequest {
    const SUPPORTED: RangeInclusive<i16> = Self::SENT_VERSIONS;
}
