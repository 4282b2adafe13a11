//! Encoding of raft messages between members.

use bytes::Bytes;
use prost::Message as _;
use raft::eraftpb::Message;

/// Encodes a message for another member.
pub fn encode_message(message: &Message) -> Bytes {
    message.encode_to_vec().into()
}

/// Decodes a message; `None` if the bytes are invalid. [`Core::step`](crate::Core::step) checks the contents.
pub fn decode_message(bytes: &[u8]) -> Option<Message> {
    Message::decode(bytes).ok()
}
