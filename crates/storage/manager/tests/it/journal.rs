//! The write-ahead journal. A power failure is imitated by dropping the logs and removing the bytes from
//! their segments that were appended after the last sync. The tests in `compat-tests` use real power
//! failures.

use std::{
    cell::RefCell,
    fs,
    os::unix::fs::FileExt,
    path::PathBuf,
    sync::{Arc, atomic::AtomicUsize, atomic::Ordering},
};

use ottla_storage::{
    CollectingLoader, DirOptions, JournalContent, Log, LogConfig, LogDir, LogReader, StorageError,
    inspect_journal, lacks_journal,
};
use ottla_types::TopicPartition;
use proptest::prelude::*;

use crate::support::{STORE, TestDir, contents, read_all, salvage, simple, topic_id};

const BLOCK: u64 = 4096;

/// A log directory with some logs, and the batches that each of them must have.
struct Broker {
    files: TestDir,
    dir: Option<LogDir>,
    logs: Vec<Log>,
    expected: Vec<Vec<Vec<u8>>>,
}

impl Broker {
    /// Creates logs that have joined the journal, with one record each.
    fn new(logs: usize) -> Self {
        let files = TestDir::new();
        let dir = files.open(DirOptions::default());
        let mut broker = Self { files, dir: Some(dir), logs: Vec::new(), expected: vec![Vec::new(); logs] };
        for number in 0..logs {
            broker.logs.push(broker.create(number));
            assert!(!broker.produce(number, 10), "the first sync must also cover the new files");
        }
        broker
    }

    fn dir(&self) -> &LogDir {
        self.dir.as_ref().expect("is running")
    }

    fn create(&self, number: usize) -> Log {
        let name = TopicPartition::new("topic", number as i32);
        self.dir().create_log(&name, topic_id(), Arc::default()).expect("creates")
    }

    fn journal(&self) -> PathBuf {
        self.files.path().join("ottla-journal")
    }

    fn append(&mut self, log: usize, size: usize) {
        let batch = simple(self.logs[log].log_end(), size);
        self.expected[log].push(batch.to_bytes().to_vec());
        self.logs[log].append(&[batch]).expect("appends");
    }

    /// Appends a record and makes it durable. Returns true if that needed no sync of the segment.
    fn produce(&mut self, log: usize, size: usize) -> bool {
        self.append(log, size);
        commit(self.dir(), vec![self.logs[log].reader()]) == 1
    }

    fn truncate(&mut self, log: usize, offset: usize) {
        self.logs[log].truncate_to(offset as i64).expect("truncates");
        self.expected[log].truncate(offset);
    }

    fn checkpoint_journal(&self) {
        self.dir().checkpoint_journal(2, &|| false).expect("syncs");
    }

    fn kill(&mut self) {
        self.logs.clear();
        self.dir = None;
    }

    fn cut_power(&mut self) {
        for (log, batches) in self.logs.iter().zip(&self.expected) {
            let reader = log.reader();
            for segment in reader.segments().iter().filter(|segment| segment.size > 0) {
                let synced =
                    batches[..reader.recovery_point() as usize].iter().skip(segment.base_offset as usize);
                let size = segment.size.min(synced.map(|batch| batch.len() as u64).sum());
                let file = fs::File::options().write(true).open(reader.segment_path(segment.base_offset));
                file.and_then(|file| file.set_len(size)).expect("truncates");
            }
        }
        self.kill();
    }

    fn start(&mut self) {
        let dir = self.files.open(DirOptions::default());
        let loader = CollectingLoader::new(LogConfig::default());
        dir.load(&loader).expect("loads");
        self.logs = loader.into_logs();
        self.dir = Some(dir);
    }

    fn stop(&mut self) {
        self.logs.drain(..).for_each(|log| log.close().expect("closes"));
        self.dir.take().expect("is running").close(1).expect("closes");
    }

