//! Ottla's additions to Kafka's protocol: private APIs, and private tags in Kafka's messages.
//!
//! The messages of the private APIs are generated from the JSON files in this crate's directory `schemas`.
//! Their API keys start at 30,000, and ApiVersions lists them only to Ottla's own software.

#[expect(unused_variables, reason = "many structures are the same in all versions")]
pub(crate) mod generated;
pub(crate) mod schemas_action;
pub(crate) mod secret;
pub(crate) mod undelete;

/// Tag of an empty field in `AlterPartitionReassignments`. With it, the controller refuses a cancellation
/// that changes the replication factor, or leaves fewer than `min.insync.replicas`. Kafka ignores it.
pub const SAFE_CANCEL_TAG: i32 = 10_000;

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use uuid::Uuid;

    use crate::{
        Encodable, api, decode,
        messages::{OttlaRaftRequest, OttlaRaftResponse},
    };

    fn encoded(message: &impl Encodable) -> Bytes {
        let mut bytes = Vec::new();
        message.encode(&mut bytes, 0).expect("version 0 has these fields");
        bytes.into()
    }

    /// Controllers of different builds form one quorum during a rolling upgrade.
    #[test]
    fn raft_messages_keep_their_wire_format() {
        let fields: [&[u8]; 7] = [
            b"\x02c",
            &[0, 0, 0, 1],
            &[7; 16],
            &[0, 0, 0, 2],
            b"\x02\x02n\x02h\x23\x85\x00",
            b"\x03\x04one\x01",
            b"\x02\x00\x08\xff\xff\xff\xff\xff\xff\xff\xfe\x01\x00",
        ];
        let body = Bytes::from(fields.concat());
        let request: OttlaRaftRequest = decode(api::OTTLA_RAFT, 0, &mut body.clone()).expect("a valid body");
        assert_eq!((request.from, request.to, request.endpoints[0].port), (1, 2, 9093));
        assert_eq!(request.sender_raft_id.cast_unsigned(), u64::MAX - 1);
        assert_eq!(request.messages, ["one", ""]);
        assert!(body.as_ptr_range().contains(&request.messages[0].as_ptr()), "messages are not copied");
        assert_eq!(encoded(&request), body);

        let directory_id = Uuid::from_bytes([7; 16]);
        let response = OttlaRaftResponse::default().with_error_code(104).with_directory_id(directory_id);
        assert_eq!(encoded(&response), [&[0, 104, 1, 0, 16][..], &[7; 16]].concat());
    }
}
