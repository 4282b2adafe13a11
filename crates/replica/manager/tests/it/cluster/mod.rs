//! Several brokers in one process: real replicas on temporary directories, a small controller, and a network
//! that loses, delays and repeats responses.
#![allow(dead_code, missing_docs, unreachable_pub, reason = "each test file uses a part")]

use std::{
    collections::{BTreeMap, HashSet},
    sync::{
        Arc, Weak,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use ottla_codec::{
    messages::{
        AlterPartitionRequest, AlterPartitionResponse, AssignReplicasToDirsRequest,
        AssignReplicasToDirsResponse, BrokerId, FetchRequest, FetchResponse, ListOffsetsRequest,
        ListOffsetsResponse, alter_partition_response, assign_replicas_to_dirs_response, fetch_response,
        list_offsets_response,
    },
    persisted::metadata::{
        ConfigRecord, FeatureLevelRecord, MetadataRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord,
        register_broker_record::BrokerEndpoint,
    },
};
use ottla_metadata::{Image, MetadataEntry, Partition, ResourceType, directory, partition_record};
use ottla_net::{FramePart, peer::PeerError};
use ottla_replica_manager::{
    ControllerClient, FetchIsolation, FetchPosition, FollowerFetch, Isolation, LeaderConnection,
    LeaderConnector, LongPoll, OffsetQuery, ReadRequest, Replica, ReplicaManager, ReplicaOptions,
    ReplicationContext,
};
use ottla_storage::{DirOptions, LogDir, MetaProperties};
use ottla_types::{Clock, ErrorCode, Millis, NodeId, SystemClock, TopicId, TopicPartitionId};
use parking_lot::{Mutex, ReentrantMutex};
use rustix::fs::{FlockOperation, flock};
use tokio::{sync::watch, time::Instant};
use uuid::Uuid;

pub const TOPIC: TopicId = TopicId(Uuid::from_u128(77));

/// The system's clock, whose monotonic time the test can move forward.
struct SkippingClock {
    system: SystemClock,
    skipped_ms: AtomicU64,
}

impl Clock for SkippingClock {
    fn wall(&self) -> Millis {
        self.system.wall()
    }

    fn monotonic(&self) -> Duration {
        self.system.monotonic() + Duration::from_millis(self.skipped_ms.load(Ordering::Relaxed))
    }
}

pub struct Cluster {
    dirs: BTreeMap<NodeId, tempfile::TempDir>,
    pub brokers: Mutex<BTreeMap<NodeId, Arc<ReplicaManager>>>,
    image: Mutex<Image>,
    /// Held from reading the image until all brokers have the changed one. The test and the controller's
    /// tasks could otherwise overwrite each other's changes, or publish an older image last.
    pub deciding: ReentrantMutex<()>,
    /// Broken connections, from one broker to another.
    cut: Mutex<HashSet<(NodeId, NodeId)>>,
    /// Lost responses per thousand.
    pub loss: AtomicU32,
    /// Maximum delay of a response in ms.
    pub delay: AtomicU32,
    seed: AtomicU64,
    epochs: AtomicU64,
    clock: Arc<SkippingClock>,
    lag_ms: i64,
    wait_max_ms: i32,
    /// True if leaders answer fetches soon, whatever their maximum wait is.
    short_polls: watch::Sender<bool>,
    /// Opened connections, from one broker to another.
    pub links: Mutex<Vec<(NodeId, NodeId)>>,
    /// `replica.fetch.max.bytes` of brokers that start later. Their limit for a whole response is ten times
    /// as much.
    pub fetch_max_bytes: Mutex<Option<i32>>,
    pub fetches: FetchCounts,
    /// The error with which the controller rejects AssignReplicasToDirs.
    pub dirs_error: Mutex<Option<ErrorCode>>,
}

/// Counters of the followers' Fetch requests.
#[derive(Default)]
pub struct FetchCounts {
    pub with_records: AtomicU32,
    /// Requests with a maximum wait of 0.
    pub ahead: AtomicU32,
    /// Partitions whose fetch offset was beyond the follower's log end, when the request was sent.
    pub early: AtomicU32,
}

/// Returns the id of a broker's log directory in [`Cluster::start_with_dirs`].
pub fn dir_id(node: NodeId) -> Uuid {
    Uuid::from_u128(1000 + u128::from(node.unsigned_abs()))
}

/// Applies an image, with the configuration that it gives to the broker.
fn apply(broker: &ReplicaManager, image: &Arc<Image>) {
    let cluster = image.configs.broker_default();
    let own = image.configs.broker(broker.node());
    broker.apply_image(image, &broker.config().reconfigure(cluster, own));
}

impl Cluster {
    /// Starts brokers 1 to `nodes`, and a topic with replicas on all of them. Broker 1 leads.
    pub fn start(nodes: i32, partitions: i32, lag_ms: i64) -> Arc<Self> {
        Self::start_with(nodes, partitions, lag_ms, 500)
    }

    /// The same, with `replica.fetch.wait.max.ms`.
    pub fn start_with(nodes: i32, partitions: i32, lag_ms: i64, wait_max_ms: i32) -> Arc<Self> {
        Self::build(nodes, partitions, lag_ms, wait_max_ms, false)
    }

    /// Starts brokers with one partition, and a controller that knows their log directories.
    pub fn start_with_dirs(nodes: i32, lag_ms: i64) -> Arc<Self> {
        Self::build(nodes, 1, lag_ms, 100, true)
    }

    fn build(nodes: i32, partitions: i32, lag_ms: i64, wait_max_ms: i32, has_dirs: bool) -> Arc<Self> {
        let mut dirs = BTreeMap::new();
        for node in 1..=nodes {
            let dir = tempfile::tempdir().expect("a temporary directory");
            let directory_id = has_dirs.then(|| dir_id(node));
            let meta = MetaProperties { cluster_id: "test".into(), node_id: node, directory_id };
            meta.format(dir.path()).expect("formats");
            dirs.insert(node, dir);
        }
        let cluster = Arc::new(Self {
            dirs,
            brokers: Mutex::default(),
            image: Mutex::new(Image::new()),
            deciding: ReentrantMutex::new(()),
            cut: Mutex::default(),
            loss: AtomicU32::new(0),
            delay: AtomicU32::new(0),
            seed: AtomicU64::new(1),
            epochs: AtomicU64::new(100),
            clock: Arc::new(SkippingClock { system: SystemClock::new(), skipped_ms: AtomicU64::new(0) }),
            lag_ms,
            wait_max_ms,
            short_polls: watch::Sender::new(false),
            links: Mutex::default(),
            fetch_max_bytes: Mutex::default(),
            fetches: FetchCounts::default(),
            dirs_error: Mutex::new((!has_dirs).then_some(ErrorCode::UNSUPPORTED_VERSION)),
        });
        if has_dirs {
            let version = FeatureLevelRecord::default().with_name("metadata.version".to_owned().into());
            cluster.change(version.with_feature_level(27));
        }
        cluster.change(TopicRecord::default().with_name("a".to_owned().into()).with_topic_id(TOPIC.0));
        let replicas: Vec<BrokerId> = (1..=nodes).map(BrokerId).collect();
        for partition in 0..partitions {
            let record = PartitionRecord::default()
                .with_topic_id(TOPIC.0)
                .with_partition_id(partition)
                .with_replicas(replicas.iter().map(|id| id.0).collect())
                .with_isr(replicas.iter().map(|id| id.0).collect())
                .with_leader(1)
                .with_leader_epoch(0)
                .with_partition_epoch(0);
            cluster.change(record);
        }
        for node in 1..=nodes {
            cluster.boot(node);
        }
        cluster
    }

    fn change(&self, record: impl Into<MetadataRecord>) {
        self.image.lock().apply(&MetadataEntry::at_level(record, i16::MAX));
    }

    /// Sets `num.replica.fetchers` on all brokers.
    pub fn set_fetchers(&self, fetchers: u32) {
        let record = ConfigRecord::default()
            .with_resource_type(ResourceType::BROKER.0)
            .with_resource_name("".to_owned().into())
            .with_name("num.replica.fetchers".to_owned().into())
            .with_value(Some(fetchers.to_string().into()));
        self.change(record);
        self.publish();
    }

    /// Sets a value on the topic.
    pub fn set_on_topic(&self, key: &str, value: &str) {
        let record = ConfigRecord::default()
            .with_resource_type(ResourceType::TOPIC.0)
            .with_resource_name("a".to_owned().into())
            .with_name(key.to_owned().into())
            .with_value(Some(value.to_owned().into()));
        self.change(record);
        self.publish();
    }

    /// Applies the image on all brokers.
    pub fn publish(&self) {
        let _deciding = self.deciding.lock();
        let image = Arc::new(self.image.lock().clone());
        let brokers: Vec<_> = self.brokers.lock().values().cloned().collect();
        brokers.iter().for_each(|broker| apply(broker, &image));
    }

    fn register(&self, node: NodeId, epoch: i64, fenced: bool) {
        let endpoint = BrokerEndpoint::default()
            .with_name("PLAINTEXT".to_owned().into())
            .with_host(format!("broker-{node}").into())
            .with_port(9092);
        self.change(
            RegisterBrokerRecord::default()
                .with_broker_id(node)
                .with_broker_epoch(epoch)
                .with_fenced(fenced)
                .with_end_points(vec![endpoint]),
        );
    }

    /// Starts a broker on its directory.
    pub fn boot(self: &Arc<Self>, node: NodeId) {
        let epoch = self.epochs.fetch_add(1, Ordering::Relaxed) as i64;
        self.register(node, epoch, false);
        let path = self.dirs[&node].path();
        let dir = LogDir::open(path, DirOptions::default(), self.clock.clone()).expect("opens");
        let mut options = ReplicaOptions::new(node);
        options.state_memory = crate::producers::small_memory();
        let config = Arc::make_mut(&mut options.config);
        config.replica_lag_time_max_ms = self.lag_ms;
        config.replica_fetch.wait_max_ms = self.wait_max_ms;
        if let Some(bytes) = *self.fetch_max_bytes.lock() {
            config.replica_fetch.max_bytes = bytes;
            config.replica_fetch.response_max_bytes = 10 * bytes;
        }
        // Records in tests have old timestamps, so the retention thread would delete them in a slow run.
        config.cleaner.enable = false;
        config.dirs.log_initial_task_delay_ms = 86_400_000;
        let manager = ReplicaManager::open(options, vec![dir], self.clock.clone()).expect("opens");
        apply(&manager, &Arc::new(self.image.lock().clone()));
        manager.start_replication(ReplicationContext {
            connector: Arc::new(Links { cluster: Arc::downgrade(self), from: node }),
            controller: Arc::new(Controller { cluster: Arc::downgrade(self) }),
            runtime: tokio::runtime::Handle::current(),
        });
        manager.set_broker_epoch(epoch);
        self.brokers.lock().insert(node, manager);
        self.publish();
    }

    /// Ends a broker without closing anything. Its partitions get other leaders.
    pub async fn kill(&self, node: NodeId) {
        let manager = self.brokers.lock().remove(&node).expect("it runs");
        manager.halt();
        let weak = Arc::downgrade(&manager);
        drop(manager);
        // Running requests briefly keep a reference to the broker, and its fetchers to the log directory.
        let lock = std::fs::File::open(self.dirs[&node].path().join(".lock")).expect("opens");
        let is_unlocked = || flock(&lock, FlockOperation::NonBlockingLockExclusive).is_ok();
        self.until("the killed broker is unused", || weak.strong_count() == 0 && is_unlocked()).await;
        let epoch = self.image.lock().broker(node).expect("registered").epoch;
        self.register(node, epoch, true);
        self.fence(node);
    }

    /// Removes a broker from each ISR that has other members, and moves its leaderships to those.
    pub fn fence(&self, node: NodeId) {
        let _deciding = self.deciding.lock();
        let topic = self.image.lock().topic_by_id(TOPIC).cloned().expect("there");
        for (number, partition) in topic.iter() {
            let mut after = Partition::clone(partition);
            if after.isr.len() > 1 {
                after.isr.retain(|member| *member != node);
            }
            if after.leader == node {
                let alive = self.brokers.lock();
                let next = after.isr.iter().find(|member| alive.contains_key(member)).copied();
                after.leader = next.unwrap_or(-1);
                after.leader_epoch += 1;
            }
            self.replace(number, after);
        }
        self.publish();
    }

    /// Makes `node` the leader, without changing the ISR.
    pub fn lead(&self, number: i32, node: NodeId) {
        let _deciding = self.deciding.lock();
        let mut after = self.partition(number);
        after.leader = node;
        after.leader_epoch += 1;
        self.replace(number, after);
        self.publish();
    }

    pub fn replace(&self, number: i32, mut after: Partition) {
        let before = self.partition(number);
        if after == before {
            return;
        }
        after.partition_epoch = before.partition_epoch + 1;
        let topic = self.image.lock().topic_by_id(TOPIC).cloned().expect("there");
        self.change(partition_record(&topic, number, &after));
    }

    pub fn partition(&self, number: i32) -> Partition {
        Partition::clone(self.image.lock().partition_by_id(TOPIC, number).expect("there"))
    }

    /// Returns the path of a broker's log directory.
    pub fn path(&self, node: NodeId) -> &std::path::Path {
        self.dirs[&node].path()
    }

    /// Records the log directory that a broker has reported for its replica.
    fn assign_dir(&self, node: NodeId, number: i32, dir: Uuid) {
        let _deciding = self.deciding.lock();
        let mut after = self.partition(number);
        let place = after.replicas.iter().position(|replica| *replica == node).expect("is a replica");
        after.directories.resize(after.replicas.len(), directory::MIGRATING);
        after.directories[place] = dir;
        self.replace(number, after);
        self.publish();
    }

    pub fn broker(&self, node: NodeId) -> Option<Arc<ReplicaManager>> {
        self.brokers.lock().get(&node).cloned()
    }

    pub fn replica(&self, node: NodeId, number: i32) -> Arc<Replica> {
        let broker = self.broker(node).expect("it runs");
        broker.by_id(TopicPartitionId { topic: TOPIC, partition: number }).expect("hosted")
    }

    pub fn cut(&self, from: NodeId, to: NodeId, cut: bool) {
        let mut pairs = self.cut.lock();
        if cut {
            pairs.insert((from, to))
        } else {
            pairs.remove(&(from, to))
        };
    }

    /// Shortens all long polls from now on, because followers learn a new high watermark only from a
    /// response.
    pub fn shorten_polls(&self) {
        self.short_polls.send_replace(true);
    }

    /// Moves the monotonic clock of all brokers forward.
    pub fn skip(&self, ms: i64) {
        self.clock.skipped_ms.fetch_add(ms.unsigned_abs(), Ordering::Relaxed);
    }

    /// Returns a pseudorandom number. The order of calls determines the sequence.
    pub fn chance(&self, below: u32) -> u32 {
        let mixed = self.seed.fetch_add(0x9E37_79B9_7F4A_7C15, Ordering::Relaxed);
        let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        ((mixed ^ (mixed >> 31)) >> 33) as u32 % below.max(1)
    }

    /// Returns the bytes of a replica's log.
    pub fn log(&self, node: NodeId, number: i32) -> Bytes {
        let mut all = BytesMut::new();
        let replica = self.replica(node, number);
        for batch in replica.batches(replica.view().log_start) {
            all.extend_from_slice(&batch.expect("sound").bytes);
        }
        all.freeze()
    }

    /// Waits until `good` returns true. Panics after two minutes.
    pub async fn until(&self, what: &str, mut good: impl FnMut() -> bool) {
        for _ in 0..24_000 {
            if good() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let views: Vec<NodeId> = self.brokers.lock().keys().copied().collect();
        let views: Vec<_> = views.iter().map(|node| (*node, self.replica(*node, 0).view())).collect();
        panic!("not in time: {what}: {:?} {views:?}", self.partition(0));
    }

    /// Waits until all running brokers have the same log, and all of it is committed.
    pub async fn in_step(&self, number: i32) {
        let nodes: Vec<NodeId> = self.brokers.lock().keys().copied().collect();
        self.until("in step", || {
            let leader = self.partition(number).leader;
            let Some(broker) = self.broker(leader) else { return false };
            let id = TopicPartitionId { topic: TOPIC, partition: number };
            let end = broker.by_id(id).expect("hosted").view();
            end.is_leader
                && self.partition(number).isr.len() == nodes.len()
                && nodes.iter().all(|node| {
                    let view = self.replica(*node, number).view();
                    view.log_end == end.log_end && view.high_watermark == end.log_end
                })
        })
        .await;
        let first = self.log(nodes[0], number);
        for node in &nodes[1..] {
            let other = self.log(*node, number);
            let same = first.iter().zip(&other).take_while(|(a, b)| a == b).count();
            assert!(first == other, "replicas {} and {node} differ from byte {same} on", nodes[0]);
        }
    }
}

struct Controller {
    cluster: Weak<Cluster>,
}

impl ControllerClient for Controller {
    fn alter_partition(
        &self,
        request: AlterPartitionRequest,
    ) -> BoxFuture<'_, Result<AlterPartitionResponse, ErrorCode>> {
        Box::pin(async move {
            let cluster = self.cluster.upgrade().ok_or(ErrorCode::NOT_CONTROLLER)?;
            if cluster.chance(1000) < cluster.loss.load(Ordering::Relaxed) {
                return Err(ErrorCode::NOT_CONTROLLER);
            }
            let _deciding = cluster.deciding.lock();
            let mut partitions = Vec::new();
            for wanted in request.topics.iter().flat_map(|topic| &topic.partitions) {
                let mut after = cluster.partition(wanted.partition_index);
                let isr: Vec<NodeId> =
                    wanted.new_isr_with_epochs.iter().map(|member| member.broker_id.0).collect();
                let result = alter_partition_response::PartitionData::default()
                    .with_partition_index(wanted.partition_index);
                let stale = after.leader != request.broker_id.0 || after.leader_epoch != wanted.leader_epoch;
                let image = cluster.image.lock().clone();
                let gone = |member: &ottla_codec::messages::alter_partition_request::BrokerState| {
                    let id = member.broker_id.0;
                    cluster.broker(id).is_none()
                        || (member.broker_epoch != -1
                            && image.broker(id).map(|broker| broker.epoch) != Some(member.broker_epoch))
                };
                let error = if stale {
                    ErrorCode::FENCED_LEADER_EPOCH
                } else if after.partition_epoch != wanted.partition_epoch {
                    ErrorCode::INVALID_UPDATE_VERSION
                } else if wanted.new_isr_with_epochs.iter().any(gone) {
                    ErrorCode::INELIGIBLE_REPLICA
                } else {
                    ErrorCode::NONE
                };
                if error != ErrorCode::NONE {
                    partitions.push(result.with_error_code(error.0));
                    continue;
                }
                after.isr = isr;
                cluster.replace(wanted.partition_index, after);
                let after = cluster.partition(wanted.partition_index);
                partitions.push(
                    result
                        .with_leader_id(BrokerId(after.leader))
                        .with_leader_epoch(after.leader_epoch)
                        .with_partition_epoch(after.partition_epoch)
                        .with_isr(after.isr.iter().copied().map(BrokerId).collect()),
                );
            }
            cluster.publish();
            let topic = alter_partition_response::TopicData::default()
                .with_topic_id(TOPIC.0)
                .with_partitions(partitions);
            Ok(AlterPartitionResponse::default().with_topics(vec![topic]))
        })
    }

    fn assign_dirs(
        &self,
        request: AssignReplicasToDirsRequest,
    ) -> BoxFuture<'_, Result<AssignReplicasToDirsResponse, ErrorCode>> {
        use assign_replicas_to_dirs_response::{DirectoryData, PartitionData, TopicData};
        Box::pin(async move {
            let cluster = self.cluster.upgrade().ok_or(ErrorCode::NOT_CONTROLLER)?;
            if let Some(error) = *cluster.dirs_error.lock() {
                return Err(error);
            }
            let mut response = AssignReplicasToDirsResponse::default();
            for dir in &request.directories {
                let mut topic = TopicData::default().with_topic_id(TOPIC.0);
                for partition in dir.topics.iter().flat_map(|topic| &topic.partitions) {
                    let number = partition.partition_index;
                    cluster.assign_dir(request.broker_id.0, number, dir.id);
                    topic.partitions.push(PartitionData::default().with_partition_index(number));
                }
                let mut reported = DirectoryData::default().with_id(dir.id);
                reported.topics.push(topic);
                response.directories.push(reported);
            }
            Ok(response)
        })
    }
}

struct Links {
    cluster: Weak<Cluster>,
    from: NodeId,
}

impl LeaderConnector for Links {
    fn new_connection(&self, broker: NodeId, _: &str, _: u16) -> Arc<dyn LeaderConnection> {
        if let Some(cluster) = self.cluster.upgrade() {
            cluster.links.lock().push((self.from, broker));
        }
        let closed = tokio::sync::Notify::new();
        let last = Mutex::default();
        Arc::new(Link { cluster: self.cluster.clone(), from: self.from, to: broker, closed, last })
    }
}

struct Link {
    cluster: Weak<Cluster>,
    from: NodeId,
    to: NodeId,
    closed: tokio::sync::Notify,
    last: Mutex<Option<FetchResponse>>,
}

fn lost(why: &str) -> PeerError {
    PeerError::Connect(std::io::Error::other(why.to_owned()))
}

impl Link {
    fn reach(&self) -> Result<(Arc<Cluster>, Arc<ReplicaManager>), PeerError> {
        let cluster = self.cluster.upgrade().ok_or_else(|| lost("the test is over"))?;
        if cluster.cut.lock().contains(&(self.from, self.to)) {
            return Err(lost("cut off"));
        }
        let broker = cluster.broker(self.to).ok_or_else(|| lost("refused"))?;
        Ok((cluster, broker))
    }

    fn count(&self, request: &FetchRequest) {
        let Some(cluster) = self.cluster.upgrade() else { return };
        let Some(follower) = cluster.broker(self.from) else { return };
        cluster.fetches.ahead.fetch_add((request.max_wait_ms == 0).into(), Ordering::Relaxed);
        for wanted in request.topics.iter().flat_map(|topic| &topic.partitions) {
            let replica = follower.by_id(TopicPartitionId { topic: TOPIC, partition: wanted.partition });
            let is_early = replica.is_some_and(|replica| replica.view().log_end < wanted.fetch_offset);
            cluster.fetches.early.fetch_add(is_early.into(), Ordering::Relaxed);
        }
    }

    async fn answer(&self, mut request: FetchRequest) -> Result<FetchResponse, PeerError> {
        self.count(&request);
        // Imitates the rotation of a fetch session: partitions that have received the fewest records come
        // first.
        request.topics.iter_mut().for_each(|topic| topic.partitions.sort_by_key(|one| one.fetch_offset));
        let mut deadline = Instant::now() + Duration::from_millis(request.max_wait_ms.unsigned_abs().into());
        let mut arrived = true;
        loop {
            let (cluster, broker) = self.reach()?;
            let delay = cluster.chance(cluster.delay.load(Ordering::Relaxed) + 1);
            if delay > 0 {
                tokio::time::sleep(Duration::from_millis(delay.into())).await;
            }
            let poll = LongPoll::new(1);
            let (response, enough, still) = serve(&broker, &request, &poll, arrived);
            arrived = false;
            drop(broker);
            if enough || Instant::now() >= deadline {
                let (cluster, _) = self.reach()?;
                if cluster.chance(1000) < cluster.loss.load(Ordering::Relaxed) {
                    return Err(lost("the response was lost"));
                }
                let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
                let has_records =
                    partitions.any(|one| one.records.as_ref().is_some_and(|all| !all.is_empty()));
                cluster.fetches.with_records.fetch_add(has_records.into(), Ordering::Relaxed);
                // Sometimes the previous response arrives again.
                let again = cluster.chance(1000) < cluster.loss.load(Ordering::Relaxed);
                let before = self.last.lock().replace(response.clone());
                return Ok(if again { before.unwrap_or(response) } else { response });
            }
            if still {
                let shortened = async {
                    let _ = cluster.short_polls.subscribe().wait_for(|short| *short).await;
                    tokio::time::sleep(Duration::from_millis(100)).await;
                };
                tokio::select! {
                    _ = poll.wait_until(deadline) => {}
                    () = shortened => deadline = Instant::now(),
                }
            }
        }
    }
}

/// Answers a follower's fetch like the router, but without sessions.
fn serve(
    broker: &Arc<ReplicaManager>,
    request: &FetchRequest,
    poll: &LongPoll,
    arrived: bool,
) -> (FetchResponse, bool, bool) {
    let state = &request.replica_state;
    let mut enough = false;
    let mut still = true;
    let mut sent = 0;
    let mut topics = Vec::new();
    for topic in &request.topics {
        let mut partitions = Vec::new();
        for wanted in &topic.partitions {
            let id = TopicPartitionId { topic: TopicId(topic.topic_id), partition: wanted.partition };
            let mut result = fetch_response::PartitionData::default().with_partition_index(wanted.partition);
            let Some(replica) = broker.by_id(id) else {
                enough = true;
                partitions.push(result.with_error_code(ErrorCode::UNKNOWN_TOPIC_ID.0));
                continue;
            };
            let fetched = replica.read(&ReadRequest {
                position: FetchPosition {
                    from: wanted.fetch_offset,
                    current_leader_epoch: wanted.current_leader_epoch,
                    last_fetched_epoch: wanted.last_fetched_epoch,
                    leader_only: true,
                },
                max_bytes: (wanted.partition_max_bytes as usize)
                    .min((request.max_bytes as usize).saturating_sub(sent)),
                at_least_one_batch: sent == 0,
                reader: FetchIsolation::Follower(state.replica_id.0),
            });
            sent += fetched.bytes;
            let checked = replica.check_follower(state.replica_id.0, state.replica_epoch, true);
            if let (ErrorCode::NONE, Err(code)) = (fetched.error, checked) {
                enough = true;
                partitions.push(result.with_error_code(code.0));
                continue;
            }
            if arrived && !fetched.is_final() {
                broker.follower_fetched(
                    &replica,
                    fetched.view.leader_epoch,
                    FollowerFetch {
                        broker: state.replica_id.0,
                        broker_epoch: state.replica_epoch,
                        offset: wanted.fetch_offset,
                        log_start: wanted.log_start_offset,
                    },
                );
            }
            enough |= fetched.is_final() || fetched.bytes > 0;
            still &= poll.watch(&replica, &fetched.view, true);
            let mut records = BytesMut::new();
            for part in &fetched.records {
                match part {
                    FramePart::Bytes(bytes) => records.extend_from_slice(bytes),
                    FramePart::File { file, offset, len } => {
                        let mut bytes = vec![0; *len];
                        std::os::unix::fs::FileExt::read_exact_at(&**file, &mut bytes, *offset)
                            .expect("a whole range");
                        records.extend_from_slice(&bytes);
                    }
                }
            }
            if let Some(end) = fetched.diverging {
                result.diverging_epoch.epoch = end.epoch;
                result.diverging_epoch.end_offset = end.end_offset;
            }
            partitions.push(
                result
                    .with_error_code(fetched.error.0)
                    .with_high_watermark(fetched.view.high_watermark)
                    .with_log_start_offset(fetched.view.log_start)
                    .with_records(Some(records.freeze())),
            );
        }
        topics.push(
            fetch_response::FetchableTopicResponse::default()
                .with_topic_id(topic.topic_id)
                .with_partitions(partitions),
        );
    }
    (FetchResponse::default().with_responses(topics), enough, still)
}

impl LeaderConnection for Link {
    fn fetch(&self, request: FetchRequest) -> BoxFuture<'_, Result<FetchResponse, PeerError>> {
        Box::pin(async move {
            tokio::select! {
                answer = self.answer(request) => answer,
                () = self.closed.notified() => Err(lost("closed")),
            }
        })
    }

    fn list_offsets(
        &self,
        request: ListOffsetsRequest,
    ) -> BoxFuture<'_, Result<ListOffsetsResponse, PeerError>> {
        Box::pin(async move {
            let (_, broker) = self.reach()?;
            let mut topics = Vec::new();
            for topic in &request.topics {
                let mut partitions = Vec::new();
                for wanted in &topic.partitions {
                    let id = TopicPartitionId { topic: TOPIC, partition: wanted.partition_index };
                    let query =
                        if wanted.timestamp == -1 { OffsetQuery::Latest } else { OffsetQuery::Earliest };
                    let replica = broker.by_id(id).ok_or_else(|| lost("not hosted"))?;
                    let epoch = wanted.current_leader_epoch;
                    let found = replica.list_offset(query, Isolation::Replica, epoch);
                    let result = list_offsets_response::ListOffsetsPartitionResponse::default()
                        .with_partition_index(wanted.partition_index);
                    partitions.push(match found {
                        Ok(found) => result.with_offset(found.offset),
                        Err(code) => result.with_error_code(code.0),
                    });
                }
                topics.push(
                    list_offsets_response::ListOffsetsTopicResponse::default()
                        .with_name(topic.name.clone())
                        .with_partitions(partitions),
                );
            }
            Ok(ListOffsetsResponse::default().with_topics(topics))
        })
    }

    fn end_of_epoch(
        &self,
        _: ottla_codec::messages::OffsetForLeaderEpochRequest,
    ) -> BoxFuture<'_, Result<ottla_codec::messages::OffsetForLeaderEpochResponse, PeerError>> {
        panic!("only followers of tiered partitions ask for the end of an epoch")
    }

    fn close(&self) {
        self.closed.notify_waiters();
    }
}
