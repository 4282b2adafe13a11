//! Topics and their partitions.

use std::time::Duration;

use futures::future::BoxFuture;
use ottla_codec::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse, MetadataRequest, MetadataResponse,
    create_partitions_request::CreatePartitionsTopic,
    create_topics_request::{CreatableTopic, CreatableTopicConfig},
    delete_topics_request::DeleteTopicState,
    describe_topic_partitions_request::{Cursor, TopicRequest},
    metadata_request::MetadataRequestTopic,
};
use ottla_types::{ErrorCode, NodeId, SharedSort as _, TopicId, TopicPartition};

use super::{ids, text, topic_name};
use crate::{Action, Client, Destination, Error};

/// Milliseconds that the controller may take to delete topics.
const DELETE_TIMEOUT: i32 = 30_000;

/// A topic with its partitions, sorted by index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// Name of the topic.
    pub name: String,
    /// Id of the topic.
    pub id: TopicId,
    /// True for internal topics, such as `__consumer_offsets`.
    pub internal: bool,
    /// The partitions.
    pub partitions: Vec<Partition>,
}

/// A partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// Partition index, from 0.
    pub index: i32,
    /// The leader; -1 if there is none.
    pub leader: NodeId,
    /// Replicas, the preferred leader first.
    pub replicas: Vec<NodeId>,
    /// In-sync replicas.
    pub isr: Vec<NodeId>,
    /// Eligible leader replicas (KIP-966). `None` if the response has no such field.
    pub elr: Option<Vec<NodeId>>,
    /// Last known members of `elr`.
    pub last_known_elr: Option<Vec<NodeId>>,
}

impl Topic {
    /// Returns each partition with the name of this topic.
    pub fn named_partitions(&self) -> impl Iterator<Item = (TopicPartition, &Partition)> {
        self.partitions.iter().map(|one| (TopicPartition::new(self.name.as_str(), one.index), one))
    }
}

/// Returns a topic for CreateTopics. If `partitions` or `replicas` is -1, the controller chooses the number.
pub fn new_topic(
    name: &str,
    partitions: i32,
    replicas: i16,
    configs: &[(impl AsRef<str>, impl AsRef<str>)],
) -> CreatableTopic {
    let configs = configs.iter().map(|(key, value)| {
        CreatableTopicConfig::default().with_name(text(key.as_ref())).with_value(Some(text(value.as_ref())))
    });
    let topic = CreatableTopic::default().with_name(topic_name(name)).with_configs(configs.collect());
    topic.with_num_partitions(partitions).with_replication_factor(replicas)
}

