//! Calculates how long background I/O must pause. All times are from the monotonic clock.
//!
//! Syncs that overlap no background transfer establish the usual sync duration. If an overlapping sync takes
//! more than 1.5 times as long, or an overlapping append is slow, background work is blamed for the excess
//! and owes a pause in proportion to it. Background work can therefore use the whole disk as long as it does
//! not slow down foreground traffic.

use std::time::Duration;

/// Length of a pause, as a multiple of the delay that caused it.
const PAUSE_PER_DELAY: u32 = 3;
/// Longest pause, as a multiple of the preceding transfer. This guarantees background work a quarter of the
/// time.
const PAUSE_PER_TRANSFER: u32 = 3;
/// Upper limit on both the wait after a transfer and the total pause that is owed. Further delays are
/// ignored.
const MAX_PAUSE: Duration = Duration::from_millis(500);
/// How long a sync or a delay counts as recent.
const LATELY: Duration = Duration::from_secs(1);
/// Duration from which an append has probably waited for the disk. Shorter ones only copy to the page cache.
pub(super) const SLOW_APPEND: Duration = Duration::from_millis(10);

/// Smallest transfer size while clients wait for syncs, in bytes. Fast disks get this size.
const MIN_STEP: usize = 32 << 10;
/// Largest transfer size while clients wait for syncs, in bytes. Cloud disks count up to this size as one
/// operation.
const MAX_STEP: usize = 256 << 10;
/// Transfer size in bytes per microsecond of the usual sync duration. This is the throughput of a small cloud
/// disk.
const STEP_PER_MICRO: u128 = 128;

/// The ways to make records durable. They take different times even on an idle disk, so each is compared only
/// with its own kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncKind {
    /// A write to the journal.
    Journal,
    /// A sync of a log's segments.
    Segments,
}

/// The throttling state of one disk, derived from its background transfers and its foreground appends and
/// syncs.
#[derive(Debug, Default)]
pub(super) struct ThrottleState {
    /// Number of running transfers.
    running: usize,
    /// Time up to which transfer time has been accounted for: when a transfer last ended, or began while no
    /// other was running.
    counted_until: Duration,
    /// Average duration of the syncs that no transfer has overlapped, for each [`SyncKind`].
    usual_syncs: [Option<Duration>; 2],
    last_sync: Option<Duration>,
    last_delay: Option<Duration>,
    /// Time at which a backlog read (of older data, for a lagging reader) last missed the page cache.
    last_disk_read: Option<Duration>,
    /// Pause time that background work has incurred, and that is not scheduled yet.
    owed: Duration,
    /// Time at which the scheduled pauses end.
    resume_at: Duration,
    /// Sum of all scheduled pauses.
    total: Duration,
}

impl ThrottleState {
    /// Records the beginning of a transfer.
    pub(super) fn begin(&mut self, now: Duration) {
        if self.running == 0 {
            self.counted_until = now;
        }
        self.running += 1;
    }

    /// Records the end of a transfer. Returns its duration, excluding any time already attributed to
    /// concurrent transfers.
    pub(super) fn end(&mut self, now: Duration) -> Duration {
        let busy = now.saturating_sub(self.counted_until);
        self.running -= 1;
        self.counted_until = now;
        busy
    }

    /// Schedules the pause after a transfer that took `busy`, and returns how long the caller must wait
    /// before its next transfer. Pauses are scheduled back to back, so concurrent callers take turns, and
    /// together get no more disk time than a single caller.
    pub(super) fn pause_after(&mut self, busy: Duration, now: Duration) -> Duration {
        let pause = self.owed.min(busy * PAUSE_PER_TRANSFER);
        self.owed -= pause;
        let from = self.resume_at.max(now);
        self.resume_at = (from + pause).min(now + MAX_PAUSE);
        self.total += self.resume_at.saturating_sub(from);
        self.resume_at - now
    }

