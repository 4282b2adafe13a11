//! Deletes groups and offsets: by request (KIP-229, KIP-496), and offsets of deleted topics.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use ottla_types::{ErrorCode, TopicId};

use super::{Group, GroupMembership};
use crate::{OffsetDeleteTopic, Record, turn::DecisionContext};

impl Group {
    /// Deletes the group and all its offsets. Returns `NON_EMPTY_GROUP` if the group has members.
    pub(crate) fn delete(&self, context: &mut DecisionContext<'_>) -> ErrorCode {
        if !self.members.is_empty() {
            return ErrorCode::NON_EMPTY_GROUP;
        }
        let id = &self.id;
        let records_before = context.records.len();
        for (topic, partition) in self.offsets.stored_partitions() {
            self.delete_offset(context, &topic, partition);
        }
        context.log(format!(
            "The following groups were deleted: {id}. A total of {} offsets were removed.",
            context.records.len() - records_before
        ));
        context.records.extend(self.members.tombstones());
        ErrorCode::NONE
    }

    /// Deletes the offsets of these partitions. Returns one error code per topic.
    ///
    /// # Errors
    /// `NON_EMPTY_GROUP` if the group has members whose subscriptions the coordinator cannot know, and
    /// `GROUP_ID_NOT_FOUND` for a share group.
    pub(crate) fn delete_offsets(
        &self,
        context: &mut DecisionContext<'_>,
        topics: &[OffsetDeleteTopic],
    ) -> Result<Vec<ErrorCode>, ErrorCode> {
        match &self.members {
            GroupMembership::Classic(group) if !self.members.is_empty() && !group.has_consumers() => {
                return Err(ErrorCode::NON_EMPTY_GROUP);
            }
            GroupMembership::Share(_) => return Err(ErrorCode::GROUP_ID_NOT_FOUND),
            _ => {}
        }
        let records_before = context.records.len();
        let mut errors = Vec::with_capacity(topics.len());
        // A repeated partition gets one tombstone, so that a small request cannot fill the log.
        let mut seen = HashSet::new();
        for topic in topics {
            if self.members.is_subscribed_to(&topic.name) {
                errors.push(ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC);
                continue;
            }
            for partition in &topic.partitions {
                if self.offsets.has(&topic.name, *partition) && seen.insert((&topic.name, *partition)) {
                    self.delete_offset(context, &topic.name, *partition);
                }
            }
            errors.push(ErrorCode::NONE);
        }
        self.check_soon_if_deleted(context, records_before);
        Ok(errors)
    }

    /// Deletes the offsets of deleted topics, but keeps offsets for a newer topic of the same name. `ids`
    /// maps the names of the deleted topics to their ids.
    pub(crate) fn delete_topics(&self, context: &mut DecisionContext<'_>, ids: &HashMap<&str, TopicId>) {
        let records_before = context.records.len();
        for topic in self.offsets.topic_names() {
            let Some(id) = ids.get(&**topic) else { continue };
            for partition in self.offsets.partitions_of_topic(topic, *id) {
                self.delete_offset(context, topic, partition);
            }
        }
        self.check_soon_if_deleted(context, records_before);
    }

    pub(super) fn delete_offset(&self, context: &mut DecisionContext<'_>, topic: &Arc<str>, partition: i32) {
        let group = self.id.clone();
        let topic = topic.clone();
        context.records.push(Record::OffsetTombstone { group, topic, partition });
    }

    /// Schedules an expiry check if offsets were deleted. The check deletes an empty group without offsets.
    fn check_soon_if_deleted(&self, context: &mut DecisionContext<'_>, records_before: usize) {
        if context.records.len() > records_before {
            context.check_expiry_within(&self.id, 0);
        }
    }
}
