//! The request and response types of every API, with the names of kafka-protocol.
//!
//! Most types come from kafka-protocol. If kafka-protocol lacks the newest version of a message, our own
//! generated type replaces it here. Generated types follow the same conventions and implement the same
//! traits, so handlers see no difference.

pub use crate::{
    generated::messages::*,
    private::{
        OttlaRaftEndpoint, OttlaRaftRequest, OttlaRaftResponse,
        console::{OttlaActAsRequest, OttlaConsoleResponse, OttlaReportRequest},
        mirror::{OttlaAlterMirrorRequest, OttlaMirrorRequest},
        network::OttlaNetworkRequest,
        schemas::{OttlaSchemasRequest, OttlaSchemasResponse, SchemasAction},
    },
};
