//! `ottla remote undelete`: re-creates a topic with its old id, so that its leaders continue from the
//! segments in the bucket.
//!
//! The objects of a deleted tiered topic stay in the bucket for a grace period, after which a broker *purges*
//! (deletes) them. The progress is recorded in *notices*, small objects of the kinds `Deleted`, `Purged` and
//! `Undeleted`. Each notice carries a leader epoch, and an `Undeleted` notice invalidates those with lower
//! epochs.
//!
//! 1. Build a CreateTopics request from the topic's *description*, the object that holds its settings. A
//!    tagged field tells the controller to use the old topic id, and a leader epoch far above the old ones.
//! 2. Send it with `validate_only`, so that a refusal leaves the bucket unchanged.
//! 3. Write the `Undeleted` notice, and read the notices again. A broker that starts a purge likewise writes
//!    `Purged` and then reads, so at least one of the two sees the other. If a purge has begun, give up.
//! 4. Remove the `Deleted` notice, and create the topic.

use std::collections::BTreeMap;

use ottla_bucket::Bucket;
use ottla_client::{Client, Destination, Error, new_topic};
use ottla_codec::{
    Undelete,
    messages::{CreateTopicsRequest, create_topics_request::CreatableTopic},
};
use ottla_config::{BrokerConfig, preserved_topic_configs};
use ottla_tiered_core::{description::TopicDescription, sweep::NoticeKind};
use ottla_tiered_manager::{descriptions, notices, scan};
use ottla_types::{ErrorCode, LeaderEpoch};

use super::topics::BucketTopic;

/// Time in ms that the controller may take to create the topic. After a timeout, the command can be run
/// again.
const TIMEOUT_MS: i32 = 30_000;

/// Undeletes a topic and returns the summary.
pub(super) async fn run(
    bucket: &Bucket,
    client: &Client,
    config: &BrokerConfig,
    topic: &BucketTopic,
) -> Result<String, String> {
    if topic.notices.is_purged() {
        return Err(too_late(topic));
    }
    let partitions = count_partitions(bucket, topic).await?;
    let description = descriptions::read(bucket, topic.id).await?.and_then(Result::ok);
    let epoch = topic.notices.undelete_epoch(description.as_ref().map_or(0, |it| it.leader_epoch));
    let mut request = request(&topic.name, partitions, description.as_ref(), config);
    Undelete { topic_id: topic.id.0, epoch }.attach(&mut request);
    validate(client, topic, &request).await?;
    stop_purge(bucket, topic, epoch).await?;
    client.create_topic(request, TIMEOUT_MS).await.map_err(|error| {
        format!("topic {topic} may not be back yet: {error}. Its objects stay. Run this command again")
    })?;
    let settings = match description {
        Some(_) => "",
        None => "The bucket lacks its settings. It has unlimited retention, and defaults otherwise.\n",
    };
    Ok(format!(
        "Topic {topic} is back, with the records that had reached the bucket.\n{settings}The offsets of its \
         consumer groups do not come back. Set them with kafka-consumer-groups --reset-offsets.\n"
    ))
}

/// Returns the number of partitions up to the last one with objects. Fails if there is none.
async fn count_partitions(bucket: &Bucket, topic: &BucketTopic) -> Result<i32, String> {
    let last = scan::partitions(bucket, &topic.name, topic.id).await?.into_iter().max();
    last.map(|last| last.saturating_add(1))
        .ok_or_else(|| format!("topic {topic} has no segments in the bucket"))
}

/// Returns the topic to create. If the bucket has no description of it, the retention is unlimited, so that
/// the cluster's defaults cannot expire its records.
fn request(
    name: &str,
    partitions: i32,
    description: Option<&TopicDescription>,
    config: &BrokerConfig,
) -> CreatableTopic {
    let mut configs: BTreeMap<String, String> = match description {
        Some(it) => preserved_topic_configs::topic_configs(&it.own, &it.inherited, &config.layers),
        None => ["retention.ms", "retention.bytes"].map(|key| (key.to_owned(), "-1".to_owned())).into(),
    };
    configs.insert("remote.storage.enable".to_owned(), "true".to_owned());
    let partitions = description.map_or(0, |it| it.partitions).max(partitions);
    new_topic(name, partitions, description.map_or(-1, |it| it.replicas), &Vec::from_iter(configs))
}

/// Asks the controller whether it would create the topic, so that a refusal changes nothing.
async fn validate(client: &Client, topic: &BucketTopic, creatable: &CreatableTopic) -> Result<(), String> {
    let request =
        CreateTopicsRequest::default().with_topics(vec![creatable.clone()]).with_timeout_ms(TIMEOUT_MS);
    let request = |_| request.clone().with_validate_only(true);
    let response = client.call("createTopics", Destination::Controller, request, |_, mut response| {
        let result = response.topics.pop().unwrap_or_default();
        if result.error_code == ErrorCode::TOPIC_ALREADY_EXISTS.0 {
            return Ok(None);
        }
        Error::check(result.error_code, result.error_message.as_deref()).map(|()| Some(result.topic_id))
    });
    // `None` means that the name is taken. Another id means that the controller has ignored the requested
    // one.
    match response.await.map_err(|error| format!("the cluster refuses topic {topic}: {error}"))? {
        Some(id) if id == topic.id.0 => Ok(()),
        Some(_) => Err("the active controller cannot bring back topics. Upgrade the controllers".to_owned()),
        None => Err(format!(
            "the cluster has a new topic {}. Stop the clients that create it, and delete it first",
            topic.name
        )),
    }
}

/// Cancels the pending deletion by writing an `Undeleted` notice, a marker object in the bucket. Fails if a
/// broker has begun to delete the objects in the meantime.
async fn stop_purge(bucket: &Bucket, topic: &BucketTopic, epoch: LeaderEpoch) -> Result<(), String> {
    notices::write(bucket, topic.id, NoticeKind::Undeleted, epoch).await?;
    let mut current = notices::read(bucket, topic.id).await?;
    // A purge deletes all notices when it finishes, so if ours is gone, the topic has been purged.
    let has_ended = current.undeleted.is_none();
    // Check for a purge as if our notice did not exist, because its higher epoch would hide the `Purged`
    // notice of a broker that is already deleting objects.
    current.undeleted = topic.notices.undeleted;
    if has_ended || current.is_purged() {
        notices::remove(bucket, topic.id, &[NoticeKind::Undeleted]).await?;
        return Err(too_late(topic));
    }
    // Fails if the segments are gone, as after a purge that finished before our notice was written.
    count_partitions(bucket, topic).await?;
    notices::remove(bucket, topic.id, &[NoticeKind::Deleted]).await
}

fn too_late(topic: &BucketTopic) -> String {
    format!("topic {topic} cannot come back, because the brokers have begun to delete its objects")
}
