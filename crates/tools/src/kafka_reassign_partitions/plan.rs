//! The reassignment plan: the JSON file with the target brokers and log directories of replicas.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use ottla_client::text;
use ottla_codec::persisted::json::Json;
use ottla_types::{CollectTree as _, NodeId, TopicPartition};

use super::{PLAN, commas, failed};
use crate::{
    ParsedOptions, Result, java,
    partition_file::{self, TargetAssignment},
};

/// The value in `log_dirs` that lets the broker choose the log directory.
const ANY_DIR: &str = "any";

/// The replicas of each partition as broker ids, with the preferred leader first.
pub(super) type Assignment = BTreeMap<TopicPartition, Vec<NodeId>>;
/// The path of each replica's log directory.
pub(super) type Dirs = BTreeMap<Replica, String>;

/// A partition on a broker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Replica {
    /// Id of the broker.
    pub broker: NodeId,
    /// The partition.
    pub at: TopicPartition,
}

impl fmt::Display for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.at, self.broker)
    }
}

/// The contents of `--reassignment-json-file`.
#[derive(Debug)]
pub(super) struct Plan {
    /// The entries of the file, which may name a partition twice.
    pub targets: Vec<TargetAssignment>,
    /// The replicas for which the file names a log directory.
    pub dirs: Dirs,
}

impl Plan {
    /// Reads the file.
    ///
    /// # Errors
    /// The file cannot be read, or is malformed.
    pub(super) fn read(options: &ParsedOptions) -> Result<Self> {
        let targets = partition_file::targets(options.value(PLAN)?.unwrap_or_default())?;
        let mut dirs = Dirs::new();
        for TargetAssignment { partition: at, replicas, log_dirs } in &targets {
            let Some(log_dirs) = log_dirs else { continue };
            if log_dirs.len() != replicas.len() {
                let log_dirs = log_dirs.join(", ");
                return Err(failed(format!(
                    "Size of replicas list {replicas:?} is different from size of log dirs list [{log_dirs}] \
                     for partition {at}"
                )));
            }
            let named = replicas.iter().zip(log_dirs).filter(|(_, dir)| *dir != ANY_DIR);
            dirs.extend(named.map(|(&broker, dir)| (Replica { broker, at: at.clone() }, dir.clone())));
        }
        Ok(Self { targets, dirs })
    }

    /// Returns the target assignment. If a partition is listed more than once, its last entry wins.
    pub(super) fn assignment(&self) -> Assignment {
        self.targets.iter().map(|target| (target.partition.clone(), target.replicas.clone())).collect_tree()
    }

    /// Checks that the plan can be started.
    ///
    /// # Errors
    /// A list is empty or contains duplicates.
    pub(super) fn check(&self) -> Result<()> {
        if self.targets.is_empty() {
            return Err(failed("Partition reassignment list cannot be empty"));
        }
        if self.targets.iter().any(|target| target.replicas.is_empty()) {
            return Err(failed("Partition replica list cannot be empty"));
        }
        let duplicates =
            repeated(self.targets.iter().map(|target| &target.partition), |at| java::partition_hash(at));
        if !duplicates.is_empty() {
            let duplicates = commas(duplicates);
            return Err(failed(format!(
                "Partition reassignment contains duplicate topic partitions: {duplicates}"
            )));
        }
        let wrong = self.targets.iter().filter_map(|TargetAssignment { partition: at, replicas, .. }| {
            let duplicates = repeated(replicas, |id| **id);
            (!duplicates.is_empty())
                .then(|| format!("{at} contains multiple entries for {}", commas(duplicates)))
        });
        match wrong.collect::<Vec<_>>().join(". ") {
            wrong if wrong.is_empty() => Ok(()),
            wrong => {
                Err(failed(format!("Partition replica lists may not contain duplicate entries: {wrong}")))
            }
        }
    }
}

/// Returns the elements that occur more than once, in the order of a Java `HashSet`.
pub(super) fn repeated<T: Ord + Copy>(all: impl IntoIterator<Item = T>, hash: impl Fn(&T) -> i32) -> Vec<T> {
    let mut seen = BTreeSet::new();
    let duplicates: BTreeSet<T> = all.into_iter().filter(|one| !seen.insert(*one)).collect_tree();
    java::hash_order(duplicates.into_iter().collect(), java::DEFAULT_CAPACITY, hash)
}

/// Returns an assignment with its log directories in the JSON format of the plan.
pub(super) fn to_json(assignment: &Assignment, dirs: &Dirs) -> Json {
    let partitions = assignment.iter().map(|(at, replicas)| {
        let dir =
            |&broker: &NodeId| dirs.get(&Replica { broker, at: at.clone() }).map_or(ANY_DIR, String::as_str);
        Json::Object(vec![
            ("topic", Json::Text(text(&at.topic))),
            ("partition", Json::Number(at.partition.into())),
            ("replicas", Json::Array(replicas.iter().map(|&id| Json::Number(id.into())).collect())),
            ("log_dirs", Json::Array(replicas.iter().map(|id| Json::Text(text(dir(id)))).collect())),
        ])
    });
    Json::Object(vec![("version", Json::Number(1)), ("partitions", Json::Array(partitions.collect()))])
}
