//! The coordinators of this broker, for groups, transactions and the state of share groups.

use std::{sync::Arc, time::Duration};

use ottla_config::BrokerConfig;
use ottla_groups::Groups;
use ottla_metadata::Image;
use ottla_net::peer::PeerOptions;
use ottla_records::Codec;
use ottla_replica_manager::ReplicaManager;
use ottla_share_state::state::{ShareStates, StateConfig};
use ottla_transactions::{ProducerIds, Transactions, TransactionsConfig};
use ottla_types::{Clock, OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC, millis};
use tokio::runtime::Handle;

use crate::{
    ClusterBrokers, Coordinators, GroupDependencies, HostedCoordinator, MarkerSender, MarkerWriter,
    ReplicasLog, ShareStateClient, ShareStateDependencies, TransactionDependencies,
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
        peers: PeerOptions,
        random: NewRandom,
    ) -> Self {
        let listener = config.listeners.to_brokers.as_str();
        let log = |topic, timeout| ReplicasLog::new(replicas.clone(), topic, timeout);

        let share = &config.share_coordinator;
        let dependencies = ShareStateDependencies::new(StateConfig {
            updates_per_snapshot: share.updates_per_snapshot,
            cold_snapshot_interval_ms: share.cold_snapshot_interval_ms,
            prune_interval_ms: share.prune_interval_ms,
        });
        let share_log = log(SHARE_STATE_TOPIC, Duration::from_millis(share.write_timeout_ms.into()));
        let share_log = share_log.compressing(codec(share.topic_compression_codec));
        let share_states =
            start::<ShareStates>(config, share.topic_num_partitions, dependencies, share_log, clock, random);
        let share_state_client = ShareStateClient::new(share_states.clone(), listener, &peers);

        let commit_timeout = millis(config.offsets.commit_timeout_ms);
        let groups_log =
            log(OFFSETS_TOPIC, commit_timeout).compressing(codec(config.offsets.topic_compression_codec));
        let brokers = Arc::new(ClusterBrokers::new(listener, peers.clone()));
        let dependencies = GroupDependencies::new(config.into(), share_state_client.clone(), brokers);
        let groups = start::<Groups>(
            config,
            config.offsets.topic_num_partitions,
            dependencies,
            groups_log,
            clock,
            random,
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
            markers: MarkerSender::start(brokers.clone(), clock.clone(), &Handle::current()),
            brokers,
        };
        let partitions = config.transactions.state_log_num_partitions;
        let transactions = start::<Transactions>(
            config,
            partitions,
            dependencies,
            log(TRANSACTIONS_TOPIC, commit_timeout),
            clock,
            random,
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

/// Starts the coordinators of one internal topic.
fn start<C: HostedCoordinator>(
    config: &BrokerConfig,
    partitions: i32,
    dependencies: C::Dependencies,
    log: ReplicasLog,
    clock: &Arc<dyn Clock>,
    random: NewRandom,
) -> Arc<Coordinators<C>> {
    let log = Arc::new(log);
    Coordinators::start(
        config.node_id,
        partitions,
        dependencies,
        log,
        clock.clone(),
        random(),
        Handle::current(),
    )
}

/// Returns the codec with this number. An unknown number means no compression.
fn codec(number: i32) -> Codec {
    u8::try_from(number).ok().and_then(Codec::from_code).unwrap_or_default()
}
