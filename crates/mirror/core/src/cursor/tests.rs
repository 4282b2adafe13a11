//! Runs cursors against a model of the source's log.

use std::iter::successors;

use ottla_records::BatchBuilder;
use ottla_storage_core::LeaderEpochs;
use proptest::prelude::*;

use super::*;

const PARAMS: CursorParams = CursorParams {
    leader_epoch: 1000,
    start_epoch: None,
    tombstone_ms: None,
    complete_at: None,
    holds_positions: false,
};
/// The parameters after `--start`, for a log whose epochs up to 5 may be this cluster's.
const STARTED: CursorParams = CursorParams { start_epoch: Some(5), ..PARAMS };

/// A log whose batches have two records each. Their timestamps are 500.
#[derive(Clone, Debug, Default)]
struct Log {
    start: Offset,
    batches: Vec<Batch>,
    skipped: Vec<Range<Offset>>,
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
            builder.append(500, None, Some(&value.to_be_bytes()), &[]);
        }
        self.batches.push(Batch::parse(&builder.build(), 0).expect("whole"));
    }

    fn starting_at(self, start: Offset) -> Self {
        Self { start, ..self }
    }

    /// Removes the first record of a batch, and gives the second one this value.
    fn compacted(mut self, index: usize, value: &[u8]) -> Self {
        let old = self.batches[index].header;
        let mut builder = BatchBuilder::new(old.base_offset).leader_epoch(old.partition_leader_epoch);
        builder.append_at(old.last_offset(), 500, None, Some(value), &[]);
        self.batches[index] = Batch::parse(&builder.build(), 0).expect("whole");
        self
    }

    fn epochs(&self) -> LeaderEpochs {
        let starts = self.batches.iter().map(|it| (it.header.partition_leader_epoch, it.header.base_offset));
        let mut epochs = LeaderEpochs::new(starts);
        epochs.advance_start(self.start);
        epochs
    }

    fn since(&self, offset: Offset) -> impl Iterator<Item = &Batch> {
        self.batches.iter().filter(move |batch| batch.header.last_offset() >= offset)
    }

    fn bytes(&self, offset: Offset) -> Bytes {
        self.since(offset).flat_map(|batch| batch.bytes.to_vec()).collect()
    }

    /// Aligns with the source at the time 1000, and applies one response.
    fn copy(&mut self, source: &Self, params: CursorParams) -> Result<(), MirrorProblem> {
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
        let mut progress = Progress::default();
        let mut cursor = Cursor::align(params, &local, &theirs, &progress, &batch_at)?;
        let records = source.bytes(cursor.fetch_offset());
        let offsets = SourceOffsets { start: source.start, stable: source.end(), end: source.end() };
        let accepted = cursor.accept(&records, offsets, &mut progress, Millis(1000));
        if let Some(start) = accepted.start {
            *self = Self::default().starting_at(start);
        }
        self.skipped.extend(accepted.skipped);
        self.batches.extend(accepted.batches);
        assert_eq!(cursor.log_end(), self.end());
        accepted.problem.map_or(Ok(()), Err)
    }
}

#[test]
fn begins_at_the_sources_start_when_the_log_is_blank() {
    for (source_start, start) in [(3, 2), (6, 6)] {
        let mut copy = Log::default();
        assert_eq!(copy.copy(&Log::of(&[0, 0, 0]).starting_at(source_start), PARAMS), Ok(()));
        assert_eq!((copy.start, copy.end(), copy.skipped.len()), (start, 6, 0));
    }
}

#[test]
fn keeps_older_records_when_the_source_has_deleted_later_ones() {
    // The source's start is inside a batch, between two, and at its end.
    for (source_start, skipped) in [(5, 2..4), (6, 2..6), (8, 2..8)] {
        let mut source = Log::of(&[0, 1, 1, 1]).starting_at(source_start);
        let mut copy = Log::of(&[0]);
        assert_eq!(copy.copy(&source, PARAMS), Ok(()));
        assert_eq!((copy.start, copy.end()), (0, 8));
        source.write(1, 0);
        assert_eq!(copy.copy(&source, PARAMS), Ok(()));
        assert_eq!((copy.end(), copy.skipped), (10, vec![skipped]));
    }
}

#[test]
fn fails_when_own_records_cannot_be_compared() {
    for epochs in [[0, 0, 0], [0, 7, 7]] {
        for start in [2, 4] {
            let source = Log::of(&epochs).starting_at(start);
            assert_eq!(Log::of(&[0]).copy(&source, STARTED), Err(MirrorProblem::Differs(0)));
            // The log has no records, or was caught up once.
            let established = CursorParams { complete_at: Some(Millis(0)), ..STARTED };
            for (mut copy, params) in [(Log::of(&[0]).starting_at(2), STARTED), (Log::of(&[0]), established)]
            {
                assert_eq!((copy.copy(&source, params), copy.end()), (Ok(()), 6));
            }
        }
    }
    // The last batch is a copied one.
    assert_eq!(Log::of(&[0, 7]).copy(&Log::of(&[0, 7, 7, 7]).starting_at(6), STARTED), Ok(()));
}

