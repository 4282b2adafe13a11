//! Removes, truncates and restores synced segment files of a stopped log (docs/adr/0081).
//!
//! The expected result of recovery is computed from the model's batches and the sizes of the files alone.

use std::{fs, ops::Range, path::PathBuf};

use ottla_records::{Batch, StampedBatch};
use ottla_storage::Log;
use ottla_storage_core::recovery::LogLoss;
use ottla_types::Offset;
use proptest::{prelude::*, sample::Index};

use super::{Run, Step, config};
use crate::support::{self, contents};

#[derive(Clone, Debug)]
pub(super) struct Plan {
    /// Each round stops the log, changes files, and opens the log again. The flag is true if it is stopped by
    /// a kill.
    rounds: Vec<(bool, Vec<Change>)>,
    /// True if the operator accepts the loss in the end. Otherwise all files are restored.
    gives_up: bool,
}

#[derive(Clone, Copy, Debug)]
enum Change {
    Remove(Index),
    RemoveOldest,
    /// Truncates a file to a number of complete batches. If the flag is set, half of the next batch stays
    /// too.
    Shorten(Index, Index, bool),
    PutBack(Index),
}

pub(super) fn plan() -> impl Strategy<Value = Plan> {
    let index = any::<Index>;
    let change = prop_oneof![
        2 => index().prop_map(Change::Remove),
        2 => Just(Change::RemoveOldest),
        2 => (index(), index(), any::<bool>()).prop_map(|(file, at, torn)| Change::Shorten(file, at, torn)),
        3 => index().prop_map(Change::PutBack),
    ];
    let rounds = prop::collection::vec((any::<bool>(), prop::collection::vec(change, 1..3)), 1..5);
    (rounds, any::<bool>()).prop_map(|(rounds, gives_up)| Plan { rounds, gives_up })
}

/// A segment file, with the batches that it should have.
struct File {
    path: PathBuf,
    offsets: Range<Offset>,
    batches: Vec<StampedBatch>,
    /// The present size. `None` if the file is gone.
    size: Option<usize>,
}

impl File {
    fn bytes(&self) -> Vec<u8> {
        self.batches.iter().flat_map(StampedBatch::to_bytes).collect()
    }

    fn size_of(&self, batches: usize) -> usize {
        self.batches[..batches].iter().map(StampedBatch::size_in_bytes).sum()
    }

    fn is_whole(&self) -> bool {
        self.size == Some(self.size_of(self.batches.len()))
    }

    fn resize(&mut self, size: Option<usize>) {
        match size {
            Some(size) => fs::write(&self.path, &self.bytes()[..size]).expect("writes"),
            None if self.size.is_some() => fs::remove_file(&self.path).expect("removes"),
            None => {}
        }
        self.size = size;
    }

    fn put_back(&mut self) {
        self.resize(Some(self.size_of(self.batches.len())));
    }

    /// Returns the offsets after the last complete batch.
    fn lost(&self) -> Range<Offset> {
        let left = (1..=self.batches.len()).rfind(|count| Some(self.size_of(*count)) <= self.size);
        left.map_or(self.offsets.start, |count| self.batches[count - 1].header.next_offset())
            ..self.offsets.end
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// The log opens, and begins with the file at this index.
    Opens(usize),
    /// No byte is left, as on a new disk.
    Empty,
    Closed,
}

/// The files of a log.
struct Disk {
    files: Vec<File>,
    /// The log start before the first change.
    start: Offset,
    /// Index of the file with which the log began when it was last open.
    first: usize,
}

impl Disk {
    fn change(&mut self, change: Change) {
        let is_wanted = |file: &&mut File| match change {
            Change::PutBack(_) => !file.is_whole(),
            _ => file.size.is_some() && !file.batches.is_empty(),
        };
        let mut files: Vec<_> = self.files.iter_mut().filter(is_wanted).collect();
        let count = files.len();
        match change {
            _ if count == 0 => {}
            Change::Remove(at) => files[at.index(count)].resize(None),
            Change::RemoveOldest => files[0].resize(None),
            Change::Shorten(at, left, torn) => {
                let file = &mut *files[at.index(count)];
                let left = left.index(file.batches.len());
                let size = file.size_of(left) + usize::from(torn) * file.batches[left].size_in_bytes() / 2;
                file.resize(Some(size));
            }
            Change::PutBack(at) => files[at.index(count)].put_back(),
        }
    }

