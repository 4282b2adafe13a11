//! Controllers on real driver threads, with temporary directories.
#![allow(dead_code, unreachable_pub, missing_docs, reason = "each test binary uses a part of this")]

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};

use ottla_codec::{
    StrBytes,
    messages::{
        BrokerHeartbeatRequest, BrokerId, BrokerRegistrationRequest, CreateTopicsRequest, TopicName,
        broker_registration_request::{Feature, Listener},
        create_topics_request::CreatableTopic,
    },
    persisted::metadata::MetadataRecord,
};
use ottla_controller_core::{
    Command, CommandResponse, Controller, Settings, State, bootstrap_features, supported_features,
};
use ottla_metadata::{Image, ImageCell, MetadataEntry, records};
use ottla_raft::{
    Codec, DriverContext, InitialVoters, MemoryLog, Message, MetadataLog, Options, RaftError, RunningDriver,
    Voter,
};
use ottla_records::{Batch, StampedBatch};
use ottla_storage::Store;
use ottla_types::{LeaderEpoch, NodeId, Offset, SystemClock};
use uuid::Uuid;

/// A metadata log that outlives its driver, as a disk does.
#[derive(Clone, Default)]
pub struct Disk(pub Arc<Mutex<MemoryLog>>);

impl MetadataLog for Disk {
    fn start(&self) -> Offset {
        self.0.lock().expect("no panic").start()
    }
    fn end(&self) -> Offset {
        self.0.lock().expect("no panic").end()
    }
    fn append(&mut self, batches: &[StampedBatch]) -> Result<(), RaftError> {
        self.0.lock().expect("no panic").append(batches)
    }
    fn sync(&mut self) -> Result<(), RaftError> {
        Ok(())
    }
    fn read(
        &self,
        from: Offset,
        each: &mut dyn FnMut(Batch) -> Result<(), RaftError>,
    ) -> Result<(), RaftError> {
        self.0.lock().expect("no panic").read(from, each)
    }
    fn epoch_at(&self, offset: Offset) -> Result<Option<LeaderEpoch>, RaftError> {
        self.0.lock().expect("no panic").epoch_at(offset)
    }
    fn truncate(&mut self, end: Offset) -> Result<(), RaftError> {
        self.0.lock().expect("no panic").truncate(end)
    }
    fn reset(&mut self, start: Offset) -> Result<(), RaftError> {
        self.0.lock().expect("no panic").reset(start)
    }
    fn advance_start(&mut self, start: Offset) -> Result<(), RaftError> {
        self.0.lock().expect("no panic").advance_start(start)
    }
    fn size(&self) -> u64 {
        self.0.lock().expect("no panic").size()
    }
}

pub fn text(s: &str) -> StrBytes {
    StrBytes::from_string(s.to_owned())
}

pub fn settings(node_id: NodeId) -> Arc<Settings> {
    Arc::new(Settings {
        node_id,
        cluster_id: "test-cluster".into(),
        num_partitions: 1,
        default_replication_factor: 1,
        delete_topic_enable: true,
        broker_session_timeout_ms: 9000,
        bootstrap: bootstrap_features(),
        bootstrap_records: Vec::new(),
        config: Arc::default(),
    })
}

pub fn codec() -> Codec<Controller> {
    Codec {
        encode: records::encode,
        decode: records::decode,
        stamp: MetadataEntry::batch,
        snapshot: State::snapshot,
        is_in_transaction: |state| state.image.open_transaction.is_some(),
        forced_snapshots: State::forced_snapshots,
        empty: State::emptied,
        set_position: State::set_snapshot_position,
    }
}

pub struct Node {
    pub id: NodeId,
    pub running: RunningDriver<Controller>,
    pub cell: Arc<ImageCell>,
}

pub struct Setup {
    pub id: NodeId,
    pub voters: Vec<NodeId>,
    pub dir: PathBuf,
    pub max_entries: u64,
    pub max_bytes_between_snapshots: u64,
    pub bootstrap_records: Vec<MetadataRecord>,
}

impl Setup {
    pub fn alone(dir: &Path) -> Self {
        Self {
            id: 1,
            voters: vec![1],
            dir: dir.to_owned(),
            max_entries: 10_000,
            max_bytes_between_snapshots: u64::MAX,
            bootstrap_records: Vec::new(),
        }
    }

    pub fn start(self, log: impl MetadataLog, send: impl FnMut(Vec<Message>) + Send + 'static) -> Node {
        let store = Store::open(&self.dir.join("store")).expect("a store");
        self.start_on(store, log, send)
    }

