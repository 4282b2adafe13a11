//! Consumer groups, their members and committed offsets.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use ottla_codec::messages::{
    ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest, FindCoordinatorRequest,
    ListGroupsRequest, OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest,
    consumer_group_describe_response as modern,
    offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic},
    offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics},
};
use ottla_types::{CollectTree as _, ErrorCode, TopicPartition};

use super::{by_topic, partitions_of, text, topic_name};
use crate::{Action, Client, Destination, Error, Node};

/// A group as returned by ListGroups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupListing {
    /// Group id.
    pub id: String,
    /// Type of the group, such as `classic` or `streams`; empty if the broker does not report it.
    pub kind: String,
    /// State of the group, such as `Stable`.
    pub state: String,
    /// Protocol type: `consumer`, `streams`, `connect`, or empty for a group without members.
    pub protocol: String,
}

/// A consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Group id.
    pub id: String,
    /// The broker that manages the group.
    pub coordinator: Node,
    /// State of the group, such as `Stable`.
    pub state: String,
    /// Name of the partition assignor; empty if there is none.
    pub assignor: String,
    /// Epochs of the group and of its target assignment. Only groups of the consumer protocol have them.
    pub epochs: Option<(i32, i32)>,
    /// The members.
    pub members: Vec<Member>,
}

/// A member of a consumer group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// Member id.
    pub id: String,
    /// `group.instance.id` of a static member.
    pub instance: Option<String>,
    /// Client id.
    pub client_id: String,
    /// Address of the client, as Java prints it: `/127.0.0.1`.
    pub host: String,
    /// Partitions currently assigned to the member.
    pub assignment: Vec<TopicPartition>,
    /// The member's target assignment. Only the consumer protocol has this and the next two fields.
    pub target: Vec<TopicPartition>,
    /// Epoch of the member.
    pub epoch: Option<i32>,
    /// False for members of the classic protocol in a group of the consumer protocol.
    pub upgraded: Option<bool>,
}

/// A committed offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The next offset to read.
    pub offset: i64,
    /// Leader epoch of the last record that was read, if the consumer has committed it.
    pub leader_epoch: Option<i32>,
}

/// Committed offsets with their metadata. A partition without one has the offset -1.
type OffsetsWithMetadata = BTreeMap<TopicPartition, (CommittedOffset, String)>;

fn without_metadata(offsets: OffsetsWithMetadata) -> BTreeMap<TopicPartition, Option<CommittedOffset>> {
    offsets.into_iter().map(|(at, (one, _))| (at, (one.offset >= 0).then_some(one))).collect()
}

impl Client {
    /// Returns the coordinator of a group.
    ///
    /// # Errors
    /// The cluster's error.
    pub async fn coordinator(&self, group: &str) -> Result<Node, Error> {
        self.find_coordinator(0, group).await
    }

    /// Returns the coordinator of a key. `kind` is 0 for a group id, and 1 for a transactional id.
    pub(super) async fn find_coordinator(&self, kind: i8, key: &str) -> Result<Node, Error> {
        let request =
            FindCoordinatorRequest::default().with_key_type(kind).with_coordinator_keys(vec![text(key)]);
        let response = self.send("findCoordinator", Destination::Any, request).await?;
        let Some(coordinator) = response.coordinators.first() else {
            return Err(Error::from_code(ErrorCode::COORDINATOR_NOT_AVAILABLE, None));
        };
        Error::check(coordinator.error_code, coordinator.error_message.as_deref())?;
        let address = (coordinator.host.as_str().into(), u16::try_from(coordinator.port).unwrap_or(0));
        Ok(Node { id: coordinator.node_id.0, address, rack: None, fenced: false })
    }

