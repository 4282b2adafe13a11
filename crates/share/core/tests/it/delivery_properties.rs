//! Property test that applies random events to a share partition and to its model, which must agree after
//! each event.

use std::{ops::Range, sync::Arc};

use ottla_share_core::{
    DeadLetterSettings, DeliverySettings, ReleaseDelay,
    delivery::{AcknowledgeType, Acknowledgement, AcquireMode, Acquisition, SharePartition},
};
use ottla_share_state::StateWrite;
use ottla_state_machine::Ctx;
use ottla_types::{Millis, Offset};
use proptest::prelude::*;

use crate::{
    delivery_model::{Model, Phase, Progress},
    fakes::{Log, Store},
};

/// The random number with which a backoff does not vary.
const NO_JITTER: u64 = 20;

#[derive(Clone, Debug)]
enum Event {
    Append {
        keys: Vec<Option<u64>>,
        is_aborted: bool,
    },
    /// Offsets without a batch, as compaction leaves them.
    Gap(u8),
    Trim(i64),
    Fetch {
        member: u8,
        max: i64,
        is_exact: bool,
        batches: usize,
    },
    /// Acknowledges records that the member holds, from its `nth` one on.
    Acknowledge {
        member: u8,
        nth: usize,
        count: usize,
        outcome: AcknowledgeType,
    },
    /// Acknowledges arbitrary offsets, which are relative to a point just before the start offset.
    Stray {
        member: u8,
        offsets: Range<Offset>,
        outcome: AcknowledgeType,
    },
    Close(u8),
    Tick(i64),
    /// Starts a write if none is pending, and gives it this outcome.
    Write(WriteOutcome),
    /// A write that has timed out reaches the store.
    Arrive,
    Archive(usize),
    Configure(DeliverySettings),
    Reload,
}

#[derive(Clone, Copy, Debug)]
enum WriteOutcome {
    Pending,
    Stored,
    /// The leader sees a failure. The write may arrive later.
    TimedOut,
}

fn settings() -> impl Strategy<Value = DeliverySettings> {
    let exponential = ReleaseDelay::Exponential { first_ms: 30, max_ms: 100 };
    let backoff = prop::sample::select(vec![
        ReleaseDelay::Off,
        ReleaseDelay::Off,
        ReleaseDelay::Fixed(50),
        exponential,
    ]);
    (2..6_i16, 1..20_i64, backoff, any::<[bool; 5]>()).prop_map(|(delivery_limit, max_locks, backoff, on)| {
        DeliverySettings {
            lock_ms: 100,
            delivery_limit,
            max_locks,
            backoff,
            allows_renewal: on[0],
            dead_letters: on[1].then(|| DeadLetterSettings { topic: "dlq.t".into(), copies_record: false }),
            orders_keys: on[2],
            counts_open_records: on[3],
            max_lock_ms: if on[4] { 250 } else { 0 },
            ..DeliverySettings::default()
        }
    })
}

fn outcome() -> impl Strategy<Value = AcknowledgeType> {
    use AcknowledgeType::{Accept, Gap, Reject, Release, Renew};
    prop::sample::select(vec![Accept, Accept, Release, Release, Release, Reject, Renew, Gap])
}

fn event() -> impl Strategy<Value = Event> {
    let keys = prop::collection::vec(prop::option::weighted(0.7, 0..4_u64), 1..7);
    let fates = vec![
        WriteOutcome::Stored,
        WriteOutcome::Stored,
        WriteOutcome::Stored,
        WriteOutcome::Pending,
        WriteOutcome::TimedOut,
    ];
    prop_oneof![
        8 => (keys, prop::bool::weighted(0.15)).prop_map(|(keys, is_aborted)| Event::Append { keys, is_aborted }),
        1 => (1..6_u8).prop_map(Event::Gap),
        1 => (1..6_i64).prop_map(Event::Trim),
        14 => (0..2_u8, 1..10_i64, any::<bool>(), 1..5_usize)
            .prop_map(|(member, max, is_exact, batches)| Event::Fetch { member, max, is_exact, batches }),
        14 => (0..2_u8, 0..8_usize, 1..6_usize, outcome())
            .prop_map(|(member, nth, count, outcome)| Event::Acknowledge { member, nth, count, outcome }),
        3 => (0..2_u8, 0..10_i64, 1..5_i64, outcome())
            .prop_map(|(member, at, count, outcome)| Event::Stray { member, offsets: at..at + count, outcome }),
        1 => (0..2_u8).prop_map(Event::Close),
        5 => (1..120_i64).prop_map(Event::Tick),
        18 => prop::sample::select(fates).prop_map(Event::Write),
        2 => Just(Event::Arrive),
        3 => (1..5_usize).prop_map(Event::Archive),
        2 => settings().prop_map(Event::Configure),
        2 => Just(Event::Reload),
    ]
}

struct World {
    core: SharePartition,
    model: Model,
    log: Log,
    store: Store,
    pending: Option<StateWrite>,
    late: Vec<StateWrite>,
}

