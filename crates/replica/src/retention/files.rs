//! Files of deleted segments that wait for their removal.

use std::{collections::BTreeMap, sync::Arc};

use ottla_storage::DetachedHead;
use ottla_types::Millis;

use crate::dirs::Dir;

/// Files of deleted segments, with one entry per segment.
#[derive(Default)]
pub(super) struct DeletedFiles {
    /// One queue for each log dir that ever had such files, by the dir's number.
    queues: BTreeMap<usize, Queue>,
    /// Number of segments that were ever added.
    added: u64,
}

struct Queue {
    dir: Arc<Dir>,
    /// Segments by the time of their removal, and then by the order of their arrival.
    segments: BTreeMap<(Millis, u64), DetachedHead>,
}

impl Queue {
    fn next_time(&self) -> Option<Millis> {
        self.segments.first_key_value().map(|((at, _), _)| *at)
    }
}

impl DeletedFiles {
    /// Adds files that must be removed at the time `at`.
    pub(super) fn add(&mut self, dir: &Arc<Dir>, at: Millis, head: DetachedHead) {
        let new = || Queue { dir: Arc::clone(dir), segments: BTreeMap::new() };
        let queue = self.queues.entry(dir.number).or_insert_with(new);
        for segment in head.by_segment() {
            queue.segments.insert((at, self.added), segment);
            self.added += 1;
        }
    }

    /// Returns the earliest time of a removal.
    pub(super) fn next_time(&self) -> Option<Millis> {
        self.queues.values().filter(|queue| !queue.dir.hangs()).filter_map(Queue::next_time).min()
    }

    /// Takes the files of one segment. Files on a full disk come first, and do not wait for their time.
    pub(super) fn take_next(&mut self, now: Millis) -> Option<(Arc<Dir>, DetachedHead)> {
        let due = self.queues.values_mut().filter_map(|queue| {
            let (has_room, at) = (queue.dir.space().accepts(false), queue.next_time()?);
            (!queue.dir.hangs() && (!has_room || at <= now)).then_some(((has_room, at), queue))
        });
        let (_, queue) = due.min_by_key(|(rank, _)| *rank)?;
        let (_, segment) = queue.segments.pop_first()?;
        Some((Arc::clone(&queue.dir), segment))
    }
}
