//! The operator's script for a run with two clusters: mirror, cut over, fail back, and repeat, as described
//! in `docs/mirrors.md`.

use ottla_mirror_state::{MirrorChange, stored::Mirror};

use super::{Pair, tool::names};
use crate::{
    client::{Client, Copier, Producer},
    env::Addr,
    is_set_up,
    mirroring::TOPICS,
    oracle::{Violation, violation},
    setup,
    world::World,
};

const PRODUCER: Addr = 1100;
/// The addresses of the transactional clients. Each reads one partition.
const COPIERS: std::ops::Range<Addr> = 1400..1402;
/// Virtual time in microseconds for which the link is down in a disaster. The cutover must complete without
/// it.
const DISASTER_US: u64 = 3_600_000_000;
/// The maximum number of attempts at one planned cutover before the run fails.
const MAX_DRAINS: usize = 10;

/// Replaces the idempotent producer. It gets its producer ids from the broker with the lowest ones, because
/// those are the most likely to collide with ids of the other cluster.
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
        if self.rng.permille(500) {
            self.cut_over_as_planned()?;
        } else {
            // The applications keep running in the source cluster, so the logs diverge.
            if self.rng.permille(700) {
                self.cut_link(DISASTER_US);
                self.work(500_000)?;
            }
            self.cut_over_in_emergency()?;
        }
        start_copiers(self.standby());
        Ok(())
    }

    fn cut_over_in_emergency(&mut self) -> Result<(), Violation> {
        self.checks.begin_cutover(self.worlds, self.standby, None);
        while !self.stop(&|| MirrorChange::Stop(names()))? {}
        Ok(())
    }

    fn cut_over_as_planned(&mut self) -> Result<(), Violation> {
        kill_applications(self.source());
        let (promise, mut logs) = self.drain()?;
        self.checks.begin_cutover(self.worlds, self.standby, Some(promise));
        // Data loss during a cutover is rare. An end offset that is too high looks the same to the brokers,
        // and makes them cancel the cutover more often.
        let first = logs.topics.values_mut().find_map(|topic| topic.partitions.first_mut()?.as_mut());
        if let Some(partition) = first
            && self.rng.permille(300)
        {
            partition.offset += 1;
        }
        for _ in 0..MAX_DRAINS {
            if self.stop(&|| logs.stop_at_ends(names()))? {
                return Ok(());
            }
            (_, logs) = self.drain()?;
        }
        violation("switch-ends", "the brokers cancel each planned switch".to_owned())
    }

    /// Begins a cutover and waits until it has ended. Returns false if the brokers have canceled it for a
    /// topic.
    fn stop(&mut self, change: &dyn Fn() -> MirrorChange) -> Result<bool, Violation> {
        self.until("switch-ends", |pair| pair.alter(change()))?;
        self.until("switch-ends", |pair| {
            let copies = pair.copies();
            let oracle = &pair.standby().oracle;
            let waiting =
                names().into_iter().find(|name| !oracle.is_writable(name) && !copies.contains(name));
            Ok(waiting.map_or(Ok(()), |name| Err(format!("{name} is not writable"))))
        })?;
        Ok(self.copies().is_empty())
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
