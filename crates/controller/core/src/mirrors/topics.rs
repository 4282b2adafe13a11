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
//! | writable | `Starting` | `start_mirror_topics` | An operator starts a failback. Writes stop. |
//! | `Starting` | `Mirroring` | `begin_mirroring` | No local transaction is open (the logs are *sealed*). |
//! | `Starting` | `Stopped` | `stop_mirror_topics` | An operator stops before anything was mirrored. |
//! | `Mirroring` | `Paused`, and back | `set_mirror_states` | An operator pauses or resumes. |
//! | `Mirroring`, `Paused` | `Stopping` | `stop_mirror_topics` | An operator begins the cutover. |
//! | `Stopping` | `Stopped` (writable) | `finish_cutover` | The source's open transactions are aborted. |
//! | `Stopping` | `Mirroring` | `cancel_cutover` | A planned cutover has lost records. |
//!
//! In a *planned* cutover, the operator's tool first waits until the topic is *drained*, which means that all
//! records of the source have arrived. It stores these end offsets, so that the broker can cancel the cutover
//! if a leader turns out to have fewer records.
//!
//! Mirrored batches keep the source's leader epochs. The partition's own leader epoch is kept [`EPOCH_GAP`]
//! above them, and is raised whenever mirroring begins or ends. No epoch therefore contains both mirrored and
//! locally produced batches, and a failback can find where the two clusters' logs diverge by comparing
//! epochs. The first epoch for local writes is stored as `own_epoch`, which also identifies the cutover.

use std::collections::{BTreeMap, BTreeSet};

use ottla_codec::{
    messages::{
        CreateTopicsRequest,
        create_partitions_request::CreatePartitionsTopic,
        create_topics_request::{CreatableTopic, CreatableTopicConfig},
    },
    persisted::metadata::MetadataRecord,
    text::wire,
};
use ottla_config::{
    mirror::{CUTOVER, TOPIC, TopicMirror},
    state::StateWrite,
};
use ottla_metadata::{ConfigResource, MetadataEntry, Partition, Topic, partition_record};
use ottla_mirror_state::{
    Consent, EPOCH_GAP, MAX_SOURCE_EPOCH, MirrorTopicSpec,
    stored::{self, COMPLETE, CONSENTS, DRAINED, MirroredTopic, PARTITIONS_PER_KEY},
};
use ottla_types::{ApiError, LeaderEpoch, MirrorState, Offset, TopicId, is_protected_topic};

use super::{MirrorResult, outcome, refusal};
use crate::{DecisionBuilder, MAX_PARTITIONS_PER_REQUEST, configs, truncate_name};

/// Returns a leader epoch far above the given leader epoch of the source cluster.
fn epoch_above_source(source_epoch: LeaderEpoch) -> Result<LeaderEpoch, ApiError> {
    let is_valid = (0..=MAX_SOURCE_EPOCH).contains(&source_epoch);
    let error = || refusal(format!("the source's leader epoch {source_epoch} is out of range"));
    is_valid.then(|| source_epoch + EPOCH_GAP).ok_or_else(error)
}

fn highest_epoch(topic: &Topic) -> LeaderEpoch {
    topic.partitions.iter().map(|it| it.leader_epoch).fold(0, i32::max)
}

/// Returns a leader epoch that is [`EPOCH_GAP`] above all of the topic's current ones.
fn next_epoch(topic: &Topic) -> LeaderEpoch {
    highest_epoch(topic).saturating_add(EPOCH_GAP)
}

