//! A property test in which members of all types act randomly on one group. After every step, a coordinator
//! that loads the log must have the same state as the one that wrote it, no matter how far the log was
//! compacted.

mod shares;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use bytes::Bytes;
use ottla_groups::{
    Command, DeleteGroup, GroupResponse, Groups, GroupsConfig, JoinGroup, LeaveGroup, LeavingMember,
    ListGroups, Protocol, Record, SyncGroup, Work,
    consumer::{ConsumerHeartbeat, DescribeConsumerGroup},
    modern::{DescribedModernGroup, GroupKind, GroupState, MemberHeartbeat},
    streams::{DescribeStreamsGroup, Role, StreamsHeartbeat, Subtopology, TopicInfo, Topology},
};
use ottla_state_machine::{Coordinator, Core, CoreRequest, Ctx, Decision, RequestToken};
use ottla_types::{ErrorCode, Millis};
use proptest::prelude::*;

use crate::cluster::{self, Cluster};

const TOPICS: [&str; 3] = ["a", "b", "big"];

#[derive(Clone, Debug)]
enum Move {
    /// A join, or a leave if the epoch is negative. The bits of `topics` select the subscribed topics and the
    /// regular expression.
    Consumer {
        member: u8,
        epoch: i32,
        topics: u8,
        is_static: bool,
    },
    Streams {
        member: u8,
        epoch: i32,
        is_static: bool,
    },
    /// A heartbeat of the member at this index, which has revoked its partitions if `revokes` is true.
    Beat {
        index: usize,
        revokes: bool,
    },
    Classic {
        is_static: bool,
    },
    LeaveClassic,
    Grow {
        topic: usize,
        partitions: i32,
    },
    DropTopic(usize),
    Delete,
    Work,
    Pass(i64),
    Refuse,
    Restart,
}

fn moves(streams: bool) -> impl Strategy<Value = Move> {
    let epoch = prop_oneof![4 => Just(0), 1 => Just(-1), 1 => Just(-2)];
    let join = (0u8..4, epoch, 0u8..16, prop::bool::weighted(0.3), prop::bool::weighted(0.9));
    prop_oneof![
        8 => join.prop_map(move |(member, epoch, topics, is_static, is_usual)| match streams == is_usual {
            true => Move::Streams { member, epoch, is_static },
            false => Move::Consumer { member, epoch, topics, is_static },
        }),
        8 => (0usize..4, any::<bool>()).prop_map(|(index, revokes)| Move::Beat { index, revokes }),
        2 => any::<bool>().prop_map(|is_static| Move::Classic { is_static }),
        1 => Just(Move::LeaveClassic),
        1 => (0usize..2, 1..7).prop_map(|(topic, partitions)| Move::Grow { topic, partitions }),
        1 => prop_oneof![(0usize..2).prop_map(Move::DropTopic), Just(Move::Delete), Just(Move::Restart)],
        3 => Just(Move::Work),
        3 => prop_oneof![5 => 0i64..3_000, 1 => 0i64..60_000].prop_map(Move::Pass),
        2 => Just(Move::Refuse),
    ]
}

type Entry = (Bytes, Option<Bytes>);

struct World {
    groups: Groups,
    cluster: Cluster,
    log: Vec<Entry>,
    work: Vec<Work>,
    now: i64,
    drawn: u64,
    refuses: bool,
}

fn member(id: Arc<str>, member_epoch: i32, instance_id: Option<Arc<str>>) -> MemberHeartbeat {
    let rebalance_timeout_ms = Some(20_000);
    MemberHeartbeat {
        group_id: "g".into(),
        member_id: id,
        member_epoch,
        instance_id,
        rebalance_timeout_ms,
        ..Default::default()
    }
}

fn ask<Q: CoreRequest<Groups>>(groups: &mut Groups, question: Q) -> Q::Output {
    let mut ctx = Ctx { now: Millis(0), wall: Millis(0), earliest: Millis(0), rng: &mut || 0 };
    let (_, answer) = groups.decide(&mut ctx, RequestToken(0), question.command()).responses.remove(0);
    Q::answer(answer).expect("the declared answer")
}

