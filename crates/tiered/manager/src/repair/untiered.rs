//! Finds logs whose disks are from before their topic's tiering (docs/adr/0041).
//!
//! Only the bucket knows that such a topic is tiered. Untiered topics must not depend on the store, so each
//! wait for it is bounded.

use std::{collections::BTreeSet, time::Duration};

use ottla_metadata::{Image, Topic};
use ottla_types::{TopicId, is_protected_topic};
use tokio::time::timeout;
use tracing::warn;

use crate::{descriptions, shared::JobContext};

const SWITCH: &str = "remote.storage.enable";
/// Longest wait of a start for the listing. Then untiered topics lead without a check.
const START_PATIENCE: Duration = Duration::from_secs(2);

fn is_on(text: &str) -> bool {
    text.trim().eq_ignore_ascii_case("true")
}

/// Returns this broker's untiered topics that have a description. Makes no request without untiered topics.
pub(crate) async fn described(shared: &JobContext, image: &Image) -> BTreeSet<TopicId> {
    let is_untiered_here = |topic: &Topic| {
        !is_protected_topic(&topic.name)
            && !image.configs.topic_value(&topic.name, SWITCH).is_some_and(|text| is_on(text))
            && topic.partitions.iter().any(|one| one.is_replica(shared.replicas.node()))
    };
    let untiered: BTreeSet<_> =
        image.topics.iter().filter(|it| is_untiered_here(it)).map(|it| it.id).collect();
    if untiered.is_empty() || shared.owner.is_drill() {
        return BTreeSet::new();
    }
    let reason = match timeout(START_PATIENCE, descriptions::list(&shared.bucket)).await {
        Ok(Ok(listed)) => return &listed & &untiered,
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the store gives no answer. Check the store".to_owned(),
    };
    warn!("Untiered topics start without a check for old disks in {}: {reason}", shared.bucket);
    BTreeSet::new()
}

/// True if the bucket has an intact description of the topic, in which it is tiered.
pub(super) async fn is_described_as_tiered(shared: &JobContext, id: TopicId) -> Result<bool, String> {
    let stored = descriptions::read(&shared.bucket, id).await.map_err(|error| error.to_string())?;
    Ok(stored.and_then(Result::ok).is_some_and(|it| it.own.get(SWITCH).is_some_and(|text| is_on(text))))
}
