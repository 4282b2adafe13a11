//! The leader of a mirrored partition, from its election to the cutover.

use ottla_storage_core::{TransactionOutcome, recovery::LogLoss, reset_marker_producer};
use ottla_types::{FinishedCutover, ProducerEpoch, ProducerId};

use super::*;
use crate::{Admitted, Brokers, Event, LeaderTerm, PartitionSettings, PartitionView};

const TIME: Millis = Millis(0);
const CUTOVER: FinishedCutover = FinishedCutover { own_epoch: 200, partitions: 1, old_producer_id_limit: 50 };
const ABORT: TransactionEnd = TransactionEnd { marker: TransactionOutcome::Abort, coordinator_epoch: 0 };

fn lead(partition: &mut Partition, leader_epoch: LeaderEpoch, state: MirrorState) -> Effects {
    lead_with(partition, false, leader_epoch, state)
}

fn lead_with(
    partition: &mut Partition,
    recovering: bool,
    leader_epoch: LeaderEpoch,
    state: MirrorState,
) -> Effects {
    let term = LeaderTerm {
        leader_epoch,
        partition_epoch: 0,
        replicas: vec![1, 2],
        isr: vec![1, 2],
        catching_up_replicas: Vec::new(),
        awaits_sync: false,
        awaits_scrub: false,
        ineligible: Vec::new(),
        recovering,
        brokers: Brokers::default(),
        settings: PartitionSettings {
            mirror: Some(state),
            cutover: (state == MirrorState::Stopped).then_some(CUTOVER),
            ..PartitionSettings::default()
        },
    };
    let mut effects = Effects::default();
    partition.on(TIME, Event::Lead(term), &mut effects);
    effects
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
    assert_eq!(lead(&mut partition, 200, MirrorState::Stopping).assign_epoch, Some((200, 10)));
    assert_eq!(lead(&mut log(&[(3, 0), (7, 10)]), 100, MirrorState::Mirroring).truncate_to, Some(10));
}

#[test]
fn fails_waiting_writes_when_the_mirror_removes_records() {
    let fails_writes = |event| {
        let mut partition = log(&[(3, 0)]);
        lead(&mut partition, 3, MirrorState::Stopped);
        assert!(!lead(&mut partition, 100, MirrorState::Mirroring).resigned, "they wait in the next epoch");
        let mut effects = Effects::default();
        partition.on(TIME, event, &mut effects);
        effects.resigned
    };
    let truncated = |end| Event::Truncated { end, producers: Box::default() };
    let events = [truncated(10), truncated(7), Event::TruncatedFully { at: 20 }];
    assert_eq!(events.map(fails_writes), [false, true, true]);
}

#[test]
fn copies_only_in_a_new_epoch_when_it_has_truncated() {
    let mut partition = log(&[(3, 0)]);
    lead(&mut partition, 100, MirrorState::Mirroring);
    assert_eq!(
        [(100, 10), (99, 10), (100, 9)].map(|(epoch, end)| partition.accepts_mirrored(epoch, end)),
        [true, false, false]
    );
    partition.on(TIME, Event::Truncated { end: 4, producers: Box::default() }, &mut Effects::default());
    assert!(!partition.accepts_mirrored(100, 4) && partition.mirrored_log().needs_epoch);
    lead(&mut partition, 200, MirrorState::Mirroring);
    assert!(partition.accepts_mirrored(200, 4));
}

#[test]
fn follower_adopts_a_lower_high_watermark_only_until_the_cutover_ends() {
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
    assert_eq!(after_progress(Some(MirrorState::Stopping)), 2);
    assert_eq!(after_progress(Some(MirrorState::Stopped)), 5);
    assert_eq!(after_progress(None), 5);
}

/// Returns the leader of a mirrored partition with five producers.
fn with_producers() -> Partition {
    let mut partition = log(&[(3, 0)]);
    lead(&mut partition, 100, MirrorState::Mirroring);
    for (producer, transactional) in
        [((1, 0), false), ((2, 5), false), ((3, 0), true), ((50, 0), false), ((51, 2), true)]
    {
        let copied = BatchInfo { transactional, ..batch(&partition, producer) };
        partition.on_mirrored_append((TIME, TIME), &copied, 3, None, &mut Effects::default());
    }
    partition
}

/// Writes at most `most` markers, and returns their producers.
fn mark(partition: &mut Partition, most: usize) -> Vec<(ProducerId, ProducerEpoch)> {
    let write = || {
        let producer =
            partition.next_cutover_markers(CUTOVER.old_producer_id_limit, 1).expect("it stops").pop()?;
        let marker = BatchInfo { control: true, ..batch(partition, producer) };
        partition.on_mirrored_append(
            (TIME, TIME),
            &marker,
            partition.leader_epoch(),
            Some(ABORT),
            &mut Effects::default(),
        );
        Some(producer)
    };
    std::iter::from_fn(write).take(most).collect()
}

