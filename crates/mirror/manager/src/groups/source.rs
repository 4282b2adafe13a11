//! The requests that read groups and end offsets from a mirror's source.

use std::{collections::BTreeMap, sync::Arc};

use futures::future::join_all;
use ottla_client::{Client, Destination, Error, OffsetSpec, assigned, text};
use ottla_codec::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, DescribeShareGroupOffsetsRequest,
    FindCoordinatorRequest, GroupId, ListGroupsRequest, OffsetFetchRequest, StreamsGroupDescribeRequest,
    describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup,
    offset_fetch_request::OffsetFetchRequestGroup,
};
use ottla_mirror_core::{
    Note, Status,
    snapshots::{Offsets, Position, SourceGroup},
};
use ottla_types::{ErrorCode, NodeId, OFFSETS_TOPIC, Offset, TopicPartition};

use crate::source::{SourceMetadata, is_unsupported};

/// Maximum number of groups in one request. Longer lists are split.
const MAX_GROUPS: usize = 100;

/// A selected group of the source.
pub(super) struct ListedGroup {
    pub(super) id: Arc<str>,
    coordinator: NodeId,
    /// Its type in lower case. Empty before Kafka 3.8.
    kind: String,
    /// Before Kafka 2.6, this is always true, and only DescribeGroups tells.
    has_members: bool,
}

/// Reads all selected groups as the mirror would, and adds a note for each failure.
pub(crate) async fn check_groups(source: &SourceMetadata, status: &mut Status) -> Result<(), String> {
    let (listed, errors) = source.list_groups().await;
    if !errors.is_empty() {
        return Err(errors.join("; "));
    }
    status.notes.extend(source.read_groups(listed, false).await.1.into_iter().map(Note::error));
    source.source.group_configs(status).await;
    Ok(())
}

impl SourceMetadata {
    /// Returns the end offsets of the wanted topics, with `unknown` for each partition that has an error.
    pub(super) async fn ends(&self, is_wanted: &(dyn Fn(&str) -> bool + Sync), unknown: Offset) -> Offsets {
        let mut leaders = Vec::new();
        for (name, topic) in self.topics.iter().filter(|(name, _)| is_wanted(name)) {
            let name = Arc::<str>::from(name.as_str());
            leaders
                .extend(topic.leaders.iter().map(|(at, it)| (TopicPartition::new(name.clone(), *at), it.0)));
        }
        let ends = self.source.client.offsets_at(leaders, OffsetSpec::LATEST).await.into_iter();
        ends.map(|(at, end)| (at, end.ok().filter(|end| *end >= 0).unwrap_or(unknown))).collect()
    }

    /// Returns the selected groups of all brokers, and the reasons why some may be missing.
    pub(super) async fn list_groups(&self) -> (Vec<ListedGroup>, Vec<String>) {
        let mut listed = Vec::new();
        let mut errors = Vec::new();
        // If a partition of `__consumer_offsets` has no leader, no broker lists its groups.
        if self.topics.get(OFFSETS_TOPIC).is_some_and(|it| it.leaders.values().any(|(leader, _)| *leader < 0))
        {
            errors.push("some groups have no coordinator at the source".to_owned());
        }
        let client = &self.source.client;
        let list =
            |id| client.once_in_versions(0..=5, Destination::Node(id), |_| ListGroupsRequest::default());
        let responses = join_all(self.brokers.iter().map(|broker| list(broker.id))).await;
        for (id, response) in self.brokers.iter().map(|broker| broker.id).zip(responses) {
            match response.and_then(|(_, it)| Error::check(it.error_code, None).map(|()| it.groups)) {
                Ok(groups) => listed.extend(groups.iter().map(|group| ListedGroup {
                    id: group.group_id.as_str().into(),
                    coordinator: id,
                    kind: group.group_type.to_ascii_lowercase(),
                    has_members: !["Empty", "Dead"].contains(&group.group_state.as_str()),
                })),
                Err(error) => {
                    errors.push(format!("cannot list the groups of the source's broker {id}: {error}"))
                }
            }
        }
        listed.retain(|group| self.source.settings.selects_group(&group.id));
        (listed, errors)
    }

