//! High watermarks of partitions, for the lag of consumer groups. If this broker has no in-sync replica of a
//! partition, it asks the leader. Without an answer, the last known high watermark counts.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use ottla_codec::{
    StrBytes,
    messages::{
        ApiVersionsRequest, BrokerId, ListOffsetsRequest, TopicName,
        list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
    },
};
use ottla_metadata::Image;
use ottla_net::peer::{Connections, Peer, PeerOptions};
use ottla_replica_manager::ReplicaManager;
use ottla_types::{NodeId, Offset, TopicPartition, TopicPartitionId};
use parking_lot::Mutex;
use tokio::time::timeout;

/// Timeout for the answers of other brokers. Afterwards, the page is written without them.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Timestamp in ListOffsets that asks for the end of a partition.
const LATEST: i64 = -1;

/// High watermarks by partition.
pub(crate) type Ends = HashMap<TopicPartition, Offset>;

/// Connections to other brokers.
pub struct Leaders {
    connections: Connections<NodeId>,
    /// Name of the listener for requests between brokers.
    listener: String,
    /// High watermarks of the last page.
    known: Mutex<HashMap<TopicPartitionId, Offset>>,
}

impl Leaders {
    /// Connects to brokers when the first page needs them.
    #[must_use]
    pub fn new(options: PeerOptions, listener: &str) -> Self {
        Self {
            connections: Connections::new(options, 0),
            listener: listener.to_owned(),
            known: Mutex::default(),
        }
    }

    /// Asks all other unfenced brokers, and returns those that do not answer.
    pub(crate) async fn unreachable(&self, image: &Image, node: NodeId) -> HashSet<NodeId> {
        let others = image.alive_brokers().map(|broker| broker.id).filter(|id| *id != node);
        let mut asked = Vec::new();
        for id in others {
            let Some(peer) = self.connections.to_broker(image, id, &self.listener) else { continue };
            asked.push(async move {
                let answer = peer.ask_within(TIMEOUT, 0..=2, |_| ApiVersionsRequest::default()).await;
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
        partitions: HashSet<TopicPartition>,
        are_all: bool,
    ) -> Ends {
        let image = replicas.image();
        let current = self.current_ends(replicas, &image, &partitions).await;
        let mut known = self.known.lock();
        let before = if are_all { std::mem::take(&mut *known) } else { known.clone() };
        let mut ends = Ends::new();
        for partition in partitions {
            let Some(topic) = image.topic(&partition.topic) else { continue };
            let id = TopicPartitionId { topic: topic.id, partition: partition.partition };
            let end = current.get(&partition).copied().or_else(|| {
                let own = replicas.by_id(id).map(|replica| replica.view().high_watermark);
                own.max(before.get(&id).copied())
            });
            if let Some(end) = end {
                // The own replica will know its end at the next look, too.
                if replicas.by_id(id).is_none_or(|replica| replica.view().high_watermark != end) {
                    known.insert(id, end);
                }
                ends.insert(partition, end);
            }
        }
        ends
    }

    /// Returns the high watermarks that in-sync replicas on this broker have, or that leaders tell in time.
    async fn current_ends(
        &self,
        replicas: &ReplicaManager,
        image: &Image,
        partitions: &HashSet<TopicPartition>,
    ) -> Ends {
        let mut ends = Ends::new();
        let mut elsewhere = HashMap::<NodeId, Vec<TopicPartition>>::new();
        for partition in partitions {
            let Some(assigned) = image.partition(&partition.topic, partition.partition) else { continue };
            match replicas.by_name(partition) {
                Some(replica) if assigned.is_in_sync(replicas.node()) => {
                    ends.insert(partition.clone(), replica.view().high_watermark);
                }
                _ => elsewhere.entry(assigned.leader).or_default().push(partition.clone()),
            }
        }
        let asked = elsewhere.into_iter().filter_map(|(leader, partitions)| {
            let peer = self.connections.to_broker(image, leader, &self.listener)?;
            Some(ask(peer, partitions))
        });
        let mut answers: FuturesUnordered<_> = asked.collect();
        let collect = async {
            while let Some(answer) = answers.next().await {
                ends.extend(answer);
            }
        };
        // The answers that came in time are already in `ends`.
        let _ = timeout(TIMEOUT, collect).await;
        ends
    }
}

/// Asks a broker for the high watermarks of partitions that it leads.
async fn ask(peer: Peer, partitions: Vec<TopicPartition>) -> Ends {
    let mut topics = HashMap::<Arc<str>, Vec<ListOffsetsPartition>>::new();
    for TopicPartition { topic, partition } in partitions {
        let wanted = ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(LATEST);
        topics.entry(topic).or_default().push(wanted);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        let name = TopicName(StrBytes::from_string(name.to_string()));
        ListOffsetsTopic::default().with_name(name).with_partitions(partitions)
    });
    let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(topics.collect());
    let Ok((_, answer)) = peer.ask::<ListOffsetsRequest>(1..=7, |_| request).await else {
        return Ends::new();
    };
    let found = answer.topics.iter().flat_map(|topic| {
        let name: Arc<str> = topic.name.as_str().into();
        let known = topic.partitions.iter().filter(|partition| partition.error_code == 0);
        known.map(move |found| {
            (TopicPartition { topic: name.clone(), partition: found.partition_index }, found.offset)
        })
    });
    found.collect()
}
