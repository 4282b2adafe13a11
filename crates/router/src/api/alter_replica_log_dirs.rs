//! AlterReplicaLogDirs (34), versions 1–2 (KIP-113).
//!
//! Moves replicas of this broker to other log directories. The response is sent when the moves have started,
//! and DescribeLogDirs shows their progress. If a request names a partition in two directories, the last one
//! wins.

use std::collections::BTreeMap;

use ottla_codec::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use ottla_types::TopicPartition;

use crate::prelude::*;

pub(crate) struct AlterReplicaLogDirs {
    pub(crate) replicas: Arc<ReplicaManager>,
}

impl Handler for AlterReplicaLogDirs {
    type Request = AlterReplicaLogDirsRequest;
    type Response = AlterReplicaLogDirsResponse;
    const VERSIONS: RangeInclusive<i16> = 1..=2;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        if ctx.allows(Operation::Alter, Resource::CLUSTER) {
            return Authorization::Pass;
        }
        let refused = |partition| {
            AlterReplicaLogDirPartitionResult::default()
                .with_partition_index(partition)
                .with_error_code(ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0)
        };
        let topics = request.dirs.drain(..).flat_map(|dir| dir.topics);
        let results = topics.map(|topic| {
            AlterReplicaLogDirTopicResult::default()
                .with_topic_name(topic.name)
                .with_partitions(topic.partitions.into_iter().map(refused).collect())
        });
        Authorization::refuse(AlterReplicaLogDirsResponse::default().with_results(results.collect()))
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let mut target_dirs: BTreeMap<StrBytes, BTreeMap<i32, StrBytes>> = BTreeMap::new();
        for dir in request.dirs {
            for topic in dir.topics {
                let partitions = target_dirs.entry(topic.name.0).or_default();
                partitions
                    .extend(topic.partitions.into_iter().map(|partition| (partition, dir.path.clone())));
            }
        }
        // As in Kafka, the response omits topics without partitions.
        target_dirs.retain(|_, partitions| !partitions.is_empty());
        self.replicas.probe_dirs();
        let results: Vec<AlterReplicaLogDirTopicResult> =
            target_dirs.into_iter().map(|(name, partitions)| self.alter(name, partitions)).collect();
        let count =
            results.iter().flat_map(|topic| &topic.partitions).filter(|one| one.error_code == 0).count();
        if count > 0 {
            tracing::info!("{} assigned log directories to {count} replicas", ctx.principal);
        }
        Reply::Now(AlterReplicaLogDirsResponse::default().with_results(results))
    }
}

impl AlterReplicaLogDirs {
    fn alter(&self, name: StrBytes, partitions: BTreeMap<i32, StrBytes>) -> AlterReplicaLogDirTopicResult {
        let topic: Arc<str> = Arc::from(&*name);
        let partitions = partitions.into_iter().map(|(partition, path)| {
            let name = TopicPartition { topic: Arc::clone(&topic), partition };
            let code = self.replicas.alter_log_dir(&name, &path).err().unwrap_or(ErrorCode::NONE);
            if code != ErrorCode::NONE {
                tracing::warn!("Unable to alter log dirs for {name}: {code}");
            }
            AlterReplicaLogDirPartitionResult::default()
                .with_partition_index(partition)
                .with_error_code(code.0)
        });
        let partitions = partitions.collect();
        AlterReplicaLogDirTopicResult::default().with_topic_name(TopicName(name)).with_partitions(partitions)
    }
}

