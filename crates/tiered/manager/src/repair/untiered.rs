//! Detects logs on outdated disks that date from before tiering was enabled for their topic (docs/adr/0041).
//!
//! The metadata on such disks is outdated too, so only the topic's description in the bucket shows that it is
//! tiered. Untiered topics must not depend on the object store, so every wait for it is bounded.

use std::{collections::BTreeSet, time::Duration};

use ottla_metadata::{Image, Topic};
use ottla_types::{TopicId, is_protected_topic};
use tokio::time::timeout;
use tracing::warn;

use crate::{descriptions, notices, shared::JobContext};

/// Maximum wait for the listing during startup. After that, untiered topics lead without a check.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns this broker's untiered topics that have a description in the bucket. Sends no request if the
/// broker has no untiered topics.
pub(crate) async fn described(shared: &JobContext, image: &Image) -> BTreeSet<TopicId> {
    let is_untiered_here = |topic: &Topic| {
        !is_protected_topic(&topic.name)
            && !descriptions::is_on(image.configs.topic_value(&topic.name, descriptions::TIERING))
            && topic.partitions.iter().any(|one| one.is_replica(shared.replicas.node()))
    };
    let untiered: BTreeSet<_> =
        image.topics.iter().filter(|it| is_untiered_here(it)).map(|it| it.id).collect();
    if untiered.is_empty() || shared.owner.is_restore_test() {
        return BTreeSet::new();
    }
    let reason = match timeout(STARTUP_TIMEOUT, notices::list(&shared.bucket)).await {
        Ok(Ok(listed)) => return listed.into_keys().filter(|id| untiered.contains(id)).collect(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the object store does not respond. Check the object store".to_owned(),
    };
    warn!("Untiered topics start without checking {} for newer records: {reason}", shared.bucket);
    BTreeSet::new()
}

/// Fails if the bucket, which has newer segments than the local log, describes the topic as tiered.
pub(super) async fn check(shared: &JobContext, id: TopicId) -> Result<(), String> {
    let stored = descriptions::read(&shared.bucket, id).await?.and_then(Result::ok);
    if stored.is_some_and(|it| descriptions::is_on(it.own.get(descriptions::TIERING))) {
        return Err("its disks date from before tiering was enabled, and the bucket has newer records. Set \
                    remote.storage.enable=true on the topic to continue after them, or \
                    remote.log.delete.on.disable=true to discard them"
            .to_owned());
    }
    Ok(())
}
