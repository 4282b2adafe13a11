//! AssignReplicasToDirs (73), version 0 (KIP-858).
//!
//! A broker reports which of its log directories hold which replicas.

use ottla_membership::controller::NodeRequest;

use crate::prelude::*;

impl ControllerRequest for AssignReplicasToDirsRequest {
    const SUPPORTED: RangeInclusive<i16> = Self::SENT_VERSIONS;
    const REQUIRED_OPERATION: Operation = Operation::ClusterAction;

    fn refuse(&self, _: i16, error: &ApiError) -> AssignReplicasToDirsResponse {
        AssignReplicasToDirsResponse::default().with_error_code(error.code.0)
    }
}
