//! Removes sessions when slots or memory are used up.

use ottla_types::Millis;

use super::{FetchSessions, MAX_BYTES};

/// Age in milliseconds at which a session may be replaced by a larger one. After this time without a request,
/// any session may replace it.
pub(super) const EVICTION_MS: i64 = 120_000;

impl FetchSessions {
    /// Makes room for a session of `size` partitions by Kafka's rules. Removes the longest idle session, if
    /// it was idle long enough. Otherwise removes a smaller session that is old enough, those of consumers
    /// first.
    pub(super) fn make_room(&mut self, follower: bool, size: usize, now: Millis) -> bool {
        let idle = self.sessions.iter().min_by_key(|(id, session)| (session.last_used, **id));
        let victim = match idle {
            Some((id, session)) if now.since(session.last_used) > EVICTION_MS => Some(*id),
            _ => self
                .sessions
                .iter()
                .filter(|(_, session)| {
                    now.since(session.created) > EVICTION_MS || (follower && !session.follower)
                })
                .map(|(id, session)| (session.follower, session.order.len(), session.created, *id))
                .min()
                .filter(|(held_by_follower, held, ..)| (*held_by_follower, *held) < (follower, size))
                .map(|(.., id)| id),
        };
        let Some(victim) = victim else { return false };
        self.counts.evictions.add(1);
        self.remove(victim);
        true
    }

    /// Removes idle sessions until a new one of this size fits, the largest first. A follower also removes
    /// those of consumers. Returns false if that is not enough.
    pub(super) fn free_memory(&mut self, follower: bool, bytes: usize, now: Millis) -> bool {
        while self.bytes + bytes > MAX_BYTES {
            let removable = self.sessions.iter().filter(|(_, session)| {
                now.since(session.last_used) > EVICTION_MS || (follower && !session.follower)
            });
            let Some((_, victim)) = removable.map(|(id, session)| (session.bytes, *id)).max() else {
                return false;
            };
            self.counts.evictions.add(1);
            self.remove(victim);
        }
        true
    }
}
