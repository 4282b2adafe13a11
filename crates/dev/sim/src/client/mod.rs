//! The simulated clients: producers, consumers and group members, transactional copiers, an operator, and a
//! client that deletes records.

mod auditor;
mod copier;
mod deleter;
mod member;
mod modern;
mod operator;
mod producer;
mod rereader;
mod watcher;
mod worker;

use std::{collections::BTreeMap, sync::Arc};

use ottla_groups::{Command, FetchTopic, OffsetFetch};
use ottla_metadata::Image;
use ottla_state_machine::CoreRequest as _;
use ottla_types::{Millis, NodeId, TopicPartitionId};

pub(crate) use auditor::Auditor;
pub(crate) use copier::{Copier, GROUP as COPIERS, INPUT, OUTPUT};
pub(crate) use deleter::Deleter;
pub(crate) use member::Member;
pub(crate) use modern::ModernMember;
pub(crate) use operator::{Operator, TopicSpec};
pub(crate) use producer::Producer;
pub(crate) use rereader::Rereader;
pub(crate) use watcher::LagMonitor;
pub(crate) use worker::ShareConsumer;

use crate::{
    env::{Addr, Env},
    message::Message,
};

/// Longest time that a client waits for a response.
pub(crate) const CLIENT_TIMEOUT_MS: i64 = 700;

/// What clients know about the simulation without sending a request: its nodes and its current phase.
#[derive(Clone, Debug, Default)]
pub(crate) struct SimulationState {
    pub(crate) brokers: Vec<NodeId>,
    pub(crate) controllers: Vec<NodeId>,
    /// Number of disks that each node has lost.
    pub(crate) replacements: BTreeMap<NodeId, i32>,
    /// False until the scripted failure at the start of the run is over, because no other failure may overlap
    /// with it.
    pub(crate) has_random_faults: bool,
    /// True while the operator must make no changes, because its random reassignments would do the balancer's
    /// work.
    pub(crate) operator_paused: bool,
    /// True if clients must finish their work and start no more.
    pub(crate) draining: bool,
    /// A partition that has been leaderless for a long time after it lost files. The operator ends the wait
    /// with an unclean election.
    pub(crate) leaderless: Option<(Arc<str>, i32)>,
}

#[derive(Debug)]
pub(crate) enum Client {
    Producer(Producer),
    Member(Member),
    Modern(Box<ModernMember>),
    Operator(Operator),
    Deleter(Deleter),
    Watcher(LagMonitor),
    Copier(Copier),
    Auditor(Auditor),
    Worker(ShareConsumer),
    Rereader(Rereader),
}

impl Client {
    pub(crate) fn on_message(
        &mut self,
        env: &mut Env<'_>,
        known: &SimulationState,
        from: Addr,
        message: Message,
    ) {
        match self {
            Self::Producer(it) => it.on_message(env, known, from, message),
            Self::Member(it) => it.on_message(env, known, from, message),
            Self::Modern(it) => it.on_message(env, known, from, message),
            Self::Operator(it) => it.on_message(env, known, message),
            Self::Deleter(it) => it.on_message(env, known, message),
            Self::Watcher(it) => it.on_message(env, known, from, message),
            Self::Copier(it) => it.on_message(env, known, from, message),
            Self::Auditor(it) => it.on_message(env, known, message),
            Self::Worker(it) => it.on_message(env, known, message),
            Self::Rereader(it) => it.on_message(env, known, message),
        }
    }

    pub(crate) fn on_time(&mut self, env: &mut Env<'_>, known: &SimulationState) {
        match self {
            Self::Producer(it) => it.on_time(env, known),
            Self::Member(it) => it.on_time(env, known),
            Self::Modern(it) => it.on_time(env, known),
            Self::Operator(it) => it.on_time(env, known),
            Self::Deleter(it) => it.on_time(env, known),
            Self::Watcher(it) => it.on_time(env, known),
            Self::Copier(it) => it.on_time(env, known),
            Self::Auditor(it) => it.on_time(env, known),
            Self::Worker(it) => it.on_time(env, known),
            Self::Rereader(it) => it.on_time(env, known),
        }
    }

    pub(crate) fn deadline(&self) -> Millis {
        match self {
            Self::Producer(it) => it.deadline(),
            Self::Member(it) => it.deadline(),
            Self::Modern(it) => it.deadline(),
            Self::Operator(it) => it.deadline(),
            Self::Deleter(it) => it.deadline(),
            Self::Watcher(it) => it.deadline(),
            Self::Copier(it) => it.deadline(),
            Self::Auditor(it) => it.deadline(),
            Self::Worker(it) => it.deadline(),
            Self::Rereader(it) => it.deadline(),
        }
    }

    /// Returns what this client still waits for.
    pub(crate) fn unfinished(&self) -> Option<String> {
        match self {
            Self::Producer(it) => it.unfinished(),
            Self::Member(it) => it.unfinished(),
            Self::Operator(it) => it.unfinished(),
            Self::Copier(it) => it.unfinished(),
            Self::Modern(_)
            | Self::Deleter(_)
            | Self::Watcher(_)
            | Self::Auditor(_)
            | Self::Worker(_)
            | Self::Rereader(_) => None,
        }
    }
}

/// Returns the request for the stable offsets of a topic, without a member id.
fn fetch_offsets(group_id: Arc<str>, topic: FetchTopic) -> Command {
    let topics = Some(vec![topic]);
    OffsetFetch { group_id, member_id: None, member_epoch: -1, topics, require_stable: true }.command()
}

/// A client's metadata, refreshed after errors.
#[derive(Debug)]
pub(crate) struct MetadataCache {
    pub(crate) image: Arc<Image>,
    asked: Option<(u64, Millis)>,
    stale: bool,
    retry: Millis,
}

impl MetadataCache {
    pub(crate) fn new() -> Self {
        Self { image: Arc::new(Image::new()), asked: None, stale: true, retry: Millis(0) }
    }

    /// Marks the metadata as outdated.
    pub(crate) fn mark_stale(&mut self) {
        self.stale = true;
    }

    pub(crate) fn on_time(&mut self, env: &mut Env<'_>, known: &SimulationState) {
        if self.asked.is_some_and(|(_, deadline)| deadline <= env.now) {
            self.asked = None;
        }
        if self.stale && self.asked.is_none() && self.retry <= env.now {
            let Some(to) = env.rng.pick(&known.brokers) else { return };
            let id = env.id();
            env.send(to, Message::Metadata { id });
            self.asked = Some((id, env.now.plus(CLIENT_TIMEOUT_MS)));
        }
    }

    pub(crate) fn disconnected(&mut self, now: Millis) {
        if let Some((_, deadline)) = &mut self.asked {
            *deadline = now;
        }
    }

    pub(crate) fn update(&mut self, env: &Env<'_>, id: u64, image: Arc<Image>) {
        if self.asked.is_none_or(|(asked, _)| asked != id) {
            return;
        }
        self.asked = None;
        self.retry = env.now.plus(60);
        // A broker that has just started has no metadata yet.
        if image.position.offset >= 0 {
            self.stale = false;
            self.image = image;
        }
    }

    pub(crate) fn deadline(&self) -> Option<Millis> {
        match self.asked {
            Some((_, deadline)) => Some(deadline),
            None => self.stale.then_some(self.retry),
        }
    }

    pub(crate) fn leader(&self, tp: TopicPartitionId) -> Option<NodeId> {
        let partition = self.image.partition_by_id(tp.topic, tp.partition)?;
        partition.has_leader().then_some(partition.leader)
    }
}
