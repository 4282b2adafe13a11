//! `ottla --check-data`: lists all reasons why this node would not start, or would not serve its records.
//!
//! Kafka may still be running on the directories, so the check takes no lock, writes nothing, and never opens
//! a `LogDir`.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
};

use indicatif::{ProgressBar, ProgressStyle};
use ottla_config::{BrokerConfig, ConfigError, LoadedConfig};
use ottla_metadata::Image;
use ottla_storage::{
    JournalContent, StorageError,
    inspect::{self, SegmentFile},
    inspect_journal, lacks_journal,
};
use ottla_types::{Clock, METADATA_TOPIC, Offset};

use self::corruption::SegmentTail;
use crate::{
    cli::{self, ServeArgs},
    security::Security,
    storage_tool,
};

mod corruption;
mod metadata;

/// KRaft settings that a ZooKeeper-mode broker lacks. They are not reported as missing for such a broker,
/// because the remedy is a migration, not setting them by hand.
const KEYS_OF_KRAFT: [&str; 3] = ["process.roles", "node.id", "controller.listener.names"];

const MIGRATE: &str = "\"Move from a cluster with ZooKeeper\" in docs/migration.md";

const OLD_CLIENTS: &str = "NOTE Like Kafka 4, Ottla lacks the request versions of clients before Kafka 2.1 (KIP-896). \
    The data does not show whether you have such clients. Kafka 3.7 and later count them in the metric \
    DeprecatedRequestsPerSec, and docs/API-SUPPORT.md has the oldest version of each request\n";

/// The results of the check, one line each.
#[derive(Default)]
struct Findings {
    /// Reasons not to start Ottla here.
    errors: Vec<String>,
    /// Differences that do not prevent startup.
    warnings: Vec<String>,
    /// True if the data is from Kafka 3, whose clients may be too old.
    is_from_kafka_3: bool,
}

impl Findings {
    /// Returns the value, or records the error. Duplicates are skipped, because two checks may find the same
    /// error.
    fn ok_or_record<T>(&mut self, result: Result<T, impl ToString>) -> Option<T> {
        let error = match result {
            Ok(value) => return Some(value),
            Err(error) => error.to_string(),
        };
        if !self.errors.contains(&error) {
            self.errors.push(error);
        }
        None
    }
}

/// Runs the check. The exit code is 0 if it finds only warnings, and 1 otherwise.
pub fn run(args: &ServeArgs, environment: &[(String, String)], clock: &Arc<dyn Clock>) -> ExitCode {
    let (loaded, errors) = match cli::inspect_config(args.file.as_deref(), environment, &args.overrides) {
        Ok(inspected) => inspected,
        Err(unreadable) => return ottla_tools::print("", &format!("{unreadable}\n"), 1),
    };
    let static_config = &loaded.broker;
    let mut findings = Findings {
        errors: config_errors(&loaded, errors),
        warnings: loaded.warnings.clone(),
        is_from_kafka_3: false,
    };
    findings.ok_or_record(static_config.memory.check());
    findings.ok_or_record(cli::check_store(&loaded));
    let cluster_id = environment.iter().find(|(name, _)| name == "CLUSTER_ID").map(|(_, id)| id.as_str());
    let special = corruption::special_files(static_config);
    let mut logs = 0;
    // Reading a special file such as a FIFO could block forever.
    if special.is_empty() {
        // `true` checks as startup does, which skips the certificates if the node has data. They are checked
        // below, with the dynamic configs applied.
        findings.ok_or_record(cli::check_security(&loaded, environment, clock, true));
        findings.errors.extend(storage_tool::identity_problems(
            static_config,
            args.formats_at_start(),
            cluster_id,
        ));
        let (current, image) = metadata::check(static_config, &mut findings);
        findings.ok_or_record(Security::new(&current, static_config, clock));
        logs = check_segments(&current, &image, &mut findings);
    }
    findings.errors.extend(special);

    let Findings { errors, warnings, is_from_kafka_3 } = findings;
    let mut text = if is_from_kafka_3 { OLD_CLIENTS.to_owned() } else { String::new() };
    text.extend(warnings.iter().map(|warning| format!("WARN {warning}\n")));
    text.extend(errors.iter().map(|error| format!("ERROR {error}\n")));
    let verdict = if errors.is_empty() { "The node is ready to start." } else { "Correct the errors first." };
    let counts = format!("Logs checked: {logs}. Warnings: {}. Errors: {}.", warnings.len(), errors.len());
    ottla_tools::print(&format!("{text}{counts} {verdict}\n"), "", u8::from(!errors.is_empty()))
}

/// Returns the configuration errors, beginning with any about ZooKeeper.
fn config_errors(loaded: &LoadedConfig, mut errors: Vec<ConfigError>) -> Vec<String> {
    let filled = |key| loaded.settings.get(key).filter(|setting| !setting.text.trim().is_empty());
    let migration = filled("zookeeper.metadata.migration.enable");
    let mut lines = Vec::new();
    if let Some(connect) = filled("zookeeper.connect")
        && filled("process.roles").is_none()
    {
        let origin = &connect.origin;
        lines.push(format!("{origin}: this broker keeps its metadata in ZooKeeper. Follow {MIGRATE}"));
        errors.retain(
            |error| !matches!(error, ConfigError::Rule { place, .. } if KEYS_OF_KRAFT.contains(&&**place)),
        );
    } else if let Some(switch) = migration.filter(|switch| switch.text.trim().eq_ignore_ascii_case("true")) {
        let origin = &switch.origin;
        lines.push(format!("{origin}: the migration from ZooKeeper is unfinished. Finish {MIGRATE}"));
    }
    lines.extend(errors.iter().map(ToString::to_string));
    lines
}

