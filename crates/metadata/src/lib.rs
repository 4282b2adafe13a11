//! Cluster metadata: an in-memory image built from Kafka's metadata records, and access to it.
//!
//! The controller generates the records, the quorum commits them, and [`Image::apply`] updates the image.
//! Brokers read the image through an [`ImageCell`] without a lock. This crate makes no decisions.

mod acls;
mod apply;
mod broker;
mod cell;
mod config;
mod delta;
pub mod directory;
mod features;
mod image;
mod partition;
pub mod records;
mod removed;
mod security;
mod sharded_map;
mod snapshot;
mod topic;

pub use acls::AclFilter;
pub use broker::{BrokerRegistration, ControllerRegistration, Endpoint, FeatureRange};
pub use cell::{ImageCell, ImageWatch};
pub use config::{ConfigResource, ConfigValues, Configs, ResourceType};
pub use delta::TopicsDelta;
pub use features::{Features, feature};
pub use image::{Image, Position};
pub use partition::{LeaderRecoveryState, Partition};
pub use records::MetadataEntry;
pub use removed::RemovedTopics;
pub use security::{QuotaEntity, Security};
pub use snapshot::partition_record;
pub use topic::{Topic, Topics};
