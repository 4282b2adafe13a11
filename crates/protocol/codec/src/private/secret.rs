//! The type of a `bytes` field that a private schema marks with `"entityType": "secret"`.

use std::{fmt, ops::Deref};

use bytes::Bytes;

/// Bytes that may contain passwords. `Debug` omits them, so that a logged message does not reveal them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SecretBytes(Bytes);

impl From<Bytes> for SecretBytes {
    fn from(bytes: Bytes) -> Self {
        Self(bytes)
    }
}

impl Deref for SecretBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for SecretBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::{OttlaActAsRequest, OttlaAlterMirrorRequest, OttlaMirrorRequest};

    #[test]
    fn debug_hides_the_settings_of_mirrors() {
        let json = SecretBytes::from(Bytes::from_static(b"password"));
        let query = OttlaMirrorRequest::default().with_json(json.clone());
        let alteration = OttlaAlterMirrorRequest::default().with_json(json);
        assert!(!format!("{query:?} {alteration:?}").contains("password"));
    }

    #[test]
    fn debug_hides_the_proof_of_a_node() {
        let request = OttlaActAsRequest::default().with_proof(Bytes::from_static(b"signature").into());
        assert!(!format!("{request:?}").contains("signature"));
    }
}
