//! Keeps a *description* of each tiered or compacted topic in the bucket: a JSON object with its name,
//! partition count and configs, from which a restore or an undelete can recreate the topic.
//!
//! Each partition leader makes sure that a description exists before it uploads. Only the topic's *first
//! leader*, the leader of the lowest partition that has one, updates an existing description. Descriptions
//! include the broker's defaults, so brokers with different defaults would otherwise keep overwriting each
//! other.

use std::sync::Arc;

use futures::future::BoxFuture;
use ottla_bucket::{Bucket, BucketError};
use ottla_config::preserved_topic_configs;
use ottla_metadata::{Image, Topic};
use ottla_net::blocking::block_in_place;
use ottla_tiered_core::{
    FormatError,
    description::{self, MAX_DESCRIPTION_BYTES, TopicDescription},
};
use ottla_types::{Millis, NO_LEADER, TopicId, WarnEachMinute, millis};
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::{
    guards,
    shared::{DescriptionInputs, JobContext},
};

/// The topic config that enables tiering.
pub(crate) const TIERING: &str = "remote.storage.enable";

/// Time in ms for which a stored description is trusted before it is read again.
const READ_BACK_MS: i64 = 3_600_000;
/// Pause in ms after a pass over the topics, which delays the handling of metadata changes by at most this
/// time.
const PAUSE_MS: i64 = 500;

/// Reads the description of a topic. Returns `None` if it does not exist, and the inner error if it is
/// corrupt.
///
/// # Errors
/// If the store fails, or the description has a newer format.
pub fn read(
    bucket: &Bucket,
    id: TopicId,
) -> BoxFuture<'_, Result<Option<Result<TopicDescription, FormatError>>, BucketError>> {
    Box::pin(async move {
        let name = description::name(bucket.prefix(), id);
        let decoded = match bucket.get(&name, MAX_DESCRIPTION_BYTES).await {
            Ok(object) => {
                TopicDescription::check_format(&name, &object).map_err(BucketError::Unusable)?;
                TopicDescription::decode(id, &object)
            }
            Err(error) if error.is_missing() => return Ok(None),
            Err(error) if error.has_wrong_size() => Err(FormatError("it has a wrong size".to_owned())),
            Err(error) => return Err(error),
        };
        Ok(Some(decoded.map_err(|why| FormatError(format!("{name} is corrupt: {why}")))))
    })
}

impl DescriptionInputs {
    fn for_topic(shared: &JobContext, image: &Image, topic: &Topic) -> Self {
        let replicas = topic
            .partition(0)
            .map_or(1, |partition| partition.replicas.len().saturating_sub(partition.adding_replicas.len()));
        Self {
            config: Arc::clone(&shared.replicas.config()),
            overrides: Arc::clone(image.topic_config(&topic.name)),
            partitions: topic.partition_count(),
            replicas: i16::try_from(replicas.max(1)).unwrap_or(i16::MAX),
            is_first_leader: is_first_leader(shared, topic),
        }
    }

    fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.config, &other.config)
            && self.overrides == other.overrides
            && self.partitions == other.partitions
            && self.replicas == other.replicas
            && self.is_first_leader == other.is_first_leader
    }

    fn describe(&self, shared: &JobContext, image: &Image, topic: &Topic) -> Option<TopicDescription> {
        let identity = shared.owner.identity()?;
        Some(TopicDescription {
            name: topic.name.to_string(),
            id: topic.id,
            partitions: self.partitions,
            replicas: self.replicas,
            leader_epoch: topic.partitions.iter().map(|partition| partition.leader_epoch).max().unwrap_or(0),
            own: self.overrides.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
            inherited: preserved_topic_configs::inherited(&self.config.layers),
            cluster_id: identity.cluster_id,
            incarnation: identity.incarnation,
            metadata_offset: image.position.offset,
            features: image.features.iter().map(|(name, level)| (name.to_owned(), level)).collect(),
            guards: block_in_place(|| guards::of(&self.config)),
        })
    }
}

/// True if a boolean config is set to true.
pub(crate) fn is_on(value: Option<&impl AsRef<str>>) -> bool {
    value.is_some_and(|text| text.as_ref().trim().eq_ignore_ascii_case("true"))
}

