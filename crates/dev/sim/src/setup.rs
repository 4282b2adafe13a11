//! Creates the nodes, topics and clients of a run.

use ottla_types::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC, is_internal_topic};

use crate::{
    GROUP, MEMBERS, OPERATOR, WATCHER,
    client::{
        Auditor, Client, Copier, Deleter, INPUT, LagMonitor, Member, ModernMember, OUTPUT, Operator,
        Producer, Rereader, ShareConsumer, TopicSpec,
    },
    mirroring::{TOPICS, is_mirrored},
    sharing::{DEAD_LETTERS, JOBS},
    world::World,
};

/// Addresses of the members of consumer groups and Streams groups.
pub(crate) const MODERN_MEMBERS: std::ops::Range<i32> = 1700..1800;

/// Adds nodes and clients.
pub(crate) fn populate(world: &mut World) {
    add_nodes(world);
    let plan = topics(world);
    let old_version = world.variant.transactions && world.rng.permille(400);
    let version = old_version.then(|| i16::from(world.rng.permille(500)));
    let operator = Operator::new(world.known.controllers[0], plan, version, world.variant);
    world.add_client(OPERATOR, Client::Operator(operator));
    for number in 0..2 {
        let pace = world.rng.between(10, 60);
        world.add_client(1100 + number, Client::Producer(Producer::new(pace)));
    }
    if world.variant.deletes_records {
        world.add_client(1300, Client::Deleter(Deleter::new()));
    }
    if world.variant.tiers {
        world.add_client(1600, Client::Rereader(Rereader::new()));
    }
    add_consumers(world);
}

/// Adds the nodes and the operator of one of two clusters. The standby gets only the internal topics.
pub(crate) fn populate_site(world: &mut World, is_standby: bool) {
    add_nodes(world);
    let (copies, plan) = topics(world).into_iter().partition(|it| is_standby && is_mirrored(&it.name));
    let mut operator = Operator::new(world.known.controllers[0], plan, None, world.variant);
    operator.adopt(copies);
    world.add_client(OPERATOR, Client::Operator(operator));
}

fn add_nodes(world: &mut World) {
    let layout = world.rng.below(5);
    let brokers = match layout {
        _ if world.variant.single => 1,
        0 | 1 => 3,
        2 => 4,
        _ => 3 + world.rng.below(2),
    };
    let brokers = i32::try_from(brokers).expect("few");
    if layout < 3 || world.variant.single {
        (1..=brokers).for_each(|id| world.add_node(id, id <= 3, true));
    } else {
        (1..=3).for_each(|id| world.add_node(id, true, false));
        (11..11 + brokers).for_each(|id| world.add_node(id, false, true));
    }
    if world.variant.joiners {
        let last = 21 + i32::from(world.rng.permille(500));
        (21..=last).for_each(|id| world.add_node(id, true, false));
    }
}

fn topics(world: &mut World) -> Vec<TopicSpec> {
    let variant = world.variant;
    let mut topics = vec![(OFFSETS_TOPIC, 1)];
    if variant.mirrors {
        topics.push((TRANSACTIONS_TOPIC, 1));
        topics.extend(TOPICS);
    } else if variant.has_classic_group() || variant.modern_groups {
        topics.extend([("orders", 3), ("events", 2)]);
    }
    if variant.transactions {
        topics.extend([(TRANSACTIONS_TOPIC, 2), (INPUT, 2), (OUTPUT, 3)]);
    }
    if variant.share_groups {
        topics.extend([(SHARE_STATE_TOPIC, 2), (DEAD_LETTERS, 1), (JOBS, 2)]);
    }
    let is_unclean =
        |name: &str| if is_internal_topic(name) { variant.unclean_internal } else { variant.unclean };
    let wanted = |(name, partitions): (&str, i32)| TopicSpec {
        name: name.to_owned(),
        partitions,
        min_isr: i32::try_from(world.rng.between(1, 2)).expect("few"),
        unclean: is_unclean(name) && world.rng.permille(700),
    };
    topics.into_iter().map(wanted).collect()
}

fn add_consumers(world: &mut World) {
    if world.variant.has_classic_group() {
        for (number, addr) in MEMBERS.enumerate() {
            let member = Member::new(GROUP, "orders", format!("member-{number}"));
            world.add_client(addr, Client::Member(member));
        }
        world.add_client(WATCHER, Client::Watcher(LagMonitor::new(GROUP, "orders")));
    }
    if world.variant.transactions {
        for number in 0..4 {
            let is_new = world.rng.permille(700);
            world.add_client(1400 + number, Client::Copier(Copier::new(number / 2, is_new)));
        }
        world.add_client(1500, Client::Auditor(Auditor::new()));
    }
    if world.variant.modern_groups {
        for (addr, member) in MODERN_MEMBERS.zip(ModernMember::all(&mut world.rng, world.variant.deletes)) {
            world.add_client(addr, Client::Modern(Box::new(member)));
        }
    }
    if world.variant.share_groups {
        (1800..1803).for_each(|addr| world.add_client(addr, Client::Worker(ShareConsumer::new())));
    }
}
