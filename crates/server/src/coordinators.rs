//! The coordinators of this broker, for groups, transactions and the state of share groups.

use std::{sync::Arc, time::Duration};

use ottla_config::BrokerConfig;
use ottla_coordinator_manager::{
    ClusterBrokers, Coordinators, GroupParts, MarkerSender, MarkerWriter, ReplicasLog, StateParts,
    StateStore, TransactionParts,
    transactions::{ProducerIds, Transactions, TransactionsConfig},
};
use ottla_metadata::Image;
use ottla_records::Codec;
use ottla_replica_manager::ReplicaManager;
use ottla_share_core::state::{ShareStates, StateConfig};
use ottla_share_manager::{DeadLetters, Deliveries, DeliveryParts};
use ottla_types::{Clock, OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};

use crate::{random::random, security::Security, settings};

/// All coordinators of this broker. Clones share them.
#[derive(Clone)]
pub(crate) struct BrokerCoordinators {
    pub(crate) groups: Arc<Coordinators>,
    pub(crate) transactions: Arc<Coordinators<Transactions>>,
    pub(crate) producer_ids: Arc<ProducerIds>,
    pub(crate) share_states: Arc<Coordinators<ShareStates>>,
    pub(crate) state_store: Arc<StateStore>,
    pub(crate) deliveries: Arc<Deliveries>,
    pub(crate) dead_letters: Arc<DeadLetters>,
}

impl BrokerCoordinators {
    /// Starts without partitions. [`apply_image`](Self::apply_image) adds them.
    pub(crate) fn start(
        config: &BrokerConfig,
        replicas: &Arc<ReplicaManager>,
        clock: &Arc<dyn Clock>,
        security: &Security,
    ) -> Self {
        let runtime = tokio::runtime::Handle::current();
        let listener = config.listeners.to_brokers.as_str();
        let peers = settings::peers(config, &security.brokers);
        let share_states = start_share_coordinators(config, replicas, clock);
        let state_store = StateStore::new(share_states.clone(), listener, &peers);

        let commit_timeout = Duration::from_millis(config.offsets.commit_timeout_ms.unsigned_abs().into());
        let log = |topic| ReplicasLog::new(replicas.clone(), topic, commit_timeout);
        let groups = Coordinators::start(
            config.node_id,
            config.offsets.topic_num_partitions,
            GroupParts::new(
                settings::groups(config),
                state_store.clone(),
                Arc::new(ClusterBrokers::new(listener, peers.clone())),
            ),
            Arc::new(log(OFFSETS_TOPIC).compressing(codec(config.offsets.topic_compression_codec))),
            clock.clone(),
            random(),
            runtime.clone(),
        );

        let dead_letters = Arc::new(DeadLetters::new(replicas.clone(), peers.clone(), clock.clone()));
        let deliveries = Deliveries::new(DeliveryParts {
            replicas: replicas.clone(),
            state_store: state_store.clone(),
            groups: groups.clone(),
            dead_letters: dead_letters.clone(),
            clock: clock.clone(),
            rng: random().into(),
            runtime: runtime.clone(),
        });

        let producer_ids = Arc::new(ProducerIds::default());
        let writer = MarkerWriter::new(replicas.clone(), groups.clone());
        let brokers = Arc::new(ClusterBrokers::new(listener, peers).writing_here(config.node_id, writer));
        let parts = TransactionParts {
            config: TransactionsConfig {
                max_timeout_ms: config.transactions.max_timeout_ms,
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
            parts,
            Arc::new(log(TRANSACTIONS_TOPIC)),
            clock.clone(),
            random(),
            runtime,
        );
        Self { groups, transactions, producer_ids, share_states, state_store, deliveries, dead_letters }
    }

    /// Follows the metadata. The replicas must have applied the same image before.
    pub(crate) fn apply_image(&self, image: &Arc<Image>) {
        // Share coordinators come first, because groups ask them about new partitions.
        self.state_store.apply_image(image);
        self.groups.apply_image(image);
        self.transactions.apply_image(image);
        self.deliveries.follow_metadata();
    }

    /// Follows the broker's dynamic configuration.
    pub(crate) fn reconfigure(&self, config: &BrokerConfig) {
        self.groups.reconfigure(settings::groups(config));
    }

    /// Fails all waiting requests. Later requests get `NOT_COORDINATOR`.
    pub(crate) fn close(&self) {
        self.deliveries.close();
        self.groups.close();
        self.transactions.close();
        self.share_states.close();
    }
}

fn start_share_coordinators(
    config: &BrokerConfig,
    replicas: &Arc<ReplicaManager>,
    clock: &Arc<dyn Clock>,
) -> Arc<Coordinators<ShareStates>> {
    let share = &config.share_coordinator;
    let parts = StateParts::new(StateConfig {
        updates_per_snapshot: share.updates_per_snapshot,
        cold_snapshot_interval_ms: share.cold_snapshot_interval_ms,
        prune_interval_ms: share.prune_interval_ms,
    });
    let timeout = Duration::from_millis(share.write_timeout_ms.into());
    let log = ReplicasLog::new(replicas.clone(), SHARE_STATE_TOPIC, timeout);
    Coordinators::start(
        config.node_id,
        share.topic_num_partitions,
        parts,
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
