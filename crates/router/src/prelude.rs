//! The names that most handlers need, including the request and response types of all APIs.

pub(crate) use std::{ops::RangeInclusive, sync::Arc, time::Duration};

pub(crate) use ottla_codec::{StrBytes, messages::*};
pub(crate) use ottla_coordinator_manager::{Coordinators, Outcome};
pub(crate) use ottla_metadata::{Image, ImageCell};
pub(crate) use ottla_net::WorkClass;
pub(crate) use ottla_replica_manager::ReplicaManager;
pub(crate) use ottla_security_core::acl::{Operation, Resource};
pub(crate) use ottla_types::{ApiError, ErrorCode, NodeId, TopicId, TopicPartitionId, millis};

pub(crate) use crate::{
    Authorization, Handler, Quorum, RawRequest, Reply, RequestContext,
    controller_request::ControllerRequest,
    text::{message, shared, wire},
};
