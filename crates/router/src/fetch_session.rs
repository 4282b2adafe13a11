//! Fetch sessions (KIP-227).
//!
//! A session remembers the partitions that a client fetches. Requests then name only changed partitions, and
//! responses contain only partitions with news.
//!
//! This module is pure: the Fetch handler reads the replicas, and passes results and time as arguments. For a
//! follower's session, the handler reads only partitions that may have news.

mod eviction;
mod request;
mod session;

use std::{collections::HashMap, sync::Arc};

use ottla_metadata::Image;
use ottla_metrics::FetchSessionCounts;
use ottla_types::{ErrorCode, Millis};

pub(crate) use self::request::{Begun, Mode, News, Owner, PartitionKey, SessionRequest, Wanted, Watched};
use self::session::Session;
use crate::repeats::merge_repeats;

/// Session epoch of a request for a new session.
const INITIAL_EPOCH: i32 = 0;
/// Session epoch of a request that ends its session or uses none.
const FINAL_EPOCH: i32 = -1;
/// Maximum memory in bytes of one session: 100,000 partitions with the longest names, or twice as many with
/// topic ids. Beyond it, the client has no session, and must name all partitions in each request.
const MAX_SESSION_BYTES: usize = 64 << 20;
/// Maximum memory in bytes of all sessions. Beyond it, sessions neither begin nor grow.
const MAX_BYTES: usize = 256 << 20;

/// All sessions of a broker.
#[derive(Debug)]
pub(crate) struct FetchSessions {
    slots: usize,
    sessions: HashMap<i32, Session>,
    /// Approximate memory of all sessions.
    bytes: usize,
    /// State of the generator for session ids.
    seed: u64,
    /// Interval in milliseconds at which all partitions of a follower's session are read.
    full_check_interval_ms: i64,
    counts: Arc<FetchSessionCounts>,
}

impl FetchSessions {
    /// `slots` is `max.incremental.fetch.session.cache.slots`. `seed` is a random number for session ids.
    /// All partitions of a follower's session are read every `full_check_interval_ms`.
    /// `counts` gets the numbers of sessions and partitions.
    #[must_use]
    pub(crate) fn new(
        slots: usize,
        seed: u64,
        full_check_interval_ms: i64,
        counts: Arc<FetchSessionCounts>,
    ) -> Self {
        Self { slots, sessions: HashMap::new(), bytes: 0, seed, full_check_interval_ms, counts }
    }

