//! Applies each image of the metadata to the replicas and coordinators of a broker.

use std::sync::Arc;

use ottla_groups::Groups;
use ottla_metadata::{Image, Partition as Assigned, Topic, TopicsDelta, feature};
use ottla_replica_core::{Brokers, Event, LeaderTerm, Rules};
use ottla_share_core::state::{self, ShareStates};
use ottla_transactions::{self as transactions, Transactions};
use ottla_types::{TopicPartition, TopicPartitionId, is_internal_topic};

use super::Broker;
use crate::{PlantedFault, disk::Disk, env::Env, replica::Replica, variant::Variant};

/// `replica.lag.time.max.ms`.
pub(crate) const LAG_MS: i64 = 800;
/// The same in runs with cut ports. As by default, it is longer than three sessions.
const LONG_LAG_MS: i64 = 3_000;
const MIN_ISR: &str = "min.insync.replicas";
/// The configuration that allows unclean leader elections.
pub(crate) const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";
/// The configuration that keeps new replicas away from a broker. Its only value here is `*`.
pub(crate) const CORDONED_DIRS: &str = "cordoned.log.dirs";

impl Broker {
    /// Takes new metadata from the feed, or from the controller of this process.
    pub(super) fn on_metadata(&mut self, env: &mut Env<'_>, disk: &mut Disk, image: Arc<Image>) {
        // Delayed images can overtake each other.
        if image.position.offset <= self.image.position.offset {
            return;
        }
        let own = image.broker(self.id);
        self.last_epoch = own.map_or(-1, |broker| broker.epoch);
        // An image without the current registration still has the assignments of this broker's previous run.
        let registered = own.is_some_and(|broker| broker.incarnation_id == self.incarnation);
        if registered && env.hangs {
            // The replicas get the changes when the disk answers again.
            self.image = image;
            self.assignments.queued.extend(self.replicas.keys());
        } else if registered || env.has(PlantedFault::LeadBeforeRegistration) {
            self.apply_image(env, disk, &image);
        }
    }

    /// Simulates `ReplicaManager::apply_image`, followed by `Coordinators::apply_image`.
    fn apply_image(&mut self, env: &mut Env<'_>, disk: &mut Disk, image: &Arc<Image>) {
        let before = std::mem::replace(&mut self.image, Arc::clone(image));
        let first = before.position.offset < 0;
        let delta = TopicsDelta::between(&before, image);
        let stay = env.has(PlantedFault::ServeDeletedTopics);
        if !stay {
            for topic in &delta.deleted {
                for (number, _) in topic.iter() {
                    self.drop_replica(env, disk, TopicPartitionId { topic: topic.id, partition: number });
                }
            }
        }
        let mut topics: Vec<&Arc<Topic>> =
            delta.created.iter().chain(delta.changed.iter().map(|it| &it.1)).collect();
        topics.sort_by_key(|topic| topic.id);
        for topic in topics {
            self.host_topic(env, disk, image, topic);
        }
        if !Arc::ptr_eq(&before.brokers, &image.brokers) {
            self.reconnect_fetchers(&before);
            let brokers = Brokers::of(image);
            let leading: Vec<_> =
                self.replicas.values().filter(|it| it.partition.leads().is_some()).map(|it| it.tp).collect();
            for tp in leading {
                self.tell(env, disk, tp, Event::Brokers(brokers.clone()));
            }
        }
        if !Arc::ptr_eq(&before.configs, &image.configs) {
            self.apply_settings(env, disk, image);
        }
        if first {
            let strays: Vec<_> = disk
                .logs
                .keys()
                .filter(|tp| !self.replicas.contains_key(tp) && !disk.is_offline(**tp))
                .copied()
                .collect();
            for tp in strays {
                disk.remove_log(tp);
            }
        }
        self.follow_leadership::<Groups>(env, disk, image);
        self.follow_leadership::<Transactions>(env, disk, image);
        self.follow_leadership::<ShareStates>(env, disk, image);
        if let Some(command) = state::Command::on_change(&before, image) {
            self.notify_all::<ShareStates>(env, disk, &command);
        }
        self.tell_groups(env, disk, &before);
        let version = |image: &Image| image.features.level(feature::TRANSACTION_VERSION);
        if version(&before) != version(image) {
            let command = transactions::Command::SetVersion(version(image));
            self.notify_all::<Transactions>(env, disk, &command);
        }
    }

    fn drop_replica(&mut self, env: &mut Env<'_>, disk: &mut Disk, tp: TopicPartitionId) {
        self.stop_replica(env, disk, tp);
        disk.remove_log(tp);
    }