    /// Returns the consumer groups of all brokers. An empty filter matches everything.
    ///
    /// # Errors
    /// The first error of a broker.
    pub async fn consumer_groups(
        &self,
        kinds: &[String],
        states: &[String],
    ) -> Result<Vec<GroupListing>, Error> {
        let all = ["Classic".to_owned(), "Consumer".to_owned()];
        let kinds = if kinds.is_empty() { &all } else { kinds };
        let mut groups = self.groups(kinds, states).await?;
        groups.retain(|group| ["", "consumer"].contains(&group.protocol.as_str()));
        Ok(groups)
    }

    /// Returns the groups of all brokers. An empty filter matches everything.
    ///
    /// # Errors
    /// The first error of a broker.
    pub async fn groups(&self, kinds: &[String], states: &[String]) -> Result<Vec<GroupListing>, Error> {
        let texts = |texts: &[String]| texts.iter().map(|one| text(one)).collect();
        let mut groups = Vec::new();
        for node in self.cluster().await?.nodes {
            let request = |version: i16| {
                let request = ListGroupsRequest::default();
                let request = if version >= 4 { request.with_states_filter(texts(states)) } else { request };
                if version >= 5 { request.with_types_filter(texts(kinds)) } else { request }
            };
            let listings = self.call("listGroups", Destination::Node(node.id), request, |_, response| {
                Error::check(response.error_code, None)?;
                let listed = response.groups.into_iter().map(|group| GroupListing {
                    id: group.group_id.to_string(),
                    kind: group.group_type.to_string(),
                    state: group.group_state.to_string(),
                    protocol: group.protocol_type.to_string(),
                });
                Ok(listed.collect::<Vec<_>>())
            });
            groups.extend(listings.await?);
        }
        Ok(groups)
    }

    /// Returns a consumer group of either protocol.
    ///
    /// # Errors
    /// The group does not exist, its members are not consumers, or the cluster returned an error.
    pub fn consumer_group<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Group, Error>> {
        Box::pin(async move {
            let coordinator = self.coordinator(id).await?;
            let first_error = match self.modern_group(id, &coordinator).await {
                Err(error)
                    if [ErrorCode::GROUP_ID_NOT_FOUND, ErrorCode::UNSUPPORTED_VERSION]
                        .contains(&error.code()) =>
                {
                    error
                }
                described => return described,
            };
            // If both requests fail with the same code, the first has the more helpful message.
            let described = self.classic_group(id, coordinator).await;
            described.map_err(|error| if error.code() == first_error.code() { first_error } else { error })
        })
    }

