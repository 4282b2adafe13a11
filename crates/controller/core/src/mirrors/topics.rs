//! The controller's state machine for mirror topics, which are read-only copies of topics in a *source*
//! cluster (docs/adr/0079).
//!
//! A *cutover* ends the mirroring and makes the topic writable. A *failback* later mirrors in the opposite
//! direction, and so turns an existing writable topic into a mirror topic. Each transition is requested by an
//! operator, or by the broker that runs the mirror:
//!
//! | From | To | Function | Trigger |
//! |---|---|---|---|
//! | no topic | `Mirroring` | `create_mirror_topic` | The broker has found a new topic at the source. |
//! | writable | `Mirroring` | `start_mirror_topics` | An operator starts a failback. Writes stop. |
//! | `Mirroring` | `Paused` | `pause_mirror_topics` | An operator pauses, or excludes the topic. |
//! | `Paused` | `Mirroring` | `resume_mirror_topics` | An operator resumes. |
//! | `Mirroring`, `Paused` | `Stopped` (writable) | `stop_mirror_topics` | An operator cuts over. |
//!
//! A mirror never truncates a log that differs from the source's. Instead, an operator *sets the topic
//! aside*, which replaces it with an empty one that is copied anew.
//!
//! Mirrored batches keep the source's leader epochs. The partition's own leader epoch is kept [`EPOCH_GAP`]
//! above them, and is raised whenever mirroring begins or ends. No epoch therefore contains both mirrored and
//! locally produced batches, and a failback can find where the two clusters' logs diverge by comparing
//! epochs. The first epoch for local writes is stored as `own_epoch`.

use ottla_codec::messages::{
    create_partitions_request::CreatePartitionsTopic,
    create_topics_request::{CreatableTopic, CreatableTopicConfig},
};
use ottla_config::{
    mirror::{CUTOVER, REPLACES, TOPIC, TopicMirror},
    state::{self, StateWrite},
};
use ottla_metadata::partition_record;
use ottla_mirror_state::{
    EPOCH_GAP, MAX_SOURCE_EPOCH, MirrorTopicSpec, Settings, Values,
    stored::{self, COMPLETE, MirroredTopic},
};
use ottla_types::{LeaderEpoch, MirrorState, is_protected_topic};

use super::{MirrorResult, outcome};
use crate::{MAX_PARTITIONS_PER_REQUEST, configs, prelude::*, reassign::without, truncate_name};

/// Returns a leader epoch far above the given leader epoch of the source cluster.
fn epoch_above_source(source_epoch: LeaderEpoch) -> Result<LeaderEpoch, ApiError> {
    let is_valid = (0..=MAX_SOURCE_EPOCH).contains(&source_epoch);
    let error = || invalid_request(format!("the source's leader epoch {source_epoch} is out of range"));
    is_valid.then(|| source_epoch + EPOCH_GAP).ok_or_else(error)
}

fn highest_epoch(topic: &Topic) -> LeaderEpoch {
    topic.partitions.iter().map(|it| it.leader_epoch).fold(0, i32::max)
}

fn not_copied(mirror: &str, topic: &str) -> ApiError {
    invalid_request(format!("the mirror {mirror} does not copy {}", truncate_name(topic)))
}

impl DecisionBuilder<'_, '_> {
    /// Brings a mirror topic to the state in `spec`: creates or updates it. New partitions get a leader
    /// epoch far above the source's.
    pub(super) fn sync_mirror_topic(&mut self, mirror: &str, spec: &MirrorTopicSpec) -> MirrorResult {
        let epoch = epoch_above_source(spec.source_epoch)?;
        let id: TopicId = spec.source_id.parse().map_err(|_| invalid_request("the topic id is malformed"))?;
        let existing = MirroredTopic::find(self.image(), mirror, &spec.name);
        match (&existing, spec.replicas) {
            (None, Some(replicas)) if !is_protected_topic(&spec.name) => {
                self.create_mirror_topic(mirror, spec, replicas)?
            }
            (Some(mirrored), _)
                if mirrored.state == MirrorState::Mirroring && !mirrored.is_different_source_topic(id) =>
            {
                self.change_topic_mirror(&spec.name, |old| TopicMirror {
                    source_id: old.source_id.or(Some(spec.source_id.clone())),
                    has_own_retention: spec.has_own_retention,
                    is_in_doubt: old.is_in_doubt || spec.is_in_doubt,
                    ..old
                })?;
                if mirrored.source_id.is_none() {
                    self.raise_all_epochs(&mirrored.topic, epoch);
                }
                self.update_mirror_topic(&mirrored.topic, spec)?;
            }
            _ => return Err(not_copied(mirror, &spec.name)),
        }
        // The partitions that were just created or added have the leader epoch 0, so their records are
        // patched.
        for entry in &mut self.records {
            if let MetadataEntry::Record(MetadataRecord::Partition(new), _) = entry {
                new.leader_epoch = epoch;
            }
        }
        Ok(())
    }

