//! Transactions keep their outcomes when lost files are restored, and after a salvage (docs/adr/0081).

use std::{collections::BTreeMap, fs, path::PathBuf, sync::Arc};

use ottla_records::{Batch, BatchBuilder, BatchHeader, NO_SEQUENCE, Producer, StampedBatch};
use ottla_storage::{
    CollectingLoader, DirOptions, IoThrottle, Loader, Log, LogConfig, LogDir, PartitionLoader,
    SegmentRewrite, StorageError,
};
use ottla_storage_core::{BatchInfo, ProducerTable, TransactionEnd, TransactionOutcome};
use ottla_types::{METADATA_TOPIC, Millis, Offset, TopicId, TopicPartition};

use crate::support::{self, STORE, TestDir, partition, simple, topic_id};

/// Builds the batch for one step. A step is a letter for the producer, followed by a digit (a record with
/// that sequence number), `+` (commit) or `-` (abort). The steps `_` and `~` have no producer, and compaction
/// removes `~`.
fn build(step: &str, offset: Offset) -> StampedBatch {
    let &[name, action] = step.as_bytes() else { return simple(offset, 100) };
    let is_marker = !action.is_ascii_digit();
    let base_sequence = if is_marker { NO_SEQUENCE } else { i32::from(action - b'0') };
    let producer = Producer { id: name.into(), epoch: 0, base_sequence };
    let builder = BatchBuilder::new(offset).leader_epoch(0).producer(producer);
    let mut builder = builder.transactional(true).control(is_marker);
    builder.append(0, Some(&[0, 0, 0, u8::from(action == b'+')]), Some(&[0; 6]), &[]);
    Batch::parse(&builder.build(), 0).expect("parses").stamped()
}

struct Unpaced;

impl IoThrottle for Unpaced {
    type Error = StorageError;

    fn next_bytes(&self) -> usize {
        usize::MAX
    }

    fn on_transferred(&self, _: usize) -> Result<(), StorageError> {
        Ok(())
    }
}

fn batches(log: &Log) -> Vec<Batch> {
    log.reader().batches_from(0).map(|batch| batch.expect("reads")).collect()
}

/// Removes the batches at these offsets from the sealed segments.
fn compact(log: &Log, removed: &[Offset]) {
    let all = batches(log);
    for old in log.reader().sealed_segments(Offset::MAX) {
        let mut new = SegmentRewrite::begin(std::slice::from_ref(&old), 4096).expect("begins");
        let stays = |offset| (old.base_offset()..old.end()).contains(&offset) && !removed.contains(&offset);
        for batch in all.iter().filter(|batch| stays(batch.header.base_offset)) {
            let copy = |out: &mut Vec<u8>| {
                out.extend_from_slice(&batch.bytes);
                Ok(Some(batch.header))
            };
            new.add(&Unpaced, copy).expect("adds");
        }
        assert!(new.replace(&Unpaced).expect("replaces"));
        old.set_cleaned_to(old.end());
    }
}

/// Shuts down cleanly, with a producer snapshot.
fn stop(dir: LogDir, mut log: Log) {
    let mut producers = ProducerTable::default();
    for batch in batches(&log) {
        let info = BatchInfo::from(&batch.header);
        producers.record(&info, Millis(0));
        if info.control {
            producers.record_end(&info, TransactionEnd::of(&batch).expect("a marker"), Millis(0));
        }
    }
    log.set_producer_snapshot(log.log_end(), producers.snapshot());
    log.close().expect("closes");
    dir.close(7).expect("closes");
}

/// Returns the committed steps, as a replica without a snapshot finds them. No transaction may be open.
fn committed(log: &Log) -> String {
    let mut open = BTreeMap::<i64, Vec<BatchHeader>>::new();
    let mut found = Vec::new();
    for batch in batches(log).iter().filter(|batch| batch.header.has_producer_id()) {
        let id = batch.header.producer_id;
        if batch.header.is_control() {
            let ended = open.remove(&id).unwrap_or_default();
            if TransactionEnd::of(batch).expect("a marker").marker == TransactionOutcome::Commit {
                found.extend(ended);
            }
        } else {
            open.entry(id).or_default().push(batch.header);
        }
    }
    assert!(open.is_empty(), "{open:?}");
    found.sort_by_key(|header| header.base_offset);
    let name = |id| char::from(u8::try_from(id).expect("a letter"));
    let steps = found.iter().map(|header| format!("{}{}", name(header.producer_id), header.base_sequence));
    steps.collect::<Vec<_>>().join(" ")
}

/// A stopped log, and a backup of its segments.
struct Case {
    files: TestDir,
    backup: Vec<(PathBuf, Vec<u8>)>,
}

