//! Backups of the cluster's state in the bucket.

use ottla_metrics::{BackupCounts, Text};

pub(crate) fn write(text: &mut Text, backups: &BackupCounts) {
    let help = "Time up to which the bucket has this broker's part of the backup, or 0";
    text.gauge("ottla_backup_timestamp_seconds", help).value(backups.complete_at.get() as f64 / 1000.0);
    text.counter("ottla_backup_errors_total", "Backups that have failed").value(backups.errors.get());
}
