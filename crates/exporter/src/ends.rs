//! High watermarks of partitions, for the lag of consumer groups. If this broker has no replica of a
//! partition, it asks the leader.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use ottla_cluster::connections::Connections;
use ottla_net::peer::{Peer, PeerOptions};
use ottla_protocol::{
    StrBytes,
    messages::{
        BrokerId, ListOffsetsRequest, TopicName,
        list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
    },
};
use ottla_replica::ReplicaManager;
use ottla_types::{NodeId, Offset, TopicPartition};
use tokio::time::timeout;

/// Timeout for the answers of other brokers. Afterwards, the page shows no lag for their partitions.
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
}

impl Leaders {
    /// Connects to brokers when the first page needs them.
    #[must_use]
    pub fn new(options: PeerOptions, listener: &str) -> Self {
        Self { connections: Connections::new(options, 0), listener: listener.to_owned() }
    }

    /// Returns the high watermarks of partitions. Omits partitions whose high watermark is unknown.
    pub(crate) async fn ends(&self, replicas: &ReplicaManager, partitions: HashSet<TopicPartition>) -> Ends {
        let image = replicas.image();
        let (mut ends, mut elsewhere) = (Ends::new(), HashMap::<NodeId, Vec<TopicPartition>>::new());
        for partition in partitions {
            if let Some(replica) = replicas.by_name(&partition) {
                ends.insert(partition, replica.view().high_watermark);
            } else if let Some(assigned) = image.partition(&partition.topic, partition.partition) {
                elsewhere.entry(assigned.leader).or_default().push(partition);
            }
        }
        let asked = elsewhere.into_iter().filter_map(|(leader, partitions)| {
            let peer = self.connections.to_broker(&image, leader, &self.listener)?;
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