    /// Returns the index of the oldest file that belongs to the log. Restored older files become part of the
    /// log again if they lead up to its start without a gap.
    fn begin(&self) -> usize {
        self.files[..self.first].iter().rposition(|file| !file.is_whole()).map_or(0, |broken| broken + 1)
    }

    fn outcome(&self) -> Outcome {
        let begin = self.begin();
        let files = &self.files[begin..];
        match files.iter().position(|file| file.size.is_some()) {
            Some(gone) if files[gone..].iter().all(File::is_whole) => Outcome::Opens(begin + gone),
            _ if files.iter().all(|file| file.size.unwrap_or(0) == 0) => Outcome::Empty,
            _ => Outcome::Closed,
        }
    }

    /// Returns the offsets that a salvage must discard.
    fn lost(&self) -> Vec<Offset> {
        self.files[self.first..].iter().flat_map(File::lost).filter(|at| *at >= self.start).collect()
    }
}

/// Returns the batches with records. All empty ones must lie within the `lost` offsets.
fn records(log: &Log, lost: &[Offset]) -> Vec<u8> {
    let all: Vec<Batch> = log.reader().batches_from(log.log_start()).map(|it| it.expect("reads")).collect();
    let (empty, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|it| it.header.records_count == 0);
    let mut filled = empty.iter().flat_map(|it| it.header.base_offset..it.header.next_offset());
    assert!(filled.all(|at| lost.contains(&at)));
    others.into_iter().flat_map(|batch| batch.bytes).collect()
}

impl Run {
    pub(super) fn lose_files(&mut self, plan: &Plan) {
        if self.model.log_start == self.model.log_end {
            return;
        }
        for step in [Step::DeleteHead, Step::Flush, Step::Checkpoint] {
            self.step(&step);
        }
        self.old_store = None;
        let mut disk = self.disk();
        let batches = self.model.batches.clone();
        let times = self.model.times.clone();
        let mut outcome = Outcome::Opens(0);
        let last = (!plan.gives_up).then_some(None);
        for round in plan.rounds.iter().map(Some).chain(last) {
            let before = self.files.log_files();
            self.stop(round.is_some_and(|(killed, _)| *killed));
            assert!(outcome != Outcome::Closed || self.files.log_files() == before, "a stop changed files");
            match round {
                Some((_, changes)) => changes.iter().for_each(|change| disk.change(*change)),
                None => disk.files.iter_mut().filter(|file| !file.is_whole()).for_each(File::put_back),
            }
            outcome = disk.outcome();
            self.start_and_expect(outcome);
            match outcome {
                Outcome::Opens(first) => {
                    self.model.batches.clone_from(&batches);
                    self.model.times.clone_from(&times);
                    self.check_opened(&mut disk, first);
                }
                Outcome::Empty => break,
                Outcome::Closed => {}
            }
        }
        if outcome == Outcome::Closed {
            self.check_salvage(&disk);
        }
        if !matches!(outcome, Outcome::Opens(_)) {
            // The model cannot represent the empty batches that a salvage writes, so the whole log is
            // truncated, as in a resync.
            self.step(&Step::StartAt(self.model.log_end));
        }
        self.log().set_loss(None).expect("stores");
        self.files.strays().iter().for_each(|stray| fs::remove_dir_all(stray).expect("removes"));
    }