#[test]
fn agrees_when_either_side_has_compacted_the_last_batch() {
    let ours = || Log::of(&[0, 0]);
    let theirs = || Log::of(&[0, 0, 7]);
    let mut removed = theirs();
    removed.batches.remove(1);
    // Two brokers can write the same remaining records as different bytes.
    for source in [theirs(), theirs().compacted(1, b"a"), removed] {
        for mut copy in [ours(), ours().compacted(1, b"b")] {
            assert_eq!((copy.copy(&source, STARTED), copy.end()), (Ok(()), 6));
        }
    }
}

#[test]
fn names_the_first_offset_that_may_differ() {
    let differs = |offset| Err(MirrorProblem::Differs(offset));
    assert_eq!(Log::of(&[0, 0, 1]).copy(&Log::of(&[0, 5]), PARAMS), differs(2));
    assert_eq!(Log::of(&[0, 1, 3, 5]).copy(&Log::of(&[0, 2, 2, 4, 9]), PARAMS), differs(2));
    let mut unrelated = Log::default();
    unrelated.write(0, 7);
    assert_eq!(Log::of(&[0, 0]).copy(&unrelated, PARAMS), differs(0));
    // An empty log cannot go back for the source's records at the offsets 2 and 3.
    assert_eq!(Log::of(&[0, 0]).starting_at(4).copy(&Log::of(&[0, 7, 7]), STARTED), differs(2));
}

#[test]
fn waits_for_the_doubt_only_when_tombstones_may_be_gone() {
    let mut source = Log::of(&[0, 0, 0]);
    source.batches.remove(1);
    let late = CursorParams { tombstone_ms: Some(499), complete_at: Some(Millis(500)), ..PARAMS };
    for params in [late, CursorParams { complete_at: None, ..late }] {
        let mut copy = Log::of(&[0]);
        assert_eq!((copy.copy(&source, params), copy.end()), (Err(MirrorProblem::NeedsDoubt), 2));
        assert_eq!(copy.copy(&source, CursorParams { tombstone_ms: Some(500), ..params }), Ok(()));
    }
    assert_eq!(Log::of(&[0]).copy(&source, CursorParams { complete_at: Some(Millis(501)), ..late }), Ok(()));
    assert_eq!(Log::of(&[0]).copy(&Log::of(&[0, 0, 0]), late), Ok(()));
    assert_eq!(Log::default().copy(&source, late), Ok(()));
    assert_eq!(Log::of(&[0]).copy(&source.starting_at(3), late), Ok(()));
}

#[test]
fn assigns_an_epoch_when_a_batch_has_none() {
    let mut copy = Log::default();
    for count in [2, 3] {
        assert_eq!(copy.copy(&Log::of(&vec![-1; count]), PARAMS), Ok(()));
    }
    assert_eq!(
        copy.batches.iter().map(|it| it.stamped().header.partition_leader_epoch).collect::<Vec<_>>(),
        [0; 3]
    );
}

#[test]
fn fails_when_each_batch_begins_an_epoch() {
    let source = Log::of(&Vec::from_iter((0..).take(MAX_EPOCHS + 1)));
    let mut copy = Log::default();
    let result = copy.copy(&source, CursorParams { leader_epoch: i32::MAX, ..PARAMS });
    assert!(matches!(result, Err(MirrorProblem::Unsupported(..))), "{result:?}");
    assert_eq!(copy.batches.len(), MAX_EPOCHS);
}

#[test]
fn waits_for_an_epoch_when_the_source_reaches_ours() {
    let mut copy = Log::default();
    assert_eq!(
        (copy.copy(&Log::of(&[999, 1000]), PARAMS), copy.end()),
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
        let _ = copy.copy(&source, PARAMS);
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
                    let result = copy.copy(&source, PARAMS);
                    prop_assert_eq!(result.is_ok(), source.bytes(0).starts_with(&before));
                    prop_assert_eq!(copy.bytes(0), if result.is_ok() { source.bytes(0) } else { before });
                    if let Err(MirrorProblem::Differs(fork)) = result {
                        copy.batches.retain(|batch| batch.header.base_offset < fork);
                        prop_assert!(source.bytes(0).starts_with(&copy.bytes(0)));
                    }
                }
            }
        }
    }
}
