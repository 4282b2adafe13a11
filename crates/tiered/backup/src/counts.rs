//! The metrics of the backups.

use ottla_metrics::{Counter, Gauge, MetricsSource, MetricsWriter};

/// State of this broker's backups.
#[derive(Debug, Default)]
pub struct BackupCounts {
    /// Start time of the last complete round, in milliseconds since the Unix epoch. 0 before the first one.
    pub complete_at: Gauge,
    /// Rounds that have failed.
    pub errors: Counter,
    /// Objects that were corrupt when they were read back.
    pub corrupt: Counter,
    /// Like `complete_at`, for the compacted partitions that this broker leads.
    pub compacted_at: Gauge,
    /// Failed backups of compacted partitions, and their corrupt objects.
    pub compacted_errors: Counter,
    /// Bytes of compacted partitions that were written.
    pub compacted_bytes: Counter,
}

impl MetricsSource for BackupCounts {
    fn write(&self, text: &mut MetricsWriter) {
        let help = "Time up to which the bucket has this broker's part of the backup, or 0";
        text.gauge("ottla_backup_timestamp_seconds", help).value(self.complete_at.get() as f64 / 1000.0);
        text.counter("ottla_backup_errors_total", "Backups that have failed").value(self.errors.get());
        let help = "Backup objects that were corrupt when they were read back";
        text.counter("ottla_backup_corrupt_objects_total", help).value(self.corrupt.get());
        let help = "Time up to which the bucket has the compacted partitions that this broker leads, or 0";
        let seconds = self.compacted_at.get() as f64 / 1000.0;
        text.gauge("ottla_backup_compacted_timestamp_seconds", help).value(seconds);
        let help = "Failed backups of compacted topics, and corrupt objects that were found";
        text.counter("ottla_backup_compacted_errors_total", help).value(self.compacted_errors.get());
        let help = "Bytes of compacted topics that were written to the bucket";
        text.counter("ottla_backup_compacted_bytes_total", help).value(self.compacted_bytes.get());
    }
}
