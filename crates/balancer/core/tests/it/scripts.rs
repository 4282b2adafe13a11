//! Golden scripts for the mover and the continuous balancer.
//!
//! Brokers are numbered from 0. A list of brokers is a word of digits: `021` is brokers 0, 2 and 1.

mod text;

use std::{error::Error, path::Path};

use goldenscript::{Command, Context, Runner};
use ottla_balancer_core::{
    Actions, Cluster, ConfigChange, ContinuousBalancer, FactorChange, Goals, Move, MoveLimits, Mover,
    OutageKind, Outages, Policy, Reason, Resource, ThrottleRates, ThrottledReplicas, plan,
};
use ottla_types::{ErrorCode, Millis, NodeId, TopicPartition};
use test_each_file::test_each_path;

use crate::{
    controller::Controller,
    world::{MIB, add_placed, broker},
};

test_each_path! { in "crates/balancer/core/tests/golden/mover" as mover => run }
test_each_path! { in "crates/balancer/core/tests/golden/continuous" as continuous => run }

fn run(path: &Path) {
    goldenscript::run(&mut Script::default(), path).expect("golden script");
}

type Outcome<T> = Result<T, Box<dyn Error>>;
/// Returns the argument with a key, or else a default.
type Number<'a> = &'a mut dyn FnMut(&str, u64) -> Outcome<u64>;

/// Size of each disk.
const DISK_BYTES: u64 = 1000 * MIB;

struct Script {
    controller: Controller,
    mover: Mover,
    continuous: ContinuousBalancer,
    policy: Policy,
    goals: Goals,
    /// Moves for the next `begin`.
    moves: Vec<Move>,
    /// The cluster snapshot of the last step.
    snapshot: Cluster,
    now: Millis,
}

impl Default for Script {
    fn default() -> Self {
        let limits = MoveLimits { throttle: Some(1_000_000), moves_per_broker: 4 };
        let interval_ms = 10_000;
        let broker_timeout_ms = 900_000;
        Self {
            controller: Controller::default(),
            mover: Mover::default(),
            continuous: ContinuousBalancer::default(),
            policy: Policy {
                enabled: true,
                interval_ms,
                broker_timeout_ms,
                disk_limit_percent: 85,
                keeps_racks: true,
                limits,
            },
            goals: Goals::default(),
            moves: Vec::new(),
            snapshot: Cluster::default(),
            now: Millis(0),
        }
    }
}

impl Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Outcome<String> {
        let mut args = command.consume_args();
        let words: Vec<&str> = std::iter::from_fn(|| args.next_pos()).collect();
        let number = &mut |key: &str, default| Ok(args.take_key(key).map_or(Ok(default), str::parse)?);
        let name = command.name.as_str();
        let lines = match name {
            "step" | "tick" => self.step(name == "tick", &words, number)?,
            "show" => text::cluster(&self.controller.cluster),
            _ if self.build(name, &words, number)? || self.disturb(name, &words)? => Vec::new(),
            _ => self.control(name, &words, number).map(|()| Vec::new())?,
        };
        args.reject_next()?;
        Ok(lines.join("\n"))
    }
}

