//! For tests: a quorum with prepared answers, a metadata log in memory, and request contexts.

pub(crate) mod recorded;

use std::{collections::VecDeque, io, sync::Arc};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use ottla_codec::{
    StrBytes,
    persisted::metadata::{
        AccessControlEntryRecord, ClientQuotaRecord, PartitionRecord, TopicRecord,
        client_quota_record::EntityData,
    },
};
use ottla_controller_core::{Command, CommandResponse, RequestSender};
use ottla_metadata::{ControllerRegistration, Endpoint, Image, ImageCell, MetadataEntry};
use ottla_net::{Frame, FramePart};
use ottla_raft::{
    Message, PeerInfo, QuorumView, RejectedSender, SnapshotId, Status, SubmitError, VoterChange,
};
use ottla_records::{Batch, BatchBuilder};
use ottla_security_core::{
    acl::{Authorizer, AuthorizerOptions, Operation},
    quotas::{QuotaType, Quotas},
};
use ottla_types::{ApiError, Clock, LeaderEpoch, Millis, NodeId, Offset, TopicId, TopicPartitionId};
use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::sync::watch;
use uuid::Uuid;

use crate::{Handler, IntoFrame, MetadataLogView, Quorum, Reply, RequestContext, SnapshotChunk};

/// A member of a quorum with prepared answers.
pub(crate) struct FakeQuorum {
    pub(crate) status: watch::Sender<Status>,
    pub(crate) answers: Mutex<VecDeque<Result<CommandResponse, SubmitError>>>,
    /// The commands, without their senders.
    pub(crate) asked: Mutex<Vec<Command>>,
    pub(crate) askers: Mutex<Vec<Arc<RequestSender>>>,
    pub(crate) observers: Mutex<Vec<(NodeId, Uuid, Offset)>>,
    pub(crate) view: Mutex<QuorumView>,
    pub(crate) changes: Mutex<Vec<VoterChange>>,
    /// Error for changes of the voters.
    pub(crate) refusal: Mutex<Option<ApiError>>,
}

impl FakeQuorum {
    /// Node 1 leads in epoch 1. `is_active` is true if this is node 1.
    pub(crate) fn new(is_active: bool) -> Arc<Self> {
        let status = Status { leader: Some(1), epoch: 1, is_active, ..Status::default() };
        Arc::new(Self {
            status: watch::channel(status).0,
            answers: Mutex::default(),
            asked: Mutex::default(),
            askers: Mutex::default(),
            observers: Mutex::default(),
            view: Mutex::default(),
            changes: Mutex::default(),
            refusal: Mutex::default(),
        })
    }
}

impl Quorum for FakeQuorum {
    fn request_snapshot(&self) {}

    fn submit(&self, command: Command) -> BoxFuture<'static, Result<CommandResponse, SubmitError>> {
        let command = match command {
            Command::WithSender(asker, command) => {
                self.askers.lock().push(asker);
                *command
            }
            own => own,
        };
        self.asked.lock().push(command);
        let leader = self.status.borrow().leader;
        let answer = self.answers.lock().pop_front();
        async move { answer.unwrap_or(Err(SubmitError::NotLeader { leader })) }.boxed()
    }

    fn status(&self) -> watch::Receiver<Status> {
        self.status.subscribe()
    }

    fn deliver(&self, _: u64, sender: PeerInfo, _: u64, _: Vec<Message>) -> Result<(), RejectedSender> {
        // Directory 9 belongs to a second process with the same node id.
        match sender.directory_id.as_u128() {
            9 => Err(RejectedSender::DuplicateNodeId),
            _ => Ok(()),
        }
    }

    fn record_observer_fetch(&self, replica: NodeId, directory: Uuid, offset: Offset, _: Millis) {
        self.observers.lock().push((replica, directory, offset));
    }

    fn record_observer_request(&self, _: NodeId, _: Millis) {}

    fn directory_id(&self) -> Uuid {
        Uuid::nil()
    }

    fn view(&self) -> QuorumView {
        self.view.lock().clone()
    }

    fn change_voters(&self, change: VoterChange) -> BoxFuture<'static, Result<(), ApiError>> {
        self.changes.lock().push(change);
        let refusal = self.refusal.lock().clone();
        async move { refusal.map_or(Ok(()), Err) }.boxed()
    }
}

