//! The coordinators of this broker, for groups and for transactions.

use std::{sync::Arc, time::Duration};

use ottla_config::BrokerConfig;
use ottla_coordinator::{
    ClusterBrokers, Coordinators, GroupParts, MarkerSender, MarkerWriter, ReplicasLog, TransactionParts,
    transactions::{ProducerIds, Transactions, TransactionsConfig},
};
use ottla_metadata::Image;
use ottla_records::Codec;
use ottla_replica::ReplicaManager;
use ottla_types::{Clock, OFFSETS_TOPIC, TRANSACTIONS_TOPIC};

use crate::{random::random, security::Security, settings};

/// All coordinators of this broker. Clones share them.
#[derive(Clone)]
pub(crate) struct BrokerCoordinators {
    pub(crate) groups: Arc<Coordinators>,
    pub(crate) transactions: Arc<Coordinators<Transactions>>,
    pub(crate) producer_ids: Arc<ProducerIds>,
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
        let commit_timeout = Duration::from_millis(config.offsets.commit_timeout_ms.unsigned_abs().into());
        let log = |topic| ReplicasLog::new(replicas.clone(), topic, commit_timeout);
        let codec = u8::try_from(config.offsets.topic_compression_codec).ok().and_then(Codec::from_code);
        let groups = Coordinators::start(
            config.node_id,
            config.offsets.topic_num_partitions,
            GroupParts::new(settings::groups(config)),
            Arc::new(log(OFFSETS_TOPIC).compressing(codec.unwrap_or_default())),
            clock.clone(),
            random(),
            runtime.clone(),
        );

        let producer_ids = Arc::new(ProducerIds::default());
        let listener = config.listeners.inter_broker.as_deref().unwrap_or("PLAINTEXT");
        let writer = MarkerWriter::new(replicas.clone(), groups.clone());
        let peers = settings::peers(config, &security.brokers);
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
        Self { groups, transactions, producer_ids }
    }

    /// Follows the metadata. The replicas must have applied the same image before.
    pub(crate) fn apply_image(&self, image: &Arc<Image>) {
        self.groups.apply_image(image);
        self.transactions.apply_image(image);
    }

    /// Follows the broker's dynamic configuration.
    pub(crate) fn reconfigure(&self, config: &BrokerConfig) {
        self.groups.reconfigure(settings::groups(config));
    }

    /// Fails all waiting requests. Later requests get `NOT_COORDINATOR`.
    pub(crate) fn close(&self) {
        self.groups.close();
        self.transactions.close();
    }
}