    #[track_caller]
    fn assert_complete(&self) {
        assert_eq!(self.logs.len(), self.expected.len());
        for (log, batches) in self.logs.iter().zip(&self.expected) {
            assert_eq!((log.loss(), log.log_end()), (None, batches.len() as i64), "{}", log.partition());
            assert!(read_all(&log.reader(), 0, 1 << 20) == batches.concat(), "{}", log.partition());
        }
    }

    fn flip_journal_byte(&self, position: u64) {
        let byte = fs::read(self.journal()).expect("reads")[position as usize];
        let file = fs::File::options().write(true).open(self.journal()).expect("opens");
        file.write_all_at(&[byte ^ 1], position).expect("writes");
    }
}

/// Makes logs durable as the replica manager does. Returns how many of them used the journal.
fn commit(dir: &LogDir, logs: Vec<Arc<LogReader>>) -> usize {
    let bypassed = RefCell::new(Vec::new());
    let write = dir.write_journal(logs, &|logs| bypassed.borrow_mut().extend(logs));
    for log in bypassed.into_inner() {
        log.sync_up_to(log.log_end()).expect("syncs");
        log.join_journal();
    }
    write.durable.len()
}

#[test]
fn restores_many_logs_from_one_write() {
    let mut broker = Broker::new(20);
    (0..20).for_each(|log| broker.append(log, 100));
    assert_eq!(commit(broker.dir(), broker.logs.iter().map(Log::reader).collect()), 20);
    let offsets = |log: &Log| (log.reader().recovery_point(), log.reader().durable_end());
    assert!(broker.logs.iter().all(|log| offsets(log) == (1, 2)));
    let journal = fs::read(broker.journal()).expect("reads");
    assert!(journal[3 * BLOCK as usize..].iter().all(|byte| *byte == 0), "one frame of at most two blocks");

    broker.cut_power();
    assert_eq!(inspect_journal(broker.files.path()).expect("reads"), JournalContent::Records);
    broker.start();
    broker.assert_complete();
    assert_eq!(inspect_journal(broker.files.path()).expect("reads"), JournalContent::Empty);
}

#[test]
fn uses_several_frames_when_the_logs_do_not_fit_into_one() {
    let mut broker = Broker::new(20);
    (0..20).for_each(|log| broker.append(log, 100_000));
    assert_eq!(commit(broker.dir(), broker.logs.iter().map(Log::reader).collect()), 20);
    broker.cut_power();
    broker.start();
    broker.assert_complete();
}

#[test]
fn syncs_the_segment_when_there_is_much_data_or_a_new_file() {
    let mut broker = Broker::new(1);
    assert_eq!([100, 200_000, 100].map(|size| broker.produce(0, size)), [true, false, true]);
    broker.logs[0].roll().expect("rolls");
    assert_eq!([100, 100].map(|size| broker.produce(0, size)), [false, true]);
    broker.cut_power();
    broker.start();
    broker.assert_complete();
}

#[test]
fn syncs_the_segment_while_the_journal_is_full() {
    let mut broker = Broker::new(1);
    let journaled = (0..1_000).take_while(|_| broker.produce(0, 120_000)).count();
    assert!(journaled < 1_000 && broker.dir().journal_needs_checkpoint());
    assert!(fs::metadata(broker.journal()).expect("is there").len() <= BLOCK + (64 << 20));
    assert!(broker.dir().journal_bytes() >= journaled * 120_000);
    broker.checkpoint_journal();
    assert_eq!((broker.dir().journal_bytes(), broker.dir().journal_needs_checkpoint()), (0, false));
    assert!(broker.produce(0, 100));
    broker.cut_power();
    broker.start();
    broker.assert_complete();
}