/// A metadata log of batches of one record each.
#[derive(Default)]
pub(crate) struct FakeLog {
    pub(crate) start: Offset,
    pub(crate) batches: Mutex<Vec<Batch>>,
    /// Number of records above the high watermark.
    pub(crate) uncommitted: Offset,
    pub(crate) snapshots: Vec<(SnapshotId, Bytes)>,
}

impl FakeLog {
    /// Creates a log that starts at `start`, with one record per epoch.
    pub(crate) fn new(start: Offset, epochs: &[LeaderEpoch]) -> Self {
        let log = Self { start, ..Self::default() };
        epochs.iter().for_each(|epoch| log.append(*epoch));
        log
    }

    pub(crate) fn append(&self, epoch: LeaderEpoch) {
        let at = self.end();
        let mut batch = BatchBuilder::new(0);
        batch.append(0, None, Some(b"value"), &[]);
        let batch = Batch::parse(&batch.build(), 0).expect("a valid batch");
        self.batches.lock().push(batch.stamp(at, epoch).to_batch());
    }
}

impl MetadataLogView for FakeLog {
    fn start(&self) -> Offset {
        self.start
    }

    fn end(&self) -> Offset {
        self.batches.lock().last().map_or(self.start, |batch| batch.header.next_offset())
    }

    fn high_watermark(&self) -> Offset {
        self.end() - self.uncommitted
    }

    fn epochs(&self) -> Vec<(LeaderEpoch, Offset)> {
        let batches = self.batches.lock();
        let mut epochs: Vec<(LeaderEpoch, Offset)> = Vec::new();
        for batch in &*batches {
            let epoch = batch.header.partition_leader_epoch;
            if epochs.last().is_none_or(|(last, _)| *last < epoch) {
                epochs.push((epoch, batch.header.base_offset));
            }
        }
        epochs
    }

    fn read(&self, from: Offset, max_bytes: usize) -> io::Result<SmallVec<FramePart, 2>> {
        let mut parts: SmallVec<FramePart, 2> = SmallVec::new();
        let mut left = max_bytes;
        for batch in self.batches.lock().iter().filter(|batch| batch.header.next_offset() > from) {
            if !parts.is_empty() && batch.bytes.len() > left {
                break;
            }
            left = left.saturating_sub(batch.bytes.len());
            parts.push(FramePart::Bytes(batch.bytes.clone()));
        }
        Ok(parts)
    }

    fn latest_snapshot(&self) -> Option<SnapshotId> {
        self.snapshots.iter().map(|(id, _)| *id).max()
    }

    fn snapshot(&self, id: SnapshotId, position: u64, max_bytes: usize) -> io::Result<Option<SnapshotChunk>> {
        Ok(self.snapshots.iter().find(|(known, _)| *known == id).map(|(_, bytes)| {
            let from = usize::try_from(position).map_or(bytes.len(), |at| at.min(bytes.len()));
            let to = from.saturating_add(max_bytes).min(bytes.len());
            SnapshotChunk { size: bytes.len() as u64, bytes: bytes.slice(from..to) }
        }))
    }
}

/// Returns an image with the registered controllers 1 to 3. Kafka's cluster for the recorded responses had
/// the same controllers.
pub(crate) fn image() -> Arc<ImageCell> {
    let controller = |id: NodeId| {
        let listener = Endpoint {
            name: "CONTROLLER".into(),
            host: "127.0.0.1".into(),
            port: u16::try_from(24_091 + id).expect("a port"),
            security_protocol: 0,
        };
        Arc::new(ControllerRegistration {
            id,
            incarnation_id: Uuid::nil(),
            zk_migration_ready: false,
            listeners: vec![listener],
            features: Vec::new(),
        })
    };
    let controllers = Arc::new((1..=3).map(|id| (id, controller(id))).collect());
    Arc::new(ImageCell::new(Arc::new(Image { controllers, ..Image::new() })))
}

