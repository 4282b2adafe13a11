//! Tracks the byte ranges of a segment that were written or verified recently, so that reads need not verify
//! their checksums again.
//!
//! Bytes are trusted for at most `ottla.log.verify.interval.ms`, because they can still become corrupt on
//! disk. Instead of a timestamp for each range, all ranges belong to one *period* of that length, and are
//! forgotten together when it ends. A period starts with the single range `size..u64::MAX`, which covers all
//! future appends, and reads add the ranges that they verify.
//!
//! If the next period began only then, bytes written just before the end would expire at once. Halfway
//! through a period, the time and the segment size are therefore saved, and the next period is backdated to
//! that point.

use std::{ops::Range, time::Duration};

use smallvec::SmallVec;

/// Maximum number of verified ranges that a segment remembers. Beyond it, the oldest is forgotten.
const RANGES: usize = 32;

/// Bytes of a segment that were written or verified since some time.
#[derive(Debug)]
pub(crate) struct RecentRanges {
    since: Duration,
    ranges: SmallVec<Range<u64>, 2>,
    /// Time and segment size at which the next period begins. Periods overlap by half, so that bytes written
    /// at the end of a period do not expire immediately.
    next: Option<(Duration, u64)>,
}

impl RecentRanges {
    /// Begins a period for a segment of `size` bytes. All later bytes count as recent, because they will be
    /// written during the period.
    pub(crate) fn new(since: Duration, size: u64) -> Box<Self> {
        Box::new(Self { since, ranges: SmallVec::from_iter(std::iter::once(size..u64::MAX)), next: None })
    }

    /// Forgets the bytes that are older than `interval`. The segment has `size` bytes at `now`. Written bytes
    /// stay for at least half the interval, if this is called before each append.
    pub(crate) fn update(&mut self, now: Duration, size: u64, interval: Duration) {
        let is_young = |since: Duration| now.saturating_sub(since) < interval;
        if !is_young(self.since) {
            let (since, size) = self.next.filter(|(since, _)| is_young(*since)).unwrap_or((now, size));
            *self = Self { since, ranges: SmallVec::from_iter(std::iter::once(size..u64::MAX)), next: None };
        }
        if now.saturating_sub(self.since) >= interval / 2 {
            self.next.get_or_insert((now, size));
        }
    }

    pub(crate) fn contains(&self, bytes: &Range<u64>) -> bool {
        self.ranges.iter().any(|known| known.start <= bytes.start && bytes.end <= known.end)
    }

    pub(crate) fn add(&mut self, mut bytes: Range<u64>) {
        self.ranges.retain(|known| {
            let touches = known.start <= bytes.end && bytes.start <= known.end;
            if touches {
                bytes = bytes.start.min(known.start)..bytes.end.max(known.end);
            }
            !touches
        });
        if self.ranges.len() == RANGES {
            self.ranges.remove(0);
        }
        self.ranges.push(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(30);

    #[test]
    fn keeps_written_bytes_for_half_to_all_of_the_interval() {
        let mut recent = RecentRanges::new(Duration::ZERO, 0);
        // Each second writes one byte, so a position is also a time.
        for now in 0..200 {
            recent.update(Duration::from_secs(now), now, INTERVAL);
            assert!(recent.contains(&(now.saturating_sub(15)..now + 1)), "second {now}");
            assert!(now < 30 || !recent.contains(&(now - 30..now - 29)), "second {now}");
        }
    }

    #[test]
    fn forgets_all_bytes_after_a_pause() {
        let mut recent = RecentRanges::new(Duration::ZERO, 100);
        recent.add(0..100);
        recent.update(Duration::from_secs(20), 200, INTERVAL);
        assert!(recent.contains(&(0..300)));
        recent.update(Duration::from_secs(50), 300, INTERVAL);
        assert!(!recent.contains(&(0..1)) && !recent.contains(&(299..300)));
    }
}
