//! Applies each metadata image to the replicas and coordinators of a broker.

use std::sync::Arc;

use ottla_config::mirror::{TopicMirror, finished_cutover};
use ottla_groups::{self as groups, Groups, MetadataChange};
use ottla_metadata::{Image, Partition as Assigned, Topic, TopicsDelta, directory::INELIGIBLE, feature};
use ottla_replica_core::{Brokers, Event, LeaderTerm, PartitionSettings, hosting::RemovalReason};
use ottla_share_state::state::{self, ShareStates};
use ottla_storage_core::{EpochEnd, recovery::LogLoss};
use ottla_transactions::{self as transactions, Transactions};
use ottla_types::{NO_LEADER, TopicPartition, TopicPartitionId, is_internal_topic};

use super::Broker;
use crate::{InjectedBug, env::Env, replica::Replica};

/// `replica.lag.time.max.ms`.
pub(crate) const LAG_MS: i64 = 800;
/// `replica.lag.time.max.ms` in runs that block ports (`blocks_ports`). As with the default settings, it is
/// longer than three broker session timeouts.
const LONG_LAG_MS: i64 = 3_000;
const MIN_ISR: &str = "min.insync.replicas";
/// The config that allows unclean leader elections.
pub(crate) const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";
/// The config that keeps new replicas off a broker. The simulation only sets it to `*`.
pub(crate) const CORDONED_DIRS: &str = "cordoned.log.dirs";

impl Broker {
    /// Handles a new image from the metadata fetcher, or from the controller in the same process.
    pub(super) fn on_metadata(&mut self, env: &mut Env<'_>, image: Arc<Image>) {
        // Delayed images can overtake each other.
        if image.position.offset <= self.image.position.offset {
            return;
        }
        let own = image.broker(self.id);
        self.last_epoch = own.map_or(-1, |broker| broker.epoch);
        // An image without the current registration still has the assignments of this broker's previous run.
        let registered = own.is_some_and(|broker| broker.incarnation_id == self.incarnation);
        if registered && env.hangs {
            // The changes are applied to the replicas when the disk responds again.
            self.image = image;
            self.unreported.extend(self.replicas.keys());
        } else if registered || env.has_bug(InjectedBug::LeadBeforeRegistration) {
            self.apply_image(env, &image);
        }
    }

    /// Simulates `ReplicaManager::apply_image`, followed by `Coordinators::apply_image`.
    fn apply_image(&mut self, env: &mut Env<'_>, image: &Arc<Image>) {
        let before = std::mem::replace(&mut self.image, Arc::clone(image));
        let first = before.position.offset < 0;
        let delta = TopicsDelta::between(&before, image);
        if !first {
            self.remove_replicas(env, &before);
        }
        let mut topics: Vec<&Arc<Topic>> =
            delta.created.iter().chain(delta.changed.iter().map(|it| &it.1)).collect();
        topics.sort_by_key(|topic| topic.id);
        for topic in topics {
            self.host_topic(env, image, topic);
        }
        if !Arc::ptr_eq(&before.brokers, &image.brokers) {
            self.reconnect_fetchers(&before);
            let brokers = Brokers::of(image);
            for (replica, log) in self.each_replica().filter(|(it, _)| it.partition.leads().is_some()) {
                replica.on(env, log, Event::Brokers(brokers.clone()));
            }
        }
        if !Arc::ptr_eq(&before.configs, &image.configs) {
            for (replica, log) in self.each_replica() {
                let Some(topic) = image.topic_by_id(replica.tp.topic) else { continue };
                replica.on(env, log, Event::SettingsChanged(run_rules(env, image, &topic.name)));
            }
        }
        if first {
            self.remove_replicas(env, &before);
        }
        self.follow_leadership::<Groups>(env, image);
        self.follow_leadership::<Transactions>(env, image);
        self.follow_leadership::<ShareStates>(env, image);
        if let Some(command) = state::Command::on_change(&before, image) {
            self.notify_all::<ShareStates>(env, &command);
        }
        if let Some(change) = MetadataChange::between(&before, image)
            && !env.has_bug(InjectedBug::LoseMetadataChange)
        {
            self.notify_all::<Groups>(env, &groups::Command::Metadata(Arc::new(change)));
        }
        let version = |image: &Image| image.features.level(feature::TRANSACTION_VERSION);
        if version(&before) != version(image) {
            let command = transactions::Command::SetVersion(version(image));
            self.notify_all::<Transactions>(env, &command);
        }
    }

    /// Removes the logs that the image does not assign to this broker. The simulation never reuses a stray
    /// log, so none is kept.
    fn remove_replicas(&mut self, env: &mut Env<'_>, before: &Image) {
        for tp in self.disk.dirs.keys().copied().collect::<Vec<_>>() {
            let stays = match RemovalReason::of(self.id, tp, before.topic_by_id(tp.topic), &self.image) {
                None => true,
                Some(RemovalReason::Deleted | RemovalReason::SetAside) => {
                    env.has_bug(InjectedBug::ServeDeletedTopics)
                }
                Some(RemovalReason::Reassigned | RemovalReason::Absent) => self.disk.is_offline(tp),
            };
            if !stays {
                self.stop_replica(env, tp);
                self.disk.remove_log(tp);
            }
        }
    }

