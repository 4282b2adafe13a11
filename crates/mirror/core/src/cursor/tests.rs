//! Runs cursors against a model of the source's log.

use std::iter::successors;

use ottla_records::BatchBuilder;
use ottla_storage_core::LeaderEpochs;
use proptest::prelude::*;

use super::*;

const TERMS: CursorParams = CursorParams {
    leader_epoch: 1000,
    start_epoch: None,
    tombstone_ms: None,
    follows_deletions: true,
    complete_at: None,
    consent: None,
};

/// A log whose batches have two records each. Their timestamps claim that they are new.
#[derive(Clone, Debug, Default)]
struct Log {
    start: Offset,
    batches: Vec<Batch>,
}

impl Log {
    fn of(epochs: &[LeaderEpoch]) -> Self {
        let mut log = Self::default();
        epochs.iter().for_each(|epoch| log.write(*epoch, 0));
        log
    }

    fn end(&self) -> Offset {
        self.batches.last().map_or(self.start, |last| last.header.next_offset())
    }

    fn write(&mut self, epoch: LeaderEpoch, value: usize) {
        let mut builder = BatchBuilder::new(self.end()).leader_epoch(epoch);
        for _ in 0..2 {
            builder.append(1000, None, Some(&value.to_be_bytes()), &[]);
        }
        self.batches.push(Batch::parse(&builder.build(), 0).expect("whole"));
    }

    fn epochs(&self) -> LeaderEpochs {
        LeaderEpochs::new(
            self.batches.iter().map(|it| (it.header.partition_leader_epoch, it.header.base_offset)),
        )
    }

    fn since(&self, offset: Offset) -> impl Iterator<Item = &Batch> {
        self.batches.iter().filter(move |batch| batch.header.last_offset() >= offset)
    }

    fn bytes(&self, offset: Offset) -> Bytes {
        self.since(offset).flat_map(|batch| batch.bytes.to_vec()).collect()
    }

    /// Aligns with the source at the time 1000, and applies one response.
    fn copy(&mut self, source: &Self, terms: CursorParams) -> Result<(), MirrorProblem> {
        let local = MirroredLog {
            start: self.start,
            end: self.end(),
            epochs: self.epochs(),
            ..MirroredLog::default()
        };
        let answer = |epoch| source.epochs().end_of(epoch, source.end());
        let questions =
            successors(Some(local.last_epoch()), |it| next_epoch_to_ask(&local, *it, answer(*it)));
        let epoch_end = answer(questions.last().expect("it has a first one"));
        let theirs = SourceLog { start: source.start, end: source.end(), epoch_end };
        let batch_at = |at| Ok(self.since(at).next().map(|it| it.header));
        let mut cursor = Cursor::align(terms, &local, &theirs, &batch_at)?;
        let records = source.bytes(cursor.fetch_offset());
        let accepted = cursor.accept(&records, source.end(), &mut Progress::default(), Millis(1000));
        if let Some(start) = accepted.start {
            *self = Self { start, ..Self::default() };
        }
        self.batches.extend(accepted.batches);
        assert_eq!(cursor.log_end(), self.end());
        accepted.problem.map_or(Ok(()), Err)
    }
}

#[test]
fn begins_at_the_sources_start_when_the_log_is_blank() {
    for (source_start, start) in [(3, 2), (6, 6)] {
        let mut copy = Log::default();
        assert_eq!(copy.copy(&Log { start: source_start, ..Log::of(&[0, 0, 0]) }, TERMS), Ok(()));
        assert_eq!((copy.start, copy.end()), (start, 6));
    }
}

#[test]
fn keeps_the_copy_when_the_source_has_expired_ahead() {
    let source = Log { start: 4, ..Log::of(&[0, 0, 0]) };
    let problem = Log::of(&[0]).copy(&source, TERMS).expect_err("a gap");
    assert_eq!(problem, MirrorProblem::Expired { end: 2, start: 4 });
    for (follows_deletions, start) in [(true, 4), (false, 0)] {
        let terms = CursorParams { follows_deletions, consent: problem.consent_to_skip(), ..TERMS };
        let mut copy = Log::of(&[0]);
        assert_eq!((copy.copy(&source, terms), copy.start, copy.end()), (Ok(()), start, 6));
        let later = Log { start: 8, ..Log::of(&[0; 5]) };
        assert_eq!(copy.copy(&later, terms), Err(MirrorProblem::Expired { end: 6, start: 8 }));
    }
}