#[test]
fn syncs_the_segment_when_its_new_bytes_are_corrupt() {
    let mut broker = Broker::new(1);
    broker.append(0, 100);
    let reader = broker.logs[0].reader();
    let file = fs::File::options().write(true).open(reader.segment_path(0)).expect("opens");
    file.write_all_at(&[0; 8], reader.size() - 8).expect("writes");
    assert_eq!(commit(broker.dir(), vec![reader]), 0);
}

#[test]
fn leaves_no_records_and_no_keys_after_a_clean_shutdown() {
    let mut broker = Broker::new(1);
    assert!(broker.produce(0, 100));
    broker.stop();
    assert_eq!(fs::metadata(broker.journal()).expect("is there").len(), BLOCK);
    assert!(!broker.files.log_files().keys().any(|name| name.to_string_lossy().contains("journal")));
    fs::remove_file(broker.journal()).expect("removes");
    broker.start();
    broker.assert_complete();
}

#[test]
fn restores_the_records_when_the_index_store_is_lost_too() {
    let mut broker = Broker::new(1);
    assert!(broker.produce(0, 100));
    broker.cut_power();
    fs::remove_dir_all(broker.files.path().join(STORE)).expect("removes");
    broker.start();
    broker.assert_complete();
}

#[test]
fn repairs_a_page_that_the_power_failure_has_left_empty() {
    let mut broker = Broker::new(1);
    assert!(broker.produce(0, 20_000) && broker.produce(0, 100));
    let path = broker.logs[0].reader().segment_path(0);
    broker.kill();
    fs::File::options()
        .write(true)
        .open(path)
        .and_then(|it| it.write_all_at(&[0; 4096], BLOCK))
        .expect("writes");
    broker.start();
    broker.assert_complete();
}

#[test]
fn brings_no_truncated_record_back_from_any_version_of_the_journal() {
    for (offset, restores_old_journal) in [(0, false), (2, false), (0, true), (2, true)] {
        let mut broker = Broker::new(1);
        (0..3).for_each(|_| assert!(broker.produce(0, 100)));
        let old_journal = fs::read(broker.journal()).expect("reads");
        broker.truncate(0, offset);
        if restores_old_journal {
            broker.checkpoint_journal();
        }
        broker.cut_power();
        fs::write(broker.journal(), old_journal).expect("writes");
        broker.start();
        broker.assert_complete();
    }
}

#[test]
fn writes_nothing_into_a_new_log_of_the_same_name() {
    let mut broker = Broker::new(1);
    assert!(broker.produce(0, 100));
    let old = broker.logs.remove(0);
    broker.dir().remove_log(old).expect("removes");
    broker.logs.push(broker.create(0));
    broker.expected[0].clear();
    broker.produce(0, 10);
    broker.cut_power();
    broker.start();
    broker.assert_complete();
}

#[test]
fn writes_nothing_into_a_segment_that_was_replaced() {
    let mut broker = Broker::new(1);
    assert!(broker.produce(0, 100));
    broker.logs[0].rewrite_leader_epoch(1, 7).expect("rewrites");
    broker.expected[0][1][12..16].copy_from_slice(&7_i32.to_be_bytes());
    broker.cut_power();
    broker.start();
    broker.assert_complete();
}

#[test]
fn writes_nothing_into_a_log_that_kafka_has_used_since() {
    let mut broker = Broker::new(1);
    assert!(broker.produce(0, 100));
    let index = broker.logs[0].reader().segment_path(0).with_extension("index");
    broker.cut_power();
    fs::write(index, b"").expect("writes");
    broker.expected[0].pop();
    broker.start();
    broker.assert_complete();
}

#[test]
fn syncs_a_log_before_it_becomes_a_stray() {
    let mut broker = Broker::new(1);
    assert!(broker.produce(0, 100));
    let log = broker.logs.remove(0);
    let reader = log.reader();
    let stray = broker.dir().stray_log(log).expect("renames");
    assert!(!stray.join("ottla-journal.key").exists() && reader.recovery_point() == 2);
    broker.checkpoint_journal();
}

