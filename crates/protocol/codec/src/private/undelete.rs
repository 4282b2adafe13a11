//! The private tagged field of CreateTopics with which `ottla remote undelete` restores a topic
//! (docs/adr/0040).

use bytes::Buf;
use uuid::Uuid;

use crate::messages::create_topics_request::CreatableTopic;

/// Tag of the field. Kafka ignores it.
const TAG: i32 = 10_000;

/// The identity with which a deleted topic is created again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Undelete {
    /// The id that the topic had.
    pub topic_id: Uuid,
    /// First leader epoch and partition epoch of all partitions.
    pub epoch: i32,
}

impl Undelete {
    /// Reads the field of a topic. `None` if the field is missing or too short.
    #[must_use]
    pub fn of(topic: &CreatableTopic) -> Option<Self> {
        let mut field = topic.unknown_tagged_fields.get(&TAG)?.clone();
        Some(Self { topic_id: Uuid::from_u128(field.try_get_u128().ok()?), epoch: field.try_get_i32().ok()? })
    }

    /// Adds the field to a topic.
    pub fn attach(self, topic: &mut CreatableTopic) {
        let field = [&self.topic_id.as_bytes()[..], &self.epoch.to_be_bytes()].concat();
        topic.unknown_tagged_fields.insert(TAG, field.into());
    }
}