#[test]
fn offers_a_truncation_only_when_the_logs_are_related() {
    let problem = Log::of(&[0, 0, 1]).copy(&Log::of(&[0, 5]), TERMS).expect_err("a fork");
    assert_eq!(problem, MirrorProblem::Diverged { fork: 2, end: 6, epoch: 1 });
    assert_eq!(problem.truncation(problem.consent_to_truncate()), Some(2));
    assert_eq!(
        MirrorProblem::Diverged { fork: 2, end: 6, epoch: 5 }.truncation(problem.consent_to_truncate()),
        None
    );
    let mut unrelated = Log::default();
    unrelated.write(0, 7);
    assert_eq!(Log::of(&[0, 0]).copy(&unrelated, TERMS), Err(MirrorProblem::Differs(2)));
}

#[test]
fn finds_the_fork_when_each_log_has_epochs_of_its_own() {
    let problem = Log::of(&[0, 1, 3, 5]).copy(&Log::of(&[0, 2, 2, 4, 9]), TERMS);
    assert_eq!(problem, Err(MirrorProblem::Diverged { fork: 2, end: 8, epoch: 5 }));
}

#[test]
fn refuses_a_gap_only_when_tombstones_may_be_gone() {
    let mut source = Log::of(&[0, 0, 0]);
    source.batches.drain(..2);
    let late = CursorParams { tombstone_ms: Some(999), complete_at: Some(Millis(0)), ..TERMS };
    let problem = MirrorProblem::Compacted { offset: 2, source_end: 6 };
    assert_eq!(Log::of(&[0]).copy(&source, late), Err(problem.clone()));
    assert_eq!(Log::default().copy(&source, late), Ok(()));
    for terms in [
        CursorParams { tombstone_ms: Some(1000), ..late },
        CursorParams { complete_at: Some(Millis(1)), ..late },
        CursorParams { consent: problem.consent_to_skip(), ..late },
    ] {
        assert_eq!(Log::of(&[0]).copy(&source, terms), Ok(()));
    }
}

#[test]
fn waits_for_an_epoch_when_the_source_reaches_ours() {
    let mut copy = Log::default();
    assert_eq!(
        (copy.copy(&Log::of(&[999, 1000]), TERMS), copy.end()),
        (Err(MirrorProblem::NeedsEpoch(1000)), 2)
    );
}

#[test]
fn copies_no_changed_batch_when_any_bit_is_flipped() {
    let healthy = Log::of(&[3, 3, 3]);
    for bit in 0..8 * healthy.batches[1].bytes.len() {
        let mut source = healthy.clone();
        let mut bytes = source.batches[1].bytes.to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        source.batches[1].bytes = bytes.into();
        let mut copy = Log::default();
        let _ = copy.copy(&source, TERMS);
        assert!(copy.end() <= 2 && healthy.bytes(0).starts_with(&copy.bytes(0)), "bit {bit}");
    }
}

proptest! {
    /// The source appends, elects leaders, and loses the tail of its log, with or without a new epoch.
    #[test]
    fn never_mixes_two_histories_when_the_source_truncates(steps in prop::collection::vec(0..8, 0..60)) {
        let mut source = Log::default();
        let mut copy = Log::default();
        let mut epoch = 0;
        for (number, step) in steps.into_iter().enumerate() {
            match step {
                0..=2 => source.write(epoch, number),
                3 => epoch += 1,
                4 => drop(source.batches.pop()),
                _ => {
                    let before = copy.bytes(0);
                    let result = copy.copy(&source, TERMS);
                    prop_assert_eq!(result.is_ok(), source.bytes(0).starts_with(&before));
                    prop_assert_eq!(copy.bytes(0), if result.is_ok() { source.bytes(0) } else { before });
                    if let Err(MirrorProblem::Diverged { fork, .. }) = result {
                        copy.batches.retain(|batch| batch.header.base_offset < fork);
                        prop_assert!(source.bytes(0).starts_with(&copy.bytes(0)));
                    }
                }
            }
        }
    }
}
