//! Distinguishes an object written by a newer release from a corrupt one (docs/adr/0073).
//!
//! Corrupt objects are skipped, replaced or deleted, which must not happen to an object that is merely too
//! new to parse. Drivers therefore check the format version first, and treat a newer object like a failure of
//! the store.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The format version of the JSON objects in the bucket: ownership claims, broker heartbeats and topic
/// descriptions.
const JSON_FORMAT: u32 = 1;

/// Checks that this release knows the format `version` of the object `name`.
pub(crate) fn check(name: &str, version: u32, max_version: u32) -> Result<(), String> {
    if version <= max_version {
        return Ok(());
    }
    Err(format!(
        "{name} has format {version}, but this version of Ottla reads formats up to {max_version}. Use the newer \
         version that has written it"
    ))
}

/// Serializes a struct as JSON, with the format version in each of the first two fields.
///
/// The version is written twice because claims and heartbeats have no checksum, so a flipped bit in a single
/// field could be mistaken for a newer format.
pub(crate) fn versioned_json<T: Serialize>(fields: &T) -> Bytes {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Numbered<'a, T> {
        format: u32,
        format_copy: u32,
        #[serde(flatten)]
        fields: &'a T,
    }
    let numbered = Numbered { format: JSON_FORMAT, format_copy: JSON_FORMAT, fields };
    serde_json::to_vec(&numbered).expect("all keys are texts").into()
}

/// Checks the format version of the claim or heartbeat `name`. JSON without a version has format 1.
///
/// # Errors
/// A message with the remedy, if the format is newer than this release supports. A corrupt object is not an
/// error here.
pub fn check_json(name: &str, json: &[u8]) -> Result<(), String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Number {
        format: u32,
        format_copy: u32,
    }
    let version = serde_json::from_slice::<Number>(json).map(|it| it.format.min(it.format_copy));
    version.map_or(Ok(()), |version| check(name, version, JSON_FORMAT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_json_only_when_its_number_is_higher() {
        for usable_or_corrupt in [r#"{"format":1}"#, r#"{"parent":2}"#, r#"{"format":2"#, ""] {
            assert_eq!(check_json("claim-1", usable_or_corrupt.as_bytes()), Ok(()), "{usable_or_corrupt}");
        }
        let newer = br#"{"owner":[],"format":2,"formatCopy":2}"#;
        let refusal = check_json("claim-1", newer).expect_err("is newer");
        assert!(
            refusal.starts_with("claim-1 has format 2, but this version of Ottla reads formats up to 1.")
        );
    }

    #[test]
    fn finds_no_newer_format_when_one_bit_has_flipped() {
        let json = versioned_json(&serde_json::json!({ "parent": 2 }));
        for bit in 0..json.len() * 8 {
            let mut corrupt = json.to_vec();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(check_json("claim-1", &corrupt), Ok(()), "bit {bit}");
        }
    }
}
