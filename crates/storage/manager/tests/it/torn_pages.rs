//! Segments with a zeroed page in the middle, as a power failure can leave them.

use std::{fs, os::unix::fs::FileExt, sync::Arc};

use ottla_records::BatchHeader;
use ottla_storage::{DirOptions, LogConfig, LogDir, StorageError};

use crate::support::{TestDir, partition, read_all, simple, topic_id};

const PAGE: usize = 4096;
const SEGMENT: &str = "topic-0/00000000000000000000.log";

fn options() -> DirOptions {
    DirOptions { recovery_threads: 1, ..DirOptions::default() }
}

/// The zeroed page leaves the batch's size intact, but its magic byte reads as 0. Such a batch must not be
/// mistaken for a message in an old format, which would keep the partition offline.
#[test]
fn truncates_at_a_hole_within_a_header() {
    let overhead = simple(0, 1000).size_in_bytes() - 1000;
    for kept in 0..=BatchHeader::LEN {
        let files = TestDir::new();
        let dir = files.open(options());
        let mut log = dir.create_log(&partition(), topic_id(), Arc::default()).expect("creates");
        // A page ends after the first `kept` bytes of the second batch.
        let first = simple(0, PAGE - kept - overhead);
        assert_eq!(first.size_in_bytes(), PAGE - kept);
        log.append(&[first.clone(), simple(1, 3 * PAGE), simple(2, 10)]).expect("appends");
        drop((log, dir));
        let file = fs::File::options().write(true).open(files.path().join(SEGMENT)).expect("opens");
        file.write_all_at(&[0; PAGE], PAGE as u64).expect("writes");
        let (_dir, log, report) = files.reopen(options(), &LogConfig::default());
        assert_eq!((log.log_end(), report.recovered), (1, 1), "{kept}");
        let left = [&first.head[..], &first.payload[..]].concat();
        assert_eq!(read_all(&log.reader(), 0, 1000), left);
        assert_eq!(fs::metadata(files.path().join(SEGMENT)).expect("is there").len(), left.len() as u64);
    }
}

/// Messages that an old Kafka wrote must not be truncated.
#[test]
fn keeps_a_log_of_an_old_format_unchanged() {
    let files = TestDir::new();
    let dir = files.open(options());
    drop(dir.create_log(&partition(), topic_id(), Arc::default()).expect("creates"));
    drop(dir);
    // Offset 0, 19 bytes, checksum, format 0, attributes, no key, 5 bytes of value.
    let mut message = vec![0; 12];
    message[11] = 19;
    message.extend_from_slice(&[1, 2, 3, 4, 0, 0, 255, 255, 255, 255, 0, 0, 0, 5]);
    message.extend_from_slice(b"value");
    fs::write(files.path().join(SEGMENT), &message).expect("writes");
    let dir = files.open(options());
    let error = load_error(&dir);
    assert!(
        matches!(&error, StorageError::Segment { position: 0, .. }) && error.to_string().contains("convert"),
        "{error}"
    );
    assert_eq!(fs::read(files.path().join(SEGMENT)).expect("reads"), message);
}

fn load_error(dir: &LogDir) -> StorageError {
    dir.load(&ottla_storage::CollectingLoader::new(LogConfig::default())).expect_err("is refused")
}