    fn create_mirror_topic(&mut self, mirror: &str, spec: &MirrorTopicSpec, replicas: i16) -> MirrorResult {
        self.check_all_support_mirrors()?;
        let configs = spec.configs.iter().map(|(key, value)| {
            CreatableTopicConfig::default().with_name(wire(key)).with_value(value.as_deref().map(wire))
        });
        let topic = CreatableTopic::default()
            .with_name(wire(&spec.name).into())
            .with_num_partitions(spec.partitions)
            .with_replication_factor(replicas)
            .with_configs(configs.collect());
        let response = self.create_topics(&CreateTopicsRequest::default().with_topics(vec![topic]));
        response.topics.iter().try_for_each(|it| outcome(it.error_code, it.error_message.as_deref()))?;
        let mirrored = TopicMirror {
            since: self.ctx.wall.0,
            source_id: Some(spec.source_id.clone()),
            has_own_retention: spec.has_own_retention,
            ..TopicMirror::new(mirror, MirrorState::Mirroring)
        };
        self.store_topic_mirror(&spec.name, &mirrored)
    }

    /// Applies the source's config changes and partition count, and stores the progress of mirroring.
    fn update_mirror_topic(&mut self, topic: &Topic, spec: &MirrorTopicSpec) -> MirrorResult {
        self.records.extend(configs::alter_values(
            self.state,
            ResourceType::TOPIC,
            &topic.name,
            &spec.configs,
        )?);
        let reached = spec.complete_at.as_deref().filter(|it| it.len() <= topic.partitions.len());
        let values = stored::complete_values(reached.unwrap_or_default(), self.ctx.wall);
        for (chunk, value) in values.iter().enumerate() {
            let write = COMPLETE.at(chunk).write(self.image().topic_config(&topic.name), Some(value))?;
            self.write_topic_state(&topic.name, [write])?;
        }
        let count = spec.partitions.min(topic.partition_count() + MAX_PARTITIONS_PER_REQUEST as i32);
        if count > topic.partition_count() {
            let grown = CreatePartitionsTopic::default().with_name(wire(&topic.name).into());
            let records = self.grow(&grown.with_count(count).with_assignments(None))?;
            self.records.extend(records);
        }
        Ok(())
    }

    /// Turns existing writable topics into mirror topics, as in a failback. Their leaders then compare their
    /// logs with the source's.
    pub(super) fn start_mirror_topics(
        &mut self,
        mirror: &str,
        values: &Values,
        names: &[String],
    ) -> MirrorResult {
        self.check_all_support_mirrors()?;
        let settings = Settings::parse(values).map_err(invalid_request)?;
        for name in BTreeSet::from_iter(names) {
            let is_allowed =
                |topic: &Topic| !is_protected_topic(&topic.name) && settings.selects_topic(&topic.name);
            let topic = self.image().topic(name).filter(|topic| is_allowed(topic)).cloned();
            let topic = topic
                .ok_or_else(|| invalid_request(format!("{} cannot be mirrored", truncate_name(name))))?;
            let configs = self.image().topic_config(name).clone();
            match TopicMirror::of(&configs).filter(|owner| owner.state.follows_source()) {
                Some(owner) if owner.name == mirror => continue,
                Some(owner) => {
                    return Err(invalid_request(format!("the mirror {} copies {name}", owner.name)));
                }
                None => {}
            }
            // Leaders change their role only with their epoch. The first update from the source raises it
            // further.
            let epoch = highest_epoch(&topic).saturating_add(1);
            let mirrored = TopicMirror {
                since: self.ctx.wall.0,
                start_epoch: Some(epoch),
                ..TopicMirror::new(mirror, MirrorState::Mirroring)
            };
            self.write_topic_state(name, COMPLETE.clear(&configs)?)?;
            self.write_topic_state(name, [CUTOVER.write(&configs, None)?])?;
            self.store_topic_mirror(name, &mirrored)?;
            self.raise_all_epochs(&topic, epoch);
        }
        // ACLs follow the source again once the last cut-over topics are started.
        let mut cut_over = MirroredTopic::all(self.image(), mirror);
        cut_over.retain(|mirrored| mirrored.state == MirrorState::Stopped);
        let is_undone = !cut_over.is_empty()
            && cut_over.iter().all(|it| names.iter().any(|name| **name == *it.topic.name));
        self.update_mirror(mirror, |stored| {
            stored.is_stopped = false;
            stored.has_cut_over &= !is_undone;
        })
    }

