//! The request and response types of every API.
//!
//! Those of Kafka's APIs come from kafka-protocol. The types of Ottla's private APIs are generated with the
//! same conventions and traits, so handlers see no difference.

pub use kafka_protocol::messages::*;

pub use crate::private::{generated::messages::*, schemas_action::SchemasAction, secret::SecretBytes};