    /// True if a group's coordinator confirms that it has no offsets. A listing cannot show that, because it
    /// also omits groups that ACLs hide, or whose coordinator is moving.
    pub(super) async fn has_no_offsets(&self, id: &Arc<str>) -> bool {
        let client = &self.source.client;
        let request = |_| FindCoordinatorRequest::default().with_key(text(id));
        let found = client.once_in_versions(0..=3, Destination::Any, request).await.ok();
        let Some((_, found)) = found.filter(|(_, it)| it.error_code == 0) else { return false };
        let groups = [(id.clone(), Ok(SourceGroup::default()))].into();
        let mut reader = GroupReader { client, to: Destination::Node(found.node_id.0), groups };
        let is_read = reader.offsets(&[GroupId(text(id))], true).await.is_ok();
        if !is_read || !reader.groups[id].as_ref().is_ok_and(|it| it.positions.is_empty() && !it.has_members)
        {
            return false;
        }
        // An empty cluster that has taken over the address of a lost source would give the same answers.
        let metadata = self.source.describe_topics(reader.to, &Default::default()).await;
        metadata
            .is_ok_and(|(_, it)| it.cluster_id.unwrap_or_default().escape_debug().eq(self.cluster_id.chars()))
    }

    /// Reads these groups. Returns those that could be read, and the errors of the others. With `is_exact`, a
    /// group with offsets in an open transaction counts as having members.
    pub(super) async fn read_groups(
        &self,
        listed: Vec<ListedGroup>,
        is_exact: bool,
    ) -> (BTreeMap<Arc<str>, SourceGroup>, Vec<String>) {
        let mut by_kind = BTreeMap::<_, Vec<_>>::new();
        for group in listed {
            by_kind.entry((group.coordinator, group.kind.clone())).or_default().push(group);
        }
        let reads = by_kind.iter().map(|((coordinator, kind), listed)| async move {
            let to = Destination::Node(*coordinator);
            let mut reader = GroupReader { client: &self.source.client, to, groups: BTreeMap::new() };
            for listed in listed.chunks(MAX_GROUPS) {
                Box::pin(reader.read(kind, listed, is_exact)).await;
            }
            reader.groups
        });
        let mut groups = BTreeMap::new();
        let mut errors = Vec::new();
        for (id, group) in join_all(reads).await.into_iter().flatten() {
            match group {
                Ok(group) => drop(groups.insert(id, group)),
                Err(error) => errors.push(format!("cannot read group {id:?} at the source: {error}")),
            }
        }
        (groups, errors)
    }
}

/// Reads groups of one type from one coordinator.
struct GroupReader<'a> {
    client: &'a Client,
    to: Destination<'a>,
    groups: BTreeMap<Arc<str>, Result<SourceGroup, Error>>,
}

/// Adds the positions in a response to a group. The versions of OffsetFetch have different types for them.
macro_rules! add_committed {
    ($group:expr, $topics:expr) => {
        for (topic, it) in $topics.iter().flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)))
        {
            let metadata = it.metadata.as_deref().unwrap_or_default().into();
            let position =
                Position { offset: it.committed_offset, leader_epoch: it.committed_leader_epoch, metadata };
            let at = TopicPartition::new(topic.name.as_str(), it.partition_index);
            add($group, at, it.error_code, position);
        }
    };
}

fn add(group: &mut SourceGroup, at: TopicPartition, error_code: i16, position: Position) {
    group.topics.insert(at.topic.clone());
    group.has_members |= error_code != 0;
    if error_code == 0 && position.offset >= 0 {
        group.positions.insert(at, position);
    }
}