impl Client {
    /// Returns all topics, sorted by name.
    ///
    /// # Errors
    /// The cluster's error.
    pub fn topics(&self) -> BoxFuture<'_, Result<Vec<Topic>, Error>> {
        Box::pin(async move {
            let mut topics =
                Vec::from_iter(self.metadata("listTopics", None).await?.into_iter().map(|it| it.1));
            topics.shared_sort_by(|a, b| a.name.cmp(&b.name));
            Ok(topics)
        })
    }

    /// Returns these topics or all, each with its error code. Does not auto-create topics.
    async fn metadata(
        &self,
        call: &str,
        topics: Option<Vec<MetadataRequestTopic>>,
    ) -> Result<Vec<(i16, Topic)>, Error> {
        let request = MetadataRequest::default().with_topics(topics).with_allow_auto_topic_creation(false);
        self.send(call, Destination::Any, request).await.map(from_metadata)
    }

    /// Returns a result for each of these topics, in any order. Does not auto-create topics.
    ///
    /// # Errors
    /// No broker answers.
    pub async fn named_topics(&self, names: &[&str]) -> Result<Vec<Result<Topic, Error>>, Error> {
        let wanted =
            names.iter().map(|name| MetadataRequestTopic::default().with_name(Some(topic_name(name))));
        let wanted = Some(wanted.collect());
        let topics = self.metadata("metadata", wanted).await?;
        Ok(topics.into_iter().map(|(code, topic)| Error::check(code, None).map(|()| topic)).collect())
    }

    /// Returns the leaders of all partitions of a topic, which the brokers may auto-create. Waits until all
    /// partitions have leaders.
    ///
    /// # Errors
    /// The cluster's error, if retries do not succeed in time.
    pub async fn leaders_for_writing(&self, name: &str) -> Result<Vec<NodeId>, Error> {
        self.retry(async |left| {
            let topic = self.topic_once(name, None, left).await?;
            if topic.partitions.is_empty() || topic.partitions.iter().any(|partition| partition.leader < 0) {
                return Err(Error::from_code(ErrorCode::LEADER_NOT_AVAILABLE, None).retriable_if_temporary());
            }
            Ok(topic.partitions.iter().map(|partition| partition.leader).collect())
        })
        .await
    }

    /// Requests the metadata of a topic once, waiting at most `left`. Without an `id`, the brokers may
    /// auto-create the topic.
    ///
    /// # Errors
    /// The cluster's error, which is retriable if the topic does not exist yet. `UNKNOWN_TOPIC_ID` means that
    /// the topic with this `id` has been deleted, even if another one has its name now.
    pub async fn topic_once(&self, name: &str, id: Option<TopicId>, left: Duration) -> Result<Topic, Error> {
        let request = |_| {
            let wanted = MetadataRequestTopic::default().with_name(Some(topic_name(name)));
            MetadataRequest::default()
                .with_topics(Some(vec![wanted]))
                .with_allow_auto_topic_creation(id.is_none())
        };
        let (_, response) = self.once("metadata", Destination::Any, left, request).await?;
        let code = match from_metadata(response).pop() {
            Some((0, topic)) if id.is_none_or(|id| id == topic.id) => return Ok(topic),
            Some((0, _)) | None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            Some((code, _)) => ErrorCode(code),
        };
        if id.is_some() && code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
            let message = format!("the topic {name} has been deleted since the command began");
            return Err(Error::from_code(ErrorCode::UNKNOWN_TOPIC_ID, Some(&message)));
        }
        Err(Error::from_code(code, None).retriable_if_temporary())
    }

    /// Creates a topic. The controller may take `timeout_ms` milliseconds.
    ///
    /// # Errors
    /// The cluster's error.
    pub async fn create_topic(&self, topic: CreatableTopic, timeout_ms: i32) -> Result<(), Error> {
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(timeout_ms);
        let response = self.send("createTopics", Destination::Controller, request).await?;
        response.topics.iter().try_for_each(|it| Error::check(it.error_code, it.error_message.as_deref()))
    }

    /// Adds partitions to topics. The controller may take `timeout_ms` milliseconds.
    ///
    /// # Errors
    /// The cluster's first error.
    pub async fn create_partitions(
        &self,
        topics: Vec<CreatePartitionsTopic>,
        timeout_ms: i32,
    ) -> Result<(), Error> {
        let request = CreatePartitionsRequest::default().with_topics(topics).with_timeout_ms(timeout_ms);
        let response = self.send("createPartitions", Destination::Controller, request).await?;
        response.results.iter().try_for_each(|it| Error::check(it.error_code, it.error_message.as_deref()))
    }

    /// Raises the number of partitions of a topic to `count`, and lets the controller place the new ones.
    ///
    /// # Errors
    /// The cluster's error.
    pub async fn grow_topic(&self, name: &str, count: i32, timeout_ms: i32) -> Result<(), Error> {
        let topic = CreatePartitionsTopic::default().with_name(topic_name(name)).with_assignments(None);
        self.create_partitions(vec![topic.with_count(count)], timeout_ms).await
    }

    /// Deletes topics. Returns those that could not be deleted, each with its error.
    ///
    /// # Errors
    /// The cluster's error for the whole request.
    pub async fn delete_topics(&self, names: &[String]) -> Result<Vec<(String, Error)>, Error> {
        let request = |_| {
            let topics =
                names.iter().map(|name| DeleteTopicState::default().with_name(Some(topic_name(name))));
            DeleteTopicsRequest::default().with_topics(topics.collect()).with_timeout_ms(DELETE_TIMEOUT)
        };
        self.call("deleteTopics", Destination::Controller, request, |_, response| {
            let mut failed = Vec::new();
            for topic in response.responses {
                match Error::check(topic.error_code, topic.error_message.as_deref()) {
                    Ok(()) => {}
                    Err(error) if error.is_retriable() => return Err(error),
                    Err(error) => failed.push((topic.name.unwrap_or_default().to_string(), error)),
                }
            }
            Ok(failed)
        })
        .await
    }

    /// Returns the topic with this id. The response has no eligible leader replicas.
    ///
    /// # Errors
    /// The topic does not exist, or the cluster's error.
    pub async fn topic_by_id(&self, id: TopicId) -> Result<Topic, Error> {
        let wanted = MetadataRequestTopic::default().with_topic_id(id.0).with_name(None);
        match self.metadata("describeTopicsWithIds", Some(vec![wanted])).await?.pop() {
            Some((0, topic)) if !topic.name.is_empty() => Ok(topic),
            Some((code, topic)) if !topic.name.is_empty() => Err(Error::from_code(ErrorCode(code), None)),
            _ => Err(Action::FindTopic(id).failed(ErrorCode::UNKNOWN_TOPIC_ID)),
        }
    }

    /// Returns the topics with these names, which must be sorted. A response has at most `limit` partitions,
    /// so there can be several requests.
    ///
    /// # Errors
    /// One of the topics does not exist, or the cluster's error.
    pub fn describe_topics<'a>(
        &'a self,
        names: &'a [String],
        limit: i32,
    ) -> BoxFuture<'a, Result<Vec<Topic>, Error>> {
        Box::pin(async move {
            let mut topics: Vec<Topic> = Vec::new();
            let mut cursor: Option<Cursor> = None;
            loop {
                // Topics before the cursor are complete.
                let from = cursor.as_ref().map_or("", |cursor| cursor.topic_name.as_str());
                let remaining = names.iter().filter(|name| name.as_str() >= from);
                let wanted =
                    remaining.map(|name| TopicRequest::default().with_name(topic_name(name))).collect();
                let request = DescribeTopicPartitionsRequest::default()
                    .with_topics(wanted)
                    .with_response_partition_limit(limit)
                    .with_cursor(cursor);
                let response = self.send("describeTopicPartitions", Destination::Any, request).await?;
                let (page, next) = from_describe_response(response)?;
                for topic in page {
                    match topics.last_mut().filter(|last| last.name == topic.name) {
                        Some(last) => last.partitions.extend(topic.partitions),
                        None => topics.push(topic),
                    }
                }
                match next {
                    Some(next) => cursor = Some(next),
                    None => return Ok(topics),
                }
            }
        })
    }
}

