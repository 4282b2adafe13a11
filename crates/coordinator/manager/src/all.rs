//! The coordinators of this broker, for groups, transactions and the state of share groups.

use std::{sync::Arc, time::Duration};

use ottla_config::BrokerConfig;
use ottla_groups::GroupsConfig;
use ottla_metadata::Image;
use ottla_net::peer::PeerOptions;
use ottla_records::Codec;
use ottla_replica_manager::ReplicaManager;
use ottla_share_state::state::{ShareStates, StateConfig};
use ottla_transactions::{ProducerIds, Transactions, TransactionsConfig};
use ottla_types::{Clock, OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC, millis};

use crate::{
    ClusterBrokers, Coordinators, GroupDependencies, MarkerSender, MarkerWriter, ReplicasLog,
    ShareStateClient, ShareStateDependencies, TransactionDependencies,
};

/// Returns a new source of random numbers.
type NewRandom = fn() -> Box<dyn FnMut() -> u64 + Send>;

/// All coordinators of this broker. Clones share them.
#[derive(Clone)]
pub struct AllCoordinators {
    /// The group coordinators.
    pub groups: Arc<Coordinators>,
    /// The transaction coordinators.
    pub transactions: Arc<Coordinators<Transactions>>,
    /// The producer ids that this broker may hand out.
    pub producer_ids: Arc<ProducerIds>,
    /// The share coordinators.
    pub share_states: Arc<Coordinators<ShareStates>>,
    /// The client of the share coordinators on all brokers.
    pub share_state_client: Arc<ShareStateClient>,
}

impl AllCoordinators {
    /// Starts without partitions. [`apply_image`](Self::apply_image) adds them.
    pub fn start(
        config: &BrokerConfig,
        replicas: &Arc<ReplicaManager>,
        clock: &Arc<dyn Clock>,
        groups: GroupsConfig,
        peers: PeerOptions,
        random: NewRandom,
    ) -> Self {
        let runtime = tokio::runtime::Handle::current();
        let listener = config.listeners.to_brokers.as_str();
        let share_states = start_share_coordinators(config, replicas, clock, random);
        let share_state_client = ShareStateClient::new(share_states.clone(), listener, &peers);

        let commit_timeout = millis(config.offsets.commit_timeout_ms);
        let log = |topic| ReplicasLog::new(replicas.clone(), topic, commit_timeout);
        let groups = Coordinators::start(
            config.node_id,
            config.offsets.topic_num_partitions,
            GroupDependencies::new(
                groups,
                share_state_client.clone(),
                Arc::new(ClusterBrokers::new(listener, peers.clone())),
            ),
            Arc::new(log(OFFSETS_TOPIC).compressing(codec(config.offsets.topic_compression_codec))),
            clock.clone(),
            random(),
            runtime.clone(),
        );

        let producer_ids = Arc::new(ProducerIds::default());
        let writer = MarkerWriter::new(replicas.clone(), groups.clone());
        let brokers =
            Arc::new(ClusterBrokers::new(listener, peers).with_local_writer(config.node_id, writer));
        let dependencies = TransactionDependencies {
            config: TransactionsConfig {
                max_timeout_ms: config.transactions.max_timeout_ms,
                abort_interval_ms: config.transactions.abort_interval_ms,
                next_transaction_wait_ms: config.transactions.next_transaction_wait_ms,
                retry_backoff_ms: config.transactions.retry_backoff_ms,
                id_expiration_ms: config.transactions.id_expiration_ms,
            },
            producer_ids: producer_ids.clone(),
            markers: MarkerSender::start(brokers.clone(), clock.clone(), &runtime),
            brokers,
        };
        let transactions = Coordinators::start(
            config.node_id,
            config.transactions.state_log_num_partitions,
            dependencies,
            Arc::new(log(TRANSACTIONS_TOPIC)),
            clock.clone(),
            random(),
            runtime,
        );
        share_states.set_memory_limit(replicas.state_memory());
        groups.set_memory_limit(replicas.state_memory());
        transactions.set_memory_limit(replicas.state_memory());
        Self { groups, transactions, producer_ids, share_states, share_state_client }
    }

    /// Applies a new metadata image. The replica manager must already have applied the same image.
    pub fn apply_image(&self, image: &Arc<Image>) {
        // Share coordinators come first, because groups send them requests for new partitions.
        self.share_state_client.apply_image(image);
        self.groups.apply_image(image);
        self.transactions.apply_image(image);
    }

    /// Fails all waiting requests. Later requests get `NOT_COORDINATOR`.
    pub fn close(&self) {
        self.groups.close();
        self.transactions.close();
        self.share_states.close();
    }
}

fn start_share_coordinators(
    config: &BrokerConfig,
    replicas: &Arc<ReplicaManager>,
    clock: &Arc<dyn Clock>,
    random: NewRandom,
) -> Arc<Coordinators<ShareStates>> {
    let share = &config.share_coordinator;
    let dependencies = ShareStateDependencies::new(StateConfig {
        updates_per_snapshot: share.updates_per_snapshot,
        cold_snapshot_interval_ms: share.cold_snapshot_interval_ms,
        prune_interval_ms: share.prune_interval_ms,
    });
    let timeout = Duration::from_millis(share.write_timeout_ms.into());
    let log = ReplicasLog::new(replicas.clone(), SHARE_STATE_TOPIC, timeout);
    Coordinators::start(
        config.node_id,
        share.topic_num_partitions,
        dependencies,
        Arc::new(log.compressing(codec(share.topic_compression_codec))),
        clock.clone(),
        random(),
        tokio::runtime::Handle::current(),
    )
}

/// Returns the codec with this number. An unknown number means no compression.
fn codec(number: i32) -> Codec {
    u8::try_from(number).ok().and_then(Codec::from_code).unwrap_or_default()
}
