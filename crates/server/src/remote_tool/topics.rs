//! `ottla remote list` and `purge`: compares the topics in the bucket with those of the cluster.
//!
//! When a tiered topic is deleted, its objects stay in the bucket for a grace period, during which it can be
//! undeleted. After that, the brokers *purge* it, that is, delete its objects. Each of these events is
//! recorded by a *notice*, a small marker object in the bucket. A topic is therefore in one of four states:
//!
//! - *in use*: the cluster has it.
//! - *deleted*: it has a `Deleted` notice, from whose time the grace period runs.
//! - *being purged*: it has a `Purged` notice. The command `purge` writes one without waiting for the grace
//!   period.
//! - *orphaned*: the cluster does not have it, but no notice records its deletion. The brokers keep its
//!   objects until an operator decides, because their metadata may be outdated.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use ottla_bucket::Bucket;
use ottla_client::Client;
use ottla_tiered_core::sweep::{NoticeKind, Notices};
use ottla_tiered_manager::{descriptions, notices};
use ottla_types::TopicId;
use time::OffsetDateTime;

use crate::cli::TopicChoice;

/// Placeholder for a topic whose name cannot be found in the bucket. It is not a valid topic name.
const UNKNOWN_NAME: &str = "?";

/// A topic that has objects in the bucket.
pub(super) struct BucketTopic {
    pub(super) name: String,
    pub(super) id: TopicId,
    is_in_use: bool,
    pub(super) notices: Notices,
}

impl BucketTopic {
    fn state(&self) -> String {
        match self.notices.deletion() {
            _ if self.is_in_use => "in use".to_owned(),
            _ if self.notices.is_purged() => "being purged".to_owned(),
            Some(notice) => match OffsetDateTime::from_unix_timestamp(notice.at.0 / 1000) {
                Ok(at) => format!("deleted at {} {:02}:{:02} UTC", at.date(), at.hour(), at.minute()),
                Err(_) => "deleted".to_owned(),
            },
            None => "orphaned".to_owned(),
        }
    }
}

impl fmt::Display for BucketTopic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} with the id {}", self.name, self.id)
    }
}

/// Returns the topics of the bucket, ordered by name.
async fn inventory(bucket: &Bucket, client: &Client) -> Result<Vec<BucketTopic>, String> {
    let tiered = notices::tiered_topics(bucket).await?;
    let listed = notices::list(bucket).await?;
    let in_use = client.topics().await.map_err(|error| error.to_string())?;
    let in_use: BTreeMap<TopicId, String> = in_use.into_iter().map(|topic| (topic.id, topic.name)).collect();
    let mut topics = BTreeMap::new();
    for id in tiered.keys().chain(listed.keys()).copied().collect::<BTreeSet<_>>() {
        let name = match in_use.get(&id).or(tiered.get(&id)) {
            Some(name) => name.clone(),
            None => {
                // The topic has no segments whose object names would show its name, so read the name from its
                // description, the object that holds its settings.
                let described = descriptions::read(bucket, id).await?;
                described.and_then(Result::ok).map_or_else(|| UNKNOWN_NAME.to_owned(), |it| it.name)
            }
        };
        let is_in_use = in_use.contains_key(&id);
        let notices = if is_in_use { Notices::default() } else { notices::read(bucket, id).await? };
        topics.insert((name.clone(), id), BucketTopic { name, id, is_in_use, notices });
    }
    Ok(topics.into_values().collect())
}

fn table(topics: &[BucketTopic]) -> String {
    let width = topics.iter().map(|topic| topic.name.len()).fold("TOPIC".len(), usize::max);
    let row = |name: &str, id: &str, state: &str| format!("{name:width$}  {id:22}  {state}\n");
    let rows = topics.iter().map(|topic| row(&topic.name, &topic.id.to_string(), &topic.state()));
    std::iter::once(row("TOPIC", "ID", "STATE")).chain(rows).collect()
}

/// Returns the table of all topics in the bucket.
pub(super) async fn list(bucket: &Bucket, client: &Client) -> Result<String, String> {
    Ok(table(&inventory(bucket, client).await?))
}

/// Finds the one deleted or orphaned topic that matches the operator's choice.
pub(super) async fn choose(
    bucket: &Bucket,
    client: &Client,
    choice: &TopicChoice,
) -> Result<BucketTopic, String> {
    let mut topics = inventory(bucket, client).await?;
    topics.retain(|topic| {
        !topic.is_in_use
            && choice.topic.as_ref().is_none_or(|name| *name == topic.name)
            && choice.topic_id.is_none_or(|id| id == topic.id)
    });
    if topics.len() > 1 {
        let table = table(&topics);
        return Err(format!(
            "several topics had this name. Choose one with --topic-id:\n{}",
            table.trim_end()
        ));
    }
    topics
        .pop()
        .ok_or_else(|| "the bucket has no such deleted or orphaned topic. See ottla remote list".to_owned())
}

/// Writes a notice that tells the brokers to delete a topic's objects. They cancel the purge if the topic
/// turns out to be in use.
pub(super) async fn purge(
    bucket: &Bucket,
    topic: &BucketTopic,
    is_confirmed: bool,
) -> Result<String, String> {
    if !is_confirmed {
        return Err(format!("this deletes all records of topic {topic} for good. Confirm it with --yes"));
    }
    // A notice carries a leader epoch, and is ignored if the topic was undeleted with a higher one. Use the
    // lowest epoch that still counts.
    notices::write(bucket, topic.id, NoticeKind::Purged, topic.notices.first_valid_epoch()).await?;
    Ok(format!(
        "The brokers now delete the objects of topic {topic}. ottla remote list shows it until then.\n"
    ))
}
