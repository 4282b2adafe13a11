//! DescribeLogDirs (35), versions 1–5 (KIP-113, KIP-827, KIP-1066).
//!
//! Lists the logs in each of this broker's log directories, including the future replicas that are being
//! moved there. Versions: 3 adds a top-level error, 4 the size of the volume, 5 whether the directory is
//! cordoned.

use std::collections::{HashMap, HashSet};

use ottla_codec::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use ottla_replica_manager::{DescribedDir, DescribedLog};
use ottla_types::TopicPartition;

use crate::prelude::*;

pub(crate) struct DescribeLogDirs {
    replicas: Arc<ReplicaManager>,
    /// Paths of all log directories, including offline ones, in the order of `log.dirs`.
    dirs: Vec<std::path::PathBuf>,
}

impl DescribeLogDirs {
    pub(crate) fn new(replicas: Arc<ReplicaManager>, log_dirs: &[String]) -> Self {
        let absolute = |dir: &String| std::path::absolute(dir).unwrap_or_else(|_| dir.into());
        Self { replicas, dirs: log_dirs.iter().map(absolute).collect() }
    }
}

impl Handler for DescribeLogDirs {
    type Request = DescribeLogDirsRequest;
    type Response = DescribeLogDirsResponse;
    const VERSIONS: RangeInclusive<i16> = 1..=5;

    fn authorize(&self, ctx: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::require(ctx, Operation::Describe, Resource::CLUSTER, |code| {
            DescribeLogDirsResponse::default().with_error_code(code.0)
        })
    }

    fn handle(&self, _: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let requested = request.topics.map(|topics| {
            let mut requested: HashMap<StrBytes, HashSet<i32>> = HashMap::new();
            for topic in topics {
                requested.entry(topic.topic.0).or_default().extend(topic.partitions);
            }
            requested
        });
        let is_wanted = |name: &TopicPartition| match &requested {
            None => true,
            Some(requested) => requested
                .get(name.topic.as_bytes())
                .is_some_and(|partitions| partitions.contains(&name.partition)),
        };
        let mut described: HashMap<_, _> =
            self.replicas.describe_dirs(is_wanted).into_iter().map(|dir| (dir.path.clone(), dir)).collect();
        let results = self.dirs.iter().map(|path| {
            let result = described.remove(path).map_or_else(
                || DescribeLogDirsResult::default().with_error_code(ErrorCode::KAFKA_STORAGE_ERROR.0),
                result,
            );
            result.with_log_dir(StrBytes::from_string(path.to_string_lossy().into_owned()))
        });
        Reply::Now(DescribeLogDirsResponse::default().with_results(results.collect()))
    }
}

fn result(dir: DescribedDir) -> DescribeLogDirsResult {
    // As in Kafka, a size that does not fit the field is returned as `i64::MAX`.
    let bytes = |bytes: Option<u64>| bytes.map_or(-1, |bytes| i64::try_from(bytes).unwrap_or(i64::MAX));
    // The logs are sorted by name.
    let topics = dir.logs.chunk_by(|a, b| a.name.topic == b.name.topic).map(|logs| {
        DescribeLogDirsTopic::default()
            .with_name(TopicName(wire(&logs[0].name.topic)))
            .with_partitions(logs.iter().map(partition).collect())
    });
    DescribeLogDirsResult::default()
        .with_topics(topics.collect())
        .with_total_bytes(bytes(dir.total_bytes))
        .with_usable_bytes(bytes(dir.usable_bytes))
        .with_is_cordoned(dir.is_cordoned)
}

fn partition(log: &DescribedLog) -> DescribeLogDirsPartition {
    DescribeLogDirsPartition::default()
        .with_partition_index(log.name.partition)
        .with_partition_size(i64::try_from(log.size).unwrap_or(i64::MAX))
        .with_offset_lag(log.lag)
        .with_is_future_key(log.is_future)
}
