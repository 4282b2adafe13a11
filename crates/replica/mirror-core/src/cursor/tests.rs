//! Runs cursors against a model of the source's log.

use ottla_records::{BatchBuilder, Producer};
use ottla_replica_core::LeaderEpochs;
use proptest::prelude::*;

use super::*;

const TERMS: Terms = Terms {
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
    /// Earlier batches are only in the bucket.
    local_start: Offset,
    batches: Vec<Batch>,
    holes: Holes,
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
    fn copy(&mut self, source: &Self, terms: Terms) -> Result<(), Problem> {
        let local = CopiedLog {
            start: self.start,
            end: self.end(),
            epochs: self.epochs(),
            holes: self.holes.clone(),
            ..CopiedLog::default()
        };
        let epoch_end = source.epochs().end_of(local.last_epoch(), source.end());
        let theirs = SourceLog { start: source.start, end: source.end(), epoch_end };
        let batch_at =
            |at| Ok(if at < self.local_start { None } else { self.since(at).next().map(|it| it.header) });
        let mut gaps = GapSearch::new(&terms, &local);
        while let Some(offset) = gaps.next_offset() {
            // A failed read must not count as a gap.
            assert!(gaps.read([Err(Problem::Unchecked)].into_iter()).is_err());
            gaps.read(self.since(offset.max(self.start).max(self.local_start)).map(|it| Ok(it.header)))?;
        }
        let mut cursor = Cursor::align(terms, &local, &gaps, &theirs, &batch_at)?;
        while !cursor.gaps.is_empty() {
            let records = source.bytes(cursor.fetch_offset());
            let accepted = cursor.accept(&records, source.end(), &mut Progress::default(), Millis(1000));
            accepted.problem.map_or(Ok(()), Err)?;
        }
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
    assert_eq!(problem, Problem::Expired { end: 2, start: 4 });
    for (follows_deletions, start) in [(true, 4), (false, 0)] {
        let terms = Terms { follows_deletions, consent: problem.consent_to_skip(), ..TERMS };
        let mut copy = Log::of(&[0]);
        assert_eq!((copy.copy(&source, terms), copy.start, copy.end()), (Ok(()), start, 6));
        let later = Log { start: 8, ..Log::of(&[0; 5]) };
        assert_eq!(copy.copy(&later, terms), Err(Problem::Expired { end: 6, start: 8 }));
    }
}

#[test]
fn reports_a_hole_when_it_is_only_in_the_bucket() {
    let started = Terms { start_epoch: Some(9), ..TERMS };
    let whole = Log::of(&[0, 0, 0, 0]);
    let mut copy = Log { local_start: 6, ..whole.clone() };
    copy.batches.remove(1);
    copy.holes.add(1, 2);
    assert_eq!(copy.copy(&whole, started), Err(Problem::Hole { fork: 2, end: 8, epoch: 0 }));
    assert!(copy.copy(&copy.clone(), started).is_err(), "the bucket may hide a second hole");
    assert_eq!(copy.copy(&Log { start: 6, ..whole }, started), Ok(()));
}

#[test]
fn reports_the_last_hole_when_the_source_shares_the_others() {
    let started = Terms { start_epoch: Some(9), ..TERMS };
    // The search gives up after 100 gaps.
    for (shared_holes, fork) in [(1, 6), (150, 402)] {
        let mut source = Log::of(&[0; 400]);
        (1..=shared_holes).for_each(|index| drop(source.batches.remove(index)));
        let mut own = source.clone();
        own.batches.remove(shared_holes + 1);
        own.holes.add(1, 2);
        assert_eq!(own.copy(&source, started), Err(Problem::Hole { fork, end: 800, epoch: 0 }));
    }
}

#[test]
fn reports_a_hole_when_substitutes_have_filled_it() {
    let started = Terms { start_epoch: Some(9), ..TERMS };
    let whole = Log::of(&[0; 3]);
    let substitute = |offset| {
        let builder = BatchBuilder::new(offset).leader_epoch(0).transactional(true).control(true);
        let mut builder = builder.producer(Producer { id: offset, epoch: 0, base_sequence: 1 });
        builder.append(1000, Some(&[0; 4]), Some(&[0; 6]), &[]);
        Batch::parse(&builder.build(), 0).expect("whole")
    };
    let mut own = whole.clone();
    own.batches.splice(1..2, [2, 3].map(substitute));
    own.holes.add(1, 2);
    assert_eq!(own.copy(&whole, started), Err(Problem::Hole { fork: 2, end: 6, epoch: 0 }));
    assert_eq!(own.copy(&own.clone(), started), Ok(()));
    own.batches.pop();
    assert_eq!(own.copy(&whole, started), Err(Problem::Hole { fork: 2, end: 4, epoch: 0 }));
    assert_eq!(own.copy(&whole, Terms { consent: Some(Consent::Skip(4)), ..started }), Ok(()));
}

#[test]
fn reports_no_hole_when_an_election_only_lost_the_tail() {
    let source = Log::of(&[0, 3, 3, 3]);
    let mut own = Log { local_start: 6, ..source.clone() };
    own.holes.add(3, 2);
    assert_eq!(own.copy(&source, Terms { start_epoch: Some(9), ..TERMS }), Ok(()));
}

#[test]
fn reports_a_hole_when_the_source_starts_within_it() {
    let mut own = Log { start: 6, ..Log::of(&[0; 5]) };
    own.holes.add(1, 2);
    let source = Log { start: 4, ..Log::of(&[0; 5]) };
    let started = Terms { start_epoch: Some(9), ..TERMS };
    let problem = own.copy(&source, started).expect_err("a hole");
    assert_eq!(problem, Problem::Hole { fork: 2, end: 10, epoch: 0 });
    assert_eq!(own.copy(&source, Terms { consent: problem.consent_to_skip(), ..started }), Ok(()));
}

#[test]
fn compares_the_logs_first_when_one_has_a_hole() {
    let started = Terms { start_epoch: Some(9), ..TERMS };
    let mut own = Log::of(&[0; 4]);
    own.batches.remove(1);
    own.holes.add(1, 2);
    let forked = Log::of(&[0, 0, 0, 20]);
    assert_eq!(own.copy(&forked, started), Err(Problem::Diverged { fork: 6, end: 8, epoch: 0 }));
    let mut unrelated = Log::of(&[0; 3]);
    unrelated.write(0, 7);
    assert_eq!(own.copy(&unrelated, started), Err(Problem::Differs(8)));
}

#[test]
fn reports_an_old_hole_only_when_the_source_fills_it() {
    let started = Terms { start_epoch: Some(9), ..TERMS };
    let whole = Log::of(&[0, 0, 0, 20]);
    for (lost, fork, start) in [(0, 0, 2), (1, 2, 0)] {
        let mut own = Log { start, ..Log::of(&[0, 0, 0]) };
        own.holes.add(5, fork);
        assert_eq!(Log { start: 0, ..own.clone() }.copy(&whole, started), Ok(()), "the hole is filled");
        own.batches.remove(lost);
        assert_eq!(own.copy(&whole, started), Err(Problem::Hole { fork, end: 6, epoch: 0 }));
        let mut same = own.clone();
        same.write(20, 0);
        assert_eq!((own.copy(&same, started), own.end()), (Ok(()), 8));
    }
}

#[test]
fn offers_a_truncation_only_when_the_logs_are_related() {
    let problem = Log::of(&[0, 0, 1]).copy(&Log::of(&[0, 5]), TERMS).expect_err("a fork");
    assert_eq!(problem, Problem::Diverged { fork: 2, end: 6, epoch: 1 });
    assert_eq!(problem.truncation(problem.consent_to_truncate()), Some(2));
    assert_eq!(
        Problem::Diverged { fork: 2, end: 6, epoch: 5 }.truncation(problem.consent_to_truncate()),
        None
    );
    let mut unrelated = Log::default();
    unrelated.write(0, 7);
    assert_eq!(Log::of(&[0, 0]).copy(&unrelated, TERMS), Err(Problem::Differs(2)));
}

#[test]
fn refuses_a_gap_only_when_tombstones_may_be_gone() {
    let mut source = Log::of(&[0, 0, 0]);
    source.batches.drain(..2);
    let late = Terms { tombstone_ms: Some(999), complete_at: Some(Millis(0)), ..TERMS };
    let problem = Problem::Compacted { offset: 2, source_end: 6 };
    assert_eq!(Log::of(&[0]).copy(&source, late), Err(problem.clone()));
    assert_eq!(Log::default().copy(&source, late), Ok(()));
    for terms in [
        Terms { tombstone_ms: Some(1000), ..late },
        Terms { complete_at: Some(Millis(1)), ..late },
        Terms { consent: problem.consent_to_skip(), ..late },
    ] {
        assert_eq!(Log::of(&[0]).copy(&source, terms), Ok(()));
    }
}

#[test]
fn waits_for_an_epoch_when_the_source_reaches_ours() {
    let mut copy = Log::default();
    assert_eq!((copy.copy(&Log::of(&[999, 1000]), TERMS), copy.end()), (Err(Problem::NeedsEpoch(1000)), 2));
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
    /// The source writes, elects, and loses its end with or without a new epoch.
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
                    if let Err(Problem::Diverged { fork, .. }) = result {
                        copy.batches.retain(|batch| batch.header.base_offset < fork);
                        prop_assert!(source.bytes(0).starts_with(&copy.bytes(0)));
                    }
                }
            }
        }
    }
}