/// True if this broker leads the first partition that has a leader.
fn is_first_leader(shared: &JobContext, topic: &Topic) -> bool {
    let mut leaders = topic.partitions.iter().map(|partition| partition.leader);
    leaders.find(|leader| *leader != NO_LEADER) == Some(shared.replicas.node())
}

/// Makes sure that the bucket has a description of the topic. Makes no request if that was confirmed
/// recently.
///
/// # Errors
/// If the store fails, or this cluster does not own it.
pub(crate) async fn ensure(shared: &JobContext, id: TopicId) -> Result<(), String> {
    let image = shared.replicas.image();
    let Some(topic) = image.topic_by_id(id) else { return Ok(()) };
    let inputs = DescriptionInputs::for_topic(shared, &image, topic);
    let now = shared.clock.ticks();
    let is_current = |(checked_inputs, at): &(DescriptionInputs, Millis)| {
        checked_inputs.is_same(&inputs) && now.since(*at) < READ_BACK_MS
    };
    if shared.descriptions.lock().get(&id).is_some_and(is_current) {
        return Ok(());
    }
    let current = inputs.describe(shared, &image, topic).ok_or(crate::metadata::NOT_READY)?;
    let stored = read(&shared.bucket, id).await?;
    // A corrupt description is treated like a missing one.
    let stored = stored.and_then(|stored| stored.inspect_err(|why| warn!("{why}. Rewriting it")).ok());
    // Any leader writes a missing description, but only the first leader updates an outdated one.
    if stored.as_ref().is_none_or(|stored| inputs.is_first_leader && !stored.has_same_content(&current)) {
        shared.owner.confirm().await?;
        // Without a session with the controller, another broker may have become the first leader.
        if stored.is_some() && !shared.replicas.has_session() {
            return Err("this broker has no session. Check its connection to the controllers".to_owned());
        }
        // Deletions are on hold if the metadata was rolled back or a clone of this broker is running. The
        // stored settings may then be newer than this broker's, and must not be overwritten.
        let is_held = stored.is_some() && shared.owner.hold_reason().is_some();
        if is_held || shared.replicas.image().topic_by_id(id).is_none() {
            return Ok(());
        }
        let name = description::name(shared.bucket.prefix(), id);
        shared.bucket.put(&name, current.encode()).await?;
    }
    shared.descriptions.lock().insert(id, (inputs, now));
    Ok(())
}

/// Updates the descriptions after changes of the metadata. Never returns.
pub(crate) async fn run(shared: &JobContext) {
    let failure_warning = WarnEachMinute::default();
    let mut images = shared.image.watch();
    let mut failures = 0_u32;
    loop {
        if let Err(reason) = update_all(shared).await {
            if failure_warning.warns(shared.clock.ticks()) {
                warn!(
                    "Cannot update a tiered topic's description in the bucket, so a restore or an undelete \
                     could use outdated settings: {reason}"
                );
            }
            failures = failures.saturating_add(1);
            sleep(millis(shared.backoff_ms(failures).max(PAUSE_MS))).await;
            continue;
        }
        failures = 0;
        sleep(millis(PAUSE_MS)).await;
        let _ = timeout(millis(READ_BACK_MS), images.changed()).await;
    }
}

/// Calls [`ensure`] for the tiered or already checked topics whose first leader is this broker. First waits
/// until this cluster owns the bucket and may overwrite the metadata there.
async fn update_all(shared: &JobContext) -> Result<(), String> {
    while shared.owner.identity().is_some()
        && (shared.owner.generation().is_none() || shared.owner.hold_reason().is_some())
    {
        sleep(millis(PAUSE_MS)).await;
    }
    if shared.owner.identity().is_none() {
        return Ok(());
    }
    let image = shared.replicas.image();
    let mut due = Vec::new();
    {
        let mut checked = shared.descriptions.lock();
        // Forget a cached check when this broker gains or loses the role of first leader, because another
        // first leader may change the description.
        checked.retain(|id, (inputs, _)| {
            image
                .topic_by_id(*id)
                .is_some_and(|topic| inputs.is_first_leader == is_first_leader(shared, topic))
        });
        for topic in image.topics.iter().filter(|topic| is_first_leader(shared, topic)) {
            if checked.contains_key(&topic.id) || is_on(image.configs.topic_value(&topic.name, TIERING)) {
                due.push(topic.id);
            }
        }
    }
    for id in due {
        ensure(shared, id).await?;
    }
    Ok(())
}
