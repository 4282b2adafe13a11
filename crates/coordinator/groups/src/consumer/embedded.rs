//! The embedded consumer protocol: the subscriptions and assignments inside the JoinGroup and SyncGroup
//! messages of classic consumers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::{Buf, BufMut, Bytes};
use ottla_metadata::Image;
use ottla_types::TopicPartitionId;

use crate::classic::subscription::{array, string, user_data};

/// Newest version of both formats.
const VERSION: i16 = 3;

/// A subscription to no topic, in version 0.
pub(super) const NO_TOPICS: Bytes = Bytes::from_static(b"\0\0\0\0\0\0\xff\xff\xff\xff");

/// A `ConsumerProtocolSubscription`.
#[derive(Default)]
pub(crate) struct ClassicSubscription {
    pub(crate) topics: Arc<BTreeSet<Arc<str>>>,
    pub(super) owned: BTreeSet<TopicPartitionId>,
    pub(super) rack_id: Option<Arc<str>>,
}

impl ClassicSubscription {
    /// Returns `None` if the bytes are malformed.
    pub(crate) fn read(mut bytes: Bytes, image: &Image) -> Option<Self> {
        let version = bytes.try_get_i16().ok().filter(|version| *version >= 0)?;
        let topics = Arc::new(array(&mut bytes, string)?.into_iter().collect());
        user_data(&mut bytes)?;
        let owned = if version >= 1 { partitions(&mut bytes, image)? } else { BTreeSet::new() };
        if version >= 2 {
            // The generation.
            bytes.try_get_i32().ok()?;
        }
        let rack_id = if version >= 3 { string(&mut bytes).filter(|rack| !rack.is_empty()) } else { None };
        Some(Self { topics, owned, rack_id })
    }
}

/// Returns the partitions and the user data of a `ConsumerProtocolAssignment`. `None` if it is malformed.
pub(super) fn read_assignment(
    mut bytes: Bytes,
    image: &Image,
) -> Option<(BTreeSet<TopicPartitionId>, Bytes)> {
    if bytes.is_empty() {
        return Some(Default::default());
    }
    bytes.try_get_i16().ok().filter(|version| *version >= 0)?;
    Some((partitions(&mut bytes, image)?, user_data(&mut bytes)?))
}

/// Reads partitions by topic name. Leaves out those that do not exist.
fn partitions(bytes: &mut Bytes, image: &Image) -> Option<BTreeSet<TopicPartitionId>> {
    let topics =
        array(bytes, |bytes| Some((string(bytes)?, array(bytes, |bytes| bytes.try_get_i32().ok())?)))?;
    let known =
        topics.into_iter().filter_map(|(name, partitions)| Some((image.topic(&name)?.id, partitions)));
    let all = known
        .flat_map(|(topic, all)| all.into_iter().map(move |partition| TopicPartitionId { topic, partition }));
    Some(all.collect())
}

/// Returns a `ConsumerProtocolAssignment` in the version of the member's `subscription`.
pub(super) fn write_assignment<'a>(
    partitions: impl Iterator<Item = &'a TopicPartitionId>,
    mut subscription: &[u8],
    image: &Image,
) -> Bytes {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in partitions.filter_map(|it| Some((image.topic_by_id(it.topic)?, it.partition))) {
        topics.entry(&topic.name).or_default().push(partition);
    }
    let mut out = Vec::new();
    out.put_i16(subscription.try_get_i16().unwrap_or(0).clamp(0, VERSION));
    out.put_i32(topics.len() as i32);
    for (name, partitions) in topics {
        out.put_i16(name.len() as i16);
        out.put_slice(name.as_bytes());
        out.put_i32(partitions.len() as i32);
        partitions.into_iter().for_each(|partition| out.put_i32(partition));
    }
    // No user data.
    out.put_i32(-1);
    out.into()
}
