//! Finds the high watermarks of partitions, from which the lag of consumer groups is computed. If this broker
//! has no in-sync replica of a partition, it asks the leader, and if the leader does not respond, it uses the
//! last known high watermark.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use ottla_client::{Client, Destination, OffsetSpec, PeerOptions};
use ottla_codec::messages::ApiVersionsRequest;
use ottla_membership::broker_client;
use ottla_metadata::Image;
use ottla_replica_manager::ReplicaManager;
use ottla_report::progress::{MAX_PROBES, NextRecord};
use ottla_types::{NodeId, Offset, TopicPartition, TopicPartitionId};
use parking_lot::Mutex;

/// Timeout for the responses of other brokers. When it expires, the metrics page is written without them.
const TIMEOUT: Duration = Duration::from_secs(1);

/// High watermarks or log start offsets, by partition.
pub(crate) type PartitionOffsets = HashMap<TopicPartition, Offset>;

/// Committed offsets with their partitions.
pub(crate) type CommittedOffsets = HashSet<(TopicPartition, Offset)>;

/// Queries other brokers for the offsets of the partitions that they lead, and checks whether they respond.
pub struct LeaderOffsetClient {
    client: Client,
    /// The high watermarks from the last scrape, which are used if a leader does not respond.
    cached_ends: Mutex<HashMap<TopicPartitionId, Offset>>,
}

impl LeaderOffsetClient {
    /// Creates the client. It connects to a broker only when a scrape first needs it.
    #[must_use]
    pub fn new(replicas: Arc<ReplicaManager>, peers: PeerOptions, listener: &str) -> Self {
        let peers = PeerOptions { request_timeout: TIMEOUT, ..peers };
        Self { client: broker_client(replicas, peers, listener), cached_ends: Mutex::default() }
    }

    /// Pings all other unfenced brokers, and returns those that do not respond.
    pub(crate) async fn unreachable(&self, image: &Image, node: NodeId) -> HashSet<NodeId> {
        let others = image.alive_brokers().map(|broker| broker.id).filter(|id| *id != node);
        let mut requests = Vec::new();
        for id in others {
            requests.push(async move {
                let peer = self.client.peer(Destination::Node(id)).await.ok()??;
                let answer = peer.request(0..=2, |_| ApiVersionsRequest::default()).await;
                answer.is_err().then_some(id)
            });
        }
        join_all(requests).await.into_iter().flatten().collect()
    }

    /// Returns the high watermarks of partitions, omitting those whose high watermark was never known. If
    /// `are_all` is true, the cached values of all other partitions are dropped.
    pub(crate) async fn ends(
        &self,
        replicas: &ReplicaManager,
        partitions: &HashSet<TopicPartition>,
        are_all: bool,
    ) -> PartitionOffsets {
        let image = replicas.image();
        let current = self.current(replicas, &image, partitions, OffsetSpec::LATEST).await;
        let mut cached_ends = self.cached_ends.lock();
        let before = if are_all { std::mem::take(&mut *cached_ends) } else { cached_ends.clone() };
        let mut ends = PartitionOffsets::new();
        for partition in partitions {
            let Some(topic) = image.topic(&partition.topic) else { continue };
            let id = TopicPartitionId { topic: topic.id, partition: partition.partition };
            let end = current.get(partition).copied().or_else(|| {
                let own = replicas.by_id(id).map(|replica| replica.view().high_watermark);
                own.max(before.get(&id).copied())
            });
            if let Some(end) = end {
                // A value that the local replica has need not be cached, because the replica will also have
                // it at the next scrape.
                if replicas.by_id(id).is_none_or(|replica| replica.view().high_watermark != end) {
                    cached_ends.insert(id, end);
                }
                ends.insert(partition.clone(), end);
            }
        }
        ends
    }

    /// Returns the log start offsets of those partitions for which they are currently available.
    pub(crate) async fn starts(
        &self,
        replicas: &ReplicaManager,
        partitions: &HashSet<TopicPartition>,
    ) -> PartitionOffsets {
        self.current(replicas, &replicas.image(), partitions, OffsetSpec::EARLIEST).await
    }

    /// Returns those offsets after which the partition's leader finds no record. Sends one request to each
    /// leader.
    pub(crate) async fn finished(&self, image: &Image, committed: CommittedOffsets) -> CommittedOffsets {
        let mut by_leader = HashMap::<_, Vec<_>>::new();
        for (at, offset) in &committed {
            let leader = image.partition(&at.topic, at.partition).filter(|it| it.has_leader());
            let Some(leader) = leader.map(|it| it.leader) else { continue };
            by_leader.entry(leader).or_default().push((&*at.topic, at.partition, *offset));
        }
        let mut requests = Vec::new();
        for (leader, mut probes) in by_leader {
            probes.truncate(MAX_PROBES);
            requests.push(async move { (self.client.probe(leader, &probes, TIMEOUT).await, probes) });
        }
        let responses = join_all(requests).await.into_iter();
        let responses = responses.flat_map(|(logs, probes)| logs.into_iter().flatten().zip(probes));
        let finished = responses.filter(|(log, _)| log.is_some_and(|log| log.next == NextRecord::Nothing));
        finished.map(|(_, (topic, index, offset))| (TopicPartition::new(topic, index), offset)).collect()
    }

    /// Returns log start offsets or high watermarks, from the in-sync replicas on this broker or from the
    /// leaders that respond in time.
    async fn current(
        &self,
        replicas: &ReplicaManager,
        image: &Image,
        partitions: &HashSet<TopicPartition>,
        spec: OffsetSpec,
    ) -> PartitionOffsets {
        let mut ends = PartitionOffsets::new();
        let mut elsewhere = Vec::new();
        for partition in partitions {
            let Some(assigned) = image.partition(&partition.topic, partition.partition) else { continue };
            match replicas.by_name(partition) {
                Some(replica) if assigned.is_in_sync(replicas.node()) => {
                    let view = replica.view();
                    let offset =
                        if spec.0 == OffsetSpec::LATEST.0 { view.high_watermark } else { view.log_start };
                    ends.insert(partition.clone(), offset);
                }
                _ => elsewhere.push((partition.clone(), assigned.leader)),
            }
        }
        let responses = self.client.offsets_at(elsewhere, spec).await;
        ends.extend(responses.into_iter().filter_map(|(at, end)| Some((at, end.ok()?))));
        ends
    }
}
