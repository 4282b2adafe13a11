//! Sends client requests to the active controller, which [`ActiveController`] locates.
//!
//! If another node is the active controller, the request is forwarded in an Envelope (KIP-590).
//!
//! The response to a change is held back until the change is committed and appears in this node's metadata
//! image, so that a client can use a topic as soon as CreateTopics returns.

mod auto_create;
mod forward;
mod streams_topics;

use std::{collections::HashSet, sync::Arc};

use ottla_config::BrokerConfig;
use ottla_coordinator_manager::InternalTopic;
use ottla_membership::controller::ActiveController;
use ottla_types::WarnOnce;
use parking_lot::Mutex;

pub(crate) use forward::Forwarded;
pub(crate) use streams_topics::StreamsTopics;

/// Sends requests of clients to the active controller.
pub struct ControllerForwarder {
    pub(crate) active: ActiveController,
    /// `socket.request.max.bytes` of this node. Requests whose Envelope is longer are not forwarded.
    request_max_bytes: usize,
    /// `num.partitions` of this node. -1 if the key is not set, so that the controller's value applies.
    num_partitions: i32,
    /// `default.replication.factor` of this node, or -1 in the same way.
    replication_factor: i16,
    /// Internal topics, which are created with their own settings.
    internal_topics: Vec<InternalTopic>,
    /// Names of topics that are being created in the background.
    being_created: Mutex<HashSet<Arc<str>>>,
    /// Deduplicates warnings about topics that cannot be created, because clients retry many times per
    /// second.
    warnings: WarnOnce,
}

impl ControllerForwarder {
    /// Creates the forwarder. `internal_topics` has the settings with which internal topics are auto-created.
    #[must_use]
    pub fn new(active: ActiveController, config: &BrokerConfig, internal_topics: Vec<InternalTopic>) -> Self {
        let (num_partitions, replication_factor) = config.auto_created_counts();
        Self {
            active,
            request_max_bytes: usize::try_from(config.sockets.request_max_bytes).unwrap_or(usize::MAX),
            num_partitions,
            replication_factor,
            internal_topics,
            being_created: Mutex::default(),
            warnings: WarnOnce::default(),
        }
    }
}