/// Returns the log after a compaction of its first `cleaned` records, which also removes their tombstones if
/// `purges` is true.
fn compacted(log: &[Entry], cleaned: usize, purges: bool) -> Vec<Entry> {
    let last: HashMap<&Bytes, usize> =
        log[..cleaned].iter().enumerate().map(|(at, (key, _))| (key, at)).collect();
    let stays = |(at, (key, value)): &(usize, &Entry)| {
        *at >= cleaned || (last[key] == *at && (value.is_some() || !purges))
    };
    log.iter().enumerate().filter(stays).map(|(_, entry)| entry.clone()).collect()
}

impl World {
    fn new() -> Self {
        let mut cluster = Cluster::default();
        for (topic, partitions) in [("a", 4), ("b", 3), ("big", 5), ("store", 4)] {
            cluster.grow(topic, partitions, None);
        }
        cluster.configure("g", "streams.num.standby.replicas", "1");
        let groups = Self::load(&cluster, &[]);
        Self { groups, cluster, log: Vec::new(), work: Vec::new(), now: 1, drawn: 0, refuses: false }
    }

    fn load(cluster: &Cluster, log: &[Entry]) -> Groups {
        let mut config = GroupsConfig { initial_rebalance_delay_ms: 0, ..GroupsConfig::default() };
        config.streams.initial_rebalance_delay_ms = 500;
        let mut groups = Groups::new(Arc::new(config), cluster.image.clone());
        log.iter().for_each(|(key, value)| groups.load(key, value.as_deref(), None).expect("a valid record"));
        groups
    }

