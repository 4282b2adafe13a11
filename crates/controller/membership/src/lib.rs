//! Communication of this node with the rest of the cluster: registration, the metadata, and lost brokers.
//!
//! - [`controller`]: requests to the active controller, and its address;
//! - [`registration`], [`controller_registration`]: registrations, and the broker's heartbeats;
//! - [`producer`]: writes this broker's own batches to any leader;
//! - [`internal_topic`]: creates an internal topic, and follows it at any leader;
//! - [`endpoints`]: advertised addresses;
//! - [`failed_dirs`]: decides when failed log directories require the process to exit;
//! - [`metadata_fetcher`]: the metadata fetcher of a broker without the controller role;
//! - [`quorum`]: this node's member of the metadata quorum, and messages between controllers;
//! - [`presence`]: how the active controller detects killed brokers;
//! - [`network`]: compares clocks with other nodes, and reports which nodes cannot reach each other;
//! - [`connectivity`]: how a broker detects that it is isolated from the cluster;
//! - [`health`]: what this node knows about the liveness of other brokers.

mod broker_client;
pub mod connectivity;
pub mod controller;
pub mod controller_registration;
pub mod endpoints;
pub mod failed_dirs;
pub mod health;
pub mod internal_topic;
pub mod metadata_fetcher;
pub mod network;
pub mod presence;
pub mod producer;
pub mod quorum;
pub mod registration;

pub use broker_client::broker_client;
pub use health::{PeerHealth, ProbedConnection};

/// Advice for a node whose log directories are formatted for a different cluster than the controllers'.
pub const JOIN_REMEDY: &str = "To let this node join the controllers, empty its log directories and format them with \
                               the cluster.id of the controllers (ottla storage format -t)";
