//! Share coordinators, and the requests that other parts of a broker send to them.
//!
//! Simulates `ShareStateClient` of `ottla-coordinator-manager` without threads. The log is not pruned.

use std::{collections::BTreeMap, sync::Arc};

use ottla_groups::{
    Groups,
    share::{DescribeShareGroup, DescribedShareGroup, StateChange, StateWork},
};
use ottla_metadata::Image;
use ottla_share_state::{
    ShareKey, StoredState,
    errors::should_retry,
    state::{Command, Delete, Initialize, Prune, Response, ShareStates, StateConfig},
};
use ottla_state_machine::CoreRequest as _;
use ottla_types::{ApiError, ErrorCode, Millis, OFFSETS_TOPIC, SHARE_STATE_TOPIC, TopicPartitionId};

use super::{
    Broker, InFlightRequest,
    coordinator::{LeaderShard, ShardId, SimulatedCoordinator},
};
use crate::{env::Env, message::Message};

/// Longest wait for a share coordinator's response, in milliseconds. The request may still arrive later.
const RESPONSE_TIMEOUT_MS: i64 = 150;
/// Backoff before a rejected request is retried, in milliseconds.
const RETRY_MS: i64 = 30;
/// Maximum number of attempts. The request then fails with `COORDINATOR_NOT_AVAILABLE`.
const ATTEMPTS: u8 = 3;

/// A share coordinator's response. Only a read returns a state.
pub(super) type StateResult = Result<Option<StoredState>, ErrorCode>;

/// A request to a share coordinator.
struct Request {
    /// The id of the share partition or job that waits for the response.
    owner: u64,
    key: ShareKey,
    command: Command,
    attempts: u8,
    deadline: Millis,
}

/// State changes that a group coordinator has requested from the share coordinators.
struct Job {
    shard: ShardId,
    work: StateWork,
    errors: BTreeMap<TopicPartitionId, ApiError>,
}

/// The outstanding requests of a broker, and the jobs that wait for them.
#[derive(Default)]
pub(super) struct StateStore {
    requests: BTreeMap<u64, Request>,
    jobs: BTreeMap<u64, Job>,
    /// Share partitions that have no stored state, keyed by the id of the request that describes their group.
    missing: BTreeMap<u64, ShareKey>,
}

impl StateStore {
    pub(super) fn deadline(&self) -> Option<Millis> {
        self.requests.values().map(|request| request.deadline).min()
    }

    /// Queues a request, which [`Broker::ask_share_coordinators`] then sends.
    pub(super) fn ask(&mut self, env: &mut Env<'_>, owner: u64, key: ShareKey, command: Command) {
        self.requests.insert(env.id(), Request { owner, key, command, attempts: 0, deadline: env.now });
    }

    /// Describes the group to find out whether a share partition without stored state is assigned to a
    /// member.
    pub(super) fn ask_group(&mut self, env: &mut Env<'_>, image: &Image, key: ShareKey) {
        let Some((tp, to)) = image.coordinator_of(OFFSETS_TOPIC, &key.group) else { return };
        let command = Box::new(DescribeShareGroup(key.group.clone()).command());
        let asked =
            InFlightRequest::send(env, to, |id| Message::Group { id, partition: tp.partition, command });
        self.missing.insert(asked.id, key);
    }

    pub(super) fn group_answered(&mut self, env: &mut Env<'_>, id: u64, group: &DescribedShareGroup) {
        if let Some(key) = self.missing.remove(&id).filter(|key| group.has_assigned(key.partition)) {
            self.ask(env, id, key.clone(), Command::Initialize(Initialize::after_loss(key)));
        }
    }

    pub(super) fn start_job(&mut self, env: &mut Env<'_>, shard: ShardId, work: StateWork) {
        let id = env.id();
        for (partition, change) in work.changes.iter() {
            let key = ShareKey { group: work.group_id.clone(), partition: *partition };
            let command = match *change {
                StateChange::Initialize { state_epoch, start } => {
                    Command::Initialize(Initialize { key: key.clone(), state_epoch, start })
                }
                StateChange::Delete => Command::Delete(Delete { key: key.clone() }),
            };
            self.ask(env, id, key, command);
        }
        self.jobs.insert(id, Job { shard, work, errors: BTreeMap::new() });
    }
}

impl SimulatedCoordinator for ShareStates {
    const TOPIC: &'static str = SHARE_STATE_TOPIC;

    fn new(broker: &Broker) -> Self {
        let config = StateConfig { updates_per_snapshot: 10, ..StateConfig::default() };
        Self::new(config, Arc::clone(&broker.image))
    }

    fn shards(broker: &mut Broker) -> &mut BTreeMap<i32, LeaderShard<Self>> {
        &mut broker.share_states
    }

    fn answer(id: u64, answer: Result<Box<Response>, ErrorCode>) -> Message {
        Message::ShareStateAnswer { id, answer }
    }

    fn start_work(_: &mut Broker, _: &mut Env<'_>, _: ShardId, _: Prune) {}
}

impl Broker {
    /// Sends new requests, retries those that got no response, and reports finished jobs to their groups.
    pub(super) fn ask_share_coordinators(&mut self, env: &mut Env<'_>) {
        let now = env.now;
        let due: Vec<_> = self.state_store.requests.extract_if(.., |_, it| it.deadline <= now).collect();
        for (_, request) in due {
            if request.attempts == ATTEMPTS {
                self.end_state_request(env, &request, Err(ErrorCode::COORDINATOR_NOT_AVAILABLE));
                continue;
            }
            let id = env.id();
            if let Some((tp, to)) = self.image.coordinator_of(SHARE_STATE_TOPIC, &request.key.to_string()) {
                let command = Box::new(request.command.clone());
                env.send(to, Message::ShareState { id, partition: tp.partition, command });
            }
            let attempts = request.attempts + 1;
            let deadline = now.plus(RESPONSE_TIMEOUT_MS);
            self.state_store.requests.insert(id, Request { attempts, deadline, ..request });
        }
        let StateStore { jobs, requests, .. } = &mut self.state_store;
        let done: Vec<_> = jobs.extract_if(.., |id, _| requests.values().all(|it| it.owner != *id)).collect();
        for (_, Job { shard, work, errors }) in done {
            self.notify::<Groups>(env, shard, work.done(errors));
        }
    }

    pub(super) fn state_answered(&mut self, env: &mut Env<'_>, id: u64, answer: Result<Response, ErrorCode>) {
        let Some(request) = self.state_store.requests.remove(&id) else { return };
        let result = answer.and_then(|answer| match answer {
            Response::Done(result) => result.map(|()| None).map_err(|error| error.code),
            Response::State(result) => result.map(Some).map_err(|error| error.code),
            Response::Summary(_) => unreachable!("the simulation asks for no summary"),
        });
        if result.as_ref().is_err_and(|code| should_retry(*code, &request.key, &self.image)) {
            self.state_store.requests.insert(id, Request { deadline: env.now.plus(RETRY_MS), ..request });
        } else {
            self.end_state_request(env, &request, result);
        }
    }

    fn end_state_request(&mut self, env: &mut Env<'_>, request: &Request, result: StateResult) {
        let Some(job) = self.state_store.jobs.get_mut(&request.owner) else {
            return self.queue_answered(env, request.owner, result);
        };
        job.errors.extend(result.err().map(|code| (request.key.partition, ApiError::from(code))));
    }
}