impl DecisionBuilder<'_, '_> {
    /// Brings a mirror topic to the state in `spec`: creates it, begins mirroring into it, or updates it.
    /// New partitions get a leader epoch far above the source's.
    pub(super) fn sync_mirror_topic(&mut self, mirror: &str, spec: &MirrorTopicSpec) -> MirrorResult {
        let epoch = epoch_above_source(spec.source_epoch)?;
        let id: TopicId =
            spec.source_id.parse().map_err(|_| refusal("the topic id is malformed".to_owned()))?;
        let existing = MirroredTopic::find(self.image(), mirror, &spec.name);
        match (&existing, spec.replicas) {
            (None, Some(replicas)) if !is_protected_topic(&spec.name) => {
                self.create_mirror_topic(mirror, spec, replicas)?
            }
            (Some(mirrored), _) if mirrored.state == MirrorState::Starting => {
                return self.begin_mirroring(mirrored, spec, epoch);
            }
            (Some(mirrored), _)
                if mirrored.state == MirrorState::Mirroring && !mirrored.is_different_source_topic(id) =>
            {
                self.update_mirror_topic(&mirrored.topic, spec)?;
            }
            _ => {
                return Err(refusal(format!(
                    "the mirror {mirror} does not copy {}",
                    truncate_name(&spec.name)
                )));
            }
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

    /// Moves a topic from `Starting` to `Mirroring`, and raises its leader epochs to at least `epoch`.
    fn begin_mirroring(
        &mut self,
        mirrored: &MirroredTopic,
        spec: &MirrorTopicSpec,
        epoch: LeaderEpoch,
    ) -> MirrorResult {
        let topic = &mirrored.topic;
        // The leaders must have reported that no local transaction is open after the topic last became
        // read-only. A report from an earlier failback does not count.
        if spec.sealed_epoch < mirrored.start_epoch {
            return Err(refusal(format!("{} may still have an open transaction", topic.name)));
        }
        let configs = self.image().topic_config(&topic.name).clone();
        self.write_topic_state(&topic.name, stored::clear_partitions(&configs)?)?;
        self.write_topic_state(&topic.name, [CUTOVER.write(&configs, None)?])?;
        // `since` is reset to now, because the last local transactions may have committed consumer offsets
        // after the topic became read-only, and the source's consumer offsets must replace those too.
        let since = self.ctx.wall.0;
        let source_id = Some(spec.source_id.clone());
        let state = MirrorState::Mirroring;
        self.change_topic_mirror(&topic.name, |old| TopicMirror {
            state,
            since,
            source_id,
            own_epoch: None,
            ..old
        })?;
        self.raise_all_epochs(topic, epoch.max(next_epoch(topic)));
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
            ..TopicMirror::new(mirror, MirrorState::Mirroring)
        };
        self.store_topic_mirror(&spec.name, &mirrored)
    }

    /// Applies the source's config changes and partition count, and stores the progress of mirroring.
    fn update_mirror_topic(&mut self, topic: &Topic, spec: &MirrorTopicSpec) -> MirrorResult {
        self.records.extend(configs::alter_topic(self.state, &topic.name, &spec.configs)?);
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

    /// Makes existing writable topics read-only, in the state `Starting`, as in a failback.
    pub(super) fn start_mirror_topics(&mut self, mirror: &str, names: &[String]) -> MirrorResult {
        self.check_all_support_mirrors()?;
        for name in BTreeSet::from_iter(names) {
            let topic = self.image().topic(name).filter(|topic| !is_protected_topic(&topic.name)).cloned();
            let topic =
                topic.ok_or_else(|| refusal(format!("{} cannot be mirrored", truncate_name(name))))?;
            let old = match TopicMirror::of(self.image().topic_config(name)) {
                Some(existing) if existing.state.precedes_cutover() && existing.name == mirror => continue,
                Some(existing) if existing.state.is_read_only() => {
                    return Err(refusal(format!(
                        "{name} is {} in the mirror {}",
                        existing.state.name(),
                        existing.name
                    )));
                }
                old => old,
            };
            // The markers that end the last local transactions get this epoch. It is raised only by one,
            // because it must stay below the epochs of the source's batches, which will follow in the log.
            let epoch = highest_epoch(&topic).saturating_add(1);
            let mirrored = TopicMirror {
                since: self.ctx.wall.0,
                start_epoch: Some(epoch),
                own_epoch: old.as_ref().and_then(|existing| existing.own_epoch),
                source_id: old.and_then(|existing| existing.source_id),
                ..TopicMirror::new(mirror, MirrorState::Starting)
            };
            self.store_topic_mirror(name, &mirrored)?;
            self.raise_all_epochs(&topic, epoch);
        }
        self.set_stopped(mirror, false)
    }

    /// Pauses or resumes the mirroring of these topics.
    pub(super) fn set_mirror_states(
        &mut self,
        mirror: &str,
        names: &[String],
        state: MirrorState,
    ) -> MirrorResult {
        for name in BTreeSet::from_iter(names) {
            self.find_mirror_topic(mirror, name)?;
            self.change_topic_mirror(name, |old| TopicMirror { state, ..old })?;
        }
        Ok(())
    }

    /// Begins the cutover of these topics. If they were its last ones, the mirror stops too.
    pub(super) fn stop_mirror_topics(&mut self, mirror: &str, names: &[String]) -> MirrorResult {
        MirroredTopic::check_all_readable(self.image(), mirror)?;
        let names: BTreeSet<&str> = names.iter().map(String::as_str).collect();
        let mut mirror_topics = MirroredTopic::all(self.image(), mirror);
        mirror_topics.retain(|mirrored| mirrored.state.precedes_cutover());
        for MirroredTopic { topic, state, .. } in
            mirror_topics.extract_if(.., |mirrored| names.contains(&*mirrored.topic.name))
        {
            if state == MirrorState::Starting {
                // Nothing was mirrored yet, so any open transactions belong to this cluster and must not be
                // aborted.
                self.change_topic_mirror(&topic.name, |old| TopicMirror {
                    state: MirrorState::Stopped,
                    ..old
                })?;
                continue;
            }
            let epoch = next_epoch(&topic);
            let state = MirrorState::Stopping;
            self.change_topic_mirror(&topic.name, |old| TopicMirror {
                state,
                own_epoch: Some(epoch),
                ..old
            })?;
            self.raise_all_epochs(&topic, epoch);
        }
        // `extract_if` has left only the topics whose cutover has not begun.
        if mirror_topics.is_empty() {
            self.set_stopped(mirror, true)?;
        }
        Ok(())
    }

    /// Begins a planned cutover, and stores for each partition the offset up to which it must keep all
    /// records.
    pub(super) fn stop_drained_topics(
        &mut self,
        mirror: &str,
        topics: Vec<(String, Vec<Offset>)>,
    ) -> MirrorResult {
        let topics = BTreeMap::from_iter(topics);
        for (name, ends) in &topics {
            let mirrored = MirroredTopic::find(self.image(), mirror, name);
            let Some(mirrored) = mirrored.filter(|mirrored| ends.len() <= mirrored.topic.partitions.len())
            else {
                return Err(refusal(format!(
                    "{} was deleted after it was drained. Run the command again",
                    truncate_name(name)
                )));
            };
            if mirrored.state.follows_source() {
                for (chunk, ends) in ends.chunks(PARTITIONS_PER_KEY).map(<[_]>::to_vec).enumerate() {
                    let write = DRAINED.at(chunk).write(self.image().topic_config(name), Some(&ends))?;
                    self.write_topic_state(name, [write])?;
                }
            }
        }
        self.stop_mirror_topics(mirror, &Vec::from_iter(topics.into_keys()))
    }

    /// Completes the cutover of topics, each given with its first leader epoch for local writes.
    pub(super) fn finish_cutover(&mut self, mirror: &str, topics: &[(String, LeaderEpoch)]) -> MirrorResult {
        let old_ids = stored::old_producer_ids(self.image());
        for (name, own_epoch) in topics {
            if let Some(MirroredTopic { topic, .. }) = self.find_stopping(mirror, name, *own_epoch) {
                let cutover = (*own_epoch, topic.partition_count(), old_ids);
                self.write_topic_state(
                    name,
                    [CUTOVER.write(self.image().topic_config(name), Some(&cutover))?],
                )?;
                self.change_topic_mirror(name, |old| TopicMirror { state: MirrorState::Stopped, ..old })?;
            }
        }
        Ok(())
    }

    /// Returns a topic whose cutover has not finished to `Mirroring`.
    pub(super) fn cancel_cutover(
        &mut self,
        mirror: &str,
        name: &str,
        own_epoch: LeaderEpoch,
    ) -> MirrorResult {
        if let Some(MirroredTopic { topic, .. }) = self.find_stopping(mirror, name, own_epoch) {
            self.write_topic_state(name, DRAINED.clear(self.image().topic_config(name))?)?;
            let state = MirrorState::Mirroring;
            self.change_topic_mirror(name, |old| TopicMirror { state, own_epoch: None, ..old })?;
            self.raise_all_epochs(&topic, next_epoch(&topic));
            self.set_stopped(mirror, false)?;
        }
        Ok(())
    }

    /// Returns the topic if the cutover that `own_epoch` identifies is still in progress.
    fn find_stopping(&self, mirror: &str, name: &str, own_epoch: LeaderEpoch) -> Option<MirroredTopic> {
        let mirrored = MirroredTopic::find(self.image(), mirror, name);
        mirrored.filter(|mirrored| {
            mirrored.state == MirrorState::Stopping && mirrored.own_epoch == Some(own_epoch)
        })
    }

    /// Stores an operator's [`Consent`] for each partition. A partition whose mirroring has failed needs it
    /// to resume by truncating its log, or by skipping records that are missing.
    pub(super) fn store_consents(
        &mut self,
        mirror: &str,
        consents: &[(String, i32, Consent)],
    ) -> MirrorResult {
        for (name, index, consent) in consents {
            if self.find_mirror_topic(mirror, name)?.topic.partition(*index).is_some() {
                let write = CONSENTS.at(index).write(self.image().topic_config(name), Some(consent))?;
                self.write_topic_state(name, [write])?;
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
        mirrored.ok_or_else(|| refusal(format!("the mirror {mirror} does not copy {}", truncate_name(name))))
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