impl World {
    fn new(settings: DeliverySettings) -> Self {
        let store = Store::default();
        let core = SharePartition::load(&store.read(), 0, 1, Arc::new(settings.clone()));
        let model = Model { settings, ..Model::default() };
        Self { core, model, log: Log::default(), store, pending: None, late: Vec::new() }
    }

    fn with_core<T>(&mut self, work: impl FnOnce(&mut SharePartition, &mut Ctx<'_>) -> T) -> T {
        let now = Millis(self.model.now);
        work(&mut self.core, &mut Ctx { now, wall: now, earliest: now, rng: &mut || NO_JITTER })
    }

    fn run(&mut self, event: Event) {
        match event {
            Event::Append { keys, is_aborted } => {
                keys.iter().for_each(|key| self.model.append(*key, !is_aborted));
                self.log.append(keys, is_aborted);
            }
            Event::Gap(count) => {
                (0..count).for_each(|_| self.model.append(None, false));
                self.log.end += i64::from(count);
            }
            Event::Trim(count) => self.log.start = self.log.end.min(self.log.start + count),
            Event::Fetch { member, max, is_exact, batches } => self.fetch(member, max, is_exact, batches),
            Event::Acknowledge { member, nth, count, outcome } => {
                let held = self.model.offsets(|record| record.is_held_by(member));
                let chosen = held.iter().skip(nth % held.len().max(1)).take(count);
                self.acknowledge(member, chosen.map(|offset| *offset..offset + 1).collect(), outcome);
            }
            Event::Stray { member, offsets, outcome } => {
                let base = (self.model.start() - 3).max(0);
                self.acknowledge(
                    member,
                    std::iter::once(base + offsets.start..base + offsets.end).collect(),
                    outcome,
                );
            }
            Event::Close(member) => self.close(member),
            Event::Tick(ms) => self.tick(ms),
            Event::Write(fate) => self.write(fate),
            Event::Arrive => self.late.pop().iter().for_each(|write| self.store.write(write)),
            Event::Archive(count) => self.archive(count),
            Event::Configure(settings) => {
                self.core.configure(Arc::new(settings.clone()));
                self.model.settings = settings;
            }
            Event::Reload => self.reload(),
        }
        self.core.follow_log_start(self.log.start);
        self.model.follow_log_start(&self.log);
        self.model.check_store(&self.store, &self.log);
        assert!(self.core.stats().start <= self.model.start(), "the start offset has passed an open record");
    }

    /// Checks that a fetch gets the first deliverable records, within its limit and the window.
    fn fetch(&mut self, member: u8, max: i64, is_exact: bool, batches: usize) {
        let now = self.model.now;
        let known_end = self.core.stats().end;
        let deliverable = self.model.deliverable();
        let mode = if is_exact { AcquireMode::Records } else { AcquireMode::Batches { range_size: 4 } };
        let mut fetch = Acquisition::new(member.to_string().into(), max, mode, Millis(now));
        let sent = self.log.serve(&mut self.core, &mut fetch, batches);
        let acquired = fetch.finish();
        let offsets: Vec<Offset> = acquired.iter().flat_map(|it| it.offsets.clone()).collect();
        assert!(deliverable.starts_with(&offsets), "got {offsets:?} of {deliverable:?}");
        let is_due =
            deliverable.first().is_some_and(|first| *first < known_end || self.model.has_room_for(*first));
        let held = self.model.offsets(|record| matches!(record.phase, Phase::Held { .. })).len() as i64;
        let is_retry = deliverable.first().is_some_and(|first| self.model.at(*first).count > 0);
        let lacks_lock =
            is_retry && self.model.settings.lets_records_wait() && held >= self.model.settings.max_locks;
        assert!(!is_due || lacks_lock || !offsets.is_empty(), "got nothing of {deliverable:?}");
        assert!(
            offsets.iter().all(|offset| sent.iter().any(|batch| batch.contains(offset))),
            "a batch is missing"
        );
        for batch in &sent {
            assert!(offsets.iter().any(|offset| batch.contains(offset)), "{batch:?} is sent without need");
            assert!(batch.start < known_end || self.model.has_room_for(batch.start), "{batch:?} is too far");
        }
        let last_start = sent.last().map_or(0, |batch| batch.start);
        let before_last = offsets.iter().filter(|offset| **offset < last_start).count() as i64;
        assert!(before_last < max && (!is_exact || offsets.len() as i64 <= max), "got too many: {offsets:?}");
        let until = now + i64::from(self.model.settings.lock_ms);
        for it in acquired {
            for offset in it.offsets {
                let record = self.model.at(offset);
                record.phase = Phase::Held { member, since: now, until };
                record.count += 1;
                assert_eq!(it.delivery_count, record.count, "the delivery count of offset {offset}");
            }
        }
    }

    fn acknowledge(&mut self, member: u8, ranges: Vec<Range<Offset>>, outcome: AcknowledgeType) {
        let start = self.core.stats().start;
        let offsets: Vec<Offset> =
            ranges.iter().flat_map(Clone::clone).filter(|offset| *offset >= start).collect();
        let held = self.model.offsets(|record| record.is_held_by(member));
        let is_allowed = outcome != AcknowledgeType::Renew || self.model.settings.allows_renewal;
        let is_valid = offsets.iter().all(|offset| is_allowed && held.contains(offset));
        let all: Vec<_> = ranges.into_iter().map(|offsets| Acknowledgement { offsets, outcome }).collect();
        let answer = self.with_core(|core, ctx| core.acknowledge(ctx, &member.to_string(), &all));
        let needs_write = !offsets.is_empty() && outcome != AcknowledgeType::Renew;
        assert_eq!(answer.ok(), is_valid.then_some(needs_write), "the answer to {all:?}");
        if is_valid {
            self.apply(&offsets, outcome);
        }
    }

    fn apply(&mut self, offsets: &[Offset], outcome: AcknowledgeType) {
        let Model { records, settings, now, .. } = &mut self.model;
        offsets.iter().for_each(|offset| records[*offset as usize].acknowledge(outcome, settings, *now));
    }

    fn close(&mut self, member: u8) {
        let held = self.model.offsets(|record| record.is_held_by(member));
        assert_eq!(self.with_core(|core, ctx| core.release_all(ctx, &member.to_string())), !held.is_empty());
        self.apply(&held, AcknowledgeType::Release);
    }

    fn tick(&mut self, ms: i64) {
        self.model.now += ms;
        self.model.expire();
        if self.core.deadline().is_some_and(|at| at.0 <= self.model.now) {
            self.with_core(|core, ctx| core.expire(ctx));
        }
    }

    fn write(&mut self, fate: WriteOutcome) {
        if let Some(write) = self.core.take_write() {
            assert!(self.pending.replace(write).is_none(), "two writes are on their way");
            self.model.advance(Progress::Unsent, Progress::Sent);
        }
        match (fate, self.pending.take()) {
            (_, None) => assert!(
                self.model.records.iter().all(|it| it.progress == Progress::Stored),
                "a write is missing"
            ),
            (WriteOutcome::Pending, pending) => self.pending = pending,
            (WriteOutcome::Stored, Some(write)) => {
                self.store.write(&write);
                self.core.on_write_finished(true);
                self.model.advance(Progress::Sent, Progress::Stored);
                self.model.has_start = true;
            }
            (WriteOutcome::TimedOut, Some(write)) => {
                self.late.push(write);
                self.core.on_write_finished(false);
                self.model.advance(Progress::Sent, Progress::Unsent);
            }
        }
    }

    /// Writes the first `count` dead letters.
    fn archive(&mut self, count: usize) {
        let due = self.model.offsets(|it| it.phase == Phase::NeedsLetter && it.progress == Progress::Stored);
        let letters = self.core.dead_letters();
        assert_eq!(letters.iter().flat_map(|it| it.offsets.clone()).collect::<Vec<_>>(), due);
        let archived = self.core.archive(&letters, due.get(count).copied().unwrap_or(Offset::MAX));
        assert_eq!(archived, due.len().min(count) as i64);
        due.iter().take(count).for_each(|offset| self.model.at(*offset).change(Phase::Done));
    }

    /// Simulates a leader change. The new leader's read fences the writes of the old one.
    fn reload(&mut self) {
        self.pending = None;
        self.late = Vec::new();
        let settings = Arc::new(self.model.settings.clone());
        self.core = SharePartition::load(&self.store.read(), self.log.start, 1, settings);
        self.model.load(&self.store);
    }

    /// Lets all locks and waits end, and accepts the records of one fetch.
    fn cooperate(&mut self) {
        self.run(Event::Tick(1_000));
        self.run(Event::Archive(usize::MAX));
        self.run(Event::Fetch { member: 0, max: 100, is_exact: false, batches: 100 });
        self.run(Event::Acknowledge {
            member: 0,
            nth: 0,
            count: usize::MAX,
            outcome: AcknowledgeType::Accept,
        });
        self.run(Event::Write(WriteOutcome::Stored));
    }
}

proptest! {
    #[test]
    fn follows_the_model_and_finishes_all_records(
        settings in settings(),
        events in prop::collection::vec(event(), 1..150),
    ) {
        let mut world = World::new(settings);
        events.into_iter().for_each(|event| world.run(event));
        // A gap at the end of the log is passed only when a batch follows.
        world.run(Event::Append { keys: vec![None], is_aborted: false });
        for _ in 0..world.log.end + 10 {
            if world.store.start < world.log.end || !world.core.is_idle() {
                world.cooperate();
            }
        }
        prop_assert_eq!(world.store.start, world.log.end);
        prop_assert_eq!(world.core.stats().open, 0);
        prop_assert!(world.core.is_idle());
    }
}
