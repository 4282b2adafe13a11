//! Streams groups (KIP-1071).

use ottla_codec::messages::{
    StreamsGroupDescribeRequest,
    streams_group_describe_response::{Member, Subtopology},
};

use super::{groups::group_not_found, text};
use crate::{Client, Destination, Error};

/// A Streams group.
#[derive(Clone, Debug, PartialEq)]
pub struct StreamsGroup {
    /// Group id, which is the `application.id`.
    pub id: String,
    /// State of the group, such as `NotReady`.
    pub state: String,
    /// Group epoch.
    pub epoch: i32,
    /// Epoch of the target assignment.
    pub target_epoch: i32,
    /// Epoch of the topology.
    pub topology_epoch: i32,
    /// Parts of the topology.
    pub subtopologies: Vec<Subtopology>,
    /// The members.
    pub members: Vec<Member>,
}

impl StreamsGroup {
    /// True if the application reads this topic, and the topic is not one of its internal topics.
    pub fn has_input(&self, topic: &str) -> bool {
        self.subtopologies.iter().flat_map(|part| &part.source_topics).any(|name| name.as_str() == topic)
    }
}

impl Client {
    /// Returns a Streams group.
    ///
    /// # Errors
    /// The group does not exist, has another type or no topology, or the cluster's error.
    pub async fn streams_group(&self, id: &str) -> Result<StreamsGroup, Error> {
        let request = StreamsGroupDescribeRequest::default().with_group_ids(vec![text(id).into()]);
        let response = self.send("describeStreamsGroups", Destination::Group(id), request).await?;
        let group = response.groups.into_iter().next().ok_or_else(|| group_not_found(id))?;
        Error::check(group.error_code, group.error_message.as_deref())?;
        let topology = group.topology.ok_or_else(|| Error::NoTopology { group: id.to_owned() })?;
        Ok(StreamsGroup {
            id: id.to_owned(),
            state: group.group_state.to_string(),
            epoch: group.group_epoch,
            target_epoch: group.assignment_epoch,
            topology_epoch: topology.epoch,
            subtopologies: topology.subtopologies.unwrap_or_default(),
            members: group.members,
        })
    }
}