    async fn modern_group(&self, id: &str, coordinator: &Node) -> Result<Group, Error> {
        let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![text(id).into()]);
        let response = self.send("describeConsumerGroups", Destination::Group(id), request).await?;
        let group = response.groups.into_iter().next().ok_or_else(|| group_not_found(id))?;
        Error::check(group.error_code, group.error_message.as_deref())?;
        let partitions = |assignment: &modern::Assignment| -> Vec<TopicPartition> {
            let topics = assignment.topic_partitions.iter();
            topics.flat_map(|topic| partitions_of(&topic.topic_name, &topic.partitions)).collect()
        };
        let members = group.members.into_iter().map(|member| Member {
            assignment: partitions(&member.assignment),
            target: partitions(&member.target_assignment),
            id: member.member_id.to_string(),
            instance: member.instance_id.map(|id| id.to_string()),
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            epoch: Some(member.member_epoch),
            upgraded: (member.member_type != -1).then_some(member.member_type == 1),
        });
        Ok(Group {
            members: members.collect(),
            id: group.group_id.to_string(),
            coordinator: coordinator.clone(),
            state: group.group_state.to_string(),
            assignor: group.assignor_name.to_string(),
            epochs: Some((group.group_epoch, group.assignment_epoch)),
        })
    }

    async fn classic_group(&self, id: &str, coordinator: Node) -> Result<Group, Error> {
        let request = DescribeGroupsRequest::default().with_groups(vec![text(id).into()]);
        let response = self.send("describeConsumerGroups", Destination::Group(id), request).await?;
        let group = response.groups.into_iter().next().ok_or_else(|| group_not_found(id))?;
        Error::check(group.error_code, group.error_message.as_deref())?;
        if !["", "consumer"].contains(&group.protocol_type.as_str()) {
            return Err(Error::NoConsumerGroup {
                group: id.to_owned(),
                protocol: group.protocol_type.to_string(),
            });
        }
        let members = group.members.into_iter().map(|member| Member {
            assignment: assigned(member.member_assignment),
            id: member.member_id.to_string(),
            instance: member.group_instance_id.map(|id| id.to_string()),
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            ..Member::default()
        });
        Ok(Group {
            members: members.collect(),
            id: group.group_id.to_string(),
            coordinator,
            state: group.group_state.to_string(),
            assignor: group.protocol_data.to_string(),
            epochs: None,
        })
    }

    /// Returns the committed offsets of a group, with `None` for a partition that has none.
    ///
    /// # Errors
    /// The coordinator's error.
    pub fn committed<'a>(
        &'a self,
        group: &'a str,
    ) -> BoxFuture<'a, Result<BTreeMap<TopicPartition, Option<CommittedOffset>>, Error>> {
        Box::pin(async move { self.fetch_offsets(group, None).await.map(without_metadata) })
    }

    /// Same as [`committed`](Self::committed), with the metadata of each offset.
    pub(crate) async fn committed_with_metadata(&self, group: &str) -> Result<OffsetsWithMetadata, Error> {
        self.fetch_offsets(group, None).await
    }

    /// Returns the offsets at which a group resumes in these partitions. Consumers must use this call,
    /// because a restored cluster corrects the committed offsets only of partitions that the request names.
    ///
    /// # Errors
    /// The coordinator's error.
    pub fn committed_in<'a>(
        &'a self,
        group: &'a str,
        partitions: &[TopicPartition],
    ) -> BoxFuture<'a, Result<BTreeMap<TopicPartition, Option<CommittedOffset>>, Error>> {
        let topics = by_topic(partitions).into_iter().map(|(topic, indexes)| {
            OffsetFetchRequestTopics::default().with_name(topic_name(topic)).with_partition_indexes(indexes)
        });
        let fetched = self.fetch_offsets(group, Some(topics.collect()));
        Box::pin(async move { fetched.await.map(without_metadata) })
    }

    fn fetch_offsets<'a>(
        &'a self,
        group: &'a str,
        topics: Option<Vec<OffsetFetchRequestTopics>>,
    ) -> BoxFuture<'a, Result<OffsetsWithMetadata, Error>> {
        Box::pin(async move {
            let wanted = OffsetFetchRequestGroup::default().with_group_id(text(group).into());
            let request = OffsetFetchRequest::default().with_groups(vec![wanted.with_topics(topics)]);
            let response = self.send("offsetFetch", Destination::Group(group), request).await?;
            response.groups.iter().try_for_each(|group| Error::check(group.error_code, None))?;
            let mut offsets = BTreeMap::new();
            for topic in response.groups.into_iter().flat_map(|group| group.topics) {
                for one in topic.partitions.iter().filter(|one| one.error_code == 0) {
                    let leader_epoch = Some(one.committed_leader_epoch).filter(|epoch| *epoch >= 0);
                    let committed = CommittedOffset { offset: one.committed_offset, leader_epoch };
                    let at = TopicPartition::new(topic.name.as_str(), one.partition_index);
                    offsets.insert(at, (committed, one.metadata.as_deref().unwrap_or_default().to_owned()));
                }
            }
            Ok(offsets)
        })
    }

    /// Commits offsets. `member` is the member id and generation; if it is `None`, the group must be empty.
    ///
    /// # Errors
    /// The first error of a partition, with a list of all partitions that failed.
    pub fn commit<'a>(
        &'a self,
        group: &'a str,
        member: Option<(&'a str, i32)>,
        offsets: &'a BTreeMap<TopicPartition, i64>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let (member, generation) = member.unwrap_or(("", -1));
            let topics = by_topic(offsets.keys()).into_iter().map(|(topic, partitions)| {
                let partitions = partitions.into_iter().map(|partition| {
                    let offset = offsets[&TopicPartition::new(topic, partition)];
                    let commit = OffsetCommitRequestPartition::default().with_partition_index(partition);
                    commit.with_committed_offset(offset)
                });
                let commits = OffsetCommitRequestTopic::default().with_name(topic_name(topic));
                commits.with_partitions(partitions.collect())
            });
            let request = OffsetCommitRequest::default()
                .with_group_id(text(group).into())
                .with_member_id(text(member))
                .with_generation_id_or_member_epoch(generation)
                .with_topics(topics.collect());
            let response = self.send("offsetCommit", Destination::Group(group), request).await?;
            let mut failed = Vec::new();
            for topic in &response.topics {
                for one in topic.partitions.iter().filter(|one| one.error_code != 0) {
                    let at = TopicPartition::new(topic.name.as_str(), one.partition_index);
                    failed.push((at, ErrorCode(one.error_code)));
                }
            }
            let Some(&(_, code)) = failed.first() else { return Ok(()) };
            Err(Action::Commit(failed).failed(code))
        })
    }

    /// Deletes a group.
    ///
    /// # Errors
    /// The coordinator's error.
    pub async fn delete_group(&self, group: &str) -> Result<(), Error> {
        let request = DeleteGroupsRequest::default().with_groups_names(vec![text(group).into()]);
        let response = self.send("deleteGroups", Destination::Group(group), request).await?;
        response.results.iter().try_for_each(|result| Error::check(result.error_code, None))
    }

    /// Deletes committed offsets of a group. Returns the error code of each partition.
    ///
    /// # Errors
    /// The coordinator's error for the whole group.
    pub async fn delete_offsets(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, ErrorCode>, Error> {
        let topics = by_topic(partitions).into_iter().map(|(topic, partitions)| {
            let partition = |index| OffsetDeleteRequestPartition::default().with_partition_index(index);
            let request_topic = OffsetDeleteRequestTopic::default().with_name(topic_name(topic));
            request_topic.with_partitions(partitions.into_iter().map(partition).collect())
        });
        let request =
            OffsetDeleteRequest::default().with_group_id(text(group).into()).with_topics(topics.collect());
        let response = self.send("offsetDelete", Destination::Group(group), request).await?;
        Error::check(response.error_code, None)?;
        let results = response.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| {
                let at = TopicPartition::new(topic.name.as_str(), partition.partition_index);
                (at, ErrorCode(partition.error_code))
            })
        });
        Ok(results.collect_tree())
    }
}

pub(super) fn group_not_found(id: &str) -> Error {
    Action::FindGroup(id.to_owned()).failed(ErrorCode::GROUP_ID_NOT_FOUND)
}

/// Decodes the assignment of a member of the classic protocol. Members can send anything, so malformed bytes
/// count as no partitions.
pub fn assigned(bytes: bytes::Bytes) -> Vec<TopicPartition> {
    read_assignment(&bytes).unwrap_or_default()
}

/// Parses by hand, because the library's decoder would allocate as much as an untrusted length field claims.
/// All versions of the assignment begin with these fields.
fn read_assignment(mut bytes: &[u8]) -> Option<Vec<TopicPartition>> {
    use bytes::Buf as _;
    let _version = bytes.try_get_i16().ok()?;
    let mut partitions = Vec::new();
    for _ in 0..bytes.try_get_i32().ok()? {
        let length = usize::from(bytes.try_get_u16().ok()?);
        let first = TopicPartition::new(str::from_utf8(bytes.split_off(..length)?).ok()?, 0);
        for _ in 0..bytes.try_get_i32().ok()? {
            partitions.push(TopicPartition { partition: bytes.try_get_i32().ok()?, ..first.clone() });
        }
    }
    Some(partitions)
}
