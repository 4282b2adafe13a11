//! Options of the replica manager.

use std::{path::PathBuf, sync::Arc};

use ottla_config::{BrokerConfig, ClientStateMemory, MemoryPool};
use ottla_metrics::Metrics;
use ottla_types::NodeId;

/// Options of the replica manager.
#[derive(Clone, Debug)]
pub struct ReplicaOptions {
    /// The configuration that the broker starts with. After dynamic config changes, the new configuration is
    /// passed to the replica manager along with the metadata image.
    pub config: Arc<BrokerConfig>,
    /// Counters of the node.
    pub metrics: Arc<Metrics>,
    /// Log directories that could not be opened. A replica that may be in one of them is not created
    /// elsewhere.
    pub offline_dirs: Vec<PathBuf>,
    /// Number of appended bytes after which a checkpoint is written early. This limits the recovery work
    /// after a crash.
    pub checkpoint_bytes: u64,
    /// The memory pool for the producer state of all partitions, which is shared with the coordinators.
    pub state_memory: Arc<ClientStateMemory>,
}

impl ReplicaOptions {
    /// Returns the options of a broker with this configuration.
    #[must_use]
    pub fn of(config: Arc<BrokerConfig>) -> Self {
        let state_memory = ClientStateMemory::new(config.memory.of(MemoryPool::ClientState));
        Self {
            config,
            state_memory,
            metrics: Arc::default(),
            offline_dirs: Vec::new(),
            checkpoint_bytes: 64 << 20,
        }
    }

    /// Returns the options of a broker with Kafka's defaults.
    #[must_use]
    pub fn new(node_id: NodeId) -> Self {
        Self::of(Arc::new(BrokerConfig { node_id, ..BrokerConfig::default() }))
    }
}
