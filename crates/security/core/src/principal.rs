//! The identity of a client.

use std::{fmt, sync::Arc};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ottla_codec::{get_varint, put_varint};

/// Version of the encoding that [`Principal::encode`] writes.
const VERSION: i16 = 0;

/// The identity of a client, such as `User:alice`. ACLs, quotas and log lines refer to it. A clone is cheap.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Principal {
    text: Arc<str>,
    kind_len: usize,
    /// True if the client authenticated with a delegation token (KIP-48), in which case it must not create
    /// tokens.
    pub has_token: bool,
}

impl Principal {
    /// Creates a principal of a type, usually `User`.
    pub fn new(kind: &str, name: &str) -> Self {
        Self { text: format!("{kind}:{name}").into(), kind_len: kind.len(), has_token: false }
    }

    /// Creates a principal of the type `User`.
    pub fn user(name: &str) -> Self {
        Self::new("User", name)
    }

    /// Returns the principal of clients without authentication, `User:ANONYMOUS`.
    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }

    /// Returns the type, such as `User`.
    pub fn kind(&self) -> &str {
        &self.text[..self.kind_len]
    }

    /// Returns the name, such as `alice`.
    pub fn name(&self) -> &str {
        &self.text[self.kind_len + 1..]
    }

    /// Returns type and name, as in ACLs: `User:alice`.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Encodes the principal for an Envelope, as Kafka's default builder does (KIP-590).
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.text.len() + 16);
        out.put_i16(VERSION);
        put_compact_string(&mut out, self.kind());
        put_compact_string(&mut out, self.name());
        out.put_u8(self.has_token.into());
        // No tagged fields.
        out.put_u8(0);
        out.freeze()
    }

    /// Decodes a principal from an Envelope. Returns `None` if the bytes are malformed.
    pub fn decode(mut bytes: Bytes) -> Option<Self> {
        if bytes.try_get_i16().ok()? != VERSION {
            return None;
        }
        let kind = compact_string(&mut bytes)?;
        let name = compact_string(&mut bytes)?;
        let has_token = bytes.try_get_u8().ok()? != 0;
        Some(Self { has_token, ..Self::new(str::from_utf8(&kind).ok()?, str::from_utf8(&name).ok()?) })
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

fn put_compact_string(out: &mut BytesMut, text: &str) {
    put_varint(out, text.len() as u32 + 1);
    out.put_slice(text.as_bytes());
}

fn compact_string(bytes: &mut Bytes) -> Option<Bytes> {
    let length = get_varint(bytes)?.checked_sub(1)? as usize;
    (length <= bytes.len()).then(|| bytes.split_to(length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodes_as_kafkas_default_builder_does() {
        assert_eq!(&*Principal::user("ann").encode(), b"\0\0\x05User\x04ann\0\0");
        let long = Principal { has_token: true, ..Principal::new("Group", &"x".repeat(300)) };
        assert_eq!(Principal::decode(long.encode()), Some(long));
    }

    #[test]
    fn refuses_malformed_principals() {
        let good = Principal::user("alice").encode();
        let decoded = Principal::decode(good.clone()).expect("a principal");
        assert_eq!((decoded.kind(), decoded.name(), decoded.as_str()), ("User", "alice", "User:alice"));
        for end in 0..good.len() - 1 {
            assert_eq!(Principal::decode(good.slice(..end)), None, "{end}");
        }
        for bytes in [&b"\0\x01\x05User\x02a\0\0"[..], b"\0\0\xff\xff\xff\xff\x0fUser", b"\0\0\0\0\0\0"] {
            assert_eq!(Principal::decode(Bytes::from_static(bytes)), None, "{bytes:?}");
        }
    }
}
