//! Ottla's own messages: those of raft, of the console, of the schema registry and of mirrors.
//!
//! The API keys of these messages start at 30,000, and ApiVersions lists them only to Ottla's own software.

pub(crate) mod console;
pub(crate) mod mirror;
pub(crate) mod network;
pub(crate) mod schemas;
pub(crate) mod undelete;

use std::collections::BTreeMap;

use anyhow::Result;
use bytes::Bytes;
use kafka_protocol::protocol::{StrBytes, buf::ByteBuf};
use uuid::Uuid;

use crate::{
    ErrorCodes,
    api::Api,
    guard::{Field, FieldType, MessageShape, Shape},
    wire::{self, Sink, Wire},
};

/// The API for raft messages between the members of the metadata quorum.
pub const OTTLA_RAFT: i16 = 30_000;

/// The API for a node's clock and its unreachable peers.
const OTTLA_NETWORK: i16 = 30_003;

/// The API with which a schema registry reads and writes its topic.
const OTTLA_SCHEMAS: i16 = 30_004;

/// Tag of an empty field in `AlterPartitionReassignments`. With it, the controller refuses a cancellation
/// that changes the replication factor, or leaves fewer than `min.insync.replicas`. Kafka ignores it.
pub const SAFE_CANCEL_TAG: i32 = 10_000;

static APIS: [Api; 7] = [
    private(OTTLA_RAFT, "OttlaRaft", false, true),
    private(OTTLA_RAFT + 1, "OttlaActAs", true, false),
    private(OTTLA_RAFT + 2, "OttlaReport", true, true),
    private(OTTLA_NETWORK, "OttlaNetwork", true, true),
    private(OTTLA_SCHEMAS, "OttlaSchemas", true, false),
    private(OTTLA_RAFT + 5, "OttlaMirror", true, false),
    private(OTTLA_RAFT + 6, "OttlaAlterMirror", true, true),
];

const fn private(key: i16, name: &'static str, broker: bool, controller: bool) -> Api {
    Api { key, name, min: 0, max: 0, latest_unstable: false, broker, controller, flexible: 0 }
}

/// Returns the private API with this key.
pub(crate) fn by_key(key: i16) -> Option<&'static Api> {
    APIS.iter().find(|api| api.key == key)
}

const fn always(kind: FieldType) -> Field {
    Field::new(kind, 0, 0)
}

static ENDPOINT: Shape =
    Shape(&[always(FieldType::String), always(FieldType::String), always(FieldType::Fixed(2))]);
static RAFT_REQUEST: Shape = Shape(&[
    always(FieldType::String),
    always(FieldType::Fixed(4)),
    always(FieldType::Fixed(16)),
    always(FieldType::Fixed(4)),
    always(FieldType::Array(&FieldType::Struct(&ENDPOINT))),
    always(FieldType::Array(&FieldType::Bytes)),
    always(FieldType::Fixed(8)).tagged(0, 0),
]);
static RAFT_RESPONSE: Shape = Shape(&[always(FieldType::Fixed(2))]);

static REQUEST: MessageShape = MessageShape { min: 0, max: 0, flexible: 0, root: &RAFT_REQUEST };
static RESPONSE: MessageShape = MessageShape { min: 0, max: 0, flexible: 0, root: &RAFT_RESPONSE };

pub(crate) fn request_shape(key: i16) -> Option<&'static MessageShape> {
    [
        &REQUEST,
        &console::ACT_AS,
        &console::REPORT,
        &network::REQUEST,
        &schemas::REQUEST,
        &mirror::REQUEST,
        &mirror::REQUEST,
    ]
    .get(APIS.iter().position(|api| api.key == key)?)
    .copied()
}

pub(crate) fn response_shape(key: i16) -> Option<&'static MessageShape> {
    by_key(key).map(|_| match key {
        OTTLA_RAFT => &RESPONSE,
        OTTLA_SCHEMAS => &schemas::RESPONSE,
        _ => &console::RESPONSE,
    })
}

/// An address where the sender listens for other controllers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OttlaRaftEndpoint {
    /// The name of the listener.
    pub name: StrBytes,
    /// Host.
    pub host: StrBytes,
    /// Port.
    pub port: u16,
    /// Unknown tags by their number. They are kept, but not interpreted.
    pub unknown_tagged_fields: BTreeMap<i32, Bytes>,
}

impl Wire for OttlaRaftEndpoint {
    const MIN: i16 = 0;
    const MAX: i16 = 0;

    fn write<S: Sink>(&self, out: &mut S, _: i16) -> Result<()> {
        wire::put_string(out, Some(&self.name), true, false)?;
        wire::put_string(out, Some(&self.host), true, false)?;
        out.u16(self.port);
        wire::put_unknown_tags(out, &self.unknown_tagged_fields);
        Ok(())
    }

    fn read<B: ByteBuf>(buf: &mut B, _: i16) -> Result<Self> {
        let name = wire::get_string(buf, true)?;
        let host = wire::get_string(buf, true)?;
        let port = wire::get_u16(buf)?;
        let unknown_tagged_fields = wire::get_unknown_tags(buf)?;
        Ok(Self { name, host, port, unknown_tagged_fields })
    }
}

wire::message!(OttlaRaftEndpoint);

/// Raft messages from one controller to another. A request without messages only announces the sender and its
/// addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OttlaRaftRequest {
    /// The id of the cluster, which must be the same on both nodes.
    pub cluster_id: StrBytes,
    /// The node id of the sender.
    pub from: i32,
    /// The id of the sender's metadata directory.
    pub from_directory_id: Uuid,
    /// The node id of the receiver, or -1 if the sender does not know it.
    pub to: i32,
    /// The addresses where the sender listens for other controllers.
    pub endpoints: Vec<OttlaRaftEndpoint>,
    /// Messages of raft-rs, each an `eraftpb.Message`.
    pub messages: Vec<Bytes>,
    /// The raft id of the sender, or 0 if it is not given. Tag 0.
    pub sender_raft_id: u64,
    /// Unknown tags by their number. They are kept, but not interpreted.
    pub unknown_tagged_fields: BTreeMap<i32, Bytes>,
}

