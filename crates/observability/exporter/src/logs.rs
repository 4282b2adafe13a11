//! Metrics of log directories, log flushes and compaction, including Kafka's `LogFlushStats`, `LogCleaner`
//! and `LogCleanerManager`.

use ottla_metrics::{Labels, MetricsWriter, QUANTILES, Timings};
use ottla_replica_manager::{CleanerStatus, DirStatus, DiskCall, ReplicaManager};

/// A metric of a log directory: its name, its help text, and a function that returns its value if it is
/// known.
type DirMetric = (&'static str, &'static str, fn(&DirStatus) -> Option<f64>);

const OF_DIRS: [DirMetric; 11] = [
    ("size_bytes", "Size of the volume", |dir| dir.space.map(|(total, _)| total as f64)),
    ("free_bytes", "Free space of the volume", |dir| dir.space.map(|(_, free)| free as f64)),
    ("full", "1 if writes are refused because the disk is full", |dir| Some(dir.is_full.into())),
    ("journal_bytes", "Bytes of the journal that are in use", |dir| Some(dir.journal_bytes as f64)),
    ("hung", "1 if the disk is unresponsive", |dir| Some(dir.hangs.into())),
    ("scrub_progress_ratio", "Verified fraction of the latest scrub pass", |dir| Some(dir.scrub_progress)),
    ("scrubbed_bytes_total", "Bytes that the scrub has verified", |dir| Some(dir.scrubbed_bytes as f64)),
    ("scrub_passes_total", "Passes that the scrub has completed", |dir| Some(dir.scrub_passes as f64)),
    ("background_throttle_seconds_total", "Time that background I/O was throttled", |dir| {
        Some(dir.throttled_seconds)
    }),
    ("corruption_found_total", "Corrupt ranges that were found", |dir| Some(dir.corruption_found as f64)),
    ("corruption_repaired_total", "Corrupt ranges that were repaired", |dir| {
        Some(dir.corruption_repaired as f64)
    }),
];

pub(crate) fn write_flushes(text: &mut MetricsWriter, flushes: &Timings) {
    let name = "kafka_log_logflushstats_logflushrateandtimems";
    let times = flushes.times.quantiles().into_iter().flatten().map(|micros| micros as f64 / 1000.0);
    let quantiles = QUANTILES.into_iter().map(|(quantile, _)| quantile);
    text.gauge(name, "Milliseconds for the sync of a log").by("quantile", quantiles.zip(times));
    text.counter(&format!("{name}_count"), "Syncs of logs").value(flushes.count.get());
}

pub(crate) fn write_dirs(text: &mut MetricsWriter, replicas: &ReplicaManager) {
    let name = "kafka_log_logmanager_logdirectoryoffline";
    let mut family = text.gauge(name, "1 if the log directory has failed");
    for path in &replicas.config().dirs.log_dirs {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.into());
        let offline = u8::from(replicas.is_dir_offline(&path));
        family.sample(&Labels::new(&[("logDirectory", &path.display())]), offline);
    }
    let dirs = replicas.dir_status();
    for (name, help, value) in OF_DIRS {
        let name = format!("ottla_log_dir_{name}");
        let mut family =
            if name.ends_with("_total") { text.counter(&name, help) } else { text.gauge(&name, help) };
        family.by("logDirectory", dirs.iter().filter_map(|dir| Some((dir.path.display(), value(dir)?))));
    }
    write_slow_calls(text, &dirs);
    text.gauge("ottla_replicas_corrupt", "Replicas with corrupt batches that are not repaired yet")
        .value(dirs.iter().map(|dir| dir.corrupt_replicas).sum::<usize>());
}

fn write_slow_calls(text: &mut MetricsWriter, dirs: &[DirStatus]) {
    let slow = || {
        dirs.iter().flat_map(|dir| {
            let labels = |call: DiskCall| {
                Labels::new(&[("logDirectory", &dir.path.display()), ("call", &call.name())])
            };
            dir.slow_calls.map(|(call, totals)| (labels(call), totals))
        })
    };
    text.counter("ottla_log_dir_slow_calls_total", "Disk calls that took 100 ms or more")
        .samples(slow().map(|(labels, (count, _))| (labels, count)));
    text.counter("ottla_log_dir_slow_call_seconds_total", "Duration of the slow disk calls")
        .samples(slow().map(|(labels, (_, took))| (labels, took.as_secs_f64())));
}

pub(crate) fn write_cleaner(text: &mut MetricsWriter, status: &CleanerStatus) {
    let percent = |ratio: f64| (100.0 * ratio).floor();
    let name = "kafka_log_logcleaner_cleaner_recopy_percent";
    text.gauge(name, "Size of the last compacted log, compared with before")
        .value(percent(status.last_recopy_ratio));
    text.gauge("kafka_log_logcleaner_max_clean_time_secs", "Duration of the last compaction")
        .value(status.last_duration.as_secs());
    let name = "kafka_log_logcleanermanager_max_dirty_percent";
    text.gauge(name, "Largest percentage of bytes in a log that were not compacted yet")
        .value(percent(status.max_dirty_ratio));
    let name = "kafka_log_logcleanermanager_time_since_last_run_ms";
    text.gauge(name, "Time since the last search for logs to compact").value(status.since_last_run_ms);
    let name = "kafka_log_logcleanermanager_uncleanable_partitions_count";
    text.gauge(name, "Logs that are not compacted because they are corrupt")
        .by("logDirectory", status.uncleanable.iter().map(|(dir, (count, _))| (dir.display(), count)));
    text.gauge("kafka_log_logcleanermanager_uncleanable_bytes", "Bytes of corrupt logs")
        .by("logDirectory", status.uncleanable.iter().map(|(dir, (_, size))| (dir.display(), size)));
}