impl Script {
    /// Adds or changes brokers and topics. False for another command.
    fn build(&mut self, name: &str, words: &[&str], number: Number<'_>) -> Outcome<bool> {
        let cluster = &mut self.controller.cluster;
        match (name, words) {
            // brokers <count> [dirs=1]: adds this many brokers
            ("brokers", [count]) => {
                let dirs = number("dirs", 1)? as usize;
                for _ in 0..count.parse()? {
                    let mut new = broker(cluster.brokers.len() as NodeId, None, dirs);
                    new.dirs.iter_mut().for_each(|it| {
                        it.total_bytes = DISK_BYTES;
                        it.free_bytes = DISK_BYTES;
                    });
                    cluster.brokers.push(new);
                }
            }
            // topic <name> <brokers of a partition>... [mib=10] [traffic=0] [min=1]
            ("topic", [name, placed @ ..]) => {
                let bytes = number("mib", 10)? * MIB;
                let traffic = number("traffic", 0)?;
                let brokers = cluster.brokers.clone();
                add_placed(cluster, placed.iter().map(|ids| (parse_ids(ids), bytes, traffic)));
                // The free bytes are restored, because the model subtracts the bytes of replicas only when it
                // takes a snapshot.
                cluster.brokers = brokers;
                let topic = cluster.topics.last_mut().ok_or("no topic")?;
                topic.name = (*name).into();
                topic.min_in_sync = number("min", 1)? as usize;
            }
            // racks <one letter for each broker>
            ("racks", [racks]) => {
                cluster
                    .brokers
                    .iter_mut()
                    .zip(racks.chars())
                    .for_each(|(it, rack)| it.rack = Some(rack.into()));
            }
            ("delete", [name]) => cluster.topics.retain(|topic| *topic.name != **name),
            // fill <broker> <MiB of other files>
            ("fill", [id, mib]) => {
                cluster.brokers[id.parse::<usize>()?].dirs[0].free_bytes =
                    DISK_BYTES - mib.parse::<u64>()? * MIB;
            }
            // delete_delay <broker> <seconds>
            ("delete_delay", [id, seconds]) => {
                cluster.brokers[id.parse::<usize>()?].delete_delay_ms = seconds.parse::<i64>()? * 1000;
            }
            ("cordon", [id]) => {
                cluster.brokers[id.parse::<usize>()?].dirs.iter_mut().for_each(|dir| dir.cordoned = true);
            }
            // cordon <broker> <position of a log dir>
            ("cordon", [id, dir]) => {
                cluster.brokers[id.parse::<usize>()?].dirs[dir.parse::<usize>()?].cordoned = true
            }
            // The broker is dead, and the metadata does not show it yet.
            ("silent", [id]) => cluster.brokers[id.parse::<usize>()?].running = false,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Runs a command that simulates a broker or an operator. Returns false for other commands.
    fn disturb(&mut self, name: &str, words: &[&str]) -> Outcome<bool> {
        let controller = &mut self.controller;
        let mut set = |resource, key, value: &str| {
            controller.set(&ConfigChange { resource, key, value: Some(value.to_owned()) });
        };
        match (name, words) {
            ("throttle", [topic, list]) => {
                set(Resource::Topic((*topic).into()), ThrottledReplicas::KEYS[1], list)
            }
            ("rate", [id, rate]) => set(Resource::Broker(id.parse()?), ThrottleRates::KEYS[1], rate),
            ("finish", []) => controller.names().iter().for_each(|name| controller.catch_up(name)),
            ("finish", [name]) => controller.catch_up(&parse_name(name)?),
            ("lag", [name, id]) => controller.fall_behind(&parse_name(name)?, id.parse()?),
            ("reassign", [name, ids]) => controller.reassign(&parse_name(name)?, &parse_ids(ids)),
            ("cancel", [name]) => controller.cancel(&parse_name(name)?),
            ("fail", [id, dir]) => controller.fail_dir(id.parse()?, dir.parse()?),
            // The directory fails, but the metadata does not show it.
            ("offline", [id]) => controller.cluster.brokers[id.parse::<usize>()?].dirs[0].offline = true,
            ("unregister", [id]) => controller.cluster.brokers[id.parse::<usize>()?].rack = None,
            ("mend", [id, dir]) => {
                controller.cluster.brokers[id.parse::<usize>()?].dirs[dir.parse::<usize>()?].offline = false
            }
            ("outage", [id, start]) => {
                controller.outages.entry(OutageKind::Broker).or_default().insert(id.parse()?, start.parse()?);
            }
            ("up", [id]) => controller.cluster.brokers[id.parse::<usize>()?].running = true,
            ("down", [id]) => {
                let id: NodeId = id.parse()?;
                controller.cluster.brokers[id as usize].running = false;
                controller.names().iter().for_each(|name| controller.fall_behind(name, id));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Runs a command that controls the balancer.
    fn control(&mut self, name: &str, words: &[&str], number: Number<'_>) -> Outcome<()> {
        match (name, words) {
            // move <partition> <brokers> [<broker> <path of a log dir>]
            ("move", [name, to, dir @ ..]) => self.add_move(&parse_name(name)?, parse_ids(to), dir)?,
            ("begin", []) => self.mover.begin(std::mem::take(&mut self.moves)),
            ("factor", [topic, replicas]) => {
                self.goals.factor =
                    Some(FactorChange { topic: (*topic).into(), replicas: replicas.parse()? });
                self.mover.begin(plan(&self.controller.snapshot(), &self.goals).moves);
            }
            ("allow_fewer_racks", []) => self.policy.keeps_racks = false,
            ("stop", []) => self.mover.stop(),
            ("restart", []) => (self.mover, self.continuous) = Default::default(),
            ("leaving", [ids]) => self.goals.leaving = parse_ids(ids).into_iter().collect(),
            ("enable" | "disable", []) => self.policy.enabled = name == "enable",
            // limits [moves=4] [throttle=0, which is none]
            ("limits", []) => {
                let throttle = Some(number("throttle", 0)?).filter(|&rate| rate > 0);
                self.policy.limits = MoveLimits { throttle, moves_per_broker: number("moves", 4)? as usize };
            }
            _ => return Err(format!("unknown command: {name} {words:?}").into()),
        }
        Ok(())
    }

    fn add_move(&mut self, name: &TopicPartition, to: Vec<NodeId>, dir: &[&str]) -> Outcome<()> {
        let found = self.controller.cluster.partition(&name.topic, name.partition);
        let (topic, partition) = found.ok_or("no such partition")?;
        let dirs = if let [id, path] = dir { vec![(id.parse()?, format!("/{path}"))] } else { Vec::new() };
        let topic_id = topic.id;
        let topic = topic.name.clone();
        let index = partition.index;
        let from = partition.brokers().collect();
        let mut one = Move { topic, topic_id, index, from, to, dirs, bytes: 0, reason: Reason::Replicas };
        one.bytes = partition.bytes * (one.adding().count() + one.changing_dirs().count()) as u64;
        self.moves.push(one);
        Ok(())
    }

    /// Runs `step|tick [stale] [lost|refused|unanswered] [after=<seconds>]`. A tick is a step of the
    /// continuous balancer. A stale step reuses the last snapshot. Lost, refused and unanswered requests are
    /// all reported as failed, but unanswered ones take effect.
    fn step(&mut self, is_tick: bool, words: &[&str], number: Number<'_>) -> Outcome<Vec<String>> {
        if let Some(word) =
            words.iter().find(|word| !["stale", "lost", "refused", "unanswered"].contains(word))
        {
            return Err(format!("unknown word: {word}").into());
        }
        self.now = self.now.plus(number("after", 1)? as i64 * 1000);
        if !words.contains(&"stale") {
            self.snapshot = self.controller.snapshot();
        }
        let (actions, state): (Actions, _) = if is_tick {
            let outages = Outages { stored: self.controller.outages.clone(), wall: self.now };
            let report = self.continuous.step(&self.snapshot, &self.policy, &outages, self.now);
            self.controller.outages = report.outages.clone().unwrap_or(outages.stored);
            (report.actions.clone(), text::report(&report))
        } else {
            let (actions, progress) =
                self.mover.step(&self.snapshot, &self.goals, self.policy.limits, self.now);
            (actions, vec![text::progress(&progress)])
        };
        let is_refused = words.contains(&"refused");
        if !words.contains(&"lost") && !is_refused {
            self.controller.apply(&actions);
        }
        if words.iter().any(|word| *word != "stale") {
            let code =
                if is_refused { ErrorCode::INVALID_REPLICA_ASSIGNMENT } else { ErrorCode::REQUEST_TIMED_OUT };
            if is_tick { self.continuous.on_request_failed(code) } else { self.mover.on_request_failed(code) }
        }
        Ok([text::actions(&actions), state].concat())
    }
}

fn parse_ids(digits: &str) -> Vec<NodeId> {
    digits.chars().map(|digit| digit.to_digit(10).expect("a digit") as NodeId).collect()
}

fn parse_name(name: &str) -> Outcome<TopicPartition> {
    let (topic, index) = name.split_once('-').ok_or("a partition is <topic>-<index>")?;
    Ok(TopicPartition { topic: topic.into(), partition: index.parse()? })
}
