//! Applies changes to partitions while the active controller handles one command (a *decision*).
//!
//! The rules for leaders and ISRs are in `leadership`, whose [`PartitionChangeBuilder`] knows only one
//! partition. This module supplies it with the topic's settings and with what the controller knows about each
//! broker, and adds the resulting record to the decision. There are two entry points:
//!
//! - `change_partition` and its variants modify one partition, such as one that a request names. The metadata
//!   image does not show a decision's own records, so they remember the new state for later parts of the
//!   request.
//! - `change_partitions` modifies all partitions that an event affects, such as the fencing of a broker. It
//!   reads them from the image, and neither sees nor remembers changes of the same decision.
//!
//! A replica may lead if its broker is active, its log directory is online, and its broker has not reported
//! that the log lacks records which other replicas may have. A replica that is marked *ineligible* counts as
//! offline. Its broker sets that mark, which is the reserved log directory id [`INELIGIBLE`], while its disk
//! hangs or while it repairs the log.

use ottla_config::Layers;
use ottla_metadata::directory::INELIGIBLE;
use ottla_types::TopicPartitionId;

use crate::{
    SoftState,
    bootstrap::MIN_ISR,
    invariants::broken_by,
    leadership::{ElectionConfig, PartitionChangeBuilder},
    prelude::*,
    recovery::Recovery,
};

/// The setting that allows unclean leader elections.
pub(crate) const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

/// The partitions that an event affects, and the broker that becomes unavailable or available through it.
#[derive(Clone, Copy)]
pub(crate) struct AffectedPartitions<'a> {
    /// True if the event affects the partition.
    pub(crate) filter: &'a dyn Fn(&Partition) -> bool,
    /// Broker that leaves all ISRs and may not lead.
    pub(crate) removed_broker: Option<NodeId>,
    /// True if `removed_broker` may have lost records of the partition. Then this broker also leaves the
    /// eligible leader replicas.
    pub(crate) unclean: &'a dyn Fn(&Partition) -> bool,
    /// Broker that this decision unfences. The image still shows this broker as fenced.
    pub(crate) unfenced_broker: Option<NodeId>,
    /// Maximum number of partitions to change in this decision.
    pub(crate) limit: usize,
}

impl<'a> AffectedPartitions<'a> {
    /// Selects partitions for an event that does not change the availability of any broker.
    pub(crate) fn matching(filter: &'a dyn Fn(&Partition) -> bool) -> Self {
        Self { filter, removed_broker: None, unclean: &|_| false, unfenced_broker: None, limit: usize::MAX }
    }

    /// Selects partitions from whose ISRs and leaderships a broker is removed.
    pub(crate) fn removing(broker: NodeId, filter: &'a dyn Fn(&Partition) -> bool) -> Self {
        Self { removed_broker: Some(broker), ..Self::matching(filter) }
    }
}

impl State {
    /// Returns the finalized `metadata.version`.
    pub(crate) fn metadata_version(&self) -> i16 {
        self.image.feature_level(ottla_metadata::feature::METADATA_VERSION)
    }

    /// Returns the broker configuration of this node. Dynamic values take precedence over static ones.
    pub(crate) fn layers(&self) -> Layers {
        let configs = &self.image.configs;
        Layers::new(
            self.settings.config.layers.static_config.clone(),
            configs.broker_default().as_ref().clone(),
            configs.broker(self.settings.node_id).as_ref().clone(),
        )
    }

    /// Returns the election settings of topics without overrides.
    pub(crate) fn default_election_config(&self) -> ElectionConfig {
        let layers = self.layers();
        ElectionConfig {
            min_isr: usize::try_from(layers.int(MIN_ISR)).unwrap_or(1),
            unclean_election: layers.flag(UNCLEAN_ELECTION),
            elr_enabled: self.elr_enabled(),
            level: self.metadata_version(),
        }
    }

    /// Returns the election settings of one topic: its overrides on top of `default`.
    pub(crate) fn election_config(&self, default: ElectionConfig, topic: &Topic) -> ElectionConfig {
        let own = self.image.configs.topic(&topic.name);
        let min_isr = own.get(MIN_ISR).and_then(|value| value.trim().parse().ok());
        let unclean = own.get(UNCLEAN_ELECTION).map(|value| value.trim().eq_ignore_ascii_case("true"));
        ElectionConfig {
            min_isr: min_isr.unwrap_or(default.min_isr),
            unclean_election: unclean.unwrap_or(default.unclean_election),
            ..default
        }
    }

    fn runs_ottla(&self, node: NodeId) -> bool {
        self.image.broker(node).is_some_and(|broker| broker.runs_ottla())
    }

    /// True if a broker is registered, unfenced and not shutting down.
    pub(crate) fn is_active(&self, node: NodeId) -> bool {
        self.image.broker(node).is_some_and(|broker| broker.is_active())
    }
}

/// True if the log directory that holds a broker's replica is online, or not known yet.
pub(crate) fn dir_online(image: &Image, partition: &Partition, node: NodeId) -> bool {
    let dir = partition.directory_of(node);
    dir.is_none_or(|dir| image.broker(node).is_some_and(|broker| broker.has_online_dir(dir)))
}

/// True if the state of a replica's log allows it to become or stay the leader.
///
/// An unclean election can choose a replica that is marked ineligible ([`INELIGIBLE`]). That replica stays
/// the leader despite the mark, because its broker can clear the mark only after it has learned of the
/// election.
fn log_may_lead(
    image: &Image,
    reports: &Recovery,
    id: TopicPartitionId,
    partition: &Partition,
    node: NodeId,
) -> bool {
    let is_elected = partition.leader == node && partition.directory_of(node) == Some(INELIGIBLE);
    (is_elected || dir_online(image, partition, node)) && !reports.has_lost(node, id, partition)
}

