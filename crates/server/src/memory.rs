//! Applies the memory budget to the process: threads, allocator, free buffers, and metrics (docs/adr/0053).

use std::sync::Arc;

use ottla_config::{BrokerConfig, MemoryBudget, MemoryPart};
use ottla_metrics::{Labels, MemoryUse, Metrics, Source, Text};
use ottla_net::Crowding;
use ottla_records::compression;
use ottla_tiered_manager::Tiering;
use tokio::{runtime::Builder, sync::watch};

/// Bytes of the budget for each worker. A node with less memory leaves processors unused.
const PER_WORKER: usize = 32 << 20;
/// Bytes of the budget for each thread that may wait for a disk. Further work waits for a thread.
const PER_THREAD: usize = 512 << 10;
/// Bytes of the budget for each connection. Further clients wait in the listen queue.
const PER_CONNECTION: usize = 48 << 10;
/// Bytes of the part for connections for each of the first connections. Kafka's default is 200 KiB.
const PER_FIRST_SOCKET: usize = 256 << 10;
/// Number of small receive buffers that would fill the budget.
const SMALL_SOCKETS: usize = 4096;
/// Budget in bytes from which the kernel chooses all socket buffers.
const ROOMY: usize = 2 << 30;

/// The owners of pools of free buffers.
#[derive(Clone, Copy)]
pub(crate) enum Pool {
    Broker,
    Followers,
    Controller,
}

/// Limits allocator, decompression and workers. Call it before the first thread starts.
pub fn limit_process(budget: &MemoryBudget, runtime: &mut Builder) {
    crate::allocator::limit_arenas(budget.total.bytes);
    compression::set_memory_limit(budget.of(MemoryPart::Decompression));
    let workers = budget.total.bytes / PER_WORKER;
    if std::thread::available_parallelism().is_ok_and(|processors| processors.get() > workers) {
        runtime.worker_threads(workers);
    }
}

/// Returns the maximum number of threads beside the workers.
pub fn max_threads(budget: &MemoryBudget) -> usize {
    budget.total.bytes / PER_THREAD
}

/// Returns the maximum number of connections of the broker, and of the controller.
pub(crate) fn max_connections(budget: &MemoryBudget) -> usize {
    budget.total.bytes / PER_CONNECTION
}

/// Returns the rule for socket buffers. `None` if there is enough memory.
pub(crate) fn crowding(budget: &MemoryBudget) -> Option<Crowding> {
    (budget.total.bytes < ROOMY).then(|| Crowding {
        connections: budget.of(MemoryPart::Connections) / PER_FIRST_SOCKET,
        first_bytes: PER_FIRST_SOCKET,
        further_bytes: (budget.total.bytes / SMALL_SOCKETS).clamp(32 << 10, PER_FIRST_SOCKET),
    })
}

/// Returns the maximum bytes of free buffers in a pool.
pub(crate) fn kept_bytes(budget: &MemoryBudget, pool: Pool) -> usize {
    let share = budget.of(MemoryPart::BufferPools) / 21;
    match pool {
        Pool::Broker => 12 * share,
        Pool::Followers => 8 * share,
        Pool::Controller => share,
    }
}

/// Reports the memory of tiered storage.
pub(crate) fn report_tiering(used: &MemoryUse, tiering: &Arc<Tiering>) {
    used.add(MemoryPart::RemoteCache.name(), tiering, |tiering| {
        (tiering.counts().cache_bytes.get().unsigned_abs() + tiering.bucket().upload_bytes()) as usize
    });
    used.add(MemoryPart::RemoteIndexes.name(), tiering, |tiering| {
        tiering.counts().index_bytes.get().unsigned_abs() as usize
    });
}

/// Shows the limits of the parts, and their use.
pub(crate) struct BudgetMetrics {
    /// Dynamic values can change parts.
    configs: watch::Receiver<Arc<BrokerConfig>>,
    metrics: Arc<Metrics>,
}

impl BudgetMetrics {
    pub(crate) fn new(configs: watch::Receiver<Arc<BrokerConfig>>, metrics: Arc<Metrics>) -> Self {
        metrics.memory.add(MemoryPart::Decompression.name(), &metrics, |_| compression::kept_bytes());
        metrics.memory.add(MemoryPart::Responses.name(), &metrics.responses, |responses| {
            usize::try_from(responses.bytes.get()).unwrap_or(0)
        });
        Self { configs, metrics }
    }
}

impl Source for BudgetMetrics {
    fn write(&self, text: &mut Text) {
        let budget = self.configs.borrow().memory.clone();
        let label = |part: MemoryPart| Labels::new(&[("part", &part.name())]);
        text.gauge("ottla_memory_budget_bytes", "Memory budget of the process").value(budget.total.bytes);
        let mut parts: Vec<_> = budget.parts().collect();
        // A broker without a registry has a copy of the schemas while it checks records.
        let schemas = (MemoryPart::Schemas, budget.of(MemoryPart::Schemas));
        if !parts.contains(&schemas) && self.metrics.memory.of(schemas.0.name()).is_some_and(|it| it > 0) {
            parts.push(schemas);
        }
        let mut limits = text.gauge("ottla_memory_limit_bytes", "Limit of a part of the memory budget");
        for &(part, bytes) in &parts {
            limits.sample(&label(part), bytes);
        }
        let mut used = text.gauge("ottla_memory_used_bytes", "Use of a part of the memory budget");
        for (part, _) in parts {
            if let Some(bytes) = self.metrics.memory.of(part.name()) {
                used.sample(&label(part), bytes);
            }
        }
    }
}
