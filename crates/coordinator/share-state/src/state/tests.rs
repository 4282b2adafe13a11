//! Tests of a share coordinator on an in-memory log.

mod golden;
mod properties;

use ottla_codec::persisted::metadata::{MetadataRecord, PartitionRecord, TopicRecord};
use ottla_metadata::MetadataEntry;
use ottla_types::{TopicId, TopicPartitionId};

use super::*;
use crate::{LeaderEpochHistory, RecordState, StateBatch, StateWrite};

const TOPIC: TopicId = TopicId::METADATA;

/// Returns an image with this number of partitions of one topic. With 0, the topic does not exist.
fn image(partitions: i32) -> Arc<Image> {
    let mut image = Image::new();
    if partitions > 0 {
        let topic = TopicRecord::default().with_name("t".into()).with_topic_id(TOPIC.0);
        image.apply(&MetadataEntry::Record(MetadataRecord::Topic(topic), 0));
    }
    for index in 0..partitions {
        let partition = PartitionRecord::default().with_topic_id(TOPIC.0).with_partition_id(index);
        let partition =
            partition.with_replicas(vec![1]).with_isr(vec![1]).with_leader(1).with_leader_epoch(0);
        image.apply(&MetadataEntry::Record(MetadataRecord::Partition(partition), 0));
    }
    Arc::new(image)
}

fn key(partition: i32) -> ShareKey {
    ShareKey { group: "g".into(), partition: TopicPartitionId { topic: TOPIC, partition } }
}

/// An effect of a command.
#[derive(Debug)]
enum Event {
    Logged(Offset, Record),
    Answered(Response),
    Pruned(Offset),
}

struct Harness {
    core: ShareStates,
    /// All records, also the pruned ones. The index is the offset.
    log: Vec<Record>,
    log_start: Offset,
    now: Millis,
    /// The error of the next append.
    refusal: Option<ErrorCode>,
    events: Vec<Event>,
}

impl Harness {
    fn new(config: StateConfig) -> Self {
        let core = ShareStates::new(config, image(3));
        Self { core, log: Vec::new(), log_start: 0, now: Millis(0), refusal: None, events: Vec::new() }
    }

    fn carry_out(&mut self, decide: impl FnOnce(&mut ShareStates, &mut Ctx<'_>) -> DecisionOf<ShareStates>) {
        let mut rng = || 0;
        let ctx = &mut Ctx { now: self.now, wall: self.now, earliest: self.now, rng: &mut rng };
        let mut decision = decide(&mut self.core, ctx);
        if let Some(error) = self.refusal.take_if(|_| !decision.records.is_empty()) {
            decision = self.core.on_append_refused(ctx, decision, error);
        }
        self.core.accept(&decision.records);
        for record in decision.records {
            self.events.push(Event::Logged(self.log.len() as Offset, record.clone()));
            self.log.push(record);
        }
        self.events.extend(decision.responses.into_iter().map(|(_, answer)| Event::Answered(answer)));
        for Prune { before } in self.core.take_work() {
            if before > self.log_start {
                self.log_start = before;
                self.events.push(Event::Pruned(before));
            }
        }
    }

    fn submit(&mut self, command: Command) {
        self.carry_out(|core, ctx| core.decide(ctx, RequestToken(0), command));
    }

    fn ask<Q: ShareStateRequest>(&mut self, question: Q) -> Result<Q::Value, ottla_types::ApiError> {
        self.submit(question.command());
        let Some(Event::Answered(answer)) = self.events.pop() else { panic!("no answer") };
        Q::answer(answer).expect("an answer of the declared type")
    }

    /// Lets time pass. Each timer runs at its own time.
    fn tick(&mut self, ms: i64) {
        let end = self.now.plus(ms);
        while let Some(at) = self.core.deadline().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            for command in self.core.due(self.now) {
                self.submit(command);
            }
        }
        self.now = end;
    }

    /// Returns a coordinator that has loaded the encoded records from an offset on.
    fn load_from(&self, start: Offset) -> ShareStates {
        let mut core = ShareStates::new(self.core.config, self.core.image.clone());
        core.set_next_offset(start);
        for record in &self.log[start as usize..] {
            let (key, value) = record.encode().expect("the id is short");
            core.load(&key, value.as_deref(), None).expect("the record is valid");
        }
        core
    }

    fn restart(&mut self) {
        self.core = self.load_from(self.log_start);
        self.carry_out(ShareStates::lead);
    }
}

fn write(key: &ShareKey, start: Offset, batches: Vec<StateBatch>) -> Write {
    Write {
        key: key.clone(),
        write: StateWrite {
            state_epoch: 0,
            leader_epoch: 0,
            start,
            finished: 0,
            batches,
            history: LeaderEpochHistory::default(),
        },
    }
}

fn available(offsets: std::ops::Range<Offset>) -> StateBatch {
    StateBatch { offsets, state: RecordState::Available, delivery_count: 1 }
}

#[test]
fn keeps_the_largest_snapshot_within_a_batch() {
    let key = ShareKey { group: "g".repeat(i16::MAX as usize).into(), ..key(0) };
    let end = 2 * MAX_BATCHES as Offset;
    let batches = (0..end).step_by(2).map(|offset| available(offset..offset + 1)).collect();
    let content = Update {
        snapshot_epoch: 0,
        leader_epoch: 0,
        start: 0,
        finished: 0,
        batches,
        history: LeaderEpochHistory::from_epochs(&[(0, 0); 100]).recent(),
    };
    let snapshot =
        Snapshot { state_epoch: 0, created: Millis(0), written: Millis(0), is_used: true, content };
    let largest = Record::Snapshot(key.clone(), snapshot);
    let (encoded_key, value) = largest.encode().expect("the id fits");
    assert!(encoded_key.len() + value.expect("a snapshot").len() < (1 << 20) - 100);

    let mut harness = Harness::new(StateConfig::default());
    harness.core.accept(&[largest]);
    let one_more = vec![available(end..end + 1)];
    let refused = harness.ask(write(&key, 0, one_more.clone()));
    assert_eq!(refused.map_err(|error| error.code), Err(ErrorCode::INVALID_REQUEST));
    assert!(harness.log.is_empty());
    assert_eq!(harness.ask(write(&key, 1, one_more)), Ok(()), "a later start makes room");
}

#[test]
fn refuses_batches_that_no_leader_writes() {
    use ottla_codec::messages::write_share_group_state_request::StateBatch as Sent;
    let sent = |first, last| Sent::default().with_first_offset(first).with_last_offset(last);
    assert_eq!(StateBatch::try_from(&sent(3, 4).with_delivery_count(1)), Ok(available(3..5)));
    let state = sent(0, 0).with_delivery_state(5);
    let count = sent(0, 0).with_delivery_count(-1);
    for batch in [sent(-1, 4), sent(5, 4), sent(0, i64::MAX), state, count] {
        assert_eq!(StateBatch::try_from(&batch).map_err(|error| error.code), Err(ErrorCode::INVALID_REQUEST));
    }
}

#[test]
fn skips_records_of_later_types() {
    assert_eq!(Record::decode(&[0, 2, 7], Some(&[0, 0][..])), Ok(None));
    assert!(Record::decode(&[0, 1, 7], Some(&[0, 0][..])).is_err());
}