    /// Records a sync that a client has waited for, and that ends at `now`.
    pub(super) fn record_sync(&mut self, kind: SyncKind, took: Duration, now: Duration) {
        self.last_sync = Some(now);
        let usual = self.usual_syncs[kind as usize];
        if self.overlaps(took, now) {
            // The factor 1.5 allows for normal variation. If the usual duration is still unknown, the whole
            // sync counts as a delay, which causes a pause in which it can be measured.
            self.record_delay(took.saturating_sub(usual.unwrap_or_default() * 3 / 2), now);
        } else {
            // Cap the sample, so that a single disk stall does not make later delays look normal.
            let average = |usual: Duration| (usual * 7 + took.min(usual * 2)) / 8;
            self.usual_syncs[kind as usize] =
                Some(usual.filter(|usual| !usual.is_zero()).map_or(took, average));
        }
    }

    /// Records an append that ends at `now`.
    pub(super) fn record_append(&mut self, took: Duration, now: Duration) {
        if self.overlaps(took, now) {
            self.record_delay(took.saturating_sub(SLOW_APPEND), now);
        }
    }

    /// Records that a backlog read has missed the page cache.
    pub(super) fn record_disk_read(&mut self, now: Duration) {
        self.last_disk_read = Some(now);
    }

    /// True if, recently, a backlog read went to the disk and background work delayed foreground traffic.
    pub(super) fn is_delaying(&self, now: Duration) -> bool {
        is_recent(self.last_delay, now) && is_recent(self.last_disk_read, now)
    }

    /// Returns the size in bytes of a transfer that takes about as long as a sync. `None` if no client has
    /// waited for a sync lately.
    pub(super) fn step_bytes(&self, now: Duration) -> Option<usize> {
        let shortest = self.usual_syncs.iter().flatten().min();
        let bytes = shortest.map_or(u128::MAX, |usual| usual.as_micros() * STEP_PER_MICRO);
        let bytes = usize::try_from(bytes).unwrap_or(MAX_STEP).clamp(MIN_STEP, MAX_STEP);
        is_recent(self.last_sync, now).then(|| 1 << bytes.ilog2())
    }

    pub(super) fn total(&self) -> Duration {
        self.total
    }

    /// True if a background transfer ran during an operation that took `took` and ends at `now`.
    fn overlaps(&self, took: Duration, now: Duration) -> bool {
        self.running > 0 || self.counted_until + took > now
    }

    /// Blames background work for a delay of foreground traffic, which adds to the pause that it owes.
    fn record_delay(&mut self, delay: Duration, now: Duration) {
        if delay.is_zero() {
            return;
        }
        // Overlapping delays of concurrent calls are counted only once.
        let new = self.last_delay.map_or(delay, |last| delay.min(now.saturating_sub(last)));
        self.owed = (self.owed + new * PAUSE_PER_DELAY).min(MAX_PAUSE);
        self.last_delay = Some(now);
    }
}

