//! A member that uses the classic protocol. Its subscriptions and assignments have the real encoding, so that
//! the group can be converted between classic and consumer group.

use std::{collections::BTreeSet, sync::Arc};

use bytes::{Buf as _, Bytes};
use ottla_codec::{
    Decodable as _, Encodable,
    messages::{
        ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicName,
        consumer_protocol_assignment::TopicPartition,
    },
    text::wire,
};
use ottla_groups::{
    ClassicCommand, Command, GroupResponse, Heartbeat, JoinGroup, JoinResult, LeaveGroup, LeavingMember,
    Protocol, SyncGroup,
};
use ottla_state_machine::CoreRequest as _;
use ottla_types::ErrorCode;

use super::ModernMember;
use crate::{
    env::Env,
    member_state::{Assignable, Confirmation, TIMEOUT_MS},
};

/// The version of subscriptions and assignments.
const VERSION: i16 = 3;
/// Time between two heartbeats, in milliseconds.
const HEARTBEAT_MS: i64 = 120;

/// A classic member's state since its last JoinGroup.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The generation from the JoinGroup response.
    generation: i32,
    /// Only for the leader: the partition count that it has assigned.
    planned: Option<i32>,
    /// True if the member rejoins as soon as it has released its partitions.
    must_join: bool,
}

/// True for requests that the coordinator holds until other members have sent theirs.
pub(super) fn waits_for_others(command: &Command) -> bool {
    matches!(command, Command::Classic(ClassicCommand::Join(_) | ClassicCommand::Sync(_)))
}

fn encoded(message: &impl Encodable) -> Bytes {
    let mut bytes = VERSION.to_be_bytes().to_vec();
    message.encode(&mut bytes, VERSION).expect("names are short");
    bytes.into()
}

impl ModernMember {
    /// Returns the next JoinGroup or Heartbeat.
    pub(super) fn classic_request(&mut self, env: &mut Env<'_>) -> Command {
        if self.classic.planned.is_some_and(|planned| planned != self.partition_count()) {
            self.prepare_join(env);
        }
        if self.holding.epoch > 0 && !(self.classic.must_join && self.holding.revoking.is_empty()) {
            let heartbeat = Heartbeat {
                group_id: self.settings.group.into(),
                generation_id: self.holding.epoch,
                member_id: self.member_id.clone(),
                group_instance_id: None,
            };
            return heartbeat.command();
        }
        self.abandon(env);
        let subscription = ConsumerProtocolSubscription::default().with_topics(vec![wire(self.topic())]);
        let join = JoinGroup {
            group_id: self.settings.group.into(),
            member_id: self.member_id.clone(),
            group_instance_id: None,
            client_id: "classic".into(),
            client_host: "/simulated".into(),
            session_timeout_ms: TIMEOUT_MS,
            rebalance_timeout_ms: TIMEOUT_MS,
            protocol_type: "consumer".into(),
            protocols: vec![Protocol { name: "range".into(), metadata: encoded(&subscription) }],
            requires_known_member_id: true,
            supports_skipping_assignment: true,
        };
        join.command()
    }

    pub(super) fn classic_leave(&self) -> Command {
        let members = vec![LeavingMember { member_id: self.member_id.clone(), group_instance_id: None }];
        LeaveGroup { group_id: self.settings.group.into(), members }.command()
    }

    pub(super) fn classic_answered(
        &mut self,
        env: &mut Env<'_>,
        request: Confirmation,
        answer: GroupResponse,
    ) -> Result<(), ErrorCode> {
        self.next = env.now.plus(HEARTBEAT_MS);
        match answer {
            GroupResponse::Join(join) if join.error == ErrorCode::MEMBER_ID_REQUIRED => {
                self.member_id = join.member_id;
                self.next = env.now;
            }
            // The generation is not valid at another coordinator.
            GroupResponse::Join(_) if Some(request.from) != self.coordinator() => {
                return Err(ErrorCode::NOT_COORDINATOR);
            }
            GroupResponse::Join(join) if join.error == ErrorCode::NONE => self.sync(env, &join),
            GroupResponse::Join(join) => return Err(join.error),
            GroupResponse::Sync(sync) if sync.error == ErrorCode::NONE => {
                let assigned = self.decode(sync.assignment).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
                self.holding.epoch = self.classic.generation;
                self.apply_assignment(env, assigned);
                self.confirm(env, request);
            }
            GroupResponse::Sync(sync) => return Err(sync.error),
            GroupResponse::Heartbeat(ErrorCode::NONE) => self.confirm(env, request),
            GroupResponse::Heartbeat(ErrorCode::REBALANCE_IN_PROGRESS) => self.prepare_join(env),
            GroupResponse::Heartbeat(error) => return Err(error),
            answer => panic!("member {} got the answer to another request: {answer:?}", env.node),
        }
        Ok(())
    }

    /// Starts releasing all partitions in order to rejoin.
    fn prepare_join(&mut self, env: &mut Env<'_>) {
        self.classic.must_join = true;
        self.apply_assignment(env, BTreeSet::new());
        self.note_holding(env);
    }

    /// Sends SyncGroup. The leader assigns the partitions round-robin, starting at a random member.
    fn sync(&mut self, env: &mut Env<'_>, join: &JoinResult) {
        let count = self.partition_count();
        let members = join.members.len();
        let shift = env.rng.index(members);
        let assignments = join.members.iter().enumerate().map(|(at, member)| {
            let partitions = (0..count).skip((at + shift) % members).step_by(members).collect();
            let topic = TopicPartition::default().with_topic(TopicName(wire(self.topic())));
            let topics = vec![topic.with_partitions(partitions)];
            let assignment = ConsumerProtocolAssignment::default().with_assigned_partitions(topics);
            (Arc::clone(&member.member_id), encoded(&assignment))
        });
        let sync = SyncGroup {
            group_id: self.settings.group.into(),
            generation_id: join.generation_id,
            member_id: join.member_id.clone(),
            group_instance_id: None,
            protocol_type: join.protocol_type.clone(),
            protocol_name: join.protocol_name.clone(),
            assignments: assignments.collect(),
        };
        self.member_id = join.member_id.clone();
        let planned = (join.leader == join.member_id).then_some(count);
        self.classic = Progress { generation: join.generation_id, planned, must_join: false };
        self.ask(env, sync.command());
    }

    /// Returns the partitions of an assignment. `None` if the member's metadata lacks one of the topics.
    fn decode(&self, mut bytes: Bytes) -> Option<BTreeSet<Assignable>> {
        let mut items = BTreeSet::new();
        // A member that the leader has left out gets no bytes.
        let Ok(version) = bytes.try_get_i16() else { return Some(items) };
        let assignment =
            ConsumerProtocolAssignment::decode(&mut bytes, version).expect("assignments are valid");
        for assigned in assignment.assigned_partitions {
            let topic = self.cluster.image.topic(assigned.topic.0.as_str())?.id;
            items.extend(
                assigned.partitions.into_iter().map(|partition| Assignable::of_topic(topic, partition)),
            );
        }
        Some(items)
    }

    fn topic(&self) -> &'static str {
        self.subscription.names[0]
    }

    fn partition_count(&self) -> i32 {
        self.cluster.image.topic(self.topic()).map_or(0, |topic| topic.partition_count())
    }
}
