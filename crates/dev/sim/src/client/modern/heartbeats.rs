//! ConsumerGroupHeartbeat and StreamsGroupHeartbeat. Like real clients, members send only the changed fields.

use std::{collections::BTreeSet, sync::Arc};

use ottla_groups::{
    Command,
    consumer::ConsumerHeartbeat,
    modern::{
        GroupKind, JOIN_EPOCH, LEAVE_EPOCH, MemberHeartbeat, MemberHeartbeatResult, STATIC_LEAVE_EPOCH,
    },
    streams::{Role, StreamsHeartbeat, Subtopology, Task, TopicInfo, Topology},
};
use ottla_state_machine::CoreRequest as _;
use ottla_types::TopicPartitionId;

use super::{ModernMember, Protocol};
use crate::{
    env::Env,
    member_state::{Assignable, Confirmation, STATEFUL, Source, TIMEOUT_MS},
};

impl From<TopicPartitionId> for Assignable {
    fn from(tp: TopicPartitionId) -> Self {
        Self::of_topic(tp.topic, tp.partition)
    }
}

impl From<Task> for Assignable {
    fn from(Task { role, subtopology, partition }: Task) -> Self {
        Self { source: Source::Subtopology(subtopology), partition, is_standby: role != Role::Active }
    }
}

fn as_partition(item: Assignable) -> Option<TopicPartitionId> {
    let Source::Topic(topic) = item.source else { return None };
    Some(TopicPartitionId { topic, partition: item.partition })
}

fn as_task(item: Assignable) -> Option<Task> {
    let Source::Subtopology(subtopology) = item.source else { return None };
    let role = if item.is_standby { Role::Standby } else { Role::Active };
    Some(Task { role, subtopology, partition: item.partition })
}

/// Returns a topology with one subtopology per topic.
fn topology(topics: &[&str]) -> Topology {
    let subtopology = |name: &str| {
        // The source topic is also the changelog, so both keep equal partition counts when the topic grows.
        let changelog = (name == STATEFUL).then(|| TopicInfo { name: name.into(), ..TopicInfo::default() });
        let changelog_topics = changelog.into_iter().collect();
        Subtopology { source_topics: vec![name.into()], changelog_topics, ..Subtopology::default() }
    };
    Topology {
        epoch: 0,
        subtopologies: topics.iter().map(|name| (Arc::from(*name), subtopology(name))).collect(),
    }
}

impl ModernMember {
    /// Returns the next heartbeat. It contains all fields, unless the same coordinator has responded to the
    /// previous one.
    pub(super) fn heartbeat(&self, env: &Env<'_>) -> Command {
        let confirmed = self.confirmed.as_ref().filter(|it| Some(it.from) == self.coordinator());
        let is_full = confirmed.is_none();
        let used = self.holding.used();
        let owned = confirmed.is_none_or(|it| it.used != used).then_some(used);
        let rebalance_timeout_ms = is_full.then_some(TIMEOUT_MS);
        let member = MemberHeartbeat { rebalance_timeout_ms, ..self.identity(env, self.holding.epoch) };
        self.request(member, owned)
    }

    /// Returns the heartbeat that leaves the group.
    pub(super) fn leave(&self, env: &Env<'_>) -> Command {
        let epoch = if self.settings.is_static { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH };
        self.request(self.identity(env, epoch), None)
    }

    fn identity(&self, env: &Env<'_>, member_epoch: i32) -> MemberHeartbeat {
        MemberHeartbeat {
            group_id: self.settings.group.into(),
            member_id: self.member_id.clone(),
            member_epoch,
            instance_id: self.settings.is_static.then(|| format!("instance-{}", env.node).into()),
            client_id: "modern".into(),
            client_host: "/simulated".into(),
            ..MemberHeartbeat::default()
        }
    }

    fn request(&self, member: MemberHeartbeat, owned: Option<BTreeSet<Assignable>>) -> Command {
        let is_full = member.rebalance_timeout_ms.is_some();
        let joins = member.member_epoch == JOIN_EPOCH;
        let names = self.subscription.names;
        if self.settings.protocol == Protocol::Streams {
            let heartbeat = StreamsHeartbeat {
                member,
                topology: joins.then(|| Arc::new(topology(names))),
                owned: owned.map(|items| items.into_iter().filter_map(as_task).collect()),
                process_id: if is_full { self.settings.process.map(Arc::from) } else { None },
                ..StreamsHeartbeat::default()
            };
            return heartbeat.command();
        }
        let heartbeat = ConsumerHeartbeat {
            member,
            topics: is_full.then(|| Arc::new(names.iter().copied().map(Arc::from).collect())),
            regex: is_full.then(|| self.subscription.regex.into()),
            assignor: if is_full { self.assignor.map(Arc::from) } else { None },
            owned: owned.map(|items| items.into_iter().filter_map(as_partition).collect()),
            ..ConsumerHeartbeat::default()
        };
        heartbeat.command()
    }

    pub(super) fn heartbeat_answered<K: GroupKind<Assignable: Into<Assignable>>>(
        &mut self,
        env: &mut Env<'_>,
        request: Confirmation,
        answer: &MemberHeartbeatResult<K>,
    ) {
        self.holding.epoch = answer.member_epoch;
        self.next = env.now.plus(answer.heartbeat_interval_ms.into());
        if let Some(current) = &answer.assignment {
            self.apply_assignment(env, current.assigned.keys().cloned().map(Into::into).collect());
        }
        self.confirm(env, request);
    }
}