impl GroupReader<'_> {
    async fn read(&mut self, kind: &str, listed: &[ListedGroup], is_exact: bool) {
        let is_share = kind == "share";
        let id_of = |group: &ListedGroup| GroupId(text(&group.id));
        let ids: Vec<_> = listed.iter().map(id_of).collect();
        let active: Vec<_> = listed.iter().filter(|it| it.has_members).map(id_of).collect();
        for group in listed {
            let new = SourceGroup { is_share, has_members: group.has_members, ..SourceGroup::default() };
            self.groups.insert(group.id.clone(), Ok(new));
        }
        // Check for members before fetching the offsets. A member commits before it leaves, so in this order
        // the offsets of a group without members are final. A failure must not keep them from being copied.
        if !is_share && !active.is_empty() {
            let _ = Box::pin(self.describe(kind, active)).await;
        }
        let read = if is_share { self.start_offsets(&ids).await } else { self.offsets(&ids, is_exact).await };
        if let Err(error) = read {
            self.groups.extend(ids.iter().map(|id| (id.as_str().into(), Err(error.clone()))));
        }
    }

    /// Returns the group that a part of a response is about. If that part has an error, the group fails.
    fn group(&mut self, id: &str, error_code: i16) -> Option<&mut SourceGroup> {
        let group = self.groups.get_mut(id)?;
        if let Err(error) = Error::check(error_code, None) {
            *group = Err(error);
        }
        group.as_mut().ok()
    }

    /// Adds the topics that the members of these groups read, in which they may not have committed yet.
    async fn describe(&mut self, kind: &str, ids: Vec<GroupId>) -> Result<(), Error> {
        let mut topics: Vec<(GroupId, Arc<str>)> = Vec::new();
        if kind == "consumer" {
            let request = |_| ConsumerGroupDescribeRequest::default().with_group_ids(ids);
            for group in self.client.once_in_versions(0..=1, self.to, request).await?.1.groups {
                let read = group.members.iter().flat_map(|it| &it.target_assignment.topic_partitions);
                topics.extend(read.map(|it| (group.group_id.clone(), it.topic_name.as_str().into())));
            }
        } else if kind == "streams" {
            let request = |_| StreamsGroupDescribeRequest::default().with_group_ids(ids);
            for group in self.client.once_in_versions(0..=0, self.to, request).await?.1.groups {
                let parts = group.topology.and_then(|it| it.subtopologies).unwrap_or_default();
                let read = parts.iter().flat_map(|it| &it.source_topics);
                topics.extend(read.map(|name| (group.group_id.clone(), name.as_str().into())));
            }
        } else {
            let request = |_| DescribeGroupsRequest::default().with_groups(ids);
            for group in self.client.once_in_versions(0..=5, self.to, request).await?.1.groups {
                if let (0, Some(known)) = (group.error_code, self.group(&group.group_id, 0)) {
                    known.has_members = !group.members.is_empty();
                }
                let read = group.members.into_iter().flat_map(|it| assigned(it.member_assignment));
                topics.extend(read.map(|at| (group.group_id.clone(), at.topic)));
            }
        }
        for (id, topic) in topics {
            self.group(&id, 0).map(|group| group.topics.insert(topic));
        }
        Ok(())
    }

    async fn offsets(&mut self, ids: &[GroupId], is_exact: bool) -> Result<(), Error> {
        let all =
            |id: &GroupId| OffsetFetchRequestGroup::default().with_group_id(id.clone()).with_topics(None);
        let groups = ids.iter().map(all).collect();
        let request = |_| OffsetFetchRequest::default().with_groups(groups).with_require_stable(is_exact);
        let response = match Box::pin(self.client.once_in_versions(8..=9, self.to, request)).await {
            Err(error) if is_unsupported(&error) => {
                return Box::pin(self.single_offsets(ids, is_exact)).await;
            }
            response => response?.1,
        };
        check_count(response.groups.len(), ids)?;
        for fetched in response.groups {
            let Some(group) = self.group(&fetched.group_id, fetched.error_code) else { continue };
            add_committed!(group, fetched.topics);
        }
        Ok(())
    }

    /// Sends one request for each group, as brokers before Kafka 3.0 require.
    async fn single_offsets(&mut self, ids: &[GroupId], is_exact: bool) -> Result<(), Error> {
        let responses = join_all(ids.iter().map(|id| {
            let request = OffsetFetchRequest::default().with_group_id(id.clone()).with_topics(None);
            let request = move |version| request.with_require_stable(is_exact && version >= 7);
            self.client.once_in_versions(2..=7, self.to, request)
        }));
        for (id, response) in ids.iter().zip(responses.await) {
            let (_, fetched) = response?;
            let Some(group) = self.group(id, fetched.error_code) else { continue };
            add_committed!(group, fetched.topics);
        }
        Ok(())
    }

    async fn start_offsets(&mut self, ids: &[GroupId]) -> Result<(), Error> {
        let all = DescribeShareGroupOffsetsRequestGroup::default().with_topics(None);
        let groups = ids.iter().map(|id| all.clone().with_group_id(id.clone())).collect();
        let request = |_| DescribeShareGroupOffsetsRequest::default().with_groups(groups);
        let (version, response) = Box::pin(self.client.once_in_versions(0..=1, self.to, request)).await?;
        check_count(response.groups.len(), ids)?;
        for described in response.groups {
            let Some(group) = self.group(&described.group_id, described.error_code) else { continue };
            for topic in &described.topics {
                for it in &topic.partitions {
                    let at = TopicPartition::new(topic.topic_name.as_str(), it.partition_index);
                    group.lags.extend((version >= 1 && it.lag >= 0).then(|| (at.clone(), it.lag)));
                    add(group, at, it.error_code, Position::at(it.start_offset));
                }
            }
        }
        Ok(())
    }
}

/// Checks that a response has as many groups as its request. A missing one would seem to have no offsets.
fn check_count(count: usize, ids: &[GroupId]) -> Result<(), Error> {
    Error::check(if count == ids.len() { 0 } else { ErrorCode::UNKNOWN_SERVER_ERROR.0 }, None)
}
