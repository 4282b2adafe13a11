//! The metadata fetcher of a broker without the controller role. It drives the real [`Observer`] with KRaft's
//! messages.
//!
//! Simulates `metadata_fetcher.rs` of `ottla-membership`. There is no local copy of the metadata log, so
//! after every restart the broker fetches a snapshot or the whole log.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use ottla_metadata::{Image, records};
use ottla_raft::{
    SnapshotId,
    observer::{Action, Address, Identity, LogEnd, MAX_WAIT_MS, NextRequest, Observer},
};
use ottla_types::{LeaderEpoch, Millis, NodeId};

use super::{Broker, CLUSTER, InFlightRequest, ResponseHandler, dirs::log_dir, requests::RETRY_MS};
use crate::{
    InjectedBug,
    env::{Addr, Env},
    message::Message,
};

/// Maximum bytes in one response. It is small, so that snapshots arrive in several pieces.
const MAX_BYTES: i32 = 2_000;

pub(super) struct MetadataFetcher {
    observer: Observer,
    /// Time of the next request. `None` while one is outstanding.
    pub(super) next_fetch: Option<Millis>,
    /// All metadata that was fetched.
    image: Image,
    end: LogEnd,
    /// The bytes of a partially fetched snapshot.
    unfinished: Vec<u8>,
}

/// Returns the address of a controller. The port is the node id.
fn address(node: NodeId) -> Address {
    ("simulated".into(), u16::try_from(node).expect("node ids are small"))
}

impl MetadataFetcher {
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
        Self { observer, next_fetch: Some(env.now), image: Image::new(), end, unfinished: Vec::new() }
    }

    fn load_snapshot(&mut self, env: &Env<'_>, id: SnapshotId) {
        if !env.has_bug(InjectedBug::SkipSnapshot) {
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
            let metadata = records::decode(&batch, epoch).expect("controllers write valid records");
            metadata.iter().for_each(|entry| self.image.apply(entry));
            self.image.position.offset = header.last_offset();
            self.end = LogEnd { offset: header.next_offset(), epoch };
        }
    }
}

impl Broker {
    /// Sends the metadata fetcher's next request, if it is due.
    pub(super) fn fetch_metadata(&mut self, env: &mut Env<'_>) {
        let Some(MetadataFetcher { observer, next_fetch, end, .. }) = &mut self.metadata_fetcher else {
            return;
        };
        if next_fetch.take_if(|at| *at <= env.now).is_none() {
            return;
        }
        let to = Addr::from(observer.target().1);
        let mut asked = InFlightRequest::send(env, to, |id| match observer.next_request() {
            NextRequest::Log => Message::FetchLog { id, request: Box::new(observer.fetch(*end, 18)) },
            NextRequest::Snapshot { id: snapshot, position } => {
                let request = Box::new(observer.fetch_snapshot(snapshot, position, 1));
                Message::FetchSnapshot { id, request }
            }
        });
        asked.deadline = asked.deadline.plus(MAX_WAIT_MS.into());
        self.requests.push((asked, ResponseHandler::MetadataFetcher));
    }

    /// Handles a controller's response, and applies the image if it has changed.
    pub(super) fn on_metadata_fetch_response(&mut self, env: &mut Env<'_>, response: Message) {
        let Some(metadata_fetcher) = &mut self.metadata_fetcher else { return };
        let before = metadata_fetcher.end;
        metadata_fetcher.next_fetch = Some(env.now.plus(RETRY_MS));
        let action = match response {
            Message::LogFetched { response, .. } => {
                metadata_fetcher.observer.on_fetch_response(*response, before)
            }
            Message::SnapshotFetched { response, .. } => {
                metadata_fetcher.observer.on_fetch_snapshot_response(*response)
            }
            _ => return metadata_fetcher.observer.record_failure(),
        };
        match action {
            Action::Append { records, high_watermark } => {
                metadata_fetcher.replay(records, None);
                assert!(
                    metadata_fetcher.end.offset <= high_watermark,
                    "controllers serve committed records only"
                );
            }
            Action::BeginSnapshot(_) => metadata_fetcher.unfinished.clear(),
            Action::AppendToSnapshot { id, bytes, last } => {
                metadata_fetcher.unfinished.extend_from_slice(&bytes);
                if last {
                    metadata_fetcher.load_snapshot(env, id);
                }
            }
            Action::AskLeader => {}
            Action::Wait(None) => return,
            // Controllers serve committed records only, so no observer has to truncate its log.
            Action::Truncate { .. } | Action::WrongCluster(_) | Action::Wait(Some(_)) => {
                panic!("the metadata feed of node {} got {action:?} at {before:?}", env.node)
            }
        }
        metadata_fetcher.next_fetch = Some(env.now);
        if metadata_fetcher.end != before {
            let image = Arc::new(metadata_fetcher.image.clone());
            self.on_metadata(env, image);
        }
    }
}
