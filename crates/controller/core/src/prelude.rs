//! The names that most modules need, including all requests, responses and metadata records.

pub(crate) use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    sync::Arc,
};

pub(crate) use ottla_codec::{messages::*, persisted::metadata::*, text::wire};
pub(crate) use ottla_metadata::{
    BrokerRegistration, ConfigResource, ConfigValues, Image, MetadataEntry, Partition, ResourceType, Topic,
    feature,
};
pub(crate) use ottla_types::{ApiError, ErrorCode, Millis, NodeId, TopicId};
pub(crate) use uuid::Uuid;

pub(crate) use crate::{
    DecisionBuilder, State,
    errors::{error_fields, invalid_assignment, invalid_config, invalid_request},
    releases::levels,
};
