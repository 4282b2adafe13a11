//! A simulated quorum: all members run in one thread, on in-memory disks, with simulated time.
#![allow(dead_code, unreachable_pub, missing_docs, reason = "each test binary uses a part of this")]

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ottla_controller_core::{Command, CommandResponse, Controller, State};
use ottla_raft::{
    Core, InitialVoters, MemoryDisk, Message, MessageType, Options, Output, PeerInfo, RaftError, SubmitError,
    Voter, VoterChange, VoterEndpoint, node_of,
};
use ottla_state_machine::{Ctx, RequestToken};
use ottla_types::{ApiError, Millis, NodeId};
use uuid::Uuid;

use crate::support;

pub struct Member {
    pub disk: MemoryDisk,
    pub directory: Uuid,
    pub initial_voters: InitialVoters,
    pub core: Option<Core<Controller>>,
    /// Raft ids whose address this member knows.
    known_addresses: BTreeSet<u64>,
    pub errors: Vec<RaftError>,
}

pub struct World {
    pub now: i64,
    pub members: BTreeMap<NodeId, Member>,
    pub net: VecDeque<Message>,
    /// Pairs of sender and receiver whose messages are lost.
    pub dropped_links: BTreeSet<(NodeId, NodeId)>,
    /// If true, a message is delivered only when its sender knows the receiver's address. Members learn
    /// addresses from the messages that they receive, and a member without a leader announces itself to all
    /// others.
    pub by_address: bool,
    /// Members whose threads do not run, and the messages that wait for them.
    stalled: BTreeSet<NodeId>,
    held: Vec<Message>,
    pub answers: BTreeMap<u64, Result<CommandResponse, SubmitError>>,
    pub changed: BTreeMap<u64, Result<(), ApiError>>,
    pub max_entries: u64,
    pub retention_bytes: i64,
    next: u64,
    seed: u64,
}

pub fn directory(id: NodeId) -> Uuid {
    Uuid::from_u128(1000 + u128::from(id.unsigned_abs()))
}

pub fn voter(id: NodeId) -> Voter {
    let port = 9000 + u16::try_from(id).expect("a small id");
    let endpoint = VoterEndpoint { name: "CONTROLLER".into(), host: "here".into(), port };
    Voter { id, directory_id: directory(id), endpoints: vec![endpoint] }
}

pub fn next(seed: &mut u64) -> u64 {
    *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    let x = *seed ^ (*seed >> 33);
    x.wrapping_mul(0xff51_afd7_ed55_8ccd) ^ (x >> 29)
}

impl World {
    pub fn new(seed: u64, voters: i32) -> Self {
        let initial_voters = InitialVoters::Dynamic((1..=voters).map(voter).collect());
        let mut world = Self::empty(seed);
        (1..=voters).for_each(|id| world.add(id, initial_voters.clone()));
        world
    }

    pub fn empty(seed: u64) -> Self {
        Self {
            now: 1000,
            members: BTreeMap::new(),
            net: VecDeque::new(),
            dropped_links: BTreeSet::new(),
            by_address: false,
            stalled: BTreeSet::new(),
            held: Vec::new(),
            answers: BTreeMap::new(),
            changed: BTreeMap::new(),
            max_entries: 1000,
            retention_bytes: -1,
            next: 0,
            seed,
        }
    }

    pub fn add(&mut self, id: NodeId, initial_voters: InitialVoters) {
        self.add_in(id, directory(id), initial_voters);
    }

    /// Adds a node with this directory on a new disk. Replaces the node of the same id, if there is one.
    pub fn add_in(&mut self, id: NodeId, directory: Uuid, initial_voters: InitialVoters) {
        let disk = MemoryDisk::default();
        let known_addresses = BTreeSet::new();
        let errors = Vec::new();
        self.members
            .insert(id, Member { disk, directory, initial_voters, core: None, known_addresses, errors });
        self.start(id);
    }

    pub fn start(&mut self, id: NodeId) {
        self.try_start(id).expect("recovers");
    }

    pub fn try_start(&mut self, id: NodeId) -> Result<(), RaftError> {
        let now = self.now;
        let max_entries = self.max_entries;
        let member = self.members.get_mut(&id).expect("a member");
        let options = Options {
            endpoints: voter(id).endpoints,
            max_entries,
            retention_bytes: self.retention_bytes,
            ..Options::new(id, member.directory, member.initial_voters.clone())
        };
        let mut rng = || next(&mut self.seed);
        let mut ctx = Ctx { now: Millis(now), wall: Millis(now), earliest: Millis(now), rng: &mut rng };
        let initial = State::new(support::settings(id));
        let core = Core::open(options, support::codec(), initial, member.disk.open(), &mut ctx);
        member.core = Some(core?);
        member.known_addresses.clear();
        Ok(())
    }

