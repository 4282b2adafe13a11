//! The operator's script for a run with two clusters: mirror, cut over, fail back, and repeat, as described
//! in `docs/mirrors.md`.

use ottla_mirror_state::{MirrorChange, stored::Mirror};

use super::{Pair, tool::names};
use crate::{
    client::{Client, Copier, OUTPUT, Producer},
    env::Addr,
    is_set_up,
    mirroring::TOPICS,
    oracle::Violation,
    setup,
    world::World,
};

const PRODUCER: Addr = 1100;
/// The addresses of the transactional clients. Each reads one partition.
const COPIERS: std::ops::Range<Addr> = 1400..1402;
/// Virtual time in microseconds for which the link is down in a disaster. The cutover must complete without
/// it.
const DISASTER_US: u64 = 3_600_000_000;

/// Replaces the idempotent producer. It gets its producer ids from the broker with the lowest ones, because
/// those would be the first to collide with ids of the other cluster.
fn start_producer(world: &mut World) {
    let blocks = world.nodes.values().filter_map(|node| Some(node.broker.as_ref()?.producer_ids.clone()));
    let lowest = blocks.filter_map(|ids| Some((ids.take().ok()?, ids))).min_by_key(|(next, _)| *next);
    world.remove_client(PRODUCER);
    if let Some((_, ids)) = lowest {
        let pace = world.rng.between(60, 250);
        world.add_client(PRODUCER, Client::Producer(Producer::new(pace).with_ids(ids)));
    }
}

fn start_copiers(world: &mut World) {
    for (partition, addr) in (0..).zip(COPIERS) {
        let is_new = world.rng.permille(500);
        world.add_client(addr, Client::Copier(Copier::new(partition, is_new)));
    }
}

fn kill_applications(world: &mut World) {
    COPIERS.chain([PRODUCER]).for_each(|addr| world.remove_client(addr));
}

impl Pair<'_> {
    pub(super) fn operate(&mut self, cutovers: u64) -> Result<(), Violation> {
        self.bootstrap()?;
        for _ in 0..cutovers {
            self.start_mirror()?;
            self.work(2_000_000)?;
            self.cut_over()?;
            self.work(1_000_000)?;
            self.standby = 1 - self.standby;
        }
        self.start_mirror()?;
        self.settle()
    }

    fn work(&mut self, longest_us: u64) -> Result<(), Violation> {
        let us = self.rng.below(longest_us);
        self.run_for(us)
    }

    fn bootstrap(&mut self) -> Result<(), Violation> {
        for (side, world) in self.worlds.iter_mut().enumerate() {
            setup::populate_site(world, side == self.standby);
            world.network.heal_all();
        }
        self.until("cluster-starts", |pair| {
            Ok(pair.worlds.iter().all(is_set_up).then_some(()).ok_or("topics are missing".to_owned()))
        })?;
        start_producer(self.source());
        // Let the producer take the first ids, as the standby's producer will too.
        self.run_for(400_000)?;
        start_copiers(self.source());
        for world in self.worlds.iter_mut() {
            world.resume_faults();
            world.nemesis_after(1_000_000);
        }
        Ok(())
    }

    /// Makes the standby mirror the source, and starts a producer that keeps trying to write to the read-only
    /// topics.
    fn start_mirror(&mut self) -> Result<(), Violation> {
        self.cut_until = 0;
        self.checks.begin_mirroring();
        COPIERS.for_each(|addr| self.standby().remove_client(addr));
        if Mirror::names(&self.standby().oracle.image).is_empty() {
            let servers: Vec<_> =
                self.source().known.brokers.iter().map(|id| format!("simulated:{id}")).collect();
            let values = [("bootstrap.servers".to_owned(), servers.join(","))];
            self.until("mirror-starts", |pair| {
                pair.alter(MirrorChange::Create(values.clone().into(), "other".into()))
            })?;
        }
        if self.standby().oracle.is_writable(TOPICS[0].0) {
            self.until("mirror-starts", |pair| pair.alter(MirrorChange::Start(names())))?;
        }
        self.until("mirror-starts", Self::watch)?;
        start_producer(self.standby());
        Ok(())
    }

    fn cut_over(&mut self) -> Result<(), Violation> {
        let mut promise = None;
        if self.rng.permille(500) {
            kill_applications(self.source());
            promise = Some(self.drain()?);
        } else {
            self.cause_disaster()?;
        }
        self.checks.begin_cutover(self.worlds, self.standby, promise);
        self.until("switch-ends", |pair| pair.alter(MirrorChange::Stop(names())))?;
        start_copiers(self.standby());
        Ok(())
    }

    /// The applications keep running in the source cluster, so the logs diverge.
    fn cause_disaster(&mut self) -> Result<(), Violation> {
        if self.rng.permille(400) {
            // The copy of the output falls behind that of the input.
            self.until("mirror-pauses", |pair| pair.alter(MirrorChange::Pause(vec![OUTPUT.to_owned()])))?;
            self.work(4_000_000)?;
        }
        if self.rng.permille(700) {
            self.cut_link(DISASTER_US);
            self.work(500_000)?;
        }
        Ok(())
    }

    /// Heals all faults, and waits until both clusters have recovered and are equal.
    fn settle(&mut self) -> Result<(), Violation> {
        kill_applications(self.standby());
        for world in self.worlds.iter_mut() {
            world.known.has_random_faults = false;
            world.heal();
        }
        self.until("clusters-settle", |pair| {
            let copies = pair.watch()?;
            let recovered = pair.worlds.iter().try_for_each(World::check_recovered);
            let settled = recovered.and_then(|()| super::checks::check_equal(pair.worlds, pair.standby));
            Ok(copies.and(settled.map_err(|it| format!("{}: {}", it.check, it.what))))
        })
    }
}
