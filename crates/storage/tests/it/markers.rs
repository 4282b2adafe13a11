//! Transactions keep their outcomes if lost files return, or if a substitute is damaged (docs/adr/0069).

use std::{collections::BTreeMap, fs, path::PathBuf, sync::Arc};

use ottla_records::{Batch, BatchBuilder, BatchHeader, NO_SEQUENCE, Producer, Stamped};
use ottla_replica_core::{BatchInfo, Marker, ProducerTable, TransactionEnd};
use ottla_storage::{
    Collect, DirOptions, Fault, Loader, Log, LogConfig, LogDir, PartitionLoader, SegmentRewrite, Transfers,
};
use ottla_types::{METADATA_TOPIC, Millis, Offset, TopicId, TopicPartition};

use crate::support::{STORE, TestDir, partition, simple, topic_id};

/// Builds the batch of a step. A letter is a producer, which writes a sequence, commits (+) or aborts (-).
/// The steps `_` and `~` have no producer, and compaction removes `~`.
fn build(step: &str, offset: Offset) -> Stamped {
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

impl Transfers for Unpaced {
    type End = Fault;

    fn next_bytes(&self) -> usize {
        usize::MAX
    }

    fn transferred(&self, _: usize) -> Result<(), Fault> {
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

/// Stops cleanly, with a snapshot of the producers.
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
            if TransactionEnd::of(batch).expect("a marker").marker == Marker::Commit {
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
    /// Writes one segment for each text of steps.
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

    /// Returns the path and the bytes of the only segment that a start has written.
    fn substitutes(&self) -> (PathBuf, Vec<u8>) {
        let entries = fs::read_dir(self.files.path().join("topic-0")).expect("lists");
        let paths = entries.map(|entry| entry.expect("lists").path());
        let mut segments = paths.filter(|path| path.extension().is_some_and(|kind| kind == "log"));
        let path = segments.find(|path| self.backup.iter().all(|(old, _)| old != path)).expect("is there");
        (path.clone(), fs::read(path).expect("reads"))
    }
}

/// `b` outlasts the lost segment. `c` begins in it, and has its marker after the second gap.
#[test]
fn keeps_commits_when_a_compacted_segment_is_restored() {
    for middle in ["_ a+ c0 d0 _ _", "_ a+ c0 d0 ~ ~"] {
        for keeps_substitutes in [true, false] {
            let case = Case::new(&["a0 b0 ~ ~", middle, "b+ c+ d-"]);
            case.lose(&[1]);
            assert_eq!(case.run(), "a0 b0");
            if !keeps_substitutes {
                fs::remove_file(case.substitutes().0).expect("removes");
            }
            case.restore(1);
            for _ in 0..2 {
                assert_eq!(case.run(), "a0 b0 c0", "{middle}, {keeps_substitutes}");
            }
        }
    }
}

/// The substitute for `a0` lies in the gap after the restored segment, so no file overlaps it.
#[test]
fn hides_aborted_records_when_a_substitute_is_in_a_gap() {
    let case = Case::new(&["a0", "_ a+ a1 ~ ~", "a-"]);
    case.lose(&[1]);
    assert_eq!(case.run(), "a0");
    case.restore(1);
    assert_eq!(case.run(), "a0");
}

/// `a` commits in the second lost segment, `b` aborts in the first one, and `c` outlasts both.
#[test]
fn keeps_outcomes_when_a_part_of_a_hole_is_restored() {
    for (first, restored, count, expected) in [
        ("a0 b0 c0", 2, 4, "a0 c0 b1"),
        ("a0 b0 c0", 1, 4, "a0 c0 a1 c1"),
        ("a0 b0 c0", 1, 2, "a0 c0 a1"),
        ("a0 b0 c0 ~", 2, 4, "a0 c0 b1"),
        // The gap before `a1` could be a hole with a marker.
        ("a0 b0 c0 ~", 1, 4, "a0 c0 c1"),
    ] {
        let case = Case::new(&[first, "_ a1 c1 b-", "_ a+ b1 b+", "a2 a- c+"]);
        case.lose(&[1, 2]);
        assert_eq!(case.run(), "a0 c0");
        case.shorten(restored, count);
        for _ in 0..2 {
            assert_eq!(case.run(), expected, "{first}: {count} batches of segment {restored}");
        }
    }
}

#[test]
fn hides_aborted_records_when_a_gap_precedes_their_file() {
    let case = Case::new(&["a0 ~", "_ a1", "_ a-", "a2 a+"]);
    case.lose(&[1, 2]);
    assert_eq!(case.run(), "a2");
    case.restore(1);
    assert_eq!(case.run(), "a2");
}

#[test]
fn keeps_outcomes_when_files_return_one_by_one() {
    let case = Case::new(&["a0 b0", "_ a+ _", "_ a1 b1", "_ a- b+", "a2 a+ b2 b-"]);
    case.lose(&[1, 2, 3]);
    assert_eq!(case.run(), "a0 b0 a2");
    // The hole before `a1` and `b1` may have ended their transactions, so both count as aborted.
    case.restore(2);
    assert_eq!(case.run(), "a0 b0 a2");
    case.restore(3);
    assert_eq!(case.run(), "a0 b0 b1 a2");
    case.restore(1);
    assert_eq!(case.run(), "a0 b0 b1 a2");
}

/// `a` outlasts the hole. The marker of `b` stays lost.
#[test]
fn aborts_only_new_transactions_when_a_short_file_grows() {
    let case = Case::new(&["_", "a0 b0 _ b- _", "a+ b1 b+"]);
    case.shorten(1, 1);
    assert_eq!(case.run(), "a0 b1");
    case.shorten(1, 2);
    assert_eq!(case.run(), "a0 b1");
}

#[test]
fn aborts_a_restored_transaction_when_no_marker_follows() {
    let case = Case::new(&["_ ~", "_ a0", "_ a-", "b0 b+"]);
    case.lose(&[1, 2]);
    assert_eq!(case.run(), "b0");
    case.restore(1);
    assert_eq!(case.run(), "b0");
}

#[test]
fn keeps_outcomes_when_killed_during_a_restore() {
    let case = Case::new(&["a0 b0", "_ _ _", "_ a+ _", "a1 a- b+"]);
    case.lose(&[1, 2]);
    assert_eq!(case.run(), "a0 b0");
    let (path, bytes) = case.substitutes();
    let store = case.files.path().join(STORE);
    let old_store = tempfile::tempdir().expect("a temporary directory");
    crate::support::copy(&store, old_store.path());
    case.restore(2);
    drop(case.start());
    fs::write(path, bytes).expect("writes");
    fs::remove_dir_all(&store).expect("removes");
    crate::support::copy(old_store.path(), &store);
    assert_eq!(case.run(), "a0 b0");
}

/// The next markers of both producers have the other outcome.
const CONTRADICTED: [&str; 4] = ["a0 b0", "_ a- b+", "_ _ _", "a1 a+ b1 b-"];
/// Positions in a marker, in bytes: offset, control flag, producer id, and outcome.
const FIELDS: [usize; 4] = [7, 22, 50, 69];

/// Flips a bit in the first or the second of two substitutes.
fn flip(case: &Case, marker: usize, field: usize) {
    let (path, mut bytes) = case.substitutes();
    let at = marker * bytes.len() / 2 + field;
    bytes[at] ^= if field == FIELDS[1] { 0x20 } else { 1 };
    fs::write(path, bytes).expect("writes");
}

/// Without a snapshot, the commit of `b0` can turn into a guessed abort, of which the broker warns.
#[test]
fn keeps_outcomes_when_a_substitute_is_damaged() {
    let flips = FIELDS.into_iter().flat_map(|field| [Some((0, field)), Some((1, field))]);
    for damage in flips.chain([None]) {
        for has_snapshot in [true, false] {
            let case = Case::new(&CONTRADICTED);
            case.lose(&[1, 2]);
            let (dir, log) = case.start();
            if has_snapshot {
                stop(dir, log);
            } else {
                drop((log, dir));
            }
            match damage {
                Some((marker, field)) => flip(&case, marker, field),
                None => fs::remove_file(case.substitutes().0).expect("removes"),
            }
            let (_dir, mut log) = case.start();
            let is_refused = log.reader().batches_from(0).any(|batch| batch.is_err());
            assert_eq!(is_refused, damage.is_some(), "{damage:?}, {has_snapshot}");
            log.cut_out(&log.reader().damage()).expect("cuts");
            let found = committed(&log);
            let is_guessed = !has_snapshot && found == "a1";
            assert!(found == "b0 a1" || is_guessed, "{damage:?}, {has_snapshot}: {found}");
        }
    }
}

#[test]
fn trusts_no_damaged_substitute_when_a_file_is_restored() {
    for restored in [&[2][..], &[1, 2]] {
        let case = Case::new(&CONTRADICTED);
        case.lose(&[1, 2]);
        assert_eq!(case.run(), "b0 a1");
        // The abort now reads as a commit.
        flip(&case, 1, FIELDS[3]);
        restored.iter().for_each(|segment| case.restore(*segment));
        assert_eq!(case.run(), "b0 a1", "{restored:?}");
    }
}

/// Leaves a refused log closed and goes on, as a broker does. The error must name these files.
struct GoesOn(Vec<PathBuf>);

impl Loader for GoesOn {
    fn begin(&self, partition: &TopicPartition, topic_id: TopicId) -> Box<dyn PartitionLoader> {
        Collect::default().begin(partition, topic_id)
    }

    fn failed(&self, _: &TopicPartition, fault: Fault) -> Result<(), Fault> {
        let text = fault.to_string();
        assert!(fault.is_damage() && text.contains("move one of the two files away"), "{fault}");
        assert!(self.0.iter().all(|path| text.contains(&*path.to_string_lossy())), "{fault}");
        Ok(())
    }
}

#[test]
fn stays_closed_when_a_damaged_substitute_is_overlapped() {
    let case = Case::new(&CONTRADICTED);
    case.lose(&[1, 2]);
    assert_eq!(case.run(), "b0 a1");
    flip(&case, 0, FIELDS[1]);
    case.restore(1);
    case.restore(2);
    check_refusal(&case, vec![case.substitutes().0]);
    fs::remove_file(case.substitutes().0).expect("removes");
    assert_eq!(case.run(), "b0 a1");
}

/// Checks that two starts refuse the log with an error that names `files`.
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
            if let Some(lost) = lost {
                case.lose(&[lost]);
                case.run();
            }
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

/// A power cut can bring back a file that a truncation has removed.
#[test]
fn cuts_metadata_log_when_a_file_overlaps_without_store() {
    let case = Case::new(&["_ _", "_ _"]);
    let metadata = TopicPartition::new(METADATA_TOPIC, 0);
    let path = case.files.path().join(metadata.to_string());
    fs::rename(case.files.path().join("topic-0"), &path).expect("renames");
    fs::write(path.join(format!("{:020}.log", 1)), build("_", 1).to_bytes()).expect("writes");
    fs::remove_dir_all(case.files.path().join(STORE)).expect("removes");
    let collect = Collect::default();
    let dir = case.files.open(DirOptions::default());
    dir.open_log(&metadata, topic_id(), collect.begin(&metadata, topic_id())).expect("opens");
    assert_eq!(collect.into_logs()[0].log_end(), 2);
}