impl Case {
    /// Writes one segment for each string of steps.
    fn new(segments: &[&str]) -> Self {
        let files = TestDir::new();
        let dir = files.open(DirOptions::default());
        let mut log = dir.create_log(&partition(), topic_id(), Arc::default()).expect("creates");
        let mut paths = Vec::new();
        let mut removed = Vec::new();
        for steps in segments {
            log.roll().expect("rolls");
            paths.push(log.reader().segment_path(log.log_end()));
            for step in steps.split(' ') {
                removed.extend((step == "~").then_some(log.log_end()));
                log.append(&[build(step, log.log_end())]).expect("appends");
            }
        }
        log.flush().expect("syncs");
        if !removed.is_empty() {
            compact(&log, &removed);
        }
        stop(dir, log);
        let backup = paths.into_iter().map(|path| (path.clone(), fs::read(path).expect("reads"))).collect();
        Self { files, backup }
    }

    fn lose(&self, segments: &[usize]) {
        segments.iter().for_each(|place| fs::remove_file(&self.backup[*place].0).expect("removes"));
    }

    fn restore(&self, segment: usize) {
        let (path, bytes) = &self.backup[segment];
        fs::write(path, bytes).expect("restores");
    }

    /// Writes a copy of a segment that ends after `count` batches.
    fn shorten(&self, segment: usize, count: usize) {
        let (path, bytes) = &self.backup[segment];
        let first = ottla_records::batches(bytes.clone().into()).take(count);
        let size: usize = first.map(|batch| batch.expect("parses").bytes.len()).sum();
        fs::write(path, &bytes[..size]).expect("writes");
    }

    fn start(&self) -> (LogDir, Log) {
        let (dir, log, _) = self.files.reopen(DirOptions::default(), &LogConfig::default());
        (dir, log)
    }

    /// Starts and stops. Returns the committed steps.
    fn run(&self) -> String {
        let (dir, log) = self.start();
        let found = committed(&log);
        stop(dir, log);
        found
    }

    /// Starts, salvages the log and stops. Returns the committed steps, which the next startup must find too.
    fn salvage(&self) -> String {
        let (dir, mut log) = self.start();
        support::salvage(&mut log);
        let found = committed(&log);
        stop(dir, log);
        assert_eq!(self.run(), found);
        found
    }
}

/// Each case has the segments, the indexes of the lost ones, the committed steps after a salvage, and the
/// committed steps in the complete log.
const LOSSES: [(&[&str], &[usize], &str, &str); 10] = [
    // `b` stays open across the lost segment. `c` begins in it, and has its marker after it.
    (&["a0 b0 ~ ~", "_ a+ c0 d0 _ _", "b+ c+ d-"], &[1], "a0 b0", "a0 b0 c0"),
    (&["a0 b0 ~ ~", "_ a+ c0 d0 ~ ~", "b+ c+ d-"], &[1], "a0 b0", "a0 b0 c0"),
    (&["a0", "_ a+ a1 ~ ~", "a-"], &[1], "a0", "a0"),
    // `a` commits in the second lost segment, `b` aborts in the first one, and `c` stays open across both.
    (&["a0 b0 c0", "_ a1 c1 b-", "_ a+ b1 b+", "a2 a- c+"], &[1, 2], "a0 c0", "a0 c0 a1 c1 b1"),
    (&["a0 b0 c0 ~", "_ a1 c1 b-", "_ a+ b1 b+", "a2 a- c+"], &[2, 1], "a0 c0", "a0 c0 a1 c1 b1"),
    (&["a0 ~", "_ a1", "_ a-", "a2 a+"], &[1, 2], "a2", "a2"),
    (&["a0 b0", "_ a+ _", "_ a1 b1", "_ a- b+", "a2 a+ b2 b-"], &[2, 3, 1], "a0 b0 a2", "a0 b0 b1 a2"),
    (&["a0 b0", "_ a+ _", "_ a1 b1", "_ a- b+", "a2 a+ b2 b-"], &[1, 3], "a0 b0 b1 a2", "a0 b0 b1 a2"),
    (&["_ ~", "_ a0", "_ a-", "b0 b+"], &[2], "b0", "b0"),
    (&CONTRADICTED, &[1, 2], "b0 a1", "b0 a1"),
];

#[test]
fn keeps_outcomes_when_a_log_is_salvaged() {
    for (segments, lost, expected, _) in LOSSES {
        let case = Case::new(segments);
        case.lose(lost);
        assert_eq!(case.salvage(), expected, "{segments:?} without {lost:?}");
    }
}

