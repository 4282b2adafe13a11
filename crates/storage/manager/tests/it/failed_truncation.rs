//! Truncations that fail in the middle.

use std::{fs, sync::Arc};

use ottla_records::{Codec, Producer, StampedBatch};
use ottla_storage::{DirOptions, LogConfig, StorageError};
use ottla_types::Offset;

use crate::support::{TestDir, batch, partition, read_all, topic_id};

fn of_epoch(epoch: i32, base: Offset) -> StampedBatch {
    batch(base, epoch, &[0], b"value", Producer::NONE, Codec::None).stamped()
}

/// A new append would overwrite only the first of the batches that the truncation should have removed, and
/// recovery would mistake the others for newer batches.
#[test]
fn refuses_writes_after_a_failed_truncation() {
    for to in [3, 0, 50] {
        let files = TestDir::new();
        let options = || DirOptions { recovery_threads: 1, ..DirOptions::default() };
        let dir = files.open(options());
        let config = LogConfig { segment_bytes: 300, ..LogConfig::default() };
        let mut log = dir.create_log(&partition(), topic_id(), Arc::new(config)).expect("creates");
        let old: Vec<StampedBatch> = (0..9).map(|base| of_epoch(i32::from(base >= 3), base)).collect();
        log.append(&old).expect("appends");
        dir.checkpoint().expect("checkpoints");
        let bytes = read_all(&log.reader(), 0, 1000);

        // The last segment is removed first. A directory with its name stops the truncation.
        let last = log.reader().segments().last().expect("has segments").base_offset;
        assert!(last > 3);
        let in_the_way = files.path().join(format!("topic-0/{last:020}.log"));
        let segment = in_the_way.with_extension("moved");
        fs::rename(&in_the_way, &segment).expect("renames");
        fs::create_dir(&in_the_way).expect("creates");
        let cut = |log: &mut ottla_storage::Log| {
            if to > 9 { log.truncate_fully_and_start_at(to) } else { log.truncate_to(to) }
        };
        assert!(matches!(cut(&mut log), Err(StorageError::Io { .. })));
        fs::remove_dir(&in_the_way).expect("removes");
        fs::rename(&segment, &in_the_way).expect("renames");
        assert!(
            matches!(cut(&mut log), Err(StorageError::EarlierWriteFailed { .. })),
            "a second truncation is refused, too"
        );
        let end = log.log_end();
        assert!(matches!(log.append(&[of_epoch(2, end)]), Err(StorageError::EarlierWriteFailed { .. })));

        drop((log, dir));
        let (_dir, log, _) = files.reopen(options(), &LogConfig::default());
        if to < 9 {
            assert_eq!((log.log_end(), read_all(&log.reader(), 0, 1000)), (9, bytes), "has the old content");
        } else {
            assert_eq!((log.log_start(), log.log_end()), (to, to), "is empty, as the store says");
        }
    }
}

/// The store has the epochs, so the next checkpoint can write Kafka's file.
#[test]
fn truncates_when_the_epochs_file_cannot_be_written() {
    for to in [3, 0] {
        let files = TestDir::new();
        let dir = files.open(DirOptions { recovery_threads: 1, ..DirOptions::default() });
        let mut log = dir.create_log(&partition(), topic_id(), Arc::default()).expect("creates");
        let old: Vec<StampedBatch> = (0..9).map(|base| of_epoch(i32::from(base >= 3), base)).collect();
        log.append(&old).expect("appends");
        dir.checkpoint().expect("checkpoints");
        let in_the_way = files.path().join("topic-0/leader-epoch-checkpoint.tmp");
        fs::create_dir(&in_the_way).expect("creates");
        log.truncate_to(to).expect("truncates");
        log.append(&[of_epoch(2, to)]).expect("appends");
        dir.checkpoint().expect_err("reports the failure");
        fs::remove_dir(&in_the_way).expect("removes");
        dir.checkpoint().expect("checkpoints");
        let epochs = fs::read_to_string(files.path().join("topic-0/leader-epoch-checkpoint"));
        let expected = if to == 3 { "0\n2\n0 0\n2 3\n" } else { "0\n1\n2 0\n" };
        assert_eq!(epochs.expect("is there"), expected);
    }
}
