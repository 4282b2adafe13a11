//! High watermarks of partitions, for the lag of consumer groups. If this broker has no in-sync replica of a
//! partition, it asks the leader. Without an answer, the last known high watermark counts.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use ottla_client::{Client, PeerOptions, Spec, To};
use ottla_codec::messages::ApiVersionsRequest;
use ottla_membership::broker_client;
use ottla_metadata::Image;
use ottla_replica_manager::ReplicaManager;
use ottla_report::progress::{MAX_PROBES, Next};
use ottla_types::{NodeId, Offset, TopicPartition, TopicPartitionId};
use parking_lot::Mutex;

/// Timeout for the answers of other brokers. Afterwards, the page is written without them.
const TIMEOUT: Duration = Duration::from_secs(1);

/// High watermarks by partition.
pub(crate) type Ends = HashMap<TopicPartition, Offset>;

/// Committed offsets with their partitions.
pub(crate) type Places = HashSet<(TopicPartition, Offset)>;

/// Connections to other brokers.
pub struct Leaders {
    client: Client,
    /// High watermarks of the last page.
    known: Mutex<HashMap<TopicPartitionId, Offset>>,
}

impl Leaders {
    /// Connects to brokers when the first page needs them.
    #[must_use]
    pub fn new(replicas: Arc<ReplicaManager>, peers: PeerOptions, listener: &str) -> Self {
        let peers = PeerOptions { request_timeout: TIMEOUT, ..peers };
        Self { client: broker_client(replicas, peers, listener), known: Mutex::default() }
    }

    /// Asks all other unfenced brokers, and returns those that do not answer.
    pub(crate) async fn unreachable(&self, image: &Image, node: NodeId) -> HashSet<NodeId> {
        let others = image.alive_brokers().map(|broker| broker.id).filter(|id| *id != node);
        let mut asked = Vec::new();
        for id in others {
            asked.push(async move {
                let peer = self.client.peer(To::Node(id)).await.ok()??;
                let answer = peer.ask(0..=2, |_| ApiVersionsRequest::default()).await;
                answer.is_err().then_some(id)
            });
        }
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// Returns the high watermarks of partitions. Omits partitions whose high watermark was never known. With
    /// `are_all`, other partitions are forgotten.
    pub(crate) async fn ends(
        &self,
        replicas: &ReplicaManager,
        partitions: &HashSet<TopicPartition>,
        are_all: bool,
    ) -> Ends {
        let image = replicas.image();
        let current = self.current(replicas, &image, partitions, Spec::LATEST).await;
        let mut known = self.known.lock();
        let before = if are_all { std::mem::take(&mut *known) } else { known.clone() };
        let mut ends = Ends::new();
        for partition in partitions {
            let Some(topic) = image.topic(&partition.topic) else { continue };
            let id = TopicPartitionId { topic: topic.id, partition: partition.partition };
            let end = current.get(partition).copied().or_else(|| {
                let own = replicas.by_id(id).map(|replica| replica.view().high_watermark);
                own.max(before.get(&id).copied())
            });
            if let Some(end) = end {
                // The own replica will know its end at the next look, too.
                if replicas.by_id(id).is_none_or(|replica| replica.view().high_watermark != end) {
                    known.insert(id, end);
                }
                ends.insert(partition.clone(), end);
            }
        }
        ends
    }

    /// Returns the first offsets of partitions, as far as they are known now.
    pub(crate) async fn starts(
        &self,
        replicas: &ReplicaManager,
        partitions: &HashSet<TopicPartition>,
    ) -> Ends {
        self.current(replicas, &replicas.image(), partitions, Spec::EARLIEST).await
    }

    /// Returns those offsets after which their leaders find no record. Asks each leader once.
    pub(crate) async fn finished(&self, image: &Image, places: Places) -> Places {
        let mut by_leader = HashMap::<_, Vec<_>>::new();
        for (at, offset) in &places {
            let leader = image.partition(&at.topic, at.partition).filter(|it| it.has_leader());
            let Some(leader) = leader.map(|it| it.leader) else { continue };
            by_leader.entry(leader).or_default().push((&*at.topic, at.partition, *offset));
        }
        let mut asked = Vec::new();
        for (leader, mut probes) in by_leader {
            probes.truncate(MAX_PROBES);
            asked.push(async move { (self.client.probe(leader, &probes, TIMEOUT).await, probes) });
        }
        let answers = join_all(asked).await.into_iter();
        let answers = answers.flat_map(|(logs, probes)| logs.into_iter().flatten().zip(probes));
        let finished = answers.filter(|(log, _)| log.is_some_and(|log| log.next == Next::Nothing));
        finished.map(|(_, (topic, index, offset))| (TopicPartition::new(topic, index), offset)).collect()
    }

    /// Returns the starts or ends that in-sync replicas on this broker have, or that leaders tell in time.
    async fn current(
        &self,
        replicas: &ReplicaManager,
        image: &Image,
        partitions: &HashSet<TopicPartition>,
        spec: Spec,
    ) -> Ends {
        let mut ends = Ends::new();
        let mut elsewhere = Vec::new();
        for partition in partitions {
            let Some(assigned) = image.partition(&partition.topic, partition.partition) else { continue };
            match replicas.by_name(partition) {
                Some(replica) if assigned.is_in_sync(replicas.node()) => {
                    let view = replica.view();
                    let offset = if spec.0 == Spec::LATEST.0 { view.high_watermark } else { view.log_start };
                    ends.insert(partition.clone(), offset);
                }
                _ => elsewhere.push((partition.clone(), assigned.leader)),
            }
        }
        let answers = self.client.offsets_at(elsewhere, spec).await;
        ends.extend(answers.into_iter().filter_map(|(at, end)| Some((at, end.ok()?))));
        ends
    }
}
