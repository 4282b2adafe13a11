//! `ottla --check-data`: lists all reasons why this node would not start, or would not serve its records.
//!
//! Kafka may still be running on the directories, so the check takes no lock, writes nothing, and never opens
//! a `LogDir`.

use std::{path::Path, process::ExitCode, sync::Arc};

use indicatif::{ProgressBar, ProgressStyle};
use ottla_config::{BrokerConfig, ConfigError, LoadedConfig};
use ottla_storage::{
    JournalContent, StorageError,
    inspect::{self, SegmentFile},
    inspect_journal, lacks_journal,
};
use ottla_types::{Clock, METADATA_TOPIC};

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
        let current = metadata::check(static_config, &mut findings);
        findings.ok_or_record(Security::new(&current, static_config, clock));
        logs = check_segments(static_config, &mut findings);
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

/// Checks all logs for corruption and old message formats. Returns the number of logs.
fn check_segments(config: &BrokerConfig, findings: &mut Findings) -> usize {
    let mut logs = Vec::new();
    for dir in config.dirs.log_dirs.iter().map(Path::new) {
        check_journal(dir, findings);
        let partitions = findings.ok_or_record(inspect::list_logs(dir)).unwrap_or_default();
        for partition in partitions.iter().filter(|partition| &*partition.topic != METADATA_TOPIC) {
            let path = dir.join(partition.to_string());
            findings.ok_or_record(corruption::check_topic_id(&path));
            logs.extend(
                findings.ok_or_record(inspect::list_segments(&path)).map(|segments| (path, segments)),
            );
        }
    }
    let style = ProgressStyle::with_template("Reading segments {wide_bar} {bytes}/{total_bytes}, {eta} left");
    let total = logs.iter().flat_map(|(_, segments)| segments).map(|segment| segment.size).sum();
    let bar = ProgressBar::new(total).with_style(style.expect("the template is valid"));
    for (path, segments) in &logs {
        if let Some(active) = segments.last() {
            check_journal_key(path, active, findings);
        }
        let read = read_log(segments, &bar, &mut findings.errors);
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

/// Reads a log and adds any corruption to `errors`. Returns the index of the newest segment that contains a
/// message in an old format.
fn read_log(
    segments: &[SegmentFile],
    bar: &ProgressBar,
    errors: &mut Vec<String>,
) -> Result<Option<usize>, StorageError> {
    let mut last_old_format = None;
    for (at, segment) in segments.iter().enumerate() {
        // Only whether the segment ends in invalid data matters, so the valid batches are dropped.
        let tail = corruption::read(segment, at + 1 == segments.len(), &mut drop)?;
        if tail != SegmentTail::Clean && segment.has_old_format()? {
            last_old_format = Some(at);
        } else if let SegmentTail::Corrupt(position) = tail {
            errors.push(corruption::describe(segment, position));
        }
        bar.inc(segment.size);
    }
    Ok(last_old_format)
}
