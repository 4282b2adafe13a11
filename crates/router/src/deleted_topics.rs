//! Remembers the names of recently deleted topics.
//!
//! Some clients delete a topic and then poll its metadata until it is gone. Metadata normally auto-creates a
//! missing topic before it responds (ADR 0007), so such a client would never see the topic disappear. For a
//! recently deleted name, Metadata therefore responds with UNKNOWN_TOPIC_OR_PARTITION, as Kafka does, and
//! creates the topic only after the response.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
};

use ottla_types::Millis;
use parking_lot::Mutex;

/// Time for which a name is remembered, in milliseconds. Clients that wait for a deletion give up sooner.
const REMEMBERED_MS: i64 = 60_000;
/// Maximum number of remembered names, each at most 249 bytes long. The oldest name is forgotten first.
const MAX_NAMES: usize = 4096;

/// Remembers the names of deleted topics for a minute. The thread that applies metadata images adds names;
/// handlers look them up.
#[derive(Debug, Default)]
pub struct DeletedTopics(Mutex<Names>);

#[derive(Debug, Default)]
struct Names {
    /// Time of each name's last deletion.
    deleted_at: HashMap<Arc<str>, Millis>,
    /// All deletions, oldest first. A name that was deleted twice occurs twice.
    order: VecDeque<(Millis, Arc<str>)>,
}

impl DeletedTopics {
    /// Adds names of topics that were deleted at `now`, in monotonic milliseconds.
    pub fn add<'a>(&self, names: impl Iterator<Item = &'a Arc<str>>, now: Millis) {
        let mut deleted = self.0.lock();
        deleted.forget_old(now);
        for name in names {
            if deleted.order.len() == MAX_NAMES {
                deleted.forget_first();
            }
            deleted.deleted_at.insert(name.clone(), now);
            deleted.order.push_back((now, name.clone()));
        }
    }

    /// True if a topic of this name was deleted within the last minute.
    pub(crate) fn contains(&self, name: &str, now: Millis) -> bool {
        let mut deleted = self.0.lock();
        deleted.forget_old(now);
        deleted.deleted_at.contains_key(name)
    }
}

impl Names {
    fn forget_old(&mut self, now: Millis) {
        while self.order.front().is_some_and(|(at, _)| now.since(*at) >= REMEMBERED_MS) {
            self.forget_first();
        }
    }

    fn forget_first(&mut self) {
        let Some((at, name)) = self.order.pop_front() else { return };
        // Keep the name if it was deleted again later.
        if self.deleted_at.get(&name) == Some(&at) {
            self.deleted_at.remove(&name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(deleted: &DeletedTopics, name: &str, now: i64) {
        deleted.add([Arc::from(name)].iter(), Millis(now));
    }

    #[test]
    fn remembers_a_deleted_name_for_a_minute() {
        let deleted = DeletedTopics::default();
        assert!(!deleted.contains("a", Millis(1000)));
        add(&deleted, "a", 1000);
        assert!(deleted.contains("a", Millis(60_999)) && !deleted.contains("b", Millis(60_999)));
        assert!(!deleted.contains("a", Millis(61_000)));
    }

    #[test]
    fn counts_the_last_deletion_of_a_name() {
        let deleted = DeletedTopics::default();
        add(&deleted, "a", 1000);
        add(&deleted, "a", 50_000);
        assert!(deleted.contains("a", Millis(109_999)));
        assert!(!deleted.contains("a", Millis(110_000)));
    }

    #[test]
    fn forgets_the_oldest_name_when_there_are_too_many() {
        let deleted = DeletedTopics::default();
        for number in 0..=MAX_NAMES {
            add(&deleted, &number.to_string(), 1000);
        }
        assert!(!deleted.contains("0", Millis(1000)) && deleted.contains("1", Millis(1000)));
        assert!(deleted.contains(&MAX_NAMES.to_string(), Millis(1000)));
        assert_eq!(deleted.0.lock().deleted_at.len(), MAX_NAMES);
    }
}