/// Returns an image with topics, whose ids count from 1. Broker 1 leads all partitions.
pub(crate) fn image_with_topics(names: &[&str], partitions: i32) -> Image {
    let mut image = Image::new();
    for (id, name) in (1..).map(Uuid::from_u128).zip(names) {
        let name = StrBytes::from_string((*name).to_owned());
        image.apply(&MetadataEntry::at_level(TopicRecord::default().with_name(name).with_topic_id(id), 33));
        for index in 0..partitions {
            let record = PartitionRecord::default().with_topic_id(id).with_partition_id(index);
            let record = record.with_replicas(vec![1]).with_isr(vec![1]).with_leader(1);
            image.apply(&MetadataEntry::at_level(record, 33));
        }
    }
    image
}

/// Returns a partition of [`image_with_topics`].
pub(crate) fn topic_partition(topic: u128, partition: i32) -> TopicPartitionId {
    TopicPartitionId { topic: TopicId(Uuid::from_u128(topic)), partition }
}

/// Returns the context of a request on a controller's listener.
pub(crate) fn context(api_key: i16, api_version: i16) -> RequestContext {
    RequestContext {
        api_key,
        api_version,
        correlation_id: 7,
        frame_bytes: 0,
        client_id: None,
        listener: "CONTROLLER".into(),
        protocol: Some(ottla_net::SecurityProtocol::Plaintext),
        connection: 5,
        peer: ([127, 0, 0, 1], 1234).into(),
        principal: ottla_security_core::Principal::anonymous(),
        relays: Vec::new(),
        client: Arc::default(),
        authorizer: None,
        charge: None,
        now: Millis(0),
    }
}

/// Returns an authorizer without ACLs: only this super user may do anything.
pub(crate) fn only(super_user: &str) -> Option<Arc<Authorizer>> {
    let options =
        AuthorizerOptions { super_users: vec![super_user.to_owned()], ..AuthorizerOptions::default() };
    Some(Arc::new(Authorizer::new(options, std::iter::empty())))
}

/// Returns an authorizer with one ACL: everybody may do the operation on this topic.
pub(crate) fn allowing(operation: Operation, topic: &str) -> Option<Arc<Authorizer>> {
    let acl = AccessControlEntryRecord::default()
        .with_resource_type(2)
        .with_resource_name(StrBytes::from_string(topic.to_owned()))
        .with_pattern_type(3)
        .with_principal("User:*".into())
        .with_host("*".into())
        .with_operation(operation as i8)
        .with_permission_type(3);
    Some(Arc::new(Authorizer::new(AuthorizerOptions::default(), std::iter::once(acl))))
}

/// Returns quotas with one value, which applies to each user.
pub(crate) fn quota_of_all_users(kind: QuotaType, limit: f64) -> Quotas {
    let everybody = EntityData::default().with_entity_type("user".into()).with_entity_name(None);
    let quota = ClientQuotaRecord::default()
        .with_entity(vec![everybody])
        .with_key(StrBytes::from_static_str(kind.key()))
        .with_value(limit);
    let quotas = Quotas::default();
    quotas.update([quota].iter());
    quotas
}

/// Waits for the response.
pub(crate) async fn answer<R>(reply: Reply<R>) -> R {
    match reply {
        Reply::Now(answer) => answer,
        Reply::Later { answer, .. } => answer.await,
        Reply::None | Reply::NoneLater(_) | Reply::Close(_) => panic!("no response"),
    }
}

/// Sends a request to a handler and waits for the response.
pub(crate) async fn ask<H: Handler>(handler: &H, version: i16, request: H::Request) -> H::Response {
    let key = <H::Request as ottla_codec::Request>::KEY;
    answer(handler.handle(&context(key, version), request)).await
}

/// Returns the response without its header, in hexadecimal.
pub(crate) fn body(key: i16, version: i16, answer: impl IntoFrame) -> String {
    let frame: Frame = answer.into_frame(key, version, 7).expect("the version has every field");
    let mut bytes = Vec::new();
    for part in frame.0 {
        match part {
            FramePart::Bytes(part) => bytes.extend_from_slice(&part),
            FramePart::File { .. } => panic!("a part in a file"),
        }
    }
    let head = 8 + usize::from(ottla_codec::api::response_header_version(key, version) == Some(1));
    bytes[head..].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A clock that does not advance.
#[derive(Debug)]
pub(crate) struct FrozenClock;

impl Clock for FrozenClock {
    fn wall(&self) -> Millis {
        Millis(1000)
    }

    fn monotonic(&self) -> std::time::Duration {
        std::time::Duration::from_secs(1)
    }
}