    pub fn start_on(
        self,
        store: Store,
        log: impl MetadataLog,
        send: impl FnMut(Vec<Message>) + Send + 'static,
    ) -> Node {
        self.try_start_on(store, log, send).expect("recovers")
    }

    pub fn try_start_on(
        self,
        store: Store,
        log: impl MetadataLog,
        send: impl FnMut(Vec<Message>) + Send + 'static,
    ) -> Result<Node, RaftError> {
        let voter = |id: &NodeId| Voter {
            id: *id,
            directory_id: Uuid::from_u128(u128::from(id.unsigned_abs())),
            endpoints: Vec::new(),
        };
        let cell = Arc::new(ImageCell::default());
        let mut seed = u64::from(self.id.unsigned_abs());
        let parts = DriverContext {
            codec: codec(),
            initial: State::new(Arc::new(Settings {
                bootstrap_records: self.bootstrap_records,
                ..Settings::clone(&settings(self.id))
            })),
            disk: ottla_raft::Disk::new(store, log, self.dir.clone(), Arc::default()),
            metrics: Arc::default(),
            clock: Arc::new(SystemClock::new()),
            rng: Box::new(move || {
                seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                seed ^ (seed >> 29)
            }),
            publish: {
                let cell = Arc::clone(&cell);
                Box::new(move |state: &State| cell.publish(Arc::new(state.image.clone())))
            },
            transport: Box::new(send),
        };
        let voters: Vec<Voter> = self.voters.iter().map(voter).collect();
        let own = voter(&self.id);
        let options = Options {
            max_bytes_between_snapshots: self.max_bytes_between_snapshots,
            max_entries: self.max_entries,
            retention_bytes: 0,
            ..Options::new(self.id, own.directory_id, InitialVoters::Dynamic(voters))
        };
        let running = ottla_raft::start(options, parts)?;
        Ok(Node { id: self.id, running, cell })
    }
}

impl Node {
    pub fn ask(&self, command: Command) -> CommandResponse {
        block_on(self.running.handle.submit(command)).expect("this node leads")
    }

    pub fn image(&self) -> Arc<Image> {
        self.cell.get()
    }

    /// Registers broker 1, unfences it, and returns its epoch.
    pub fn join(&self, previous_epoch: i64) -> i64 {
        let CommandResponse::RegisterBroker(registered) =
            self.ask(Command::RegisterBroker(registration(previous_epoch)))
        else {
            panic!("unexpected answer")
        };
        assert_eq!(registered.error_code, 0);
        let CommandResponse::BrokerHeartbeat(beat) = self.ask(heartbeat(registered.broker_epoch)) else {
            panic!("unexpected answer")
        };
        assert!(!beat.is_fenced);
        registered.broker_epoch
    }

    pub fn create(&self, name: &str, partitions: i32) {
        let CommandResponse::CreateTopics(answer) = self.ask(create(name, partitions)) else {
            panic!("unexpected answer")
        };
        assert_eq!((answer.topics[0].error_code, &answer.topics[0].error_message), (0, &None));
    }
}

pub fn create(name: &str, partitions: i32) -> Command {
    let topic = CreatableTopic::default()
        .with_name(TopicName(text(name)))
        .with_num_partitions(partitions)
        .with_replication_factor(-1);
    Command::CreateTopics(CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(1000))
}

/// Returns a heartbeat of broker 1, which has read its own registration.
pub fn heartbeat(epoch: i64) -> Command {
    let beat = BrokerHeartbeatRequest::default()
        .with_broker_id(BrokerId(1))
        .with_broker_epoch(epoch)
        .with_current_metadata_offset(epoch)
        .with_cordoned_log_dirs(Some(Vec::new()));
    Command::BrokerHeartbeat(beat)
}

pub fn registration(previous_epoch: i64) -> BrokerRegistrationRequest {
    let feature = |range: ottla_metadata::FeatureRange| {
        Feature::default()
            .with_name(text(&range.name))
            .with_min_supported_version(range.min)
            .with_max_supported_version(range.max)
    };
    BrokerRegistrationRequest::default()
        .with_broker_id(BrokerId(1))
        .with_cluster_id(text("test-cluster"))
        .with_incarnation_id(Uuid::from_u128(previous_epoch.unsigned_abs().into()))
        .with_listeners(vec![
            Listener::default().with_name(text("PLAINTEXT")).with_host(text("localhost")).with_port(9092),
        ])
        .with_features(supported_features().into_iter().map(feature).collect())
        .with_log_dirs(vec![Uuid::from_u128(7777)])
        .with_previous_broker_epoch(previous_epoch)
}

/// Runs a future on a runtime of its own. The driver needs no runtime.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    runtime.block_on(async { tokio::time::timeout(Duration::from_secs(30), future).await.expect("in time") })
}
