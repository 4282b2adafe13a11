//! The leader of a mirrored partition, from its election to the cutover.

use ottla_storage_core::{TransactionOutcome, recovery::LogLoss};
use ottla_types::{FinishedCutover, ProducerEpoch};

use super::*;
use crate::{Admitted, Brokers, Event, FollowerFetch, LeaderTerm, PartitionSettings, PartitionView};

const TIME: Millis = Millis(0);
const CUTOVER: FinishedCutover = FinishedCutover { own_epoch: 200, partitions: 1 };
const ABORT: TransactionEnd = TransactionEnd { marker: TransactionOutcome::Abort, coordinator_epoch: 0 };

fn term(leader_epoch: LeaderEpoch, state: MirrorState) -> LeaderTerm {
    LeaderTerm {
        leader_epoch,
        partition_epoch: 0,
        replicas: vec![1, 2],
        isr: vec![1, 2],
        catching_up_replicas: Vec::new(),
        awaits_sync: false,
        awaits_scrub: false,
        ineligible: Vec::new(),
        recovering: false,
        brokers: Brokers::default(),
        settings: PartitionSettings {
            mirror: Some(state),
            cutover: (state == MirrorState::Stopped).then_some(CUTOVER),
            ..PartitionSettings::default()
        },
    }
}

fn on(partition: &mut Partition, event: Event) -> Effects {
    let mut effects = Effects::default();
    partition.on(TIME, event, &mut effects);
    effects
}

fn lead(partition: &mut Partition, leader_epoch: LeaderEpoch, state: MirrorState) -> Effects {
    on(partition, Event::Lead(term(leader_epoch, state)))
}

/// Returns a log with the offsets 0 to 9, of which 5 are committed.
fn log(epochs: &[(LeaderEpoch, Offset)]) -> Partition {
    Partition::new(
        1,
        PartitionSettings::default(),
        (0, 10),
        5,
        LeaderEpochs::new(epochs.to_vec()),
        Default::default(),
    )
}

fn batch(partition: &Partition, (producer_id, epoch): (ProducerId, ProducerEpoch)) -> BatchInfo {
    BatchInfo {
        producer_id,
        epoch,
        first_sequence: 0,
        last_sequence: 0,
        base_offset: partition.log_end(),
        last_offset: partition.log_end(),
        max_timestamp: TIME,
        transactional: false,
        control: false,
    }
}

#[test]
fn keeps_its_epoch_out_of_the_log_when_it_copies() {
    let mut partition = log(&[(3, 0)]);
    assert_eq!(lead(&mut partition, 100, MirrorState::Mirroring).assign_epoch, None);
    assert_eq!(partition.end_of_epoch(4), EpochEnd { epoch: 3, end_offset: 10 });
    assert!(partition.has_stale_high_watermark() && !PartitionView::of(&partition).needs_empty_batch(9));
    assert_eq!(lead(&mut partition, 200, MirrorState::Stopped).assign_epoch, Some((200, 10)));
    assert_eq!(lead(&mut log(&[(3, 0), (7, 10)]), 100, MirrorState::Mirroring).truncate_to, Some(10));
}

#[test]
fn copies_only_when_the_log_is_as_the_mirror_saw_it() {
    let mut partition = log(&[(3, 0)]);
    lead(&mut partition, 100, MirrorState::Mirroring);
    let accepted = [(100, 10), (99, 10), (100, 9)].map(|(epoch, end)| partition.accepts_mirrored(epoch, end));
    assert_eq!(accepted, [true, false, false]);
}

#[test]
fn follower_adopts_a_lower_high_watermark_only_until_the_cutover() {
    let after_progress = |mirror| {
        let mut partition = log(&[(3, 0)]);
        for event in [
            Event::SettingsChanged(PartitionSettings { mirror, ..PartitionSettings::default() }),
            Event::Follow { leader: 2, leader_epoch: 100 },
            Event::LeaderProgress { high_watermark: 2, log_start: 0 },
        ] {
            partition.on(TIME, event, &mut Effects::default());
        }
        partition.high_watermark()
    };
    assert_eq!(after_progress(Some(MirrorState::Mirroring)), 2);
    assert_eq!(after_progress(Some(MirrorState::Paused)), 2);
    assert_eq!(after_progress(Some(MirrorState::Stopped)), 5);
    assert_eq!(after_progress(None), 5);
}

#[test]
fn doubts_an_inherited_high_watermark_until_enough_replicas_confirm_it() {
    let mut partition = log(&[(3, 0)]);
    let mut alone = term(100, MirrorState::Mirroring);
    alone.settings.min_insync_replicas = 2;
    let both = LeaderTerm { partition_epoch: 1, ..alone.clone() };
    alone.isr = vec![1];
    let fetched =
        |offset| Event::FollowerFetched(FollowerFetch { broker: 2, broker_epoch: -1, offset, log_start: 0 });
    let is_confirmed = |event| {
        on(&mut partition, event);
        partition.has_confirmed_high_watermark(100)
    };
    let events = [Event::Lead(alone), Event::Lead(both), fetched(4), fetched(5)];
    assert_eq!(events.map(is_confirmed), [false, false, false, true]);
}

