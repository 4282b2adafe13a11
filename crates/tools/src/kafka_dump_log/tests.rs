//! Tests with corrupt files. The output for valid files is compared with that of Kafka's tool in
//! `compat-tests`.

use std::fs;

use ottla_codec::persisted::{
    metadata::{MetadataRecord, TopicRecord},
    offsets::{self, GroupMetadataKey, GroupMetadataValue, OffsetCommitKey, OffsetCommitValue},
};
use ottla_records::{BatchBuilder, Codec, Header};
use proptest::prelude::*;

use super::*;

const DECODERS: [Option<Decoder>; 6] = [
    None,
    Some(Decoder::Plain { key: PrimitiveDecoder::Text, value: PrimitiveDecoder::Long }),
    Some(Decoder::Offsets),
    Some(Decoder::Transactions),
    Some(Decoder::ShareGroups),
    Some(Decoder::Metadata),
];

fn settings(decoder: Option<Decoder>) -> Settings {
    Settings {
        decoder,
        deep: true,
        skip_metadata: false,
        max_bytes: None,
        max_message_size: 5 << 20,
        index_sanity_check: false,
        verify_index_only: false,
    }
}

/// Prints a file with these contents. Returns standard output, standard error and the error.
fn dump(name: &str, contents: &[u8], settings: &Settings) -> (String, String, Option<String>) {
    let directory = tempfile::tempdir().expect("a directory");
    let file = |name: &str| directory.path().join(name).to_string_lossy().into_owned();
    fs::write(file("00000000000000000000.log"), log(Codec::None)).expect("a log");
    fs::write(file(name), contents).expect("a file");
    let mut out = Vec::new();
    let mut err = Vec::new();
    let result = files::dump(&[&file(name)], settings, &mut out, &mut err);
    let text = |bytes| String::from_utf8(bytes).expect("text");
    (text(out), text(err), result.err().map(|error| format!("{error:#}")))
}

/// Returns a log with records of several kinds, one kind per batch.
fn log(codec: Codec) -> Vec<u8> {
    let commit = offsets::Record::OffsetCommit(
        OffsetCommitKey::default().with_group("g".into()).with_topic("t".into()),
        Some(OffsetCommitValue::default().with_offset(7)),
    );
    let group = offsets::Record::GroupMetadata(
        GroupMetadataKey::default().with_group("g".into()),
        Some(GroupMetadataValue::default().with_protocol_type("consumer".into())),
    );
    let topic =
        MetadataRecord::from(TopicRecord::default().with_name("t".into())).encode(0).expect("version 0");
    let mut log = Vec::new();
    let mut batch = |key: Option<&[u8]>, value: Option<&[u8]>| {
        let offset = log.len() as i64;
        let mut builder = BatchBuilder::new(offset).compression(codec, None);
        builder.append(1_000, key, value, &[Header { key: b"h", value: None }]);
        builder.append(1_001, key, None, &[]);
        log.extend_from_slice(&builder.build());
    };
    for record in [commit, group] {
        let (key, value) = record.encode(3).expect("version 3");
        batch(Some(&key), value.as_deref());
    }
    batch(None, Some(&topic));
    batch(Some(b"12345678"), Some(b"12345678"));
    log
}

#[test]
fn prints_batches_before_a_corrupt_end() {
    let mut corrupt = log(Codec::None);
    corrupt.truncate(corrupt.len() - 1);
    let (out, _, error) = dump("00000000000000000000.log", &corrupt, &settings(None));
    assert_eq!(error, None);
    assert!(out.contains("Log starting offset: 0\nbaseOffset: 0 lastOffset: 1 count: 2 "), "{out}");
    let end = out.lines().last().unwrap_or_default();
    assert!(
        end.starts_with("Found ") && end.ends_with(" invalid bytes at the end of 00000000000000000000.log"),
        "{out}"
    );
}

#[test]
fn ends_with_an_error_when_a_size_is_impossible() {
    let (_, _, error) = dump("00000000000000000000.log", &[0; 64], &settings(None));
    let text = "Found record size 0 smaller than minimum record overhead (14) in file";
    assert!(error.as_ref().is_some_and(|error| error.contains(text)), "{error:?}");
}

#[test]
fn reports_index_entries_that_differ_from_the_log() {
    let entry = [0, 0, 0, 9, 0, 0, 0, 0];
    let (out, err, error) = dump("00000000000000000000.index", &entry, &settings(None));
    assert!(out.ends_with("offset: 9 position: 0\n") && error.is_none(), "{out} {error:?}");
    assert!(err.contains("Index offset: 9, log offset: 1"), "{err}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn never_panics_when_bytes_of_a_log_change(
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
        code in 0u8..5,
        decoder in 0..DECODERS.len(),
    ) {
        let mut corrupt = log(Codec::from_code(code).expect("in range"));
        for (at, byte) in changes {
            let at = at.index(corrupt.len());
            corrupt[at] = byte;
        }
        let _ = dump("00000000000000000000.log", &corrupt, &settings(DECODERS[decoder]));
    }

    #[test]
    fn never_panics_when_other_files_are_random(
        contents in prop::collection::vec(prop_oneof![Just(0u8), any::<u8>()], 0..200),
        extension in prop::sample::select(vec!["log", "index", "timeindex", "snapshot", "txnindex"]),
        check in any::<bool>(),
    ) {
        let settings = Settings { index_sanity_check: check, ..settings(None) };
        let _ = dump(&format!("00000000000000000000.{extension}"), &contents, &settings);
    }
}
