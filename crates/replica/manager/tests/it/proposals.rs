//! The ISR changes that leaders propose, as the controller receives them.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use ottla_codec::{
    messages::{
        AlterPartitionRequest, AlterPartitionResponse, AssignReplicasToDirsRequest,
        AssignReplicasToDirsResponse,
    },
    persisted::metadata::{PartitionRecord, TopicRecord},
};
use ottla_net::peer::{Connections, PeerOptions};
use ottla_replica_manager::{ControllerClient, ReplicationContext};
use ottla_types::ErrorCode;
use tokio::sync::watch;
use uuid::Uuid;

use crate::support::Node;

/// A controller that records the partitions with a proposal, and refuses all requests.
struct Recorder(watch::Sender<BTreeSet<i32>>);

impl ControllerClient for Recorder {
    fn alter_partition(
        &self,
        request: AlterPartitionRequest,
    ) -> BoxFuture<'_, Result<AlterPartitionResponse, ErrorCode>> {
        let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
        self.0.send_modify(|proposed| proposed.extend(partitions.map(|partition| partition.partition_index)));
        Box::pin(async { Err(ErrorCode::NOT_CONTROLLER) })
    }

    fn assign_dirs(
        &self,
        _: AssignReplicasToDirsRequest,
    ) -> BoxFuture<'_, Result<AssignReplicasToDirsResponse, ErrorCode>> {
        Box::pin(async { Err(ErrorCode::NOT_CONTROLLER) })
    }
}

/// After an unclean election, the new leader proposes at once that it has recovered (KIP-704).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposes_for_new_replicas_that_recover() {
    const PARTITIONS: i32 = 40;
    let node = Node::new();
    let proposed = watch::Sender::new(BTreeSet::new());
    let manager = node.start();
    let mut received = proposed.subscribe();
    manager.start_replication(ReplicationContext {
        connector: Arc::new(Connections::new(PeerOptions::default(), 0)),
        controller: Arc::new(Recorder(proposed)),
        runtime: tokio::runtime::Handle::current(),
    });
    manager.set_broker_epoch(5);
    let id = Uuid::from_u128(77);
    node.change(TopicRecord::default().with_name("a".to_owned().into()).with_topic_id(id));
    for partition in 0..PARTITIONS {
        node.change(
            PartitionRecord::default()
                .with_topic_id(id)
                .with_partition_id(partition)
                .with_replicas(vec![1, 2])
                .with_isr(vec![1])
                .with_leader(1)
                .with_leader_recovery_state(1),
        );
    }
    node.publish(&manager);
    let all = received.wait_for(|proposed| proposed.len() == PARTITIONS as usize);
    let all = tokio::time::timeout(Duration::from_secs(30), all).await;
    assert!(all.is_ok(), "some leaders' proposals were lost");
}
