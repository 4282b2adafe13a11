//! The scrubber thread of a log directory, which verifies the checksums of all its logs in turn. A pass is
//! spread over half of its interval, but never exceeds the configured rate.
//!
//! The position is stored periodically, so that a pass continues after a restart. The same thread also runs
//! repairs, supervises resyncs, and performs the scrubs that reassignments wait for.

mod reassignments;

use std::{
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ottla_storage::ScrubPosition;
use ottla_types::{Millis, Offset, TopicPartition, millis};

use self::reassignments::AwaitedScrubs;
use super::{repair::Repairs, resyncs::Resyncs};
use crate::{DiskState, components::Components, log_dirs::Dir, registry::ReplicaRegistry};

/// Time in ms after which the position is stored again.
const SAVE_MS: i64 = 60_000;

/// Longest sleep in ms. The wall clock may jump meanwhile.
const MAX_SLEEP_MS: i64 = 600_000;

/// Sleep in ms while the directory or the broker is not in service.
const IDLE_MS: i64 = 1_000;

/// Minimum number of bytes that a step is charged against the rate limit, so that scrubbing many small logs
/// is throttled too.
const MIN_STEP: u64 = 4 << 10;

/// Bytes per second below which a pass is not slowed down. Such reads cost little, and find corruption in a
/// small directory sooner.
const MIN_PACE: f64 = 256.0 * 1024.0;

/// Starts the scrubber thread of a log directory.
pub(crate) fn start(dir: &Arc<Dir>, components: &Components) -> io::Result<()> {
    let thread_dir = Arc::clone(dir);
    let registry = Arc::clone(&components.registry);
    let mut repairs = Repairs::new(components.clone(), Arc::clone(dir));
    let mut awaited = AwaitedScrubs::new(components.clone(), Arc::clone(dir));
    let mut resyncs = Resyncs::new(components.clone(), Arc::clone(dir));
    dir.threads.scrub.start(&format!("log-scrub-{}", dir.number), move || {
        let delay = millis(registry.config().dirs.log_initial_task_delay_ms);
        let mut due = registry.clock.monotonic().saturating_add(delay);
        let mut pass = None;
        loop {
            if registry.config().dirs.scrub_rate > 0 && due <= registry.clock.monotonic() {
                let began = registry.clock.monotonic();
                due = began + run_scrub_step(&thread_dir, &registry, &mut pass);
            }
            let next_step = match registry.config().dirs.scrub_rate {
                0 => millis(MAX_SLEEP_MS),
                _ => due.saturating_sub(registry.clock.monotonic()),
            };
            let next_step = awaited.run().map_or(next_step, |wait| wait.min(next_step));
            let waits = repairs.run().into_iter().chain(resyncs.run());
            if !thread_dir.threads.scrub.alarm.sleep(waits.map(millis).fold(next_step, Duration::min)) {
                break;
            }
        }
        if let Some(pass) = pass
            && !thread_dir.is_offline()
        {
            pass.save(&thread_dir);
        }
    })
}

/// One pass through all logs of a directory.
struct ScrubPass {
    began: Millis,
    /// The logs that are left, the next one last.
    logs: Vec<TopicPartition>,
    /// Next offset in the next log.
    offset: Offset,
    /// End of the next log when the pass reached it.
    end: Option<Offset>,
    /// Bytes of all logs when the pass was planned, and those that are verified.
    total: u64,
    done: u64,
    saved: Millis,
    buffer: Vec<u8>,
}

/// Verifies the next bytes, or begins a pass if one is due. Returns the time from the start of this step to
/// the next one.
fn run_scrub_step(dir: &Dir, registry: &ReplicaRegistry, current: &mut Option<ScrubPass>) -> Duration {
    // Wait while the disk is unhealthy, or no replicas have been created yet.
    if dir.is_offline() || dir.activity.state() != DiskState::Healthy || registry.generation() == 0 {
        return millis(IDLE_MS);
    }
    let pass = match current.take().map_or_else(|| plan_pass(dir, registry), Ok) {
        Ok(pass) => current.insert(pass),
        Err(wait_ms) => return millis(wait_ms.min(MAX_SLEEP_MS)),
    };
    let began = registry.clock.monotonic();
    let transfer = dir.storage.background().begin();
    let bytes = pass.verify_next(dir, registry);
    let pause = dir.storage.background().pause_after(transfer.end());
    let until_pause_ends = pause + registry.clock.monotonic().saturating_sub(began);
    let now = registry.clock.ticks();
    let is_over = pass.logs.is_empty();
    if is_over || now.since(pass.saved) >= SAVE_MS {
        pass.save(dir);
        pass.saved = now;
    }
    let counts = &dir.scrub_metrics;
    counts.scrubbed.add(bytes);
    let progress = if is_over { 1.0 } else { (pass.done as f64 / pass.total.max(1) as f64).min(1.0) };
    counts.progress.store(progress.to_bits(), Ordering::Relaxed);
    let interval_ms = registry.config().dirs.scrub_interval_ms;
    let elapsed_ms = registry.clock.wall().since(pass.began);
    if is_over {
        counts.passes.add(1);
        // Compute the wait here, because on a full disk the end of the pass may not have been stored.
        let wait_ms = interval_ms.saturating_sub(elapsed_ms);
        *current = None;
        return millis(wait_ms.clamp(1, MAX_SLEEP_MS));
    }
    let rate = registry.config().dirs.scrub_rate as f64;
    let at_full_rate = Duration::from_secs_f64(bytes.max(MIN_STEP) as f64 / rate);
    paced_wait(bytes, progress, elapsed_ms, interval_ms).max(at_full_rate).max(until_pause_ends)
}

/// Returns the wait after a step of `bytes` that spreads a pass over half of its interval. The other half is
/// left for logs that grow meanwhile. A pass that is late, as after a downtime, does not wait.
fn paced_wait(bytes: u64, progress: f64, elapsed_ms: i64, interval_ms: i64) -> Duration {
    let due_ms = (progress * interval_ms as f64 / 2.0) as i64;
    millis(due_ms.saturating_sub(elapsed_ms)).min(Duration::from_secs_f64(bytes as f64 / MIN_PACE))
}

/// Continues the stored pass, or begins the next one. The error is the time in ms until that is due.
fn plan_pass(dir: &Dir, registry: &ReplicaRegistry) -> Result<ScrubPass, i64> {
    let wall = registry.clock.wall();
    let interval_ms = registry.config().dirs.scrub_interval_ms;
    let (began, next) = match dir.ok_or_fail(dir.storage.scrub_position()).ok_or(IDLE_MS)? {
        // The last pass is complete, and the next one is not due yet.
        Some(ScrubPosition { began, next: None }) if (0..interval_ms).contains(&wall.since(began)) => {
            dir.scrub_metrics.progress.store(1f64.to_bits(), Ordering::Relaxed);
            return Err(interval_ms - wall.since(began));
        }
        Some(ScrubPosition { began, next: Some(next) }) => (began, Some(next)),
        _ => (wall, None),
    };
    let mut logs = Vec::new();
    let mut total = 0;
    let mut done = 0;
    registry.each_in(dir, |replica| {
        total += replica.size();
        match &next {
            Some((name, _)) if replica.name < *name => done += replica.size(),
            _ => logs.push(replica.name.clone()),
        }
    });
    logs.sort_unstable_by(|a, b| b.cmp(a));
    let offset = next.filter(|(name, _)| logs.last() == Some(name)).map_or(0, |(_, offset)| offset);
    // Count the segments that the stored pass has already verified in its current log.
    if let Some(replica) = logs.last().and_then(|name| registry.by_name(name)) {
        let segments = replica.location().reader.segments();
        done += segments
            .windows(2)
            .filter(|pair| pair[1].base_offset <= offset)
            .map(|pair| pair[0].size)
            .sum::<u64>();
    }
    Ok(ScrubPass {
        began,
        logs,
        offset,
        end: None,
        total,
        done,
        saved: registry.clock.ticks(),
        buffer: Vec::new(),
    })
}

impl ScrubPass {
    fn save(&self, dir: &Dir) {
        let next = self.logs.last().map(|name| (name.clone(), self.offset));
        dir.fail_on_error(dir.storage.set_scrub_position(&ScrubPosition { began: self.began, next }));
    }

    /// Returns the number of verified bytes.
    fn verify_next(&mut self, dir: &Dir, registry: &ReplicaRegistry) -> u64 {
        let replica = self.logs.last().and_then(|name| registry.by_name(name));
        let replica = replica.filter(|replica| replica.location().dir.number == dir.number);
        let scrubbed = replica.and_then(|replica| {
            let reader = Arc::clone(&replica.location().reader);
            // Later records are left to the next pass, because otherwise the scrub of a busy log would never
            // end.
            if self.offset >= *self.end.get_or_insert_with(|| reader.log_end()) {
                return None;
            }
            // After an error, continue with the segment after the unreadable one, or else with the next log.
            let scrubbed = reader.scrub(self.offset, &mut self.buffer).unwrap_or_else(|error| {
                replica.handle_storage_error(&error);
                Some(ottla_storage::ScrubStep { bytes: 0, next: reader.segment_after(&error)? })
            });
            replica.report_corruption();
            scrubbed
        });
        let Some(scrubbed) = scrubbed else {
            self.logs.pop();
            self.offset = 0;
            self.end = None;
            return 0;
        };
        self.offset = scrubbed.next;
        self.done += scrubbed.bytes;
        scrubbed.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn spreads_a_pass_over_half_of_the_interval() {
        let mut elapsed_ms = 0;
        for step in 1..=128 {
            let wait = paced_wait(MIB, f64::from(step) / 128.0, elapsed_ms, 256_000);
            assert_eq!(wait, Duration::from_secs(1));
            elapsed_ms += Millis::from(wait).0;
        }
    }

    #[test]
    fn does_not_wait_when_the_pass_is_late() {
        assert_eq!(paced_wait(MIB, 0.5, 70_000, 256_000), Duration::ZERO);
    }

    #[test]
    fn keeps_the_minimum_pace_when_the_directory_is_small() {
        assert_eq!(paced_wait(MIB, 0.5, 0, 604_800_000), Duration::from_secs(4));
        assert_eq!(paced_wait(0, 0.5, 0, 604_800_000), Duration::ZERO);
    }
}
