//! One session: its partitions, their order, and the offsets that its client knows.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use ottla_metadata::Image;
use ottla_replica_manager::Changes;
use ottla_types::{Millis, Offset};

use super::{INITIAL_EPOCH, News, Owner, PartitionKey, SessionRequest, Wanted, Watched, next_epoch};
use crate::topics::topic_key::TopicKey;

/// A partition in a session, with the offsets that its client knows.
#[derive(Debug)]
pub(super) struct Cached {
    wanted: Wanted,
    /// Name of the topic when the session first found its id. Another topic may have that name by now.
    pub(super) topic_name: Option<Arc<str>>,
    high_watermark: Offset,
    log_start: Offset,
}

/// Partitions of a follower's session that may have news.
#[derive(Debug, Default)]
pub(super) struct Hot {
    pub(super) changes: Arc<Changes>,
    /// Positions in [`Session::order`].
    places: BTreeSet<u64>,
    /// Generation and time of the last read of all partitions.
    last_full_check: Option<(u64, Millis)>,
}

/// The partitions that one client fetches.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) owner: Owner,
    /// Approximate memory of the partitions.
    pub(super) bytes: usize,
    pub(super) uses_ids: bool,
    pub(super) follower: bool,
    pub(super) epoch: i32,
    pub(super) created: Millis,
    pub(super) last_used: Millis,
    /// Partitions in reading order. A partition with records moves to the end.
    pub(super) order: BTreeMap<u64, Cached>,
    pub(super) places: HashMap<PartitionKey, u64>,
    next_place: u64,
    /// Only for followers that name topics by id.
    pub(super) hot: Option<Hot>,
}

impl Session {
    /// Returns a session without partitions.
    pub(super) fn new(request: SessionRequest, client: &Owner, now: Millis) -> Self {
        Self {
            owner: client.clone(),
            bytes: 0,
            uses_ids: request.uses_ids,
            follower: request.follower,
            epoch: next_epoch(INITIAL_EPOCH),
            created: now,
            last_used: now,
            order: BTreeMap::new(),
            places: HashMap::new(),
            next_place: 0,
            hot: (request.follower && request.uses_ids).then(Hot::default),
        }
    }

    pub(super) fn want(&mut self, mut wanted: Wanted, image: &Image) -> u64 {
        let name = || image.topic_by_id(wanted.key.topic_id).map(|topic| Arc::clone(&topic.name));
        if let Some(place) = self.places.get(&wanted.key) {
            let cached = self.order.get_mut(place).expect("places and order agree");
            cached.topic_name = cached.topic_name.take().or_else(name);
            // The old key shares its name with the key in `places`.
            std::mem::swap(&mut cached.wanted.key, &mut wanted.key);
            cached.wanted = wanted;
            if let Some(hot) = &mut self.hot {
                hot.places.insert(*place);
            }
            return *place;
        }
        let place = self.next_place;
        self.next_place += 1;
        self.bytes += wanted.key.bytes();
        self.places.insert(wanted.key.clone(), place);
        let topic_name = name();
        self.order.insert(place, Cached { wanted, topic_name, high_watermark: -1, log_start: -1 });
        if let Some(hot) = &mut self.hot {
            hot.places.insert(place);
        }
        place
    }

    pub(super) fn forget(&mut self, key: &PartitionKey) {
        if let Some(place) = self.places.remove(key) {
            self.bytes -= key.bytes();
            self.order.remove(&place);
            self.mark_read(place);
        }
    }

    /// Marks all partitions for reading, if the interval is over or the generation has changed.
    pub(super) fn check_all_if_due(&mut self, generation: u64, now: Millis, every_ms: i64) {
        let Some(hot) = &mut self.hot else { return };
        let in_time =
            |(at, when): (u64, Millis)| at == generation && (0..every_ms).contains(&now.since(when));
        if !hot.last_full_check.is_some_and(in_time) {
            hot.last_full_check = Some((generation, now));
            hot.places.extend(self.order.keys());
        }
    }

    pub(super) fn next_reads(&self) -> usize {
        self.hot.as_ref().map_or(self.order.len(), |hot| hot.places.len())
    }

    pub(super) fn all(&self) -> Vec<Wanted> {
        self.order.values().map(|cached| cached.wanted.clone()).collect()
    }

    /// Returns the partitions to read now, in order.
    pub(super) fn wanted_now(&mut self) -> (Vec<Wanted>, Option<Watched>) {
        let Some(hot) = &mut self.hot else { return (self.all(), None) };
        let (changed, mark) = hot.changes.take();
        let places = changed.into_iter().filter_map(|id| {
            let key =
                PartitionKey { topic_id: id.topic, topic: TopicKey::default(), partition: id.partition };
            self.places.get(&key).copied()
        });
        hot.places.extend(places);
        let wanted = hot.places.iter().map(|place| self.order[place].wanted.clone()).collect();
        (wanted, Some(Watched { changes: Arc::clone(&hot.changes), mark }))
    }

    /// Marks a partition as read. The partition is not read again before it changes.
    pub(super) fn mark_read(&mut self, place: u64) {
        if let Some(hot) = &mut self.hot {
            hot.places.remove(&place);
        }
    }

    pub(super) fn move_to_end(&mut self, place: u64) {
        let cached = self.order.remove(&place).expect("places and order agree");
        self.places.insert(cached.wanted.key.clone(), self.next_place);
        self.order.insert(self.next_place, cached);
        if let Some(hot) = &mut self.hot
            && hot.places.remove(&place)
        {
            hot.places.insert(self.next_place);
        }
        self.next_place += 1;
    }

    /// True if the response must contain the partition. Records that the partition was sent.
    pub(super) fn update(&mut self, place: u64, news: &News) -> bool {
        let cached = self.order.get_mut(&place).expect("places and order agree");
        let is_sent = news.bytes > 0
            || news.exceptional
            || news.error
            || news.high_watermark != cached.high_watermark
            || news.log_start != cached.log_start;
        // After an error, the next result is always sent.
        cached.high_watermark = if news.error { -1 } else { news.high_watermark };
        cached.log_start = news.log_start;
        is_sent
    }
}
