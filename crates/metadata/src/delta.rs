//! Finds the topics that differ between two images. This is fast because images share their unchanged topics.

use std::sync::Arc;

use crate::{Image, Topic};

/// Topics that differ between two images. A topic that was deleted and created again is in both `deleted` and
/// `created`.
#[derive(Clone, Debug, Default)]
pub struct TopicsDelta {
    /// Topics only in the newer image.
    pub created: Vec<Arc<Topic>>,
    /// Changed topics: before and after.
    pub changed: Vec<(Arc<Topic>, Arc<Topic>)>,
    /// Topics only in the older image.
    pub deleted: Vec<Arc<Topic>>,
}

impl TopicsDelta {
    /// Returns the difference from `old` to `new`. The cost depends on the number of changes, not of topics.
    pub fn between(old: &Image, new: &Image) -> Self {
        let mut delta = Self::default();
        new.topics.differences(&old.topics, |before, after| match (before, after) {
            (Some(before), Some(after)) => delta.changed.push((Arc::clone(before), Arc::clone(after))),
            (None, Some(after)) => delta.created.push(Arc::clone(after)),
            (Some(before), None) => delta.deleted.push(Arc::clone(before)),
            (None, None) => {}
        });
        delta
    }

    /// True if no topic differs.
    pub fn is_empty(&self) -> bool {
        self.created.is_empty() && self.changed.is_empty() && self.deleted.is_empty()
    }
}