/// Cuts a mirrored partition over, and checks for each possible number of lost markers that the next leader
/// writes the missing ones.
fn check_rest_is_written(mut stopping: Partition, lose: impl Fn(Partition) -> Partition) {
    lead(&mut stopping, 200, MirrorState::Stopping);
    let all = mark(&mut stopping.clone(), usize::MAX);
    for kept in 0..=all.len() {
        for epoch in [200, 201] {
            let mut partition = lose(stopping.clone());
            mark(&mut partition, kept);
            lead(&mut partition, epoch, MirrorState::Stopped);
            assert_eq!(partition.check_writable().is_ok(), kept == all.len());
            assert_eq!(mark(&mut partition, usize::MAX), all[kept..]);
            assert_eq!(partition.check_writable(), Ok(()));
        }
    }
}

fn with_loss(partition: Partition) -> Partition {
    partition.after_restart(false, Some(LogLoss::End))
}

fn without_copy(mut partition: Partition) -> Partition {
    partition.on(TIME, Event::LogStartMoved { to: partition.log_end() }, &mut Effects::default());
    partition
}

#[test]
fn writes_the_rest_when_an_election_loses_markers() {
    check_rest_is_written(with_producers(), with_loss);
}

#[test]
fn writes_the_rest_when_a_crash_takes_unsynced_markers() {
    let mut partition = with_producers();
    lead(&mut partition, 200, MirrorState::Stopping);
    let all = mark(&mut partition.clone(), usize::MAX);
    let mut partition = with_loss(without_copy(partition));
    lead_with(&mut partition, false, 201, MirrorState::Stopped);
    mark(&mut partition, all.len() - 1);
    lead_with(&mut partition, true, 202, MirrorState::Stopped);
    assert_eq!(mark(&mut partition, usize::MAX), [reset_marker_producer(CUTOVER.old_producer_id_limit)]);
}

#[test]
fn writes_the_rest_when_the_copied_records_are_deleted() {
    check_rest_is_written(with_producers(), |partition| with_loss(without_copy(partition)));
}

#[test]
fn writes_the_rest_when_the_leader_knows_no_old_id() {
    let mut partition = log(&[(3, 0)]);
    lead(&mut partition, 100, MirrorState::Mirroring);
    let open = BatchInfo { transactional: true, ..batch(&partition, (51, 2)) };
    partition.on_mirrored_append((TIME, TIME), &open, 3, None, &mut Effects::default());
    check_rest_is_written(partition, with_loss);
}

#[test]
fn writes_no_marker_when_retention_has_emptied_the_log() {
    let mut partition = with_producers();
    lead(&mut partition, 200, MirrorState::Stopping);
    mark(&mut partition, usize::MAX);
    let mut partition = without_copy(partition).after_restart(true, None);
    lead(&mut partition, 201, MirrorState::Stopped);
    assert_eq!(partition.unmarked_cutover(), None);
}

#[test]
fn writes_no_marker_when_an_own_transaction_has_ended() {
    let mut partition = with_producers();
    lead(&mut partition, 200, MirrorState::Stopping);
    mark(&mut partition, usize::MAX);
    let marker = BatchInfo { control: true, ..batch(&partition, (1, 1)) };
    partition.on_appended((TIME, TIME), &marker, Origin::Replication, Some(ABORT), &mut Effects::default());
    lead(&mut partition, 201, MirrorState::Stopped);
    assert_eq!(partition.unmarked_cutover(), None);
}

#[test]
fn spares_own_producers_when_a_gap_has_the_markers() {
    let mut partition = with_producers();
    let effects = &mut Effects::default();
    partition.on(TIME, Event::Follow { leader: 2, leader_epoch: 200 }, effects);
    let own = BatchInfo { transactional: true, ..batch(&partition, (4, 0)) };
    partition.on_replicated(TIME, &own, 200, None, effects);
    lead(&mut partition, 201, MirrorState::Stopped);
    assert_eq!(mark(&mut partition, usize::MAX), [(1, 1), (1, 0), (2, 0), (3, 0), (3, 1), (3, 0), (51, 2)]);
    lead(&mut partition, 202, MirrorState::Stopped);
    assert!(matches!(partition.admit(&own, Origin::Client, true), Ok(Admitted::Duplicate { .. })));
}

