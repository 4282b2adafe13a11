//! The coordinators of this broker, and the delivery of records to share groups.

use std::sync::Arc;

use ottla_config::BrokerConfig;
use ottla_coordinator_manager::AllCoordinators;
use ottla_metadata::Image;
use ottla_net::peer::PeerOptions;
use ottla_replica_manager::ReplicaManager;
use ottla_share_manager::{DeadLetterWriter, Deliveries, DeliveryDependencies};
use ottla_types::Clock;

use crate::random::random;

/// All coordinators of this broker. Clones share them.
#[derive(Clone)]
pub(crate) struct BrokerCoordinators {
    pub(crate) all: AllCoordinators,
    pub(crate) deliveries: Arc<Deliveries>,
    pub(crate) dead_letters: Arc<DeadLetterWriter>,
}

impl BrokerCoordinators {
    /// Starts without partitions. [`apply_image`](Self::apply_image) adds them.
    pub(crate) fn start(
        config: &BrokerConfig,
        replicas: &Arc<ReplicaManager>,
        clock: &Arc<dyn Clock>,
        peers: PeerOptions,
    ) -> Self {
        let all = AllCoordinators::start(config, replicas, clock, peers.clone(), random);
        let dead_letters = Arc::new(DeadLetterWriter::new(replicas.clone(), peers.clone(), clock.clone()));
        let deliveries = Deliveries::new(DeliveryDependencies {
            replicas: replicas.clone(),
            state_store: all.share_state_client.clone(),
            groups: all.groups.clone(),
            dead_letters: dead_letters.clone(),
            clock: clock.clone(),
            peers,
            rng: random().into(),
            runtime: tokio::runtime::Handle::current(),
        });
        Self { all, deliveries, dead_letters }
    }

    /// Applies a metadata image. The replicas must already have applied the same image.
    pub(crate) fn apply_image(&self, image: &Arc<Image>) {
        self.all.apply_image(image);
        self.deliveries.follow_metadata();
    }

    /// Applies a change of the broker's dynamic configuration.
    pub(crate) fn reconfigure(&self, config: &BrokerConfig) {
        self.all.groups.reconfigure(config.into());
    }

    /// Fails all waiting requests. Later requests get `NOT_COORDINATOR`.
    pub(crate) fn close(&self) {
        self.deliveries.close();
        self.all.close();
    }
}