    /// Starts a request. Returns the partitions to read.
    ///
    /// # Errors
    /// `FETCH_SESSION_ID_NOT_FOUND`, `INVALID_FETCH_SESSION_EPOCH` or `FETCH_SESSION_TOPIC_ID_ERROR`. The
    /// response then has this error, session id 0 and no topics. A session that needs too much memory ends
    /// with the first of these errors.
    pub(crate) fn begin(
        &mut self,
        request: SessionRequest,
        client: &Owner,
        wanted: Vec<Wanted>,
        forgotten: impl IntoIterator<Item = PartitionKey>,
        now: Millis,
        image: &Image,
    ) -> Result<Begun, ErrorCode> {
        let session = self.sessions.get_mut(&request.id).filter(|session| session.owner.is(client));
        if request.epoch == INITIAL_EPOCH || request.epoch == FINAL_EPOCH {
            if session.is_some() {
                self.remove(request.id);
            }
            let mode = if request.epoch == FINAL_EPOCH { Mode::Sessionless } else { Mode::Full };
            return Ok(Begun { mode, wanted: last_of_each(wanted), watched: None });
        }
        let session = session.ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)?;
        if session.epoch != request.epoch {
            return Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        }
        if session.uses_ids != request.uses_ids {
            return Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        }
        let before = session.order.len();
        let others = self.bytes - session.bytes;
        let most = MAX_SESSION_BYTES.min(MAX_BYTES - others);
        let fits = wanted.into_iter().all(|one| {
            session.want(one, image);
            session.bytes <= most
        });
        for key in forgotten {
            session.forget(&key);
        }
        self.bytes = others + session.bytes;
        if session.order.len() != before {
            self.counts.partitions.add(session.order.len() as i64 - before as i64);
        }
        if !fits {
            self.remove(request.id);
            return Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        }
        if session.order.is_empty() {
            self.remove(request.id);
            return Ok(Begun { mode: Mode::Sessionless, wanted: Vec::new(), watched: None });
        }
        session.epoch = next_epoch(session.epoch);
        session.last_used = now;
        session.check_all_if_due(request.generation, now, self.full_check_interval_ms);
        let (wanted, watched) = match request.follower {
            true => session.wanted_now(),
            false => (session.all(), None),
        };
        Ok(Begun { mode: Mode::Incremental { id: request.id, epoch: session.epoch }, wanted, watched })
    }

    /// Returns about how many partitions the next request of a session reads.
    pub(crate) fn next_reads(&self, id: i32) -> usize {
        self.sessions.get(&id).map_or(0, Session::next_reads)
    }

    /// Returns the partitions that a waiting request of a follower must read now.
    ///
    /// # Errors
    /// The errors of [`select`](Self::select).
    pub(crate) fn again(&mut self, id: i32, epoch: i32) -> Result<(Vec<Wanted>, Option<Watched>), ErrorCode> {
        Ok(self.current(id, epoch)?.wanted_now())
    }

    /// Checks that a session still has the epoch of a request.
    ///
    /// # Errors
    /// The errors of [`select`](Self::select).
    pub(crate) fn check(&mut self, id: i32, epoch: i32) -> Result<(), ErrorCode> {
        self.current(id, epoch).map(|_| ())
    }

    fn current(&mut self, id: i32, epoch: i32) -> Result<&mut Session, ErrorCode> {
        let session = self.sessions.get_mut(&id).ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)?;
        if session.epoch != epoch {
            return Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        }
        Ok(session)
    }

    /// Creates a session from a full request and its results. Returns the session id; 0 if there is no room.
    pub(crate) fn create(
        &mut self,
        request: SessionRequest,
        client: &Owner,
        wanted: &[Wanted],
        results: impl Iterator<Item = News>,
        now: Millis,
        image: &Image,
    ) -> i32 {
        let bytes = wanted.iter().map(|one| one.key.bytes()).sum();
        if bytes > MAX_SESSION_BYTES || !self.free_memory(request.follower, bytes, now) {
            return 0;
        }
        if self.sessions.len() >= self.slots && !self.make_room(request.follower, wanted.len(), now) {
            return 0;
        }
        let mut session = Session::new(request, client, now);
        for (wanted, news) in wanted.iter().zip(results) {
            let place = session.want(wanted.clone(), image);
            session.update(place, &news);
        }
        let id = self.new_id();
        self.counts.sessions.add(1);
        self.counts.partitions.add(session.order.len() as i64);
        self.bytes += session.bytes;
        self.sessions.insert(id, session);
        id
    }

    /// Returns which partitions the response to an incremental request contains, and records that they were
    /// sent.
    ///
    /// # Errors
    /// `INVALID_FETCH_SESSION_EPOCH` if a later request of the session overtook this one.
    /// `FETCH_SESSION_ID_NOT_FOUND` if the session was removed.
    pub(crate) fn select<'a>(
        &mut self,
        id: i32,
        epoch: i32,
        found: impl Iterator<Item = (&'a PartitionKey, News)>,
    ) -> Result<Vec<bool>, ErrorCode> {
        let session = self.current(id, epoch)?;
        Ok(found
            .map(|(key, news)| {
                let Some(&place) = session.places.get(key) else { return true };
                let is_sent = session.update(place, &news);
                if news.settled {
                    session.mark_read(place);
                }
                if news.bytes > 0 {
                    session.move_to_end(place);
                }
                is_sent
            })
            .collect())
    }

    /// Returns the name that a partition's topic had when the session first found the topic's id.
    pub(crate) fn topic_name(&self, id: i32, key: &PartitionKey) -> Option<Arc<str>> {
        let session = self.sessions.get(&id)?;
        session.order.get(session.places.get(key)?)?.topic_name.clone()
    }

    /// Ends a session.
    pub(crate) fn remove(&mut self, id: i32) {
        if let Some(session) = self.sessions.remove(&id) {
            self.bytes -= session.bytes;
            self.counts.sessions.add(-1);
            self.counts.partitions.add(-(session.order.len() as i64));
        }
    }

    fn new_id(&mut self) -> i32 {
        loop {
            // splitmix64
            self.seed = self.seed.wrapping_add(0x9E37_79B9_7F4A_7C15);
            let mut mixed = self.seed;
            mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
            mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
            let id = ((mixed ^ (mixed >> 31)) >> 33) as i32;
            if id > 0 && !self.sessions.contains_key(&id) {
                return id;
            }
        }
    }
}

fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

/// Removes duplicate partitions. The first position and the last values count.
fn last_of_each(wanted: Vec<Wanted>) -> Vec<Wanted> {
    merge_repeats(wanted, |one| one.key.clone(), |first, last| *first = last)
}

#[cfg(test)]
mod attack_tests;
#[cfg(test)]
mod tests;