impl Wire for OttlaRaftRequest {
    const MIN: i16 = 0;
    const MAX: i16 = 0;

    fn write<S: Sink>(&self, out: &mut S, version: i16) -> Result<()> {
        wire::put_string(out, Some(&self.cluster_id), true, false)?;
        out.i32(self.from);
        out.uuid(self.from_directory_id);
        out.i32(self.to);
        wire::put_array(out, Some(&self.endpoints[..]), true, false, |out, item| item.write(out, version))?;
        wire::put_array(out, Some(&self.messages[..]), true, false, |out, item| {
            wire::put_bytes(out, Some(item), true, false)
        })?;
        let mut tags = wire::Tags::default();
        if self.sender_raft_id != 0 {
            tags.open().i64(self.sender_raft_id.cast_signed());
            tags.close(0);
        }
        tags.put(out, &self.unknown_tagged_fields);
        Ok(())
    }

    fn read<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
        let cluster_id = wire::get_string(buf, true)?;
        let from = wire::get_i32(buf)?;
        let from_directory_id = wire::get_uuid(buf)?;
        let to = wire::get_i32(buf)?;
        let endpoints = wire::get_array(buf, true, |buf| OttlaRaftEndpoint::read(buf, version))?;
        let messages = wire::get_array(buf, true, |buf| wire::get_bytes(buf, true))?;
        let mut sender_raft_id = 0;
        let mut unknown_tagged_fields = BTreeMap::new();
        for _ in 0..wire::get_tag_count(buf)? {
            match wire::get_tag(buf)? {
                (0, _) => sender_raft_id = wire::get_i64(buf)?.cast_unsigned(),
                (tag, size) => wire::get_unknown_tag(buf, tag, size, &mut unknown_tagged_fields)?,
            }
        }
        Ok(Self {
            cluster_id,
            from,
            from_directory_id,
            to,
            endpoints,
            messages,
            sender_raft_id,
            unknown_tagged_fields,
        })
    }
}

wire::message!(OttlaRaftRequest);
wire::request!(OttlaRaftRequest, 30_000, OttlaRaftResponse, 0);

/// Reports whether the receiver passed the messages to raft. Raft's own responses are separate messages in
/// the other direction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OttlaRaftResponse {
    /// 0, or the reason for a refusal, such as another cluster or another node.
    pub error_code: i16,
    /// Unknown tags by their number. They are kept, but not interpreted.
    pub unknown_tagged_fields: BTreeMap<i32, Bytes>,
}

impl Wire for OttlaRaftResponse {
    const MIN: i16 = 0;
    const MAX: i16 = 0;

    fn write<S: Sink>(&self, out: &mut S, _: i16) -> Result<()> {
        out.i16(self.error_code);
        wire::put_unknown_tags(out, &self.unknown_tagged_fields);
        Ok(())
    }

    fn read<B: ByteBuf>(buf: &mut B, _: i16) -> Result<Self> {
        let error_code = wire::get_i16(buf)?;
        let unknown_tagged_fields = wire::get_unknown_tags(buf)?;
        Ok(Self { error_code, unknown_tagged_fields })
    }
}

impl ErrorCodes for OttlaRaftResponse {
    fn error_codes(&self, _: i16, each: &mut dyn FnMut(i16)) {
        each(self.error_code);
    }
}

wire::message!(OttlaRaftResponse);
wire::response!(OttlaRaftResponse, 30_000, 0);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Encodable, decode, decode_response};

    #[test]
    fn messages_pass_the_guard_and_round_trip() {
        let request = OttlaRaftRequest {
            cluster_id: StrBytes::from_static_str("5L6g3nShT-eMCtK--X86sw"),
            from: 1,
            from_directory_id: Uuid::from_u128(7),
            to: 2,
            endpoints: vec![OttlaRaftEndpoint {
                name: StrBytes::from_static_str("CONTROLLER"),
                host: StrBytes::from_static_str("localhost"),
                port: 9093,
                ..Default::default()
            }],
            messages: vec![Bytes::from_static(b"one"), Bytes::new()],
            sender_raft_id: u64::MAX - 1,
            unknown_tagged_fields: BTreeMap::from([(1, Bytes::from_static(b"later"))]),
        };
        let mut bytes = Vec::new();
        request.encode(&mut bytes, 0).expect("version 0 has these fields");
        assert_eq!(request.compute_size(0).expect("a size"), bytes.len());
        for cut in 0..bytes.len() {
            let mut short = Bytes::copy_from_slice(&bytes[..cut]);
            decode::<OttlaRaftRequest>(OTTLA_RAFT, 0, &mut short).expect_err("truncated");
        }
        let back: OttlaRaftRequest = decode(OTTLA_RAFT, 0, &mut bytes.into()).expect("whole");
        assert_eq!(back, request);
        let response = OttlaRaftResponse { error_code: 104, ..Default::default() };
        let mut bytes = Vec::new();
        response.encode(&mut bytes, 0).expect("version 0 has these fields");
        let back: OttlaRaftResponse = decode_response(OTTLA_RAFT, 0, &mut bytes.into()).expect("whole");
        assert_eq!(back, response);
        let api = crate::api::by_key(OTTLA_RAFT).expect("known");
        assert!(api.controller && !api.broker && !crate::api::APIS.contains(api));
    }
}