#[test]
fn keeps_outcomes_when_files_return_one_by_one() {
    for (segments, lost, _, expected) in LOSSES {
        let case = Case::new(segments);
        case.lose(lost);
        for segment in lost {
            assert!(case.start().1.is_closed());
            case.restore(*segment);
        }
        assert_eq!(case.run(), expected, "{segments:?}");
    }
}

/// `a` stays open across the gap. The marker of `b` is lost.
#[test]
fn keeps_outcomes_when_a_short_file_is_salvaged() {
    for count in [1, 2] {
        let case = Case::new(&["_", "a0 b0 _ b- _", "a+ b1 b+"]);
        case.shorten(1, count);
        assert_eq!(case.salvage(), "a0 b1");
    }
}

/// The gap is filled, but the store still has the old checkpoint.
#[test]
fn keeps_outcomes_when_killed_during_a_salvage() {
    let case = Case::new(&["a0 b0", "_ _ _", "_ a+ _", "a1 a- b+"]);
    case.lose(&[1, 2]);
    drop(case.start());
    let store = case.files.path().join(STORE);
    let old_store = tempfile::tempdir().expect("a temporary directory");
    support::copy(&store, old_store.path());
    support::salvage(&mut case.start().1);
    fs::remove_dir_all(&store).expect("removes");
    support::copy(old_store.path(), &store);
    assert_eq!(case.salvage(), "a0 b0");
}

/// Without the store, the only lost offset may have had the marker of either producer.
#[test]
fn refuses_a_salvage_when_a_gap_has_no_room_for_markers() {
    let case = Case::new(&["a0 b0", "a-", "a1 a+ b+"]);
    case.lose(&[1]);
    fs::remove_dir_all(case.files.path().join(STORE)).expect("removes");
    let before = case.files.log_files();
    let (dir, log) = case.start();
    let refused = log.salvage(CollectingLoader::default().begin(&partition(), topic_id()), &mut |_| true);
    let error = refused.expect_err("has no room");
    assert!(error.to_string().contains("too few for the markers"), "{error}");
    log.close().expect("closes");
    dir.close(7).expect("closes");
    assert!(case.start().1.is_closed());
    assert!(case.files.log_files() == before);
    case.restore(1);
    assert_eq!(case.run(), "b0 a1");
}

/// For both producers, the marker after the gap has the opposite outcome of the lost one.
const CONTRADICTED: [&str; 4] = ["a0 b0", "_ a- b+", "_ _ _", "a1 a+ b1 b-"];
/// Positions in a marker, in bytes: offset, control flag, producer id, and outcome.
const FIELDS: [usize; 4] = [7, 22, 50, 69];

/// Flips a bit in the first or the second of two synthetic markers, which follow an empty batch.
fn flip(case: &Case, marker: usize, field: usize) {
    let path = &case.backup[1].0;
    let mut bytes = fs::read(path).expect("reads");
    let at = BatchHeader::LEN + marker * (bytes.len() - BatchHeader::LEN) / 2 + field;
    bytes[at] ^= if field == FIELDS[1] { 0x20 } else { 1 };
    fs::write(path, bytes).expect("writes");
}

/// Without a snapshot, the commit of `b0` can turn into a guessed abort, of which the broker warns.
#[test]
fn keeps_outcomes_when_a_synthetic_marker_is_corrupt() {
    let flips = FIELDS.into_iter().flat_map(|field| [Some((0, field)), Some((1, field))]);
    for corruption in flips.chain([None]) {
        for has_snapshot in [true, false] {
            let case = Case::new(&CONTRADICTED);
            case.lose(&[1, 2]);
            let (dir, mut log) = case.start();
            support::salvage(&mut log);
            if has_snapshot {
                stop(dir, log);
            } else {
                drop((log, dir));
            }
            match corruption {
                Some((marker, field)) => flip(&case, marker, field),
                None => case.lose(&[1]),
            }
            let (_dir, mut log) = case.start();
            if corruption.is_none() {
                support::salvage(&mut log);
            }
            let is_refused = log.reader().batches_from(0).any(|batch| batch.is_err());
            assert_eq!(is_refused, corruption.is_some(), "{corruption:?}, {has_snapshot}");
            assert!(log.discard_corrupt_ranges(&log.reader().corruption(), &mut |_| true).expect("cuts"));
            let found = committed(&log);
            let is_guessed = !has_snapshot && found == "a1";
            assert!(found == "b0 a1" || is_guessed, "{corruption:?}, {has_snapshot}: {found}");
        }
    }
}

/// Leaves a refused log unopened and continues loading, as a broker does. The error must name these files.
struct GoesOn(Vec<PathBuf>);

impl Loader for GoesOn {
    fn begin(&self, partition: &TopicPartition, topic_id: TopicId) -> Box<dyn PartitionLoader> {
        CollectingLoader::default().begin(partition, topic_id)
    }