    /// Stops a member. With `power`, its disk also loses unsynced data.
    pub fn kill(&mut self, id: NodeId, power: bool) {
        let member = self.members.get_mut(&id).expect("a member");
        member.core = None;
        if power {
            member.disk.crash();
        } else {
            member.disk.restart_without_data_loss();
        }
    }

    pub fn isolate(&mut self, id: NodeId) {
        let others: Vec<_> = self.members.keys().copied().filter(|other| *other != id).collect();
        self.dropped_links.extend(others.iter().flat_map(|other| [(id, *other), (*other, id)]));
    }

    /// Calls `act` with a running member's core.
    pub fn with<T>(
        &mut self,
        id: NodeId,
        act: impl FnOnce(&mut Core<Controller>, &mut Ctx<'_>) -> T,
    ) -> Option<T> {
        let core = self.members.get_mut(&id)?.core.as_mut()?;
        let mut rng = || next(&mut self.seed);
        let mut ctx =
            Ctx { now: Millis(self.now), wall: Millis(self.now), earliest: Millis(self.now), rng: &mut rng };
        Some(act(core, &mut ctx))
    }

    pub fn process(&mut self, id: NodeId) {
        let Some(member) = self.members.get_mut(&id) else { return };
        let (Some(core), places) = (member.core.as_mut(), &mut member.known_addresses) else { return };
        let mut rng = || next(&mut self.seed);
        let mut ctx =
            Ctx { now: Millis(self.now), wall: Millis(self.now), earliest: Millis(self.now), rng: &mut rng };
        let net = &mut self.net;
        let answers = &mut self.answers;
        let changed = &mut self.changed;
        let settled = core.process(&mut ctx, &mut |output| match output {
            Output::Send(messages) => net.extend(messages),
            Output::Response(token, answer) => drop(answers.insert(token.0, answer)),
            Output::VoterChangeResult(token, answer) => drop(changed.insert(token.0, answer)),
            Output::Addresses(known) => *places = known.into_iter().map(|(name, _)| name).collect(),
            Output::Committed(_) | Output::Audited(_) => {}
        });
        if let Err(error) = settled {
            let member = self.members.get_mut(&id).expect("a member");
            member.errors.push(error);
            member.core = None;
        }
    }

    /// Advances time by one millisecond.
    pub fn tick(&mut self) {
        self.now += 1;
        let arriving: Vec<Message> = self.net.drain(..).collect();
        for message in arriving {
            let from = node_of(message.from).expect("a node");
            let to = node_of(message.to).expect("a node");
            if self.stalled.contains(&to) {
                self.held.push(message);
                continue;
            }
            let name = message.to;
            let sender_raft_id = message.from;
            let snapshot = message.msg_type == MessageType::MsgSnapshot as i32;
            let placed = !self.by_address || self.members[&from].known_addresses.contains(&name);
            let arrives = placed
                && !self.dropped_links.contains(&(from, to))
                && self.with(to, |core, ctx| core.step(message, ctx)).is_some();
            if snapshot {
                self.with(from, |core, _| core.report_snapshot(name, arrives));
            }
            if self.by_address && arrives {
                let seen = self.seen(from);
                self.with(to, |core, _| core.record_peer(seen, Some(sender_raft_id)));
            }
        }
        for id in self.members.keys().copied().collect::<Vec<_>>() {
            let lost = self.members[&id].core.as_ref().is_some_and(|core| core.leader().is_none());
            if self.by_address && lost && self.now % 300 == 0 {
                self.introduce(id);
            }
            if !self.stalled.contains(&id) {
                self.process(id);
            }
        }
    }

    /// Advances time while the threads of some members are paused. Afterwards, these members receive all
    /// delayed messages at once.
    pub fn stall(&mut self, ids: impl IntoIterator<Item = NodeId>, ms: i64) {
        self.stalled.extend(ids);
        self.run(ms);
        self.stalled.clear();
        let late = std::mem::take(&mut self.held);
        self.net.extend(late);
    }

    pub fn run(&mut self, ms: i64) {
        (0..ms).for_each(|_| self.tick());
    }

    /// Advances time quickly, in steps that are still short enough for elections to work.
    pub fn skip(&mut self, ms: i64) {
        for _ in 0..ms / 20 {
            self.now += 19;
            self.tick();
        }
    }

    pub fn until(&mut self, ms: i64, mut holds: impl FnMut(&mut Self) -> bool) {
        for _ in 0..ms {
            if holds(self) {
                return;
            }
            self.tick();
        }
        let states: Vec<_> =
            self.members.iter().map(|(id, one)| (id, one.core.as_ref().map(Core::status))).collect();
        panic!("condition not met within {ms} ms: {states:?}");
    }

    /// Returns the active controller of the newest epoch.
    pub fn leader(&self) -> Option<NodeId> {
        let leaders = self.members.iter().filter_map(|(id, one)| {
            let status = one.core.as_ref()?.status();
            status.is_active.then_some((status.epoch, *id))
        });
        leaders.max().map(|(_, id)| id)
    }

    pub fn elected(&mut self) -> NodeId {
        self.until(5000, |world| world.leader().is_some());
        self.leader().expect("just seen")
    }

    pub fn submit(&mut self, id: NodeId, command: Command) -> u64 {
        self.next += 1;
        let token = self.next;
        self.with(id, |core, ctx| core.command(RequestToken(token), command, ctx)).expect("runs");
        token
    }

    /// Creates a topic. Tries again if the leader changes.
    pub fn create(&mut self, name: &str) {
        for _ in 0..20 {
            let leader = self.elected();
            let token = self.submit(leader, support::create(name, 1));
            for _ in 0..3000 {
                if self.answers.contains_key(&token) || self.leader() != Some(leader) {
                    break;
                }
                self.tick();
            }
            self.run(5);
            match self.answers.get(&token) {
                Some(Ok(_)) => return,
                _ => self.run(50),
            }
        }
        panic!("{name} was not created");
    }

    /// Registers and unfences a broker for the topics' replicas.
    pub fn broker(&mut self) {
        let leader = self.elected();
        let token = self.submit(leader, Command::RegisterBroker(support::registration(-1)));
        self.until(1000, |world| world.answers.contains_key(&token));
        let Some(Ok(CommandResponse::RegisterBroker(answer))) = self.answers.get(&token) else {
            panic!("no answer")
        };
        let beat = support::heartbeat(answer.broker_epoch);
        let token = self.submit(leader, beat);
        self.until(1000, |world| world.answers.contains_key(&token));
    }

    pub fn change(&mut self, id: NodeId, change: VoterChange) -> u64 {
        self.next += 1;
        let token = self.next;
        self.with(id, |core, ctx| core.change_voters(RequestToken(token), change, ctx)).expect("runs");
        self.process(id);
        token
    }

    pub fn refused(&self, token: u64) -> i16 {
        match self.changed.get(&token) {
            Some(Err(error)) => error.code.0,
            other => panic!("{other:?}"),
        }
    }

    fn seen(&self, id: NodeId) -> PeerInfo {
        PeerInfo { id, directory_id: self.members[&id].directory, endpoints: voter(id).endpoints }
    }

    /// Announces a member's address and raft id to all others, as a transport does.
    pub fn introduce(&mut self, id: NodeId) {
        let seen = self.seen(id);
        let name = self.members[&id].core.as_ref().map(Core::raft_id);
        for other in self.members.keys().copied().filter(|other| *other != id).collect::<Vec<_>>() {
            let seen = seen.clone();
            self.with(other, |core, _| core.record_peer(seen, name));
        }
    }

    /// Waits until all running members have applied the same records, and compares their logs byte for byte.
    pub fn wait_for_convergence(&mut self) {
        self.until(20_000, |world| {
            let ends: BTreeSet<_> = world
                .members
                .values()
                .filter_map(|one| one.core.as_ref())
                .map(|core| (core.log().end(), core.status().high_watermark, core.status().leader))
                .collect();
            ends.len() == 1
                && ends
                    .first()
                    .is_some_and(|(end, high_watermark, leader)| end == high_watermark && leader.is_some())
        });
        self.compare();
    }

    /// Checks that committed batches at the same offset are identical on all members.
    pub fn compare(&self) {
        let mut known: BTreeMap<i64, Vec<u8>> = BTreeMap::new();
        for (id, member) in &self.members {
            let end = member.core.as_ref().map_or(0, |core| core.status().high_watermark);
            for batch in member.disk.log().batches().iter().filter(|batch| batch.header.base_offset < end) {
                let bytes = [&batch.header.to_bytes()[..], batch.payload()].concat();
                let before = known.entry(batch.header.base_offset).or_insert_with(|| bytes.clone());
                assert!(*before == bytes, "node {id} differs at offset {}", batch.header.base_offset);
            }
        }
    }

    /// True if a member runs and does not count as a voter yet.
    pub fn rejoins(&self, id: NodeId) -> bool {
        self.members[&id].core.as_ref().is_some_and(Core::is_rejoining)
    }

    pub fn topics(&self, id: NodeId) -> usize {
        self.members[&id].core.as_ref().map_or(0, |core| core.committed().image.topics.len())
    }
}
