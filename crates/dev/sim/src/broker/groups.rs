//! Group coordinators. Corresponds to `group.rs` of `ottla-coordinator-manager`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_config::BoundedDefault;
use ottla_groups::{
    Command, Computation, GroupResponse, Groups, GroupsConfig, Work, consumer::ConsumerCommand,
};
use ottla_state_machine::DecisionOf;
use ottla_types::{ErrorCode, Millis, OFFSETS_TOPIC};

use super::{
    Broker,
    coordinator::{LeaderShard, ShardId, SimulatedCoordinator},
};
use crate::{InjectedBug, env::Env, member_state::TIMEOUT_MS, message::Message};

/// A shard's computation, which a real broker runs on another thread.
pub(super) struct BackgroundComputation {
    pub(super) done_at: Millis,
    shard: ShardId,
    work: Computation,
}

fn config() -> GroupsConfig {
    let fixed = |value| BoundedDefault { value, min: value, max: value };
    let mut config = GroupsConfig {
        min_session_timeout_ms: 100,
        initial_rebalance_delay_ms: 100,
        ..GroupsConfig::default()
    };
    for modern in [&mut config.consumer.modern, &mut config.share.modern, &mut config.streams.modern] {
        modern.session_timeout_ms = fixed(TIMEOUT_MS);
        modern.heartbeat_interval_ms = fixed(140);
        modern.assignment_interval_ms = fixed(100);
    }
    config.share.initialize_retry_interval_ms = 200;
    config.streams.initial_rebalance_delay_ms = 100;
    config.streams.standby_replicas = fixed(1);
    config
}

impl SimulatedCoordinator for Groups {
    const TOPIC: &'static str = OFFSETS_TOPIC;

    fn new(broker: &Broker) -> Self {
        Self::new(Arc::new(config()), Arc::clone(&broker.image))
    }

    fn shards(broker: &mut Broker) -> &mut BTreeMap<i32, LeaderShard<Self>> {
        &mut broker.groups
    }

    fn answer(id: u64, answer: Result<Box<GroupResponse>, ErrorCode>) -> Message {
        Message::GroupAnswer { id, answer }
    }

    fn start_work(broker: &mut Broker, env: &mut Env<'_>, shard: ShardId, work: Work) {
        let work = match work {
            Work::Compute(work) => work,
            Work::State(work) => return broker.state_store.start_job(env, shard, work),
        };
        let longest_ms = if env.rng.permille(200) { 800 } else { 20 };
        let done_at = env.now.plus(env.rng.between(0, longest_ms));
        if !env.has_bug(InjectedBug::LoseWork) {
            broker.group_work.push(BackgroundComputation { done_at, shard, work });
        }
    }

    fn falsify_command(env: &Env<'_>, command: &mut Command) {
        if env.has_bug(InjectedBug::ConfirmRevocation)
            && let Command::Consumer(ConsumerCommand::Heartbeat(heartbeat)) = command
        {
            heartbeat.owned = Some(BTreeSet::new());
        }
    }

    fn falsify(env: &Env<'_>, decision: &mut DecisionOf<Self>) {
        if env.has_bug(InjectedBug::AcceptZombieCommit) {
            for (_, answer) in &mut decision.responses {
                if let GroupResponse::OffsetCommit(commit) = answer {
                    commit.error = ErrorCode::NONE;
                    commit.topics.clear();
                }
            }
        }
    }
}

impl Broker {
    /// Submits the results of finished work to the shards that started it.
    pub(super) fn finish_group_work(&mut self, env: &mut Env<'_>) {
        let done: Vec<BackgroundComputation> =
            self.group_work.extract_if(.., |running| running.done_at <= env.now).collect();
        for BackgroundComputation { shard, work, .. } in done {
            self.notify::<Groups>(env, shard, work.run());
        }
    }
}