fn append(partition: &mut Partition, batch: &BatchInfo, epoch: LeaderEpoch) {
    let end = batch.control.then_some(ABORT);
    partition.on_mirrored_append((TIME, TIME), batch, epoch, end, &mut Effects::default());
}

fn in_transaction(partition: &Partition, producer: (ProducerId, ProducerEpoch)) -> BatchInfo {
    BatchInfo { transactional: true, ..batch(partition, producer) }
}

/// Returns the leader of a mirrored partition with one idempotent producer and two open transactions.
fn with_producers() -> Partition {
    let mut partition = log(&[(3, 0)]);
    lead(&mut partition, 100, MirrorState::Mirroring);
    for (producer, transactional) in [((1, 0), false), ((3, 0), true), ((51, 2), true)] {
        let copied = BatchInfo { transactional, ..batch(&partition, producer) };
        append(&mut partition, &copied, 3);
    }
    partition
}

/// Writes at most `most` markers, and returns their producers.
fn mark(partition: &mut Partition, most: usize) -> Vec<(ProducerId, ProducerEpoch)> {
    let write = || {
        let producer = *partition.next_cutover_markers().first()?;
        let marker = BatchInfo { control: true, ..batch(partition, producer) };
        let epoch = partition.leader_epoch();
        append(partition, &marker, epoch);
        Some(producer)
    };
    std::iter::from_fn(write).take(most).collect()
}

#[test]
fn accepts_writes_only_when_the_open_transactions_are_aborted() {
    let mut partition = with_producers();
    let admit = |it: &Partition| it.admit(&batch(it, (9, 0)), Origin::Client, true).map(drop);
    assert_eq!(
        (admit(&partition), partition.next_cutover_markers()),
        (Err(AppendRefusal::Mirrored), Vec::new())
    );
    lead(&mut partition, 200, MirrorState::Stopped);
    assert_eq!(admit(&partition), Err(AppendRefusal::MirrorStopping));
    assert_eq!(mark(&mut partition, usize::MAX), [(3, 0), (51, 2)]);
    assert_eq!((admit(&partition), partition.mirrored_log().aborted), (Ok(()), vec![(11, 3), (12, 51)]));
}

#[test]
fn writes_the_rest_when_an_election_loses_markers() {
    let all = [(3, 0), (51, 2)];
    for (kept, log_start) in (0..=all.len()).flat_map(|kept| [(kept, 0), (kept, 13)]) {
        let mut partition = with_producers();
        on(&mut partition, Event::LogStartMoved { to: log_start });
        lead(&mut partition, 200, MirrorState::Stopped);
        mark(&mut partition, kept);
        lead(&mut partition, 201, MirrorState::Stopped);
        assert_eq!(partition.check_writable().is_ok(), kept == all.len());
        assert_eq!(mark(&mut partition, usize::MAX), all[kept..]);
    }
}

#[test]
fn spares_a_local_transaction_even_when_its_first_records_are_deleted() {
    let mut partition = with_producers();
    lead(&mut partition, 200, MirrorState::Stopped);
    mark(&mut partition, usize::MAX);
    for _ in 0..2 {
        let local = in_transaction(&partition, (4, 0));
        append(&mut partition, &local, 200);
    }
    for (epoch, log_start) in [(201, 0), (202, partition.log_end() - 1)] {
        on(&mut partition, Event::LogStartMoved { to: log_start });
        lead(&mut partition, epoch, MirrorState::Stopped);
        assert_eq!(partition.check_writable(), Ok(()));
        assert_eq!(Vec::from_iter(partition.local_producers().map(|(id, _)| id)), [4]);
    }
}

#[test]
fn takes_a_marker_only_when_it_ends_a_local_transaction() {
    let origin = Origin::Marker { coordinator_epoch: 0, transaction_version: 1 };
    let marker = |it: &Partition, id| BatchInfo { control: true, ..batch(it, (id, 0)) };
    let mut partition = with_producers();
    assert_eq!(partition.admit(&marker(&partition, 3), origin, true), Err(AppendRefusal::Mirrored));

    let mut started = term(101, MirrorState::Mirroring);
    started.settings.was_writable = true;
    on(&mut partition, Event::Lead(started));
    assert_eq!(partition.admit(&marker(&partition, 1), origin, true), Err(AppendRefusal::Mirrored));
    assert!(matches!(partition.admit(&marker(&partition, 3), origin, true), Ok(Admitted::Append { .. })));
    partition.on_appended((TIME, TIME), &marker(&partition, 3), origin, Some(ABORT), &mut Effects::default());
    assert_eq!(partition.epochs().latest(), Some((101, 13)));
}

#[test]
fn begins_its_epoch_at_the_gap_when_the_only_replica_is_salvaged() {
    let mut partition = log(&[(3, 0)]).after_restart(true, Some(LogLoss::salvaged(None, None, 4)));
    let alone = LeaderTerm { replicas: vec![1], isr: vec![1], ..term(100, MirrorState::Mirroring) };
    let effects = on(&mut partition, Event::Lead(alone));
    assert_eq!((effects.rewrite_epoch_from, effects.truncate_to), (Some(4), None));
}