    pub(super) fn pause_mirror_topics(&mut self, mirror: &str, names: &[String]) -> MirrorResult {
        BTreeSet::from_iter(names)
            .into_iter()
            .try_for_each(|name| self.set_state(mirror, name, MirrorState::Paused))
    }

    /// Resumes those of the topics that the settings select, and with them a mirror that a restore has
    /// stopped.
    pub(super) fn resume_mirror_topics(
        &mut self,
        mirror: &str,
        values: &Values,
        names: &[String],
    ) -> MirrorResult {
        // An empty list only tests the permission before a cutover, which must not depend on the settings.
        if names.is_empty() {
            return Ok(());
        }
        let settings = Settings::parse(values).map_err(invalid_request)?;
        for name in BTreeSet::from_iter(names).into_iter().filter(|name| settings.selects_topic(name)) {
            self.set_state(mirror, name, MirrorState::Mirroring)?;
        }
        self.update_mirror(mirror, |stored| stored.is_stopped = false)
    }

    /// Checks new settings, pauses the topics that they exclude, and resumes those that they select again. An
    /// excluded topic stays read-only, so that a mistake in a pattern cannot let the two logs diverge.
    pub(super) fn pause_excluded_topics(
        &mut self,
        mirror: &str,
        before: &Values,
        after: &Values,
    ) -> MirrorResult {
        let after = Settings::parse(after).map_err(invalid_request)?;
        let before = Settings::parse(before).ok();
        for MirroredTopic { topic, state, .. } in MirroredTopic::all(self.image(), mirror) {
            let is_selected = after.selects_topic(&topic.name);
            let was_selected = before.as_ref().is_none_or(|before| before.selects_topic(&topic.name));
            if state.follows_source() && !(is_selected && was_selected) {
                let state = if is_selected { MirrorState::Mirroring } else { MirrorState::Paused };
                self.set_state(mirror, &topic.name, state)?;
            }
        }
        Ok(())
    }

    fn set_state(&mut self, mirror: &str, name: &str, state: MirrorState) -> MirrorResult {
        self.find_mirror_topic(mirror, name)?;
        self.change_topic_mirror(name, |old| TopicMirror { state, ..old })
    }

    /// Cuts these topics over. If they were its last ones, the mirror stops too.
    pub(super) fn stop_mirror_topics(&mut self, mirror: &str, names: &[String]) -> MirrorResult {
        MirroredTopic::check_all_readable(self.image(), mirror)?;
        let names: BTreeSet<&str> = names.iter().map(String::as_str).collect();
        let mut remaining = MirroredTopic::all(self.image(), mirror);
        remaining.retain(|mirrored| mirrored.state.follows_source());
        for MirroredTopic { topic, .. } in remaining.extract_if(.., |it| names.contains(&*it.topic.name)) {
            let own_epoch = highest_epoch(&topic).saturating_add(EPOCH_GAP);
            let cutover = (own_epoch, topic.partition_count(), 0);
            let write = CUTOVER.write(self.image().topic_config(&topic.name), Some(&cutover))?;
            self.write_topic_state(&topic.name, [write])?;
            self.change_topic_mirror(&topic.name, |old| TopicMirror { state: MirrorState::Stopped, ..old })?;
            self.raise_all_epochs(&topic, own_epoch);
        }
        self.update_mirror(mirror, |stored| {
            stored.is_stopped |= remaining.is_empty();
            stored.has_cut_over = true;
        })
    }

    /// Sets topics aside, each given with the id that the operator has seen, so that a repeated or late
    /// request cannot discard the new copy.
    pub(super) fn set_topics_aside(&mut self, mirror: &str, topics: Vec<(String, String)>) -> MirrorResult {
        for (name, id) in BTreeMap::from_iter(topics) {
            let MirroredTopic { topic, state, .. } = self.find_mirror_topic(mirror, &name)?;
            if topic.id.to_string() == id && state == MirrorState::Mirroring {
                self.replace_mirror_topic(mirror, &topic)?;
            } else if REPLACES.get(self.image().topic_config(&name))? != Some(id) {
                return Err(invalid_request(format!(
                    "{name} was paused or replaced meanwhile. See --describe"
                )));
            }
        }
        Ok(())
    }