    fn run(
        &mut self,
        decide: impl FnOnce(&mut Groups, &mut Ctx<'_>) -> Decision<Record, GroupResponse>,
    ) -> Vec<GroupResponse> {
        let mut rng = || {
            self.drawn += 1;
            self.drawn
        };
        let ctx = &mut Ctx {
            now: Millis(self.now),
            wall: Millis(self.now),
            earliest: Millis(self.now),
            rng: &mut rng,
        };
        let mut decision = decide(&mut self.groups, ctx);
        if !decision.records.is_empty() && std::mem::take(&mut self.refuses) {
            decision = self.groups.on_append_refused(ctx, decision, ErrorCode::COORDINATOR_NOT_AVAILABLE);
            decision.records.clear();
        }
        self.groups.accept(&decision.records);
        self.log.extend(decision.records.iter().map(|record| record.encode().expect("short names")));
        self.work.extend(self.groups.take_work());
        decision.responses.into_iter().map(|(_, answer)| answer).collect()
    }

    fn submit(&mut self, commands: impl IntoIterator<Item = Command>) -> Vec<GroupResponse> {
        let each = commands.into_iter();
        each.flat_map(|command| self.run(|groups, ctx| groups.decide(ctx, RequestToken(0), command)))
            .collect()
    }

    fn pass(&mut self, ms: i64) {
        let until = self.now + ms;
        while let Some(at) = self.groups.deadline().filter(|at| at.0 <= until) {
            self.now = self.now.max(at.0);
            let due = self.groups.due(Millis(self.now));
            self.submit(due);
        }
        self.now = until;
    }

    fn play(&mut self, play: Move) {
        let named = |number: u8, epoch, is_static: bool| {
            member(format!("m{number}").into(), epoch, is_static.then(|| format!("i{}", number % 2).into()))
        };
        let commands = match play {
            Move::Consumer { member, epoch, topics, is_static } => {
                let names = (0..3).filter(|bit| topics & (1 << bit) != 0).map(|bit| TOPICS[bit].into());
                let beat = ConsumerHeartbeat {
                    member: named(member, epoch, is_static),
                    topics: Some(Arc::new(names.collect())),
                    regex: Some(
                        if topics & 8 == 0 { "" } else { ["b.*", "x"][usize::from(member % 2)] }.into(),
                    ),
                    assignor: (member == 3).then(|| "range".into()),
                    owned: Some(BTreeSet::new()),
                    ..Default::default()
                };
                vec![beat.command()]
            }
            Move::Streams { member, epoch, is_static } => {
                let changelog_topics = vec![TopicInfo { name: "store".into(), ..Default::default() }];
                let only =
                    Subtopology { source_topics: vec!["a".into()], changelog_topics, ..Default::default() };
                let beat = StreamsHeartbeat {
                    member: named(member, epoch, is_static),
                    topology: (epoch == 0)
                        .then(|| Arc::new(Topology { epoch: 0, subtopologies: [("s".into(), only)].into() })),
                    process_id: Some(format!("p{}", member % 3).into()),
                    owned: Some(BTreeSet::new()),
                    ..Default::default()
                };
                vec![beat.command()]
            }
            Move::Beat { index, revokes } => Vec::from_iter(self.beat(index, revokes)),
            Move::Classic { is_static } => return self.join_classic(is_static),
            Move::LeaveClassic => {
                let members =
                    vec![LeavingMember { member_id: "".into(), group_instance_id: Some("i0".into()) }];
                vec![LeaveGroup { group_id: "g".into(), members }.command()]
            }
            Move::Grow { topic, partitions } => {
                Vec::from_iter(self.cluster.grow(TOPICS[topic], partitions, None))
            }
            Move::DropTopic(topic) => Vec::from_iter(self.cluster.delete(TOPICS[topic])),
            Move::Delete => vec![DeleteGroup("g".into()).command()],
            Move::Work => {
                let run = |work: Work| match work {
                    Work::Compute(computation) => computation.run(),
                    Work::State(work) => unreachable!("{work:?} is for share groups"),
                };
                self.work.drain(..).map(run).collect()
            }
            Move::Pass(ms) => return self.pass(ms),
            Move::Refuse => return self.refuses = true,
            Move::Restart => {
                self.groups = Self::load(&self.cluster, &self.log);
                self.work = Vec::new();
                return drop(self.run(Groups::lead));
            }
        };
        self.submit(commands);
    }

    /// Returns the heartbeat of the member at `index`, unless it uses the classic protocol or has left
    /// temporarily.
    fn beat(&mut self, index: usize, revokes: bool) -> Option<Command> {
        fn of<K: GroupKind>(
            group: &DescribedModernGroup<K>,
            index: usize,
            revokes: bool,
        ) -> Option<(MemberHeartbeat, BTreeSet<K::Assignable>)> {
            let it = group.members.get(index).filter(|it| it.current.epoch > 0)?;
            let kept = (!revokes).then(|| it.current.revoking.keys());
            let owned = it.current.assigned.keys().chain(kept.into_iter().flatten());
            Some((member(it.id.clone(), it.current.epoch, None), owned.cloned().collect()))
        }
        if let Ok(it) = ask(&mut self.groups, DescribeStreamsGroup("g".into())) {
            let (member, owned) = of(&it.group, index, revokes)?;
            return Some(StreamsHeartbeat { member, owned: Some(owned), ..Default::default() }.command());
        }
        let group = ask(&mut self.groups, DescribeConsumerGroup("g".into())).ok()?.group;
        let (member, owned) = of(&group, index, revokes)?;
        let is_classic = group.members[index].metadata.details.classic.is_some();
        (!is_classic)
            .then(|| ConsumerHeartbeat { member, owned: Some(owned), ..Default::default() }.command())
    }

    fn join_classic(&mut self, is_static: bool) {
        let join = JoinGroup {
            group_id: "g".into(),
            member_id: "".into(),
            group_instance_id: is_static.then(|| "i0".into()),
            client_id: "c".into(),
            client_host: "/h".into(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 10_000,
            protocol_type: "consumer".into(),
            protocols: vec![Protocol { name: "range".into(), metadata: cluster::subscription(&["a"], None) }],
            requires_known_member_id: false,
            supports_skipping_assignment: true,
        };
        let mut answers = self.submit([join.command()]);
        let due = self.groups.due(Millis(self.now));
        answers.extend(self.submit(due));
        for answer in answers {
            let GroupResponse::Join(join) = answer else { continue };
            let sync = SyncGroup {
                group_id: "g".into(),
                generation_id: join.generation_id,
                assignments: vec![(join.member_id.clone(), cluster::assignment(&[("a".into(), 0)], ""))],
                member_id: join.member_id,
                group_instance_id: None,
                protocol_type: None,
                protocol_name: None,
            };
            self.submit([sync.command()]);
        }
    }

    /// Returns the state of the group that must be recoverable from the log. Classic groups are excluded,
    /// because they log only part of their state.
    fn picture(groups: &mut Groups) -> impl PartialEq + std::fmt::Debug + use<> {
        let consumers = ask(groups, DescribeConsumerGroup("g".into())).ok();
        let streams = ask(groups, DescribeStreamsGroup("g".into())).ok().map(|it| (it.group, it.topology));
        (
            consumers,
            streams,
            ask(groups, ListGroups::new([].into_iter(), ["consumer", "streams"].into_iter())),
        )
    }

    fn check(&mut self, point: prop::sample::Index, purges: bool) {
        let lived = Self::picture(&mut self.groups);
        let log = compacted(&self.log, point.index(self.log.len() + 1), purges);
        let mut loaded = Self::load(&self.cluster, &log);
        assert_eq!(Self::picture(&mut loaded), lived);
        let mut ctx = Ctx { now: Millis(0), wall: Millis(0), earliest: Millis(0), rng: &mut || 0 };
        loaded.lead(&mut ctx);
        assert_ne!(loaded.deadline(), Some(Millis(0)), "no tombstone is missing, and no member is expelled");
        let mut owners = BTreeMap::new();
        for it in
            ask(&mut self.groups, DescribeConsumerGroup("g".into())).iter().flat_map(|it| &it.group.members)
        {
            for partition in it.current.assigned.keys().chain(it.current.revoking.keys()) {
                assert_eq!(owners.insert(format!("{partition:?}"), it.id.clone()), None, "two owners");
            }
        }
        for it in
            ask(&mut self.groups, DescribeStreamsGroup("g".into())).iter().flat_map(|it| &it.group.members)
        {
            for task in it
                .current
                .assigned
                .keys()
                .chain(it.current.revoking.keys())
                .filter(|it| it.role == Role::Active)
            {
                assert_eq!(owners.insert(format!("{task:?}"), it.id.clone()), None, "two owners");
            }
        }
    }

    /// Lets the remaining members follow the protocol until all other members have timed out.
    fn settle(&mut self) {
        self.refuses = false;
        for _ in 0..12 {
            // The indexes shift when members time out, so each round tries all of them.
            (0..8).for_each(|index| self.play(Move::Beat { index, revokes: true }));
            self.play(Move::Work);
            self.pass(6_000);
        }
        if let Ok(it) = ask(&mut self.groups, DescribeConsumerGroup("g".into())) {
            assert!(matches!(it.group.state, GroupState::Stable | GroupState::Empty), "{it:?}");
            let reads = |name: &str| {
                let mut all = it.group.members.iter().map(|it| &it.metadata.details);
                all.any(|it| it.topics.contains(name) || (&*it.regex == "b.*" && name.starts_with('b')))
            };
            let wanted = self.cluster.image.topics.iter().filter(|topic| reads(&topic.name));
            let assigned: usize = it.group.members.iter().map(|it| it.current.assigned.len()).sum();
            assert_eq!(assigned, wanted.map(|topic| topic.partitions.len()).sum::<usize>(), "{it:?}");
        }
        if let Ok(it) = ask(&mut self.groups, DescribeStreamsGroup("g".into())) {
            assert!(!matches!(it.group.state, GroupState::Assigning | GroupState::Reconciling), "{it:?}");
        }
    }
}

proptest! {


    #[test]
    fn equals_the_live_one_when_loaded_from_a_compacted_log(
        steps in any::<bool>().prop_flat_map(|streams| prop::collection::vec((moves(streams), any::<prop::sample::Index>(), any::<bool>()), 1..50)),
    ) {
        let mut world = World::new();
        for (play, point, purges) in steps {
            world.play(play);
            world.check(point, purges);
        }
        world.settle();
        // Without members, the group expires, and every key gets its tombstone.
        world.pass(3_000_000);
        prop_assert!(world.groups.is_empty() && world.groups.deadline().is_none());
        prop_assert_eq!(compacted(&world.log, world.log.len(), true), []);
    }
}