#[cfg(test)]
mod tests {
    use ottla_codec::{
        messages::{
            DescribeLogDirsRequest,
            alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic},
            describe_log_dirs_request::DescribableLogDirTopic,
        },
        persisted::metadata::{FeatureLevelRecord, MetadataRecord, PartitionRecord, TopicRecord},
    };
    use ottla_metadata::{Image, MetadataEntry, directory, feature};
    use ottla_replica_manager::ReplicaOptions;
    use ottla_storage::{DirOptions, LogDir, MetaProperties};
    use ottla_types::Clock;
    use uuid::Uuid;

    use super::*;
    use crate::{
        api::describe_log_dirs::DescribeLogDirs,
        testing::{FrozenClock, ask},
    };

    struct Node {
        dirs: tempfile::TempDir,
        replicas: Arc<ReplicaManager>,
    }

    impl Node {
        /// Creates a broker with four dirs: `c` is cordoned and `d` is offline. Topic `t` has four
        /// partitions, and the last one is on another broker.
        fn new() -> Self {
            let dirs = tempfile::tempdir().expect("a temporary directory");
            let clock: Arc<dyn Clock> = Arc::new(FrozenClock);
            let open = |(number, name)| {
                let path = dirs.path().join(name);
                let directory_id = Some(Uuid::from_u128(number));
                let meta = MetaProperties { cluster_id: "test".into(), node_id: 1, directory_id };
                meta.format(&path).expect("formats");
                LogDir::open(path, DirOptions::default(), clock.clone()).expect("opens")
            };
            let open = [(1000, "a"), (1001, "b"), (1002, "c")].map(open).into();
            let mut options = ReplicaOptions::new(1);
            options.offline_dirs = vec![dirs.path().join("d")];
            let cordoned = dirs.path().join("c").to_string_lossy().into_owned();
            Arc::make_mut(&mut options.config).dirs.cordoned = vec![cordoned];
            let replicas = ReplicaManager::open(options, open, clock).expect("opens");
            let mut image = Image::new();
            let mut apply = |record: MetadataRecord| image.apply(&MetadataEntry::at_level(record, i16::MAX));
            let version = FeatureLevelRecord::default().with_name(feature::METADATA_VERSION.into());
            apply(version.with_feature_level(directory::CORDON_LEVEL).into());
            let id = Uuid::from_u128(77);
            apply(TopicRecord::default().with_name("t".to_owned().into()).with_topic_id(id).into());
            for partition in 0..4 {
                let holder = if partition == 3 { 2 } else { 1 };
                let record = PartitionRecord::default()
                    .with_topic_id(id)
                    .with_partition_id(partition)
                    .with_replicas(vec![holder])
                    .with_isr(vec![holder])
                    .with_leader(holder)
                    .with_leader_epoch(0)
                    .with_partition_epoch(0)
                    .with_directories(vec![Uuid::from_u128(1)]);
                apply(record.into());
            }
            replicas.apply_image(&Arc::new(image), &replicas.config());
            Self { dirs, replicas }
        }

        fn path(&self, name: &str) -> String {
            self.dirs.path().join(name).to_string_lossy().into_owned()
        }

        async fn alter(&self, path: &str, topic: &str, partition: i32) -> Vec<(String, i32, i16)> {
            let topic = AlterReplicaLogDirTopic::default()
                .with_name(TopicName(StrBytes::from_string(topic.to_owned())))
                .with_partitions(vec![partition]);
            let dir = AlterReplicaLogDir::default()
                .with_path(StrBytes::from_string(path.to_owned()))
                .with_topics(vec![topic]);
            let request = AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]);
            let answer = ask(&AlterReplicaLogDirs { replicas: self.replicas.clone() }, 2, request).await;
            let each = answer.results.iter().flat_map(|topic| {
                topic
                    .partitions
                    .iter()
                    .map(|it| (topic.topic_name.to_string(), it.partition_index, it.error_code))
            });
            each.collect()
        }

        /// Returns name, error code, cordoned flag and partitions of each dir.
        async fn describe(
            &self,
            target_dirs: Option<&[(&str, &[i32])]>,
        ) -> Vec<(String, i16, bool, Vec<i32>)> {
            let dirs: Vec<_> = ["a", "b", "c", "d"].map(|name| self.path(name)).into();
            let topics = target_dirs.map(|topics| {
                let topic = |(name, partitions): &(&str, &[i32])| {
                    DescribableLogDirTopic::default()
                        .with_topic(TopicName(StrBytes::from_string((*name).to_owned())))
                        .with_partitions(partitions.to_vec())
                };
                topics.iter().map(topic).collect()
            });
            let request = DescribeLogDirsRequest::default().with_topics(topics);
            let answer = ask(&DescribeLogDirs::new(self.replicas.clone(), &dirs), 5, request).await;
            assert_eq!(answer.error_code, 0);
            let dirs = answer.results.iter().map(|dir| {
                let name = dir.log_dir.rsplit('/').next().unwrap_or_default().to_owned();
                assert_eq!(dir.error_code == 0, dir.total_bytes > 0 && dir.usable_bytes >= 0);
                let all = dir.topics.iter().flat_map(|topic| &topic.partitions);
                (name, dir.error_code, dir.is_cordoned, all.map(|it| it.partition_index).collect())
            });
            dirs.collect()
        }
    }

    fn dir(name: &str, code: i16, cordoned: bool, partitions: &[i32]) -> (String, i16, bool, Vec<i32>) {
        (name.to_owned(), code, cordoned, partitions.to_vec())
    }

    /// Kafka 4.4.0 returns the same errors.
    #[tokio::test]
    async fn refuses_invalid_moves_as_kafka_does() {
        let node = Node::new();
        let a = node.path("a");
        let b = node.path("b");
        let one = |code| vec![("t".to_owned(), 0, code)];
        assert_eq!(node.alter("/nowhere", "t", 0).await, one(57));
        assert_eq!(node.alter("a", "t", 0).await, one(57));
        assert_eq!(node.alter(&format!("{b}/"), "t", 0).await, one(57));
        assert_eq!(node.alter(&node.path("d"), "t", 0).await, one(56));
        assert_eq!(node.alter(&node.path("c"), "t", 0).await, one(39));
        assert_eq!(node.alter(&a, "t", 0).await, one(0), "the log is in this dir already");
        assert_eq!(node.alter(&a, "unknown", 0).await, [("unknown".to_owned(), 0, 3)]);
        assert_eq!(node.alter(&a, "t", 9).await, [("t".to_owned(), 9, 3)]);
        assert_eq!(node.alter(&a, "t", 3).await, [("t".to_owned(), 3, 9)], "on another broker");
        let long = "x".repeat(245);
        assert_eq!(node.alter(&a, &long, 0).await, [(long.clone(), 0, 17)]);
    }

    #[tokio::test]
    async fn describes_the_requested_partitions_of_each_dir() {
        let node = Node::new();
        let all = [
            dir("a", 0, false, &[0, 2]),
            dir("b", 0, false, &[1]),
            dir("c", 0, true, &[]),
            dir("d", 56, false, &[]),
        ];
        assert_eq!(node.describe(None).await, all);
        let some = [
            dir("a", 0, false, &[0]),
            dir("b", 0, false, &[1]),
            dir("c", 0, true, &[]),
            dir("d", 56, false, &[]),
        ];
        assert_eq!(node.describe(Some(&[("t", &[0, 1]), ("x", &[0])])).await, some);
        let none = [
            dir("a", 0, false, &[]),
            dir("b", 0, false, &[]),
            dir("c", 0, true, &[]),
            dir("d", 56, false, &[]),
        ];
        assert_eq!(node.describe(Some(&[])).await, none);
        node.alter(&node.path("b"), "t", 0).await;
        let moved = [dir("a", 0, false, &[2]), dir("b", 0, false, &[0, 1])];
        for _ in 0..1_000 {
            if node.describe(None).await[..2] == moved {
                return;
            }
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        panic!("the log was not moved: {:?}", node.describe(None).await);
    }
}