    pub(super) fn stop_replica(&mut self, env: &mut Env<'_>, tp: TopicPartitionId) {
        if let (Some(mut replica), Some(log)) = (self.replicas.remove(&tp), self.disk.logs.get_mut(&tp)) {
            replica.retire(env, log);
            replica.done.into_iter().for_each(|done| self.acknowledge(env, done));
        }
        self.repairs.remove(&tp);
        self.broken.remove(&tp);
        self.follow(env, tp);
    }

    fn host_topic(&mut self, env: &mut Env<'_>, image: &Image, topic: &Topic) {
        let node = self.id;
        let rules = run_rules(env, image, &topic.name);
        for (number, assigned) in topic.iter().filter(|(_, assigned)| assigned.is_replica(node)) {
            let tp = TopicPartitionId { topic: topic.id, partition: number };
            let dir = self.assign_log_dir(env, &TopicPartition::new(topic.name.clone(), number), tp);
            if assigned.directory_of(self.id) != Some(dir) || self.repairs.contains_key(&tp) {
                self.unreported.insert(tp);
            }
            if self.disk.is_offline(tp) {
                continue;
            }
            let has_consent = assigned.leader == node && assigned.directory_of(node) == Some(INELIGIBLE);
            if has_consent
                && self.disk.logs.get(&tp).is_some_and(|log| log.loss.is_some_and(LogLoss::is_closed))
            {
                self.stop_replica(env, tp);
                self.disk.logs.entry(tp).or_default().salvage(env, tp);
            }
            if !self.replicas.contains_key(&tp) {
                let unclean = self.has_crashed && self.disk.logs.contains_key(&tp);
                let log =
                    self.disk.open_or_create_log(&topic.name, tp, env.has_bug(InjectedBug::ClaimLogByName));
                self.replicas.insert(tp, Replica::open(node, tp, log, rules, unclean));
            }
            let term = LeaderTerm::of(assigned, Brokers::of(image), rules);
            self.assign(env, tp, assigned, term);
        }
    }

    fn assign(&mut self, env: &mut Env<'_>, tp: TopicPartitionId, assigned: &Assigned, term: LeaderTerm) {
        let Assigned { leader, leader_epoch, .. } = *assigned;
        let usurps = env.has_bug(InjectedBug::TwoLeaders)
            && assigned.preferred_replica() == self.id
            && assigned.has_leader()
            && assigned.is_in_sync(self.id);
        let is_tiered = env.variant.tiers
            && self.image.topic_by_id(tp.topic).is_some_and(|it| !is_internal_topic(&it.name));
        let Some((replica, log)) = self.replica(tp) else { return };
        let followed = replica.partition.follows();
        let known_epoch = replica.partition.leader_epoch();
        if leader == env.node && log.loss.is_some_and(LogLoss::is_closed) {
            replica.on(env, log, Event::Follow { leader: NO_LEADER, leader_epoch });
        } else if leader == env.node || usurps {
            let check_reason = replica.partition.remote_check_reason(&term, is_tiered, false);
            let become_pending_leader =
                Event::BecomePendingLeader { leader_epoch, recovering: term.recovering };
            replica.on(
                env,
                log,
                if check_reason.is_some() { become_pending_leader } else { Event::Lead(term) },
            );
        } else {
            replica.on(env, log, Event::Follow { leader, leader_epoch });
            if known_epoch != leader_epoch && env.has_bug(InjectedBug::TruncateToHighWatermark) {
                let end = EpochEnd { epoch: i32::MAX, end_offset: replica.partition.high_watermark() };
                replica.on(env, log, Event::Diverged(end));
            }
        }
        if replica.partition.follows() != followed {
            self.follow(env, tp);
        }
    }
}

pub(crate) fn rules(image: &Image, topic: &str) -> PartitionSettings {
    let own = image.configs.topic_value(topic, MIN_ISR);
    let default = image.configs.broker_default();
    let set = own.or_else(|| default.get(MIN_ISR));
    let min_insync_replicas = set.and_then(|value| value.trim().parse().ok()).unwrap_or(1);
    let mirror = TopicMirror::of(image.topic_config(topic)).map(|mirror| mirror.state);
    // Mirror topics never get new partitions in the simulation, so a cutover covers all their partitions.
    let cutover = finished_cutover(image.topic_config(topic));
    let was_writable = TopicMirror::of(image.topic_config(topic)).is_some_and(|it| it.start_epoch.is_some());
    PartitionSettings { min_insync_replicas, replica_lag_time_max_ms: LAG_MS, mirror, cutover, was_writable }
}

/// Returns the [`rules`] of a topic, with this run's `replica.lag.time.max.ms`.
pub(super) fn run_rules(env: &Env<'_>, image: &Image, topic: &str) -> PartitionSettings {
    let mut rules = rules(image, topic);
    if env.has_bug(InjectedBug::SkipStopMarkers) {
        rules.cutover = None;
    }
    rules.mirror.take_if(|_| rules.was_writable && env.has_bug(InjectedBug::WriteToMirror));
    PartitionSettings {
        replica_lag_time_max_ms: if env.variant.blocks_ports { LONG_LAG_MS } else { LAG_MS },
        ..rules
    }
}
