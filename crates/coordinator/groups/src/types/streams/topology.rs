//! Topologies of Streams applications.

mod check;
mod configure;
mod counts;

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_metadata::Image;
use ottla_types::{ApiError, CollectTree, ErrorCode, MAX_TOPIC_NAME};

use super::{Status, StatusCode};

/// The topology of an application, as its members send it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    /// The application raises the epoch when it changes the topology.
    pub epoch: i32,
    /// The subtopologies by id.
    pub subtopologies: BTreeMap<Arc<str>, Subtopology>,
}

/// A part of a topology that has one task per partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subtopology {
    /// The user's topics that the tasks read.
    pub source_topics: Vec<Arc<str>>,
    /// Regular expressions for further source topics. As in Kafka 4.4, they are refused.
    pub source_regexes: Vec<Arc<str>>,
    /// Internal topics with the changes of the state stores.
    pub changelog_topics: Vec<TopicInfo>,
    /// Internal topics that the tasks write.
    pub repartition_sink_topics: Vec<Arc<str>>,
    /// Internal topics that the tasks read.
    pub repartition_source_topics: Vec<TopicInfo>,
    /// Sets of topics that need equal partition counts.
    pub copartition_groups: Vec<CopartitionGroup>,
}

/// An internal topic of an application.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicInfo {
    /// The name.
    pub name: Arc<str>,
    /// Number of partitions; 0 if the coordinator derives it.
    pub partitions: i32,
    /// Number of replicas; 0 or -1 for the cluster's default.
    pub replication_factor: i16,
    /// Topic configs, as key and value.
    pub configs: Arc<[(Arc<str>, Arc<str>)]>,
}

/// Topics that need equal partition counts. The numbers are indexes into the lists of a [`Subtopology`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopartitionGroup {
    /// Indexes into [`Subtopology::source_topics`].
    pub source_topics: Vec<i16>,
    /// Indexes into [`Subtopology::source_regexes`].
    pub source_regexes: Vec<i16>,
    /// Indexes into [`Subtopology::repartition_source_topics`].
    pub repartition_source_topics: Vec<i16>,
}

/// A topology with the partition counts that follow from the cluster's topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfiguredTopology {
    /// The reason why no task can run. `None` if the topology is ready.
    pub problem: Option<Status>,
    /// The subtopologies by id. Empty if source topics are missing or partition counts are incompatible.
    pub subtopologies: BTreeMap<Arc<str>, ConfiguredSubtopology>,
    /// Internal topics that do not exist, with their partition counts.
    pub missing_topics: Vec<TopicInfo>,
}

/// A subtopology with partition counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfiguredSubtopology {
    /// Number of tasks.
    pub tasks: i32,
    /// The subtopology. Each of its internal topics has a partition count.
    pub topics: Subtopology,
}

impl Topology {
    /// Validates the topology of a joining member, as far as that is possible without the cluster's topics.
    ///
    /// # Errors
    /// `STREAMS_INVALID_TOPOLOGY`, or `INVALID_REQUEST` for regular expressions.
    pub(crate) fn check(&self) -> Result<(), ApiError> {
        check::check_form(self)?;
        if self.subtopologies.values().any(|it| !it.source_regexes.is_empty()) {
            let message = "Regular expressions for source topics are not supported yet.";
            return Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
        }
        Ok(())
    }

    /// Returns the topics that must exist: source topics, repartition source topics and changelog topics.
    pub(crate) fn required_topics(&self) -> BTreeSet<&Arc<str>> {
        self.subtopologies.values().flat_map(Subtopology::required_topics).collect_tree()
    }

    /// Derives the partition counts from the topics of `image`.
    ///
    /// # Errors
    /// `STREAMS_INVALID_TOPOLOGY` if the counts cannot be derived, no matter which topics exist.
    pub(crate) fn configure(&self, image: &Image) -> Result<ConfiguredTopology, ApiError> {
        // A topology that was loaded from the log has not been through `check`.
        check::check_form(self)?;
        match configure::configure(self, image) {
            Ok(configured) => Ok(configured),
            Err(ConfigureError::Topics(status)) => {
                Ok(ConfiguredTopology { problem: Some(status), ..Default::default() })
            }
            Err(ConfigureError::Topology(error)) => Err(error),
        }
    }
}

impl Subtopology {
    /// Returns the topics that the tasks read.
    pub(crate) fn input_topics(&self) -> impl Iterator<Item = &Arc<str>> {
        self.source_topics.iter().chain(self.repartition_source_topics.iter().map(|it| &it.name))
    }

    fn internal_topics(&self) -> impl Iterator<Item = &TopicInfo> {
        self.repartition_source_topics.iter().chain(&self.changelog_topics)
    }

    fn required_topics(&self) -> impl Iterator<Item = &Arc<str>> {
        self.source_topics.iter().chain(self.internal_topics().map(|it| &it.name))
    }
}

/// The reason why the partition counts of a topology cannot be derived.
enum ConfigureError {
    /// Topics are missing from the cluster or have incompatible partition counts.
    Topics(Status),
    /// The topology is invalid, no matter which topics exist.
    Topology(ApiError),
}

impl ConfigureError {
    fn wrong_partitions(detail: String) -> Self {
        Self::Topics(Status { code: StatusCode::IncorrectlyPartitionedTopics, detail: detail.into() })
    }
}

fn invalid(message: impl Into<Cow<'static, str>>) -> ApiError {
    ApiError::new(ErrorCode::STREAMS_INVALID_TOPOLOGY, message)
}

/// Truncates a name for use in a message. Valid topic names are never truncated.
fn truncate_name(name: &str) -> &str {
    &name[..name.floor_char_boundary(MAX_TOPIC_NAME)]
}

/// Returns the partition count of a topic. A topic without partitions counts as missing.
fn existing_count(image: &Image, name: &str) -> Option<i32> {
    image.topic(name).map(|topic| topic.partition_count()).filter(|count| *count > 0)
}

#[cfg(test)]
pub(super) mod tests;