/// The files of a log, and what they should contain.
struct ListedLog {
    path: PathBuf,
    segments: Vec<SegmentFile>,
    /// The offset up to which the log was once synced.
    recovery_point: Offset,
    /// True if compaction may have left gaps between the segments.
    is_compacted: bool,
}

/// Checks all logs for corruption, missing records and old message formats. Returns the number of logs.
fn check_segments(config: &BrokerConfig, image: &Image, findings: &mut Findings) -> usize {
    let mut logs = Vec::new();
    for dir in config.dirs.log_dirs.iter().map(Path::new) {
        check_journal(dir, findings);
        // These are read before the segments are listed, because a running node keeps appending.
        let recovery_points = BTreeMap::from_iter(inspect::recovery_points(dir));
        let partitions = findings.ok_or_record(inspect::list_logs(dir)).unwrap_or_default();
        for partition in partitions.iter().filter(|partition| &*partition.topic != METADATA_TOPIC) {
            let path = dir.join(partition.to_string());
            findings.ok_or_record(corruption::check_topic_id(&path));
            let Some(segments) = findings.ok_or_record(inspect::list_segments(&path)) else { continue };
            let recovery_point = recovery_points.get(partition).copied().unwrap_or(0);
            let is_compacted = config.topic(image.topic_config(&partition.topic)).cleanup_compact;
            logs.push(ListedLog { path, segments, recovery_point, is_compacted });
        }
    }
    let style = ProgressStyle::with_template("Reading segments {wide_bar} {bytes}/{total_bytes}, {eta} left");
    let total = logs.iter().flat_map(|log| &log.segments).map(|segment| segment.size).sum();
    let bar = ProgressBar::new(total).with_style(style.expect("the template is valid"));
    for log in &logs {
        let ListedLog { path, segments, .. } = log;
        if let Some(active) = segments.last() {
            check_journal_key(path, active, findings);
        }
        let read = read_log(log, &bar, findings);
        let Some(last_old_format) = findings.ok_or_record(read).flatten() else { continue };
        let records = match segments.get(last_old_format + 1) {
            Some(next) => format!("this partition's records before offset {}", next.base),
            None => "all records of this partition".to_owned(),
        };
        findings.errors.push(format!(
            "{} has messages in a format older than 2, so the partition would stay offline. While Kafka runs, \
             copy the records that you need to a new topic. Then delete the old topic, or {records}",
            path.display()
        ));
    }
    bar.finish_and_clear();
    logs.len()
}

/// Reports a journal whose records the segments may lack, because Kafka would not see them.
fn check_journal(dir: &Path, findings: &mut Findings) {
    let path = dir.display();
    match findings.ok_or_record(inspect_journal(dir)) {
        Some(JournalContent::Records) => findings.warnings.push(format!(
            "The journal of {path} has acknowledged records, because Ottla is running or did not shut down \
             cleanly. Kafka does not read the journal, so before you return to Kafka, start Ottla and stop it \
             cleanly"
        )),
        Some(JournalContent::Corrupt) => findings.warnings.push(format!(
            "The journal of {path} is corrupt, unless Ottla is running and has just changed it. After the next \
             start, its partitions are resynced or wait for you. See \"A lost journal\" in docs/recovery.md"
        )),
        Some(JournalContent::Empty) | None => {}
    }
}

/// Reports a log whose newest records may have been in a journal that is gone.
fn check_journal_key(log: &Path, active: &SegmentFile, findings: &mut Findings) {
    if findings.ok_or_record(lacks_journal(&active.path)) == Some(true) {
        findings.errors.push(format!(
            "{} needs a journal that its log directory does not have, so its newest records may be missing, and \
             Ottla would close it. Put the file ottla-journal back, or see \"A lost journal\" in docs/recovery.md",
            log.display()
        ));
    }
}

/// Reads a log, and reports corruption and missing records. Returns the index of the newest segment that
/// contains a message in an old format.
fn read_log(
    log: &ListedLog,
    bar: &ProgressBar,
    findings: &mut Findings,
) -> Result<Option<usize>, StorageError> {
    let mut last_old_format = None;
    if log.segments.is_empty() {
        warn_of_gap(log, 0, log.recovery_point, findings);
    }
    for (at, segment) in log.segments.iter().enumerate() {
        let next = log.segments.get(at + 1);
        let mut end = segment.base;
        let tail = corruption::read(segment, next.is_none(), &mut |batch| end = batch.header.next_offset())?;
        if tail != SegmentTail::Clean && segment.has_old_format()? {
            last_old_format = Some(at);
        } else if let SegmentTail::Corrupt(position) = tail {
            findings.errors.push(corruption::describe(segment, position));
        } else if (next.is_none() || !log.is_compacted) && segment.path.exists() {
            // Retention may have deleted the segment since it was listed, which is no gap.
            warn_of_gap(log, end, next.map_or(log.recovery_point, |next| next.base), findings);
        }
        bar.inc(segment.size);
    }
    Ok(last_old_format)
}

/// Warns if records end at `end` although they should reach `expected`. This is no error, because earlier
/// compaction or an accepted loss leaves the same traces.
fn warn_of_gap(log: &ListedLog, end: Offset, expected: Offset, findings: &mut Findings) {
    if end < expected {
        findings.warnings.push(format!(
            "{} lacks the offsets from {end} to {}, so a segment may be missing or truncated. Unless the topic was \
             once compacted, restore it from a backup or another replica",
            log.path.display(),
            expected - 1
        ));
    }
}