#[test]
fn keeps_the_records_of_a_log_that_was_dropped() {
    let mut broker = Broker::new(1);
    assert!(broker.produce(0, 100));
    broker.logs.clear();
    broker.dir.take().expect("is running").close(1).expect_err("the log is not synced");
    assert_eq!(inspect_journal(broker.files.path()).expect("reads"), JournalContent::Records);
}

/// A way to lose the journal's records. The second argument is an older copy of the journal.
type LoseJournal = fn(&Broker, &[u8]);

#[test]
fn closes_the_logs_that_depended_on_a_lost_journal() {
    let losses: [LoseJournal; 5] = [
        |broker, _| {
            let file = fs::File::options().write(true).open(broker.journal());
            file.and_then(|file| file.set_len(3 * BLOCK)).expect("truncates");
        },
        |broker, _| fs::remove_file(broker.journal()).expect("removes"),
        |broker, _| broker.flip_journal_byte(20),
        |broker, _| broker.flip_journal_byte(2 * BLOCK + 100),
        |broker, old| fs::write(broker.journal(), old).expect("writes"),
    ];
    // Only the truncated journal still has a frame that can be replayed.
    for (lose, log_end) in losses.into_iter().zip([3, 2, 2, 2, 2]) {
        let mut broker = Broker::new(2);
        let old_journal = fs::read(broker.journal()).expect("reads");
        assert!(broker.produce(0, 100));
        broker.checkpoint_journal();
        assert!(broker.produce(0, 100) && broker.produce(0, 100));
        broker.truncate(1, 0);
        broker.cut_power();
        lose(&broker, &old_journal);
        let mut files = None;
        for _ in 0..2 {
            broker.start();
            assert_eq!(broker.logs.iter().map(Log::is_closed).collect::<Vec<_>>(), [true, false]);
            let problem = broker.logs[0].reader().loss_description().expect("is closed");
            assert!(problem.contains("ottla-journal was lost"), "{problem}");
            let files = files.get_or_insert_with(|| broker.files.log_files());
            broker.stop();
            assert!(broker.files.log_files() == *files, "a closed log has changed");
        }
        broker.start();
        salvage(&mut broker.logs[0]);
        broker.kill();
        broker.start();
        assert_eq!((broker.logs[0].is_closed(), broker.logs[0].log_end()), (false, log_end));
    }
}

#[test]
fn replays_a_lost_journal_that_is_put_back_after_a_clean_shutdown() {
    let mut broker = Broker::new(2);
    assert!(broker.produce(0, 100));
    broker.truncate(1, 0);
    broker.cut_power();
    let journal = fs::read(broker.journal()).expect("reads");
    fs::remove_file(broker.journal()).expect("removes");
    broker.start();
    assert!(broker.logs[0].is_closed() && !broker.produce(1, 100) && broker.produce(1, 100));
    broker.stop();
    fs::write(broker.journal(), journal).expect("writes");
    broker.start();
    broker.assert_complete();
}

#[test]
fn closes_a_log_whose_files_were_absent_during_the_replay() {
    for absent in ["topic-0", "topic-0/00000000000000000000.log"] {
        let mut broker = Broker::new(1);
        broker.dir().checkpoint().expect("writes");
        assert!(broker.produce(0, 100));
        broker.cut_power();
        let path = broker.files.path().join(absent);
        let elsewhere = broker.files.path().join("elsewhere");
        fs::rename(&path, &elsewhere).expect("renames");
        drop(broker.files.open(DirOptions::default()));
        fs::rename(&elsewhere, &path).expect("renames");
        broker.start();
        assert!(broker.logs[0].is_closed(), "{absent}");
    }
}