fn is_recent(time: Option<Duration>, now: Duration) -> bool {
    time.is_some_and(|time| now.saturating_sub(time) < LATELY)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Returns the state of a disk whose syncs take `usual`. The last one has ended at one second.
    fn with_syncs_of(usual: Duration) -> ThrottleState {
        let mut state = ThrottleState::default();
        state.record_sync(SyncKind::Segments, usual, ms(1000));
        state
    }

    /// Ends a transfer and schedules its pause. Returns the time to wait.
    fn end_and_pause(state: &mut ThrottleState, now: Duration) -> Duration {
        let busy = state.end(now);
        state.pause_after(busy, now)
    }

    /// Runs a 10 ms transfer starting at `at`. A sync that took `sync` ends at the same time. Returns the
    /// pause.
    fn transfer(state: &mut ThrottleState, at: Duration, sync: Duration) -> Duration {
        state.begin(at);
        state.record_sync(SyncKind::Segments, sync, at + ms(10));
        end_and_pause(state, at + ms(10))
    }

    #[test]
    fn pauses_as_much_as_syncs_have_become_slower() {
        let pause = |sync| transfer(&mut with_syncs_of(ms(4)), ms(2000), ms(sync));
        assert_eq!([4, 6, 7, 10].map(pause), [0, 0, 3, 12].map(ms));
    }

    #[test]
    fn owes_nothing_when_segments_are_slower_than_the_journal() {
        let mut state = with_syncs_of(ms(8));
        (1001..1100).for_each(|now| state.record_sync(SyncKind::Journal, ms(1), ms(now)));
        assert_eq!(transfer(&mut state, ms(2000), ms(8)), ms(0));
    }

    #[test]
    fn keeps_a_quarter_of_the_time_when_all_syncs_are_slow() {
        let mut state = with_syncs_of(ms(4));
        let mut now = ms(2000);
        for _ in 0..100 {
            now += ms(10) + transfer(&mut state, now, ms(900));
        }
        assert_eq!((now, state.total()), (ms(2000 + 100 * 40), ms(100 * 30)));
    }

    #[test]
    fn stops_throttling_when_the_delays_end() {
        let mut state = with_syncs_of(ms(4));
        let mut now = ms(2000);
        now += ms(10) + transfer(&mut state, now, ms(60_000));
        state.record_disk_read(now);
        assert!(state.is_delaying(now));
        for _ in 0..100 {
            now += ms(10) + transfer(&mut state, now, ms(4));
        }
        assert_eq!(state.total(), MAX_PAUSE);
        state.record_disk_read(now);
        assert!(!state.is_delaying(now));
    }

    #[test]
    fn lets_concurrent_transfers_pause_one_after_the_other() {
        let mut state = with_syncs_of(ms(4));
        (0..3).for_each(|_| state.begin(ms(2000)));
        state.record_sync(SyncKind::Segments, ms(400), ms(2005));
        let resumes = [2010, 2020, 2030].map(|now| ms(now) + end_and_pause(&mut state, ms(now)));
        assert_eq!(resumes, [2040, 2070, 2100].map(ms));
    }

    #[test]
    fn keeps_its_quarter_when_other_transfers_never_pause() {
        let mut state = with_syncs_of(ms(4));
        for at in (2000..3000).step_by(10) {
            state.begin(ms(at));
            state.record_sync(SyncKind::Segments, ms(900), ms(at + 10));
            assert_eq!(state.end(ms(at + 10)), ms(10));
        }
        assert_eq!(transfer(&mut state, ms(3000), ms(900)), ms(30));
        assert_eq!(state.total(), ms(30));
    }

    #[test]
    fn counts_concurrent_delays_once() {
        let mut state = with_syncs_of(ms(4));
        state.begin(ms(2000));
        (0..50).for_each(|_| state.record_sync(SyncKind::Segments, ms(10), ms(2100)));
        assert_eq!(end_and_pause(&mut state, ms(2100)), ms(12));
    }

    #[test]
    fn owes_nothing_for_calls_that_no_transfer_overlaps() {
        let mut state = with_syncs_of(ms(4));
        state.record_sync(SyncKind::Segments, ms(500), ms(1600));
        state.record_append(ms(500), ms(1600));
        assert_eq!(transfer(&mut state, ms(2000), ms(4)), ms(0));
        assert!(transfer(&mut state, ms(3000), ms(10)) > ms(0), "the stall has not become usual");
    }

    #[test]
    fn pauses_after_a_slow_append_that_ends_later() {
        let mut state = ThrottleState::default();
        state.begin(ms(1000));
        assert_eq!(end_and_pause(&mut state, ms(1010)), ms(0));
        state.record_append(ms(15), ms(1020));
        state.begin(ms(1020));
        assert_eq!(end_and_pause(&mut state, ms(1030)), ms(15));
    }

    #[test]
    fn chooses_larger_steps_when_syncs_are_slower() {
        let step = |micros| with_syncs_of(Duration::from_micros(micros)).step_bytes(ms(1500));
        assert_eq!([100, 400, 1_000, 4_000].map(step), [32, 32, 64, 256].map(|kib| Some(kib << 10)));
        assert_eq!(with_syncs_of(ms(4)).step_bytes(ms(2000)), None);
    }
}
