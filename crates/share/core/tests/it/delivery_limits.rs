//! Tests of the production limits on records that wait for a retry or for their key.

use std::sync::Arc;

use ottla_share_core::{
    DeliverySettings, ReleaseDelay,
    delivery::{
        AcknowledgeType, Acknowledgement, AcquireMode, Acquisition, BlockingKey, SharePartition, WindowLimit,
    },
};
use ottla_share_state::{StoredState, state::MAX_BATCHES};
use ottla_state_machine::Ctx;
use ottla_types::{Millis, Offset};

use crate::fakes::{Log, Store};

/// A group with backoff and per-key ordering. No time passes, so a released record waits forever.
struct Group {
    core: SharePartition,
    log: Log,
    store: Store,
}

fn settings(orders_keys: bool) -> Arc<DeliverySettings> {
    Arc::new(DeliverySettings { orders_keys, backoff: ReleaseDelay::Fixed(1), ..DeliverySettings::default() })
}

fn fetch() -> Acquisition {
    Acquisition::new("a".into(), 2_000, AcquireMode::Records, Millis(0))
}

impl Group {
    fn new(records: Offset, key: fn(Offset) -> Option<u64>) -> Self {
        let mut log = Log::default();
        while log.end < records {
            log.append((log.end..log.end + 1_000).map(key).collect(), false);
        }
        let stored = StoredState { state_epoch: 1, start: 0, batches: Vec::new() };
        Self { core: SharePartition::load(&stored, 0, 1, settings(true)), log, store: Store::default() }
    }

    /// Fetches and acknowledges until no more records are delivered. Returns the number of accepted records.
    fn work(&mut self, fails: fn(Offset) -> bool) -> usize {
        let mut accepted = 0;
        loop {
            let mut fetch = fetch();
            if self.log.serve(&mut self.core, &mut fetch, usize::MAX).is_empty() {
                return accepted;
            }
            let answer = |at| Acknowledgement {
                offsets: at..at + 1,
                outcome: if fails(at) { AcknowledgeType::Release } else { AcknowledgeType::Accept },
            };
            let answers: Vec<_> = fetch.finish().into_iter().flat_map(|it| it.offsets).map(answer).collect();
            accepted += answers.iter().filter(|it| it.outcome == AcknowledgeType::Accept).count();
            let mut ctx = Ctx { now: Millis(0), wall: Millis(0), earliest: Millis(0), rng: &mut || 0 };
            self.core.acknowledge(&mut ctx, "a", &answers).expect("the member holds the records");
            self.store.write(&self.core.take_write().expect("the records have changed"));
            self.core.on_write_finished(true);
        }
    }
}

#[test]
fn goes_on_when_more_records_wait_than_may_be_locked() {
    let mut group = Group::new(10_000, |_| None);
    assert_eq!(group.work(|at| at % 4 == 0), 7_500);
    assert_eq!((group.core.stats().waiting, group.core.diagnostics().limit), (2_500, None));
}

#[test]
fn needs_little_memory_when_one_key_has_a_long_run() {
    let mut group = Group::new(61_000, |at| Some((at - 59_999).max(0) as u64));
    assert_eq!(group.work(|at| at == 0), 1_000);
    assert_eq!(
        group.core.diagnostics().key,
        Some(BlockingKey { offset: 0, waiting: 59_999, has_failed: true })
    );
    assert!(group.core.memory() < 1_000);
}

#[test]
fn counts_waiting_records_as_locks_when_memory_is_short() {
    let mut group = Group::new(6_000, |at| (at % 2 == 0).then_some(0));
    group.core.set_has_memory(false);
    assert_eq!(
        (group.work(|at| at == 0), group.core.diagnostics().limit),
        (2_000, Some(WindowLimit::Memory))
    );
    group.core.set_has_memory(true);
    assert_eq!(group.work(|_| false), 1_000);
}

#[test]
fn keeps_state_storable_when_all_blocked_records_fail() {
    let mut group = Group::new(90_000, |at| (at % 2 == 0).then_some(0));
    assert_eq!(
        (group.work(|at| at == 0), group.core.diagnostics().limit),
        (40_000, Some(WindowLimit::Waiting))
    );
    group.core.configure(settings(false));
    group.work(|_| true);
    let stored = group.store.read();
    assert!((45_000..MAX_BATCHES).contains(&stored.batches.len()));
    // Backoffs are not persisted, so they end when a new leader loads the state.
    group.core = SharePartition::load(&stored, 0, 2, settings(false));
    assert_eq!((group.work(|_| false), group.store.start), (50_000, 90_000));
}

#[test]
fn merges_stored_batches_when_order_is_turned_off() {
    let mut group = Group::new(21_000, |at| (at % 100 == 0).then_some(0));
    group.work(|at| at == 0);
    group.core.configure(Arc::default());
    assert_eq!((group.work(|_| false), group.store.read().batches.len()), (209, 2));
}

#[test]
fn keeps_last_attempt_back_when_response_has_records() {
    let mut group = Group::new(1_000, |_| None);
    group.work(|at| at < 2);
    let settings = DeliverySettings { delivery_limit: 2, ..(*settings(false)).clone() };
    group.core = SharePartition::load(&group.store.read(), 0, 2, Arc::new(settings));
    group.log.append(vec![None; 3], false);
    let found = [true, false].map(|follows| {
        let mut fetch = fetch().after_other_records(follows);
        group.log.serve(&mut group.core, &mut fetch, usize::MAX);
        (fetch.is_last_attempt(), fetch.acquired_from(0).into_iter().flatten().count())
    });
    assert_eq!(found, [(false, 3), (true, 1)]);
}

#[test]
fn hides_a_marker_when_it_is_first_or_records_may_wait() {
    let mut log = Log::default();
    log.append(vec![None], false);
    for (settings, hides_later_ones) in [(Arc::default(), false), (settings(false), true)] {
        let stored = StoredState { state_epoch: 0, start: 0, batches: Vec::new() };
        let mut core = SharePartition::load(&stored, 0, 0, settings);
        let mut fetch = fetch();
        assert_eq!(core.next_batch_request(&fetch).map(|it| it.hides_marker), Some(true));
        log.serve(&mut core, &mut fetch, 1);
        assert_eq!(core.next_batch_request(&fetch).map(|it| it.hides_marker), Some(hides_later_ones));
    }
}