#[test]
fn closes_a_log_whose_newest_segment_is_lost_before_a_checkpoint_knows_it() {
    let mut broker = Broker::new(1);
    broker.dir().checkpoint().expect("writes");
    broker.logs[0].roll().expect("rolls");
    assert!(!broker.produce(0, 100) && broker.produce(0, 100));
    let newest = broker.logs[0].reader().segment_path(1);
    broker.kill();
    fs::remove_file(newest).expect("removes");
    broker.start();
    assert!(broker.logs[0].is_closed());
}

#[test]
fn tells_without_a_startup_whether_a_log_lacks_its_journal() {
    let mut broker = Broker::new(1);
    let segment = broker.logs[0].reader().segment_path(0);
    let lacks = || lacks_journal(&segment).expect("reads");
    broker.kill();
    assert!(!lacks());
    fs::write(segment.with_file_name("ottla-journal.key"), b"corrupt").expect("writes");
    assert!(lacks());
    fs::write(segment.with_extension("index"), b"").expect("writes");
    assert!(!lacks(), "Kafka has used the log");
}

#[test]
fn closes_a_new_log_whose_only_segment_is_lost() {
    let mut broker = Broker::new(1);
    assert!(broker.produce(0, 100));
    let segment = broker.logs[0].reader().segment_path(0);
    broker.kill();
    fs::remove_file(segment).expect("removes");
    broker.start();
    assert!(broker.logs[0].is_closed());
}

#[test]
fn closes_a_log_whose_segment_ends_before_its_entries_begin() {
    let mut broker = Broker::new(1);
    broker.dir().checkpoint().expect("writes");
    assert!(!broker.produce(0, 200_000) && broker.produce(0, 100));
    let segment = fs::File::options().write(true).open(broker.logs[0].reader().segment_path(0));
    broker.kill();
    segment.and_then(|file| file.set_len(broker.expected[0][0].len() as u64)).expect("truncates");
    broker.start();
    assert!(broker.logs[0].is_closed());
}

#[test]
fn keeps_the_journal_when_a_segment_cannot_be_written() {
    let mut broker = Broker::new(1);
    assert!(broker.produce(0, 100));
    let segment = broker.logs[0].reader().segment_path(0);
    broker.cut_power();
    let elsewhere = broker.files.path().join("elsewhere");
    fs::rename(&segment, &elsewhere).and_then(|()| fs::create_dir(&segment)).expect("replaces");
    LogDir::open(broker.files.path(), DirOptions::default(), broker.files.clock.clone()).expect_err("fails");
    fs::remove_dir(&segment).and_then(|()| fs::rename(&elsewhere, &segment)).expect("restores");
    broker.start();
    broker.assert_complete();
}

#[test]
fn opens_a_log_whose_journaled_segment_was_deleted_by_retention() {
    let mut broker = Broker::new(1);
    assert!(broker.produce(0, 100));
    broker.logs[0].roll().expect("rolls");
    broker.append(0, 100);
    broker.logs[0].advance_log_start(2, b"").expect("moves");
    broker.logs[0].delete_below_start().expect("deletes");
    broker.kill();
    broker.start();
    assert_eq!((broker.logs[0].loss(), broker.logs[0].log_end()), (None, 3));
}

#[test]
fn has_a_format_that_older_versions_refuse_until_the_journal_is_empty() {
    let mut broker = Broker::new(1);
    let path = broker.files.path().join(STORE).join("FORMAT");
    let format = || fs::read(&path).expect("reads")[0];
    broker.kill();
    assert_eq!(format(), b'2');
    broker.start();
    assert_eq!(format(), b'1');
    assert!(!broker.produce(0, 100) && format() == b'2');
    broker.stop();
    assert_eq!(format(), b'1');
}

#[test]
fn opens_a_log_that_was_resynced_after_the_loss_of_the_journal() {
    let mut broker = Broker::new(1);
    broker.cut_power();
    fs::remove_file(broker.journal()).expect("removes");
    broker.start();
    broker.logs[0].move_segments_to_stray().expect("moves");
    broker.logs[0].truncate_fully_and_start_at(0).expect("truncates");
    broker.append(0, 100);
    broker.kill();
    broker.start();
    assert_eq!((broker.logs[0].is_closed(), broker.logs[0].log_end()), (false, 1));
}

