//! Requests that several tools need, as functions of [`Client`](crate::client::Client).

mod configs;
mod groups;
mod offsets;
mod share;
mod streams;
mod topics;
mod transactions;

pub(crate) use configs::{Config, Kind, Resource, show_synonym};
pub(crate) use groups::{Committed, Group, GroupListing, Member, assigned};
pub(crate) use offsets::Spec;
pub(crate) use share::{Progress, ShareGroup};
pub(crate) use streams::StreamsGroup;
pub(crate) use topics::{Partition, Topic, topic_pattern};
pub(crate) use transactions::{Abort, TransactionFilter};

use std::collections::BTreeMap;

use ottla_protocol::{StrBytes, messages::TopicName};
use ottla_types::TopicPartition;

/// Copies a string into a field of a message.
pub(crate) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Copies a topic name into a field of a message.
pub(crate) fn topic_name(name: &str) -> TopicName {
    text(name).into()
}

/// Groups partitions by topic, because most requests do.
pub(crate) fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
) -> BTreeMap<&'a str, Vec<i32>> {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for at in partitions {
        topics.entry(&at.topic).or_default().push(at.partition);
    }
    topics
}
