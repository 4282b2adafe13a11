//! Communication of this node with the rest of the cluster: registration, the metadata, and lost brokers.
//!
//! - [`controller`]: requests to the active controller, and its address;
//! - [`registration`], [`controller_registration`]: registrations, and the broker's heartbeats;
//! - [`producer`]: writes this broker's own batches to any leader;
//! - [`internal_topic`]: creates an internal topic, and follows it at any leader;
//! - [`endpoints`]: advertised addresses;
//! - [`failed_dirs`]: decides when failed log dirs end the process;
//! - [`feed`]: how a broker without the controller role follows the metadata;
//! - [`quorum`]: this node's member of the metadata quorum, and messages between controllers;
//! - [`presence`]: how the active controller notices lost brokers;
//! - [`network`]: the clocks of other nodes, and who cannot reach whom;
//! - [`standing`]: how a broker notices that it is cut off;
//! - [`health`]: the table of what this node knows about the processes of other brokers.

mod broker_client;
pub mod controller;
pub mod controller_registration;
pub mod endpoints;
pub mod failed_dirs;
pub mod feed;
pub mod health;
pub mod internal_topic;
pub mod network;
pub mod presence;
pub mod producer;
pub mod quorum;
pub mod registration;
pub mod standing;

pub use broker_client::broker_client;
pub use health::{PeerHealth, ProbedConnection};

/// Remedy for a node whose log dirs are formatted for another cluster than that of the controllers.
pub const JOIN_REMEDY: &str = "To let this node join the controllers, empty its log directories and format them with \
                               the cluster.id of the controllers (ottla storage format -t)";