/// Returns the topics of a response, each with its error code.
fn from_metadata(response: MetadataResponse) -> Vec<(i16, Topic)> {
    let topic = |topic: ottla_codec::messages::metadata_response::MetadataResponseTopic| {
        let mut partitions: Vec<_> = topic
            .partitions
            .iter()
            .map(|partition| Partition {
                index: partition.partition_index,
                leader: partition.leader_id.0,
                replicas: ids(&partition.replica_nodes),
                isr: ids(&partition.isr_nodes),
                elr: None,
                last_known_elr: None,
            })
            .collect();
        partitions.shared_sort_by_key(|partition| partition.index);
        let name = topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default();
        (
            topic.error_code,
            Topic { name, id: TopicId(topic.topic_id), internal: topic.is_internal, partitions },
        )
    };
    response.topics.into_iter().map(topic).collect()
}

/// Returns the topics of a response, and the cursor for the next request.
fn from_describe_response(
    response: DescribeTopicPartitionsResponse,
) -> Result<(Vec<Topic>, Option<Cursor>), Error> {
    let mut topics = Vec::new();
    for topic in response.topics {
        Error::check(topic.error_code, None)?;
        let partitions = topic.partitions.iter().map(|partition| Partition {
            index: partition.partition_index,
            leader: partition.leader_id.0,
            replicas: ids(&partition.replica_nodes),
            isr: ids(&partition.isr_nodes),
            elr: Some(partition.eligible_leader_replicas.as_deref().map(ids).unwrap_or_default()),
            last_known_elr: Some(partition.last_known_elr.as_deref().map(ids).unwrap_or_default()),
        });
        topics.push(Topic {
            name: topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default(),
            id: TopicId(topic.topic_id),
            internal: topic.is_internal,
            partitions: partitions.collect(),
        });
    }
    let next = response.next_cursor.map(|next| {
        Cursor::default().with_topic_name(next.topic_name).with_partition_index(next.partition_index)
    });
    Ok((topics, next))
}