    fn failed(&self, _: &TopicPartition, error: StorageError) -> Result<(), StorageError> {
        let text = error.to_string();
        assert!(error.is_corruption() && text.contains("move one of the two files away"), "{error}");
        assert!(self.0.iter().all(|path| text.contains(&*path.to_string_lossy())), "{error}");
        Ok(())
    }
}

/// Checks that two consecutive startups refuse the log with an error that names `files`.
fn check_refusal(case: &Case, files: Vec<PathBuf>) {
    let loader = GoesOn(files);
    for _ in 0..2 {
        let dir = case.files.open(DirOptions::default());
        assert_eq!(dir.load(&loader).expect("loads").logs, 0);
        dir.close(7).expect("closes");
    }
}

/// The restored file comes from a replica whose segments begin at other offsets. It begins in the middle of
/// one file, which may be the last one. Or it replaces a lost file, and ends in the middle of the next one.
#[test]
fn keeps_all_files_when_a_restored_one_overlaps() {
    let steps = ["a0 a+", "b0 b+", "c0 c+", "d0 d+"];
    for (offsets, overlapped) in [(1..4, 0), (7..8, 3), (2..5, 2), (4..7, 3)] {
        for has_store in [false, true] {
            let case = Case::new(&steps);
            let restored = case.files.path().join("topic-0").join(format!("{:020}.log", offsets.start));
            let lost = case.backup.iter().position(|(path, _)| *path == restored);
            let all = steps.iter().flat_map(|segment| segment.split(' ')).zip(0..);
            let copied = all.filter(|(_, offset)| offsets.contains(offset));
            let bytes: Vec<u8> = copied.flat_map(|(step, offset)| build(step, offset).to_bytes()).collect();
            fs::write(&restored, bytes).expect("restores");
            if !has_store {
                fs::remove_dir_all(case.files.path().join(STORE)).expect("removes");
            }
            check_refusal(&case, vec![restored.clone(), case.backup[overlapped].0.clone()]);
            fs::remove_file(restored).expect("removes");
            lost.into_iter().for_each(|lost| case.restore(lost));
            assert_eq!(case.run(), "a0 b0 c0 d0", "{offsets:?}, {has_store}");
        }
    }
}

#[test]
fn keeps_kafkas_log_start_while_the_log_cannot_be_opened() {
    let case = Case::new(&["_ _ _", "_ _"]);
    let restored = case.files.path().join("topic-0").join(format!("{:020}.log", 1));
    fs::write(&restored, build("_", 1).to_bytes()).expect("writes");
    fs::remove_dir_all(case.files.path().join(STORE)).expect("removes");
    fs::write(case.files.path().join("log-start-offset-checkpoint"), "0\n1\ntopic 0 2\n").expect("writes");
    check_refusal(&case, vec![restored.clone()]);
    fs::remove_file(restored).expect("removes");
    assert_eq!(case.start().1.log_start(), 2);
}

/// The file begins after the last synced record, where it could be mistaken for a torn write (OT-17).
#[test]
fn keeps_all_files_when_an_overlap_is_behind_the_sync() {
    let files = TestDir::new();
    let dir = files.open(DirOptions::default());
    let mut log = dir.create_log(&partition(), topic_id(), Arc::default()).expect("creates");
    dir.checkpoint().expect("checkpoints");
    for base in [0, 3] {
        log.roll().expect("rolls");
        log.append(&[0, 1, 2].map(|at| simple(base + at, 100))).expect("appends");
    }
    let restored = log.reader().segment_path(1);
    drop((log, dir));
    fs::write(&restored, simple(1, 100).to_bytes()).expect("restores");
    let case = Case { files, backup: Vec::new() };
    check_refusal(&case, vec![restored.clone()]);
    fs::remove_file(restored).expect("removes");
    assert_eq!(batches(&case.start().1).len(), 6);
}

/// A power failure can bring back a file that a truncation has removed.
#[test]
fn truncates_metadata_log_when_a_file_overlaps_without_store() {
    let case = Case::new(&["_ _", "_ _"]);
    let metadata = TopicPartition::new(METADATA_TOPIC, 0);
    let path = case.files.path().join(metadata.to_string());
    fs::rename(case.files.path().join("topic-0"), &path).expect("renames");
    fs::write(path.join(format!("{:020}.log", 1)), build("_", 1).to_bytes()).expect("writes");
    fs::remove_dir_all(case.files.path().join(STORE)).expect("removes");
    let collect = CollectingLoader::default();
    let dir = case.files.open(DirOptions::default());
    dir.open_log(&metadata, topic_id(), collect.begin(&metadata, topic_id())).expect("opens");
    assert_eq!(collect.into_logs()[0].log_end(), 2);
}
