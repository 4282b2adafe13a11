//! The request and response types of every API, with the names of kafka-protocol.
//!
//! Most types come from kafka-protocol. If kafka-protocol lacks the newest version of a message, our own
//! generated type replaces it here. Generated types follow the same conventions and implement the same
//! traits, so handlers see no difference. The types of Ottla's private APIs are generated in the same way.

pub use crate::{
    generated::messages::*,
    private::{generated::messages::*, schemas_action::SchemasAction, secret::SecretBytes},
};
