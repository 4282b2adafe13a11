//! Tests of manifests against those of Aiven's plug-in.

use proptest::prelude::*;

use super::*;
use crate::{
    indexes::IndexChecksums,
    samples::{INDEXES, PLAIN, PLAIN_MANIFEST, ZSTD, ZSTD_MANIFEST, segment},
};

fn decode(json: &str) -> Manifest {
    Manifest::decode(json.as_bytes()).expect("a valid manifest")
}

fn read(manifest: &Manifest, object: &[u8], plain: Range<u64>) -> Result<Bytes, FormatError> {
    let range = manifest.stored_range(plain.clone());
    let stored = object.get(range.start as usize..range.end as usize).unwrap_or_default();
    manifest.unpack(plain, Bytes::copy_from_slice(stored))
}

#[test]
fn reads_manifests_of_the_plug_in() {
    for (json, object) in [(PLAIN_MANIFEST, PLAIN), (ZSTD_MANIFEST, ZSTD)] {
        let manifest = decode(json);
        assert_eq!(manifest.segment(), Ok(segment()));
        assert_eq!((manifest.log_bytes(), manifest.indexes_bytes()), (616, INDEXES.len() as u64));
        assert_eq!(manifest.stored_range(0..616), 0..object.len() as u64);
        assert!(read(&manifest, object, 0..617).is_err());
        assert!(manifest.unpack(0..616, Bytes::from_static(&object[1..])).is_err());
    }
    assert_eq!(decode(ZSTD_MANIFEST).stored_range(200..401), 100..293);
}

/// Version 1.0.0 of the plug-in was able to read a manifest with an `ottla` object in this position.
#[test]
fn writes_the_manifest_of_the_plug_in_with_a_seal() {
    let checksums = Some(IndexChecksums { indexes_crc32c: u32::MAX, digests_size: 4 });
    let layout = IndexSizes { checksums, ..decode(PLAIN_MANIFEST).layout };
    let json = Manifest::encode(&segment(), &EncodedIndexes { bytes: Bytes::new(), layout }, None);
    let sealed = r#"true,"ottla":{"indexesCrc32c":4294967295,"digestsSize":4}}}"#;
    assert_eq!(json, PLAIN_MANIFEST.replace("true}}", sealed));
    assert_eq!(Manifest::decode(&json).map(|manifest| manifest.layout), Ok(layout));
}

#[test]
fn states_a_full_last_chunk_when_the_size_divides() {
    let json = serde_json::to_string(&ChunkIndex::fixed(8, 4)).expect("numbers and texts");
    assert!(json.ends_with(r#""finalTransformedChunkSize":4}"#), "{json}");
}

#[test]
fn refuses_manifest_when_encrypted_or_inconsistent() {
    for (json, from, to, expected) in [
        (PLAIN_MANIFEST, r#""compression""#, r#""encryption":{"aad":""},"compression""#, "encrypted"),
        (PLAIN_MANIFEST, r#""1""#, r#""2""#, "version"),
        (PLAIN_MANIFEST, "false", "true", "compression"),
        (PLAIN_MANIFEST, ":162", ":161", "overlap"),
        (PLAIN_MANIFEST, ":19}", ":4000000000}", "too large"),
        (PLAIN_MANIFEST, ":115", ":99", "offsets"),
        (ZSTD_MANIFEST, ":200", ":0", "chunk sizes"),
        (ZSTD_MANIFEST, ":200", ":100", "chunk sizes"),
    ] {
        let error = Manifest::decode(json.replace(from, to).as_bytes()).expect_err(to);
        assert!(error.0.contains(expected), "{error}");
    }
}

#[test]
fn refuses_block_when_it_has_another_size() {
    for size in [":199", ":201"] {
        assert!(read(&decode(&ZSTD_MANIFEST.replace(":200", size)), ZSTD, 0..10).is_err(), "{size}");
    }
}

proptest! {
    #[test]
    fn decompresses_any_range(a in 0..=616usize, b in 0..=616usize) {
        let start = a.min(b);
        let end = a.max(b);
        let bytes = read(&decode(ZSTD_MANIFEST), ZSTD, start as u64..end as u64);
        prop_assert_eq!(bytes, Ok(Bytes::from_static(&PLAIN[start..end])));
    }

    #[test]
    fn returns_no_other_bytes_when_the_manifest_changes(at in 0..ZSTD_MANIFEST.len(), byte in b'+'..=b'z') {
        let mut json = ZSTD_MANIFEST.as_bytes().to_vec();
        json[at] = byte;
        if let Ok(bytes) = Manifest::decode(&json).and_then(|manifest| read(&manifest, ZSTD, 0..616)) {
            prop_assert_eq!(&bytes[..], PLAIN);
        }
    }
}