    pub(super) fn stop_replica(&mut self, env: &mut Env<'_>, disk: &mut Disk, tp: TopicPartitionId) {
        if let (Some(mut replica), Some(log)) = (self.replicas.remove(&tp), disk.logs.get_mut(&tp)) {
            replica.retire(env, log);
            self.done.extend(replica.done);
        }
        self.proposals.remove(&tp);
        self.repairs.remove(&tp);
        self.follow(env, tp);
    }

    fn host_topic(&mut self, env: &mut Env<'_>, disk: &mut Disk, image: &Image, topic: &Topic) {
        for (number, assigned) in topic.iter() {
            let tp = TopicPartitionId { topic: topic.id, partition: number };
            if !assigned.is_replica(self.id) {
                if self.replicas.contains_key(&tp) {
                    self.drop_replica(env, disk, tp);
                }
                continue;
            }
            let dir = self.place(env, disk, &TopicPartition::new(topic.name.clone(), number), tp);
            if assigned.directory_of(self.id) != Some(dir) || self.repairs.contains_key(&tp) {
                self.assignments.queued.insert(tp);
            }
            if disk.is_offline(tp) {
                continue;
            }
            if !self.replicas.contains_key(&tp) {
                let unclean = self.has_crashed && disk.logs.contains_key(&tp);
                let log = disk.claim(&topic.name, tp, env.has(PlantedFault::ClaimLogByName));
                let replica =
                    Replica::open(self.id, tp, log, run_rules(env.variant, image, &topic.name), unclean);
                self.replicas.insert(tp, replica);
            }
            let rules = run_rules(env.variant, image, &topic.name);
            self.assign(env, disk, (image, rules), tp, assigned);
        }
    }

    fn assign(
        &mut self,
        env: &mut Env<'_>,
        disk: &mut Disk,
        (image, rules): (&Image, Rules),
        tp: TopicPartitionId,
        assigned: &Assigned,
    ) {
        let usurps = env.has(PlantedFault::TwoLeaders)
            && assigned.preferred_replica() == self.id
            && assigned.has_leader()
            && assigned.is_in_sync(self.id);
        let event = if assigned.leader == self.id || usurps {
            Event::Lead(LeaderTerm::of(assigned, Brokers::of(image), rules))
        } else {
            Event::Follow { leader: assigned.leader, leader_epoch: assigned.leader_epoch }
        };
        let is_tiered =
            env.variant.tiers && image.topic_by_id(tp.topic).is_some_and(|it| !is_internal_topic(&it.name));
        let followed = self.replicas[&tp].partition.follows();
        self.with_replica(env, disk, tp, |replica, env, log| {
            let follows_anew = replica.partition.leader_epoch() != assigned.leader_epoch
                && assigned.leader != replica.partition.node();
            let leader_epoch = assigned.leader_epoch;
            if assigned.has_elected(replica.partition.node(), replica.partition.leader_epoch()) {
                replica.on(env, log, Event::PrepareToLead { leader_epoch });
            }
            let event = match event {
                Event::Lead(term) if is_tiered && replica.partition.doubt(&term).is_some() => {
                    Event::Hold { leader_epoch }
                }
                other => other,
            };
            let proposal = replica.on(env, log, event);
            if follows_anew && env.has(PlantedFault::TruncateToHighWatermark) {
                let to = replica.partition.high_watermark();
                let end = ottla_replica_core::EpochEnd { epoch: i32::MAX, end_offset: to };
                replica.on(env, log, Event::Diverged(end));
            }
            proposal
        });
        if self.replicas[&tp].partition.follows() != followed {
            self.follow(env, tp);
        }
    }

    fn apply_settings(&mut self, env: &mut Env<'_>, disk: &mut Disk, image: &Image) {
        let tps: Vec<TopicPartitionId> = self.replicas.keys().copied().collect();
        for tp in tps {
            let Some(topic) = image.topic_by_id(tp.topic) else { continue };
            self.tell(env, disk, tp, Event::RulesChanged(run_rules(env.variant, image, &topic.name)));
        }
    }
}

pub(crate) fn rules(image: &Image, topic: &str) -> Rules {
    let own = image.configs.topic_value(topic, MIN_ISR);
    let default = image.configs.broker_default();
    let set = own.or_else(|| default.get(MIN_ISR));
    let min_insync_replicas = set.and_then(|value| value.trim().parse().ok()).unwrap_or(1);
    Rules { min_insync_replicas, replica_lag_time_max_ms: LAG_MS }
}

/// Returns the [`rules`] of a topic, with the lag that this run allows.
pub(super) fn run_rules(variant: &Variant, image: &Image, topic: &str) -> Rules {
    Rules { replica_lag_time_max_ms: if variant.cuts { LONG_LAG_MS } else { LAG_MS }, ..rules(image, topic) }
}