    /// Deletes a topic, and creates an empty one with the same name, configs and replicas. These records form
    /// one batch, so no client can create the topic in between, and no broker sees the deletion without
    /// [`REPLACES`], which makes it keep its logs.
    fn replace_mirror_topic(&mut self, mirror: &str, old: &Topic) -> MirrorResult {
        let name = &old.name;
        let id = self.new_topic_id();
        let configs = self.image().topic_config(name).clone();
        self.add(RemoveTopicRecord { topic_id: old.id.0, ..Default::default() });
        self.add(TopicRecord { name: wire(name), topic_id: id.0, ..Default::default() });
        for (key, value) in configs.iter().filter(|(key, _)| !state::is_key(key)) {
            self.add(configs::config_record(&ConfigResource::topic(name.clone()), key, Some(value)));
        }
        // Clients that know the topic by its name ignore metadata with a lower leader epoch.
        let leader_epoch = highest_epoch(old).saturating_add(1);
        for (index, partition) in old.iter() {
            let replicas = without(&partition.replicas, &partition.removing_replicas);
            let is_down =
                |_| invalid_request(format!("all replicas of {name}-{index} are offline. Start one of them"));
            let record = self.new_partition(id, index, replicas).map_err(is_down)?;
            self.add(PartitionRecord { leader_epoch, ..record });
        }
        let mirrored =
            TopicMirror { since: self.ctx.wall.0, ..TopicMirror::new(mirror, MirrorState::Mirroring) };
        let unset = ConfigValues::new();
        let replaces = REPLACES.write(&unset, Some(&old.id.to_string()))?;
        self.write_topic_state(name, [TOPIC.write(&unset, Some(&mirrored))?, replaces])
    }

    /// Records that the source may have compacted these topics differently.
    pub(super) fn doubt_mirror_topics(&mut self, mirror: &str, names: &[String]) -> MirrorResult {
        for name in BTreeSet::from_iter(names) {
            if MirroredTopic::find(self.image(), mirror, name).is_some_and(|it| it.state.follows_source()) {
                self.change_topic_mirror(name, |old| TopicMirror { is_in_doubt: true, ..old })?;
            }
        }
        Ok(())
    }

    /// Raises each partition's leader epoch far above the given epoch of the source, unless it is higher
    /// already.
    pub(super) fn raise_mirror_epochs(
        &mut self,
        mirror: &str,
        partitions: &[(String, i32, LeaderEpoch)],
    ) -> MirrorResult {
        let mut raised = BTreeSet::new();
        for (name, index, source_epoch) in partitions {
            if let Ok(MirroredTopic { topic, .. }) = self.find_mirror_topic(mirror, name)
                && let Some(old) = topic.partition(*index).filter(|old| old.leader_epoch <= *source_epoch)
                && raised.insert((name, index))
            {
                self.raise_epoch(&topic, *index, old, epoch_above_source(*source_epoch)?);
            }
        }
        Ok(())
    }

    fn find_mirror_topic(&self, mirror: &str, name: &str) -> Result<MirroredTopic, ApiError> {
        let mirrored = MirroredTopic::find(self.image(), mirror, name)
            .filter(|mirrored| mirrored.state.follows_source());
        mirrored.ok_or_else(|| not_copied(mirror, name))
    }

    fn raise_all_epochs(&mut self, topic: &Topic, epoch: LeaderEpoch) {
        for (index, old) in topic.iter().filter(|(_, old)| old.leader_epoch < epoch) {
            self.raise_epoch(topic, index, old, epoch);
        }
    }

    /// Writes a full `PartitionRecord`, because a `PartitionChangeRecord` can only increment the epoch by
    /// one.
    fn raise_epoch(&mut self, topic: &Topic, index: i32, old: &Partition, leader_epoch: LeaderEpoch) {
        let partition_epoch = old.partition_epoch.saturating_add(1);
        self.add(partition_record(topic, index, &Partition { leader_epoch, partition_epoch, ..old.clone() }));
    }

    fn change_topic_mirror(
        &mut self,
        topic: &str,
        change: impl FnOnce(TopicMirror) -> TopicMirror,
    ) -> MirrorResult {
        let old = TOPIC.get(self.image().topic_config(topic))?;
        old.map_or(Ok(()), |old| self.store_topic_mirror(topic, &change(old)))
    }

    fn store_topic_mirror(&mut self, topic: &str, mirrored: &TopicMirror) -> MirrorResult {
        self.write_topic_state(topic, [TOPIC.write(self.image().topic_config(topic), Some(mirrored))?])
    }

    fn write_topic_state(
        &mut self,
        topic: &str,
        writes: impl IntoIterator<Item = StateWrite>,
    ) -> MirrorResult {
        self.write_state(&ConfigResource::topic(topic), writes)
    }
}