    fn disk(&self) -> Disk {
        let start = self.model.log_start;
        let found = self.segment_files();
        let ends = found.iter().skip(1).map(|(base, _)| *base).chain([self.model.log_end]);
        let files = found.iter().zip(ends).filter(|(_, end)| *end > start).map(|((base, path), end)| {
            let offsets = *base..end;
            let batches = self.model.batches.iter().filter(|it| offsets.contains(&it.header.base_offset));
            let batches = batches.cloned().collect();
            let bytes = fs::read(path).expect("reads");
            let file = File { path: path.clone(), offsets, batches, size: Some(bytes.len()) };
            assert!(bytes == file.bytes());
            file
        });
        Disk { files: files.collect(), start, first: 0 }
    }

    fn stop(&mut self, killed: bool) {
        let (dir, log) = self.open.take().expect("open");
        if !killed {
            log.close().expect("closes");
            dir.close(5).expect("closes");
        }
    }

    fn start(&mut self) {
        let (dir, log, _) = self.files.reopen(self.options.clone(), &config());
        self.open = Some((dir, log));
    }

    fn start_and_expect(&mut self, outcome: Outcome) {
        let before = self.files.log_files();
        self.start();
        let (dir, log) = self.open.as_ref().expect("open");
        assert_eq!(log.is_closed(), outcome == Outcome::Closed, "{outcome:?}, but {:?}", log.loss());
        match outcome {
            Outcome::Opens(_) => {}
            Outcome::Empty => assert!(log.loss().is_some() && log.log_start() == log.log_end()),
            Outcome::Closed => {
                assert!(log.loss().is_some_and(LogLoss::is_closed));
                dir.checkpoint().expect("checkpoints");
                dir.write_kafka_checkpoints().expect("writes");
                assert!(self.files.log_files() == before, "a closed log has changed");
            }
        }
    }

    /// Checks that the log equals the model from the file at index `first` on, and that older files were kept
    /// in a stray directory instead of being deleted.
    fn check_opened(&mut self, disk: &mut Disk, first: usize) {
        disk.first = first;
        let base = disk.files[first].offsets.start;
        self.model.forget_before(base);
        self.model.log_start = disk.start.max(base);
        self.model.synced = self.model.batches.len();
        self.model.known = self.model.batches.len();
        self.check();
        assert_eq!(self.log().loss(), (first > 0).then_some(LogLoss::Start { former_start: disk.start }));
        let expected = self.model.bytes_from(self.model.log_start);
        assert!(records(self.log(), &[]) == expected);

        let strays = self.files.strays();
        let kept: Vec<_> = strays.iter().flat_map(|stray| contents(stray).into_values()).collect();
        strays.iter().for_each(|stray| fs::remove_dir_all(stray).expect("removes"));
        for file in &mut disk.files[..first] {
            let size = file.size.take().unwrap_or(0);
            assert!(size == 0 || kept.contains(&file.bytes()[..size].to_vec()), "{:?} is gone", file.offsets);
            assert!(!file.path.exists());
        }
    }

    fn check_salvage(&mut self, disk: &Disk) {
        let lost: Vec<Offset> = support::salvage(self.log()).lost.into_iter().flatten().collect();
        assert_eq!(lost, disk.lost());
        let all = disk.files[disk.begin()..].iter().flat_map(|file| &file.batches);
        let stays = |last: Offset| last >= disk.start && !lost.contains(&last);
        let left: Vec<&StampedBatch> = all.filter(|batch| stays(batch.header.last_offset())).collect();
        let expected: Vec<u8> = left.iter().flat_map(|batch| batch.to_bytes()).collect();
        for killed in [Some(true), Some(false), None] {
            let log = self.log();
            assert!(matches!(log.loss(), Some(LogLoss::Salvaged { .. })), "{:?}", log.loss());
            assert!(records(log, &lost) == expected);
            assert!(left.last().is_none_or(|last| last.header.next_offset() == log.log_end()));
            if let Some(killed) = killed {
                self.stop(killed);
                self.start();
            }
        }
    }
}
