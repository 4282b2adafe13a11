//! Compares the coordinator with a model that keeps one entry per offset.

use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug)]
enum Step {
    /// The partition, the start offset, and whether the epoch is a new one.
    Initialize(i32, Offset, bool),
    Write(i32, Offset, Vec<StateBatch>),
    Delete(i32),
    Tick(i64),
    Refuse,
    Restart,
}

#[derive(Default)]
struct Model {
    epoch: i32,
    is_written: bool,
    start: Offset,
    offsets: BTreeMap<Offset, (i16, RecordState)>,
}

impl Model {
    fn write(&mut self, start: Offset, batches: &[StateBatch]) {
        for batch in batches {
            let rank = (batch.delivery_count, batch.state);
            for offset in batch.offsets.clone() {
                let stored = self.offsets.entry(offset).or_insert(rank);
                *stored = rank.max(*stored);
            }
        }
        self.start = self.start.max(start);
        self.is_written = true;
        self.offsets = self.offsets.split_off(&self.start);
    }

    fn batches(&self) -> Vec<StateBatch> {
        let mut batches: Vec<StateBatch> = Vec::new();
        for (&offset, &(delivery_count, state)) in &self.offsets {
            match batches.last_mut() {
                Some(last)
                    if (last.offsets.end, last.delivery_count, last.state)
                        == (offset, delivery_count, state) =>
                {
                    last.offsets.end += 1;
                }
                _ => batches.push(StateBatch { offsets: offset..offset + 1, state, delivery_count }),
            }
        }
        batches
    }
}

fn step() -> impl Strategy<Value = Step> {
    let batch =
        (0..40_i64, 1..12_i64, 0..5_i8, 0..3_i16).prop_map(|(first, count, state, delivery_count)| {
            let state = RecordState::from_id(state).expect("a known state");
            StateBatch { offsets: first..first + count, state, delivery_count }
        });
    let write = (0..3_i32, -1..20_i64, prop::collection::vec(batch, 0..5));
    prop_oneof![
        3 => (0..3_i32, -1..5_i64, any::<bool>()).prop_map(|(at, start, new)| Step::Initialize(at, start, new)),
        12 => write.prop_map(|(partition, start, batches)| Step::Write(partition, start, batches)),
        1 => (0..3_i32).prop_map(Step::Delete),
        4 => (0..150_i64).prop_map(Step::Tick),
        1 => Just(Step::Refuse),
        1 => Just(Step::Restart),
    ]
}

fn perform(harness: &mut Harness, models: &mut BTreeMap<ShareKey, Model>, step: Step) {
    match step {
        Step::Initialize(partition, start, is_new) => {
            let old = models.get(&key(partition));
            let is_repetition = !is_new && old.is_some_and(|old| start == -1 || old.is_written);
            let epoch = old.map_or(0, |old| old.epoch) + i32::from(is_new);
            if harness.ask(Initialize { key: key(partition), state_epoch: epoch, start }).is_ok()
                && !is_repetition
            {
                models.insert(key(partition), Model { epoch, start, ..Model::default() });
            }
        }
        Step::Write(partition, start, batches) => {
            let model = if harness.refusal.is_none() { models.get_mut(&key(partition)) } else { None };
            let mut request = write(&key(partition), start, batches.clone());
            request.write.state_epoch = model.as_ref().map_or(0, |model| model.epoch);
            assert_eq!(harness.ask(request).is_ok(), model.is_some());
            if let Some(model) = model {
                model.write(start, &batches);
            }
        }
        Step::Delete(partition) => {
            if harness.ask(Delete { key: key(partition) }).is_ok() {
                models.remove(&key(partition));
            }
        }
        Step::Tick(ms) => harness.tick(ms),
        Step::Refuse => harness.refusal = Some(ErrorCode::NOT_COORDINATOR),
        Step::Restart => harness.restart(),
    }
}

fn contents(core: &ShareStates) -> Vec<(ShareKey, Offset, Vec<StateBatch>)> {
    core.states.iter().map(|(key, stored)| (key.clone(), stored.start, stored.batches.to_vec())).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn matches_the_model_after_any_load_of_the_pruned_log(
        updates_per_snapshot in 0..6_u32,
        steps in prop::collection::vec(step(), 1..60),
    ) {
        let config =
            StateConfig { updates_per_snapshot, cold_snapshot_interval_ms: 100, prune_interval_ms: 70 };
        let mut harness = Harness::new(config);
        let mut models = BTreeMap::new();
        for step in steps {
            perform(&mut harness, &mut models, step);
            let expected: Vec<_> =
                models.iter().map(|(key, it)| (key.clone(), it.start, it.batches())).collect();
            prop_assert_eq!(contents(&harness.core), expected);
        }
        // On a follower, or after a power failure, the log may start at an earlier offset.
        for start in 0..=harness.log_start {
            prop_assert_eq!(contents(&harness.load_from(start)), contents(&harness.core));
        }

        // An idle shard ends with one record per share partition, and without a timer.
        harness.refusal = None;
        harness.tick(1_000);
        prop_assert_eq!(harness.core.deadline(), None);
        let last = harness.log.len().min(1);
        prop_assert_eq!(harness.log.len() - harness.log_start as usize, models.len().max(last));
        prop_assert_eq!(contents(&harness.load_from(harness.log_start)), contents(&harness.core));
    }
}
