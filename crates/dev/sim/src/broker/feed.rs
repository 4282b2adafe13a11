//! The metadata feed of a broker without the controller role: the real [`Observer`], with KRaft's messages.
//!
//! Simulates `feed.rs` of `ottla-membership`. The local copy of the log is not kept, so each start fetches a
//! snapshot or the whole log.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use ottla_metadata::{Image, records};
use ottla_raft::{
    SnapshotId,
    observer::{Action, Address, Identity, LogEnd, MAX_WAIT_MS, NextRequest, Observer},
};
use ottla_types::{LeaderEpoch, Millis, NodeId, Offset};

use super::{Asked, CLUSTER, REQUEST_TIMEOUT_MS, dirs::log_dir};
use crate::{
    PlantedFault,
    env::{Addr, Env},
    message::Message,
};

/// Pause after a failed request, in milliseconds.
const RETRY_MS: i64 = 40;
/// Maximum bytes in one response. It is small, so that snapshots arrive in several pieces.
const MAX_BYTES: i32 = 2_000;

pub(super) struct Feed {
    observer: Observer,
    /// The outstanding request, and its receiver.
    asked: Option<(Asked, Addr)>,
    retry: Millis,
    /// All metadata that was fetched.
    image: Image,
    end: LogEnd,
    /// The first bytes of a snapshot.
    unfinished: Vec<u8>,
}

/// Returns the address of a controller. The port is the node id.
fn address(node: NodeId) -> Address {
    ("simulated".into(), u16::try_from(node).expect("node ids are small"))
}

impl Feed {
    pub(super) fn new(env: &Env<'_>, controllers: &[NodeId]) -> Self {
        let identity = Identity {
            node_id: env.node,
            cluster_id: CLUSTER.into(),
            directory_id: log_dir(env.node, 0),
            max_bytes: MAX_BYTES,
            snapshot_max_bytes: MAX_BYTES,
        };
        let voters: BTreeMap<_, _> = controllers.iter().map(|node| (*node, address(*node))).collect();
        let observer = Observer::new(identity, voters.values().cloned().collect(), voters, 0);
        let end = LogEnd { offset: 0, epoch: 0 };
        Self { observer, asked: None, retry: env.now, image: Image::new(), end, unfinished: Vec::new() }
    }

    pub(super) fn deadline(&self) -> Millis {
        self.asked.as_ref().map_or(self.retry, |(asked, _)| asked.deadline)
    }

    pub(super) fn disconnected(&mut self, now: Millis, from: Addr) {
        if let Some((asked, _)) = self.asked.as_mut().filter(|(_, to)| *to == from) {
            asked.deadline = now;
        }
    }

    /// Sends the next request, if it is due.
    pub(super) fn ask(&mut self, env: &mut Env<'_>) {
        if self.asked.take_if(|(asked, _)| asked.deadline <= env.now).is_some() {
            self.observer.failed();
            self.retry = env.now.plus(RETRY_MS);
        }
        if self.asked.is_some() || self.retry > env.now {
            return;
        }
        let id = env.id();
        let to = Addr::from(self.observer.target().1);
        let message = match self.observer.next_request() {
            NextRequest::Log => {
                Message::FetchLog { id, request: Box::new(self.observer.fetch(self.end, 18)) }
            }
            NextRequest::Snapshot { id: snapshot, position } => {
                let request = Box::new(self.observer.fetch_snapshot(snapshot, position, 1));
                Message::FetchSnapshot { id, request }
            }
        };
        env.send(to, message);
        let deadline = env.now.plus(i64::from(MAX_WAIT_MS) + REQUEST_TIMEOUT_MS);
        self.asked = Some((Asked { id, deadline }, to));
    }

    /// Handles a controller's response. Returns the image if it has changed.
    pub(super) fn answered(&mut self, env: &mut Env<'_>, message: Message) -> Option<Arc<Image>> {
        let asked = self.asked.as_ref()?.0.id;
        let action = match message {
            Message::LogFetched { id, response } if id == asked => self.observer.fetched(*response, self.end),
            Message::SnapshotFetched { id, response } if id == asked => {
                self.observer.fetched_snapshot(*response)
            }
            _ => return None,
        };
        let before = self.end;
        self.asked = None;
        self.retry = env.now;
        match action {
            Action::Append { records, high_watermark } => self.append(records, high_watermark),
            Action::BeginSnapshot(_) => self.unfinished.clear(),
            Action::AppendToSnapshot { id, bytes, last } => {
                self.unfinished.extend_from_slice(&bytes);
                if last {
                    self.load_snapshot(env, id);
                }
            }
            Action::AskLeader => {}
            Action::Wait(None) => self.retry = env.now.plus(RETRY_MS),
            // Controllers serve committed records only, so no observer has to truncate its log.
            Action::Truncate { .. } | Action::Foreign(_) | Action::Wait(Some(_)) => {
                panic!("the metadata feed of node {} got {action:?} at {before:?}", env.node)
            }
        }
        (self.end != before).then(|| Arc::new(self.image.clone()))
    }

    fn append(&mut self, batches: Bytes, high_watermark: Offset) {
        self.replay(batches, None);
        assert!(self.end.offset <= high_watermark, "controllers serve committed records only");
    }

    fn load_snapshot(&mut self, env: &Env<'_>, id: SnapshotId) {
        if !env.has(PlantedFault::SkipSnapshot) {
            self.image = Image::new();
            let batches = std::mem::take(&mut self.unfinished);
            self.replay(batches.into(), Some(id.epoch));
        }
        self.image.end_snapshot(id.end_offset, id.epoch);
        self.end = LogEnd { offset: id.end_offset, epoch: id.epoch };
    }

    /// Applies batches of the log, or of the snapshot that has the epoch `snapshot`.
    fn replay(&mut self, batches: Bytes, snapshot: Option<LeaderEpoch>) {
        for batch in ottla_records::batches(batches) {
            let batch = batch.expect("controllers send whole batches");
            let header = &batch.header;
            assert!(snapshot.is_some() || header.base_offset == self.end.offset, "the feed has a gap");
            let epoch = snapshot.unwrap_or(header.partition_leader_epoch);
            let facts = records::decode(&batch, epoch).expect("controllers write valid records");
            facts.iter().for_each(|fact| self.image.apply(fact));
            self.image.position.offset = header.last_offset();
            self.end = LogEnd { offset: header.next_offset(), epoch };
        }
    }
}
