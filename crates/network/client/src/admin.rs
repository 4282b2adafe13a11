//! Admin requests that several callers need, as methods of [`Client`](crate::Client).

mod access;
mod acls;
mod configs;
mod groups;
mod offsets;
mod replicas;
mod share;
mod streams;
mod targets;
mod topics;
mod transactions;
mod users;

pub use acls::Acl;
pub use configs::{Config, ConfigChange, ConfigScope, Resource};
pub use groups::{CommittedOffset, Group, GroupListing, Member, assigned};
pub use offsets::{OffsetSpec, Offsets};
pub use replicas::{Election, PartitionResults, Reassignment, ReassignmentCheck};
pub use share::{ShareGroup, SharePartitionProgress};
pub use streams::StreamsGroup;
pub use targets::{OffsetTarget, TargetOffset};
pub use topics::{Partition, Topic, new_topic};
pub use transactions::{
    AbortTransactionSpec, OpenTransaction, TransactionFilter, is_overdue, transaction_partitions,
};
pub use users::{SCRAM_MECHANISMS, scram_credential};

use std::collections::BTreeMap;

use ottla_codec::messages::{BrokerId, TopicName};
pub use ottla_codec::text::wire as text;
use ottla_types::{NodeId, TopicPartition};

/// Copies a topic name into a field of a message.
pub fn topic_name(name: &str) -> TopicName {
    text(name).into()
}

/// Groups partitions by topic, which is how most requests list them.
pub fn by_topic<'a>(partitions: impl IntoIterator<Item = &'a TopicPartition>) -> BTreeMap<&'a str, Vec<i32>> {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for at in partitions {
        topics.entry(&at.topic).or_default().push(at.partition);
    }
    topics
}

/// Returns the partitions of a topic that have these indexes. This is the inverse of [`by_topic`].
pub fn partitions_of<'a>(topic: &'a str, indexes: &'a [i32]) -> impl Iterator<Item = TopicPartition> + 'a {
    indexes.iter().map(move |index| TopicPartition::new(topic, *index))
}

fn ids(ids: &[BrokerId]) -> Vec<NodeId> {
    ids.iter().map(|id| id.0).collect()
}
