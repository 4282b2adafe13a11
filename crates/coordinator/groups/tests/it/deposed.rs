//! OffsetFetch with `require_stable` on a shard whose leader may have been deposed. A deposed leader can
//! still append, but its records are never committed.

use std::sync::Arc;

use ottla_groups::{
    Command, CommitPartition, CommitTopic, FetchTopic, GroupResponse, Groups, OffsetCommit, OffsetFetch,
    Record,
};
use ottla_state_machine::{AppendFailure, Coordinator, CoreRequest, Ctx, DecisionOf, RequestToken, Shard};
use ottla_types::{ErrorCode, Millis, TopicId};

const TIMEOUT_MS: i64 = 5_000;
const UNAVAILABLE: Result<i64, ErrorCode> = Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);

/// A shard with its driver and log.
struct TestShard {
    shard: Shard<Groups>,
    log: Vec<Record>,
    commits_alone: bool,
    refusal: Option<ErrorCode>,
}

fn with_ctx<R>(work: impl FnOnce(&mut Ctx<'_>) -> R) -> R {
    work(&mut Ctx { now: Millis(0), wall: Millis(0), earliest: Millis(0), rng: &mut || 1 })
}

fn no_groups() -> Groups {
    Groups::new(Arc::default(), Arc::new(ottla_metadata::Image::new()))
}

impl TestShard {
    /// Returns a shard whose log has one durable record: offset 5.
    fn new() -> Self {
        let mut shard = Shard::new(0, TIMEOUT_MS);
        with_ctx(|ctx| shard.lead(ctx, no_groups())).expect("the shard was loading");
        let mut led = Self { shard, log: Vec::new(), commits_alone: false, refusal: None };
        led.submit(commit(5));
        led.replicate();
        led
    }

    fn submit(&mut self, command: Command) {
        let decision =
            with_ctx(|ctx| self.shard.decide(ctx, RequestToken(0), command)).expect("the shard leads");
        self.carry_out(decision);
        self.confirm();
    }

    fn carry_out(&mut self, decision: DecisionOf<Groups>) {
        let refusal = if decision.records.is_empty() { None } else { self.refusal };
        if refusal.is_none() {
            self.log.extend(decision.records.iter().cloned());
        }
        let result = refusal.map_or(Ok(()), |error| Err(AppendFailure { accepted: 0, error }));
        with_ctx(|ctx| self.shard.on_appended(ctx, decision, result));
    }

    fn confirm(&mut self) {
        if let Some(decision) = self.shard.poll_barrier(|_| self.commits_alone) {
            self.carry_out(decision);
        }
    }

    /// Commits the records that the log has now.
    fn replicate(&mut self) {
        self.shard.commit(self.shard.accepted());
        self.confirm();
    }

    /// Returns the OffsetFetch responses that are due at this time.
    fn fetched(&mut self, now_ms: i64) -> Vec<Result<i64, ErrorCode>> {
        let answers = std::iter::from_fn(|| self.shard.poll_response(Millis(now_ms)));
        let offset = |(_, answer)| match answer {
            GroupResponse::OffsetFetch(it) if it.error.is_ok() => Some(Ok(it.topics[0].partitions[0].offset)),
            GroupResponse::OffsetFetch(it) => Some(Err(it.error)),
            _ => None,
        };
        answers.filter_map(offset).collect()
    }
}

fn commit(offset: i64) -> Command {
    let partitions = vec![CommitPartition { partition: 0, offset, leader_epoch: -1, metadata: "".into() }];
    let commit = OffsetCommit {
        group_id: "g".into(),
        generation_id: -1,
        member_id: "".into(),
        group_instance_id: None,
        retention_time_ms: None,
        knows_member_epochs: true,
        topics: vec![CommitTopic { name: "t".into(), topic_id: TopicId::ZERO, partitions }],
    };
    commit.command()
}

fn fetch(require_stable: bool) -> Command {
    let topics = Some(vec![FetchTopic { name: "t".into(), topic_id: TopicId::ZERO, partitions: vec![0] }]);
    OffsetFetch { group_id: "g".into(), member_id: None, member_epoch: -1, topics, require_stable }.command()
}

#[test]
fn gives_no_stable_offset_when_deposed() {
    let mut led = TestShard::new();
    led.submit(fetch(false));
    assert_eq!(led.fetched(0), [Ok(5)]);
    (0..100).for_each(|_| led.submit(fetch(true)));
    assert_eq!(led.fetched(TIMEOUT_MS - 1), []);
    assert_eq!(led.fetched(TIMEOUT_MS), [UNAVAILABLE; 100]);
    assert_eq!(led.log.len(), 2, "one barrier is enough while it is not durable");
}

#[test]
fn shares_the_next_barrier_when_one_is_under_way() {
    let mut led = TestShard::new();
    (0..4).for_each(|_| led.submit(fetch(true)));
    led.replicate();
    assert_eq!(led.fetched(0), [Ok(5)], "the first barrier is older than the other requests");
    led.replicate();
    assert_eq!(led.fetched(0), [Ok(5); 3]);
    assert_eq!(led.log.len(), 3);
}

#[test]
fn needs_no_barrier_when_a_later_commit_is_durable() {
    let mut led = TestShard::new();
    led.submit(commit(6));
    led.submit(fetch(true));
    led.submit(commit(7));
    led.shard.commit(2);
    assert_eq!(led.fetched(0), []);
    led.replicate();
    assert_eq!(led.fetched(0), [Ok(6)]);
    assert!(!led.log.iter().any(Record::is_barrier));
}

#[test]
fn needs_no_barrier_when_the_leader_commits_alone() {
    let mut led = TestShard { commits_alone: true, ..TestShard::new() };
    led.submit(fetch(true));
    assert_eq!(led.fetched(0), [Ok(5)]);
    assert_eq!(led.log.len(), 1);
}

#[test]
fn fails_only_stable_reads_when_the_barrier_is_refused() {
    let mut led = TestShard::new();
    led.submit(commit(6));
    led.submit(fetch(true));
    led.refusal = Some(ErrorCode::NOT_ENOUGH_REPLICAS);
    led.replicate();
    assert_eq!(led.fetched(0), [UNAVAILABLE]);
    led.submit(fetch(false));
    assert_eq!(led.fetched(0), [Ok(6)]);
}

#[test]
fn creates_no_group_when_a_barrier_is_loaded() {
    let mut led = TestShard::new();
    led.submit(fetch(true));
    assert!(led.log[1].is_barrier());
    let (key, value) = led.log[1].encode().expect("the names are short");
    let mut groups = no_groups();
    groups.load(&key, value.as_deref(), None).expect("the record has Kafka's format");
    assert!(value.is_none() && groups.is_empty());
}