#[test]
fn resets_only_ids_of_this_cluster_when_the_mirror_stops() {
    let mut partition = with_producers();
    let admit = |it: &Partition, id| it.admit(&batch(it, (id, 0)), Origin::Client, true);
    assert_eq!(
        (admit(&partition, 9), partition.next_cutover_markers(50, 9)),
        (Err(AppendRefusal::Mirrored), None)
    );
    lead(&mut partition, 200, MirrorState::Stopping);
    assert_eq!(admit(&partition, 9), Err(AppendRefusal::MirrorStopping));
    let written = mark(&mut partition, usize::MAX);
    assert_eq!(written, [(1, 1), (1, 0), (2, 0), (3, 0), (3, 1), (3, 0), (51, 2), reset_marker_producer(50)]);
    lead(&mut partition, 200, MirrorState::Stopped);
    let is_new = |id| matches!(admit(&partition, id).expect("accepted"), Admitted::Append { .. });
    assert_eq!([1, 2, 3, 50].map(is_new), [true, true, true, false]);
    assert_eq!(partition.next_cutover_markers(50, 9), Some(Vec::new()));
}

#[test]
fn resets_a_producer_when_only_a_follower_knows_it() {
    let mut leader = log(&[(3, 0)]);
    lead(&mut leader, 200, MirrorState::Stopping);
    assert_eq!(leader.clone().next_cutover_markers(0, 9), Some(Vec::new()));
    let mut follower = log(&[(3, 0)]);
    let effects = &mut Effects::default();
    follower.on(TIME, Event::Follow { leader: 2, leader_epoch: 200 }, effects);
    follower.on_replicated(TIME, &batch(&follower, (1, 0)), 3, None, effects);
    for producer in leader.next_cutover_markers(50, 9).expect("it stops") {
        let marker = BatchInfo { control: true, ..batch(&follower, producer) };
        follower.on_replicated(TIME, &marker, 200, Some(ABORT), effects);
    }
    lead(&mut follower, 201, MirrorState::Stopped);
    let admitted = follower.admit(&batch(&follower, (1, 0)), Origin::Client, true);
    assert!(matches!(admitted, Ok(Admitted::Append { .. })));
}

#[test]
fn takes_only_missing_markers_when_it_becomes_a_copy() {
    let origin = Origin::Marker { coordinator_epoch: 0, transaction_version: 1 };
    let marker = |it: &Partition| BatchInfo { control: true, ..batch(it, (1, 0)) };
    let mut partition = log(&[(3, 0)]);
    lead(&mut partition, 100, MirrorState::Starting);
    assert!(partition.mirrored_log().is_sealed);
    assert_eq!(partition.admit(&marker(&partition), origin, true), Err(AppendRefusal::MirrorStarting));

    let data = BatchInfo { transactional: true, ..batch(&partition, (1, 0)) };
    partition.on_appended((TIME, TIME), &data, Origin::Client, None, &mut Effects::default());
    assert_eq!(partition.admit(&data, Origin::Client, true), Err(AppendRefusal::Mirrored));
    assert!(partition.admit(&marker(&partition), origin, true).is_ok());
    partition.on_appended((TIME, TIME), &marker(&partition), origin, Some(ABORT), &mut Effects::default());
    assert!(!partition.mirrored_log().is_sealed, "the follower lacks the marker");
}

#[test]
fn ends_at_the_gap_when_a_copy_is_elected_with_one() {
    let elected = |state| {
        let mut partition = log(&[(3, 0)]).after_restart(true, Some(LogLoss::salvaged(None, None, 4)));
        (lead(&mut partition, 100, state).truncate_to, partition.gap())
    };
    assert_eq!(elected(MirrorState::Mirroring), (Some(4), Some(4)), "the driver keeps the later segments");
    assert_eq!(elected(MirrorState::Stopped).0, None);
}

#[test]
fn ends_at_the_gap_when_elected_during_a_cutover() {
    let mut partition = log(&[(3, 0)]).after_restart(true, Some(LogLoss::salvaged(None, None, 4)));
    let mut effects = lead(&mut partition, 100, MirrorState::Stopping);
    assert_eq!(effects.truncate_to, Some(4));
    assert_eq!(partition.next_cutover_markers(0, 1), None, "the disk may refuse the cut");
    partition.on(TIME, Event::Truncated { end: 4, producers: Box::default() }, &mut effects);
    assert_eq!((effects.assign_epoch, partition.loss()), (Some((100, 4)), None));
    assert_eq!(partition.end_of_epoch(3), EpochEnd { epoch: 3, end_offset: 4 });
    assert_eq!(partition.next_cutover_markers(0, 1), Some(Vec::new()));
}