#[test]
fn reports_no_loss_when_only_the_last_write_is_torn() {
    let mut broker = Broker::new(1);
    assert!(broker.produce(0, 100) && broker.produce(0, 100));
    broker.cut_power();
    broker.flip_journal_byte(2 * BLOCK + 100);
    broker.expected[0].pop();
    broker.start();
    broker.assert_complete();
}

#[test]
fn changes_nothing_when_the_journal_has_another_format() {
    let mut broker = Broker::new(1);
    broker.stop();
    let mut header = b"OttlaWAL\0\0\0\x02".to_vec();
    header.resize(508, 0);
    header.extend(crc32c::crc32c(&header).to_be_bytes());
    fs::write(broker.journal(), header).expect("writes");
    let store = contents(&broker.files.path().join(STORE));
    let opened = LogDir::open(broker.files.path(), DirOptions::default(), broker.files.clock.clone());
    assert!(matches!(opened, Err(StorageError::OtherVersion { what, .. }) if what.contains("format 2")));
    assert!(contents(&broker.files.path().join(STORE)) == store);
}

#[test]
fn loses_nothing_when_writes_and_checkpoints_overlap() {
    let mut broker = Broker::new(4);
    let dir = broker.dir().clone();
    let readers: Vec<_> = broker.logs.iter().map(Log::reader).collect();
    let rounds = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                while rounds.load(Ordering::Relaxed) < 300 {
                    let ends: Vec<_> = readers.iter().map(|log| log.log_end()).collect();
                    commit(&dir, readers.clone());
                    assert!(readers.iter().zip(ends).all(|(log, end)| log.durable_end() >= end));
                }
            });
        }
        for round in 0..300 {
            assert!(broker.produce(round % 4, 3_000));
            if round % 70 == 69 {
                broker.checkpoint_journal();
            }
            rounds.fetch_add(1, Ordering::Relaxed);
        }
    });
    drop((dir, readers));
    broker.cut_power();
    broker.start();
    broker.assert_complete();
}

#[derive(Clone, Debug)]
enum Step {
    Produce(usize),
    Roll,
    Truncate(prop::sample::Index),
    CheckpointJournal,
    CheckpointLogs,
    Kill,
    CutPower,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => (1..9_000_usize).prop_map(Step::Produce),
        1 => Just(Step::Produce(140_000)),
        1 => Just(Step::Roll),
        2 => any::<prop::sample::Index>().prop_map(Step::Truncate),
        1 => Just(Step::CheckpointJournal),
        1 => Just(Step::CheckpointLogs),
        1 => Just(Step::Kill),
        1 => Just(Step::CutPower),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::size::sized(24, 400)))]

    #[test]
    fn keeps_exactly_the_acknowledged_records(steps in prop::collection::vec((0..2_usize, step()), 1..60)) {
        let mut broker = Broker::new(2);
        for (log, step) in steps.into_iter().chain([(0, Step::CutPower)]) {
            match step {
                Step::Produce(size) => drop(broker.produce(log, size)),
                Step::Roll => broker.logs[log].roll().expect("rolls"),
                Step::Truncate(at) => broker.truncate(log, at.index(broker.expected[log].len() + 1)),
                Step::CheckpointJournal => broker.checkpoint_journal(),
                Step::CheckpointLogs => _ = broker.dir().checkpoint().expect("writes"),
                Step::Kill => broker.kill(),
                Step::CutPower => broker.cut_power(),
            }
            if broker.dir.is_none() {
                broker.start();
                broker.assert_complete();
                // The replay has synced the segments, but their recovery points do not show that.
                broker.dir().sync_logs().expect("syncs");
            }
        }
    }
}