impl DecisionBuilder<'_, '_> {
    /// Returns a partition, including changes that this decision made before.
    pub(crate) fn partition(&self, topic: &Topic, index: i32) -> Option<Arc<Partition>> {
        self.changed.get(&(topic.id, index)).or_else(|| topic.partition(index)).cloned()
    }

    /// Returns the election settings of one topic. Reads the cluster's defaults only once per decision.
    pub(crate) fn election_config(&mut self, topic: &Topic) -> ElectionConfig {
        let state = self.state;
        state.election_config(
            *self.default_election_config.get_or_insert_with(|| state.default_election_config()),
            topic,
        )
    }

    /// Changes one partition and returns its new state; `None` if nothing changed.
    pub(crate) fn change_partition(
        &mut self,
        topic: &Topic,
        index: i32,
        intent: impl FnOnce(&mut PartitionChangeBuilder<'_>),
    ) -> Option<Arc<Partition>> {
        self.change_with_leader_filter(topic, index, |_| true, intent)
    }

    /// Changes one partition, and remembers its new state for the rest of the decision. Only brokers for
    /// which `is_allowed_leader` returns true can lead.
    pub(crate) fn change_with_leader_filter(
        &mut self,
        topic: &Topic,
        index: i32,
        is_allowed_leader: impl Fn(NodeId) -> bool,
        intent: impl FnOnce(&mut PartitionChangeBuilder<'_>),
    ) -> Option<Arc<Partition>> {
        let state = self.state;
        let old = self.partition(topic, index)?;
        let config = self.election_config(topic);
        let id = TopicPartitionId { topic: topic.id, partition: index };
        let is_active = |node| state.is_active(node);
        let record = self.change_record(id, &old, config, &is_active, is_allowed_leader, intent)?;
        let mut after = Partition::clone(&old);
        after.apply(&record);
        self.records.push(state.entry(record));
        let after = Arc::new(after);
        self.changed.insert((topic.id, index), Arc::clone(&after));
        Some(after)
    }

    /// Changes every affected partition. Returns true if the limit was reached, so that some partitions may
    /// be left.
    pub(crate) fn change_partitions(&mut self, affected: &AffectedPartitions<'_>) -> bool {
        let state = self.state;
        let is_available = |node: NodeId| {
            Some(node) != affected.removed_broker
                && (Some(node) == affected.unfenced_broker || state.is_active(node))
        };
        let mut changed_count = 0;
        for topic in topics_with(&state.image, affected.filter) {
            let config = self.election_config(topic);
            for (index, partition) in topic.iter().filter(|(_, partition)| (affected.filter)(partition)) {
                if changed_count == affected.limit {
                    return true;
                }
                let id = TopicPartitionId { topic: topic.id, partition: index };
                let intent = |change: &mut PartitionChangeBuilder<'_>| {
                    change.isr.retain(|node| Some(*node) != affected.removed_broker);
                    change.unclean =
                        if (affected.unclean)(partition) { affected.removed_broker } else { None };
                };
                if let Some(record) =
                    self.change_record(id, partition, config, &is_available, |_| true, intent)
                {
                    changed_count += 1;
                    self.records.push(state.entry(record));
                }
            }
        }
        false
    }

    /// Returns the record for a change of one partition; `None` if nothing changes.
    fn change_record(
        &self,
        id: TopicPartitionId,
        old: &Partition,
        config: ElectionConfig,
        is_active: &dyn Fn(NodeId) -> bool,
        is_allowed_leader: impl Fn(NodeId) -> bool,
        intent: impl FnOnce(&mut PartitionChangeBuilder<'_>),
    ) -> Option<PartitionChangeRecord> {
        let state = self.state;
        let SoftState { recovery: reports, reachability, .. } = &*self.soft_state;
        let may_lead = |node| {
            is_allowed_leader(node) && is_active(node) && log_may_lead(&state.image, reports, id, old, node)
        };
        let new_dir = |node| state.new_dir(node);
        let unreachable_count = |node| reachability.unreachable_count(state, &old.replicas, node);
        let reports_syncs = |node| state.runs_ottla(node);
        let may_be_dead = |node| reports.may_be_dead(node);
        let mut change = PartitionChangeBuilder::new(old, config, &may_lead, &new_dir);
        change.may_be_dead = &may_be_dead;
        change.is_active = is_active;
        change.unreachable_count = &unreachable_count;
        change.reports_syncs = &reports_syncs;
        change.waits_for_reports = reports.waits_for_reports(old);
        intent(&mut change);
        let record = change.record(id.topic, id.partition)?;
        debug_assert_eq!(broken_by(old, &record), None, "{old:?} gets {record:?}");
        Some(record)
    }
}

/// Returns topics with at least one matching partition, sorted by name. The image's own order depends on the
/// random topic ids.
pub(crate) fn topics_with<'a>(image: &'a Image, filter: &dyn Fn(&Partition) -> bool) -> Vec<&'a Arc<Topic>> {
    let any = |topic: &&Arc<Topic>| topic.partitions.iter().any(|partition| filter(partition));
    let mut topics: Vec<&Arc<Topic>> = image.topics.iter().filter(any).collect();
    topics.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    topics
}

/// Partitions that one decision changed so far.
pub(crate) type ChangedPartitions = std::collections::HashMap<(TopicId, i32), Arc<Partition>>;
