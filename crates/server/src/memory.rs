//! Derives the limits of the process from its memory budget, and exports the budget as metrics
//! (docs/adr/0053).
//!
//! The *memory budget* is the total memory that a node may use. The configuration divides it into *memory
//! pools* ([`MemoryPool`]), each of which limits one use, such as queued requests or decompression. Threads,
//! connections and socket buffers take memory too, so this file scales their number or size with the budget.
//!
//! A *buffer pool* is something else: a list of free network buffers that are kept for reuse. A node has up
//! to three (`BufferPoolOwner`), which share the memory pool `BufferPools`.

use std::sync::Arc;

use ottla_config::{BrokerConfig, MemoryBudget, MemoryPool};
use ottla_metrics::{Labels, MemoryUse, Metrics, MetricsSource, MetricsWriter};
use ottla_net::SocketBufferLimits;
use ottla_records::compression;
use ottla_tiered_manager::Tiering;
use tokio::{runtime::Builder, sync::watch};

/// Bytes of budget needed per Tokio worker. A node with too little memory leaves processors unused.
const PER_WORKER: usize = 32 << 20;
/// Number of workers on a machine with fewer processors. The last free worker must hand its tasks to another
/// thread before each disk call (docs/adr/0052), which happens all the time if there are only two.
const MIN_WORKERS: usize = 4;
/// Bytes of budget needed per blocking thread. When all these threads are busy, further work is queued.
const PER_THREAD: usize = 512 << 10;
/// Bytes of budget needed per connection. Clients beyond the limit wait in the listen queue.
const PER_CONNECTION: usize = 48 << 10;
/// Size in bytes of the socket buffers of each of the first connections, which are as many as fit into the
/// memory pool `Connections` at this size. Kafka's default is 200 KiB.
const PER_FIRST_SOCKET: usize = 256 << 10;
/// The budget is divided by this number to get the size of the socket buffers of each further connection.
const SMALL_SOCKETS: usize = 4096;
/// Budget in bytes at and above which the kernel chooses the size of all socket buffers.
const AUTOTUNE_MIN_BUDGET: usize = 2 << 30;

/// The components that keep a pool of reusable buffers.
#[derive(Clone, Copy)]
pub(crate) enum BufferPoolOwner {
    Broker,
    Followers,
    Controller,
}

/// Limits the allocator's arenas, the memory for decompression and the number of workers. Call it before the
/// first thread starts.
pub fn limit_process(budget: &MemoryBudget, environment: &[(String, String)], runtime: &mut Builder) {
    crate::allocator::limit_arenas(budget.total.bytes);
    compression::set_memory_limit(budget.of(MemoryPool::Decompression));
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let chosen = environment.iter().find(|(name, _)| name == "TOKIO_WORKER_THREADS");
    let chosen = chosen.and_then(|(_, count)| count.parse().ok());
    runtime.worker_threads(worker_count(budget.total.bytes, processors, chosen));
}

/// Returns the number of workers for a budget of `bytes`. `chosen` is the operator's number, if any.
fn worker_count(bytes: usize, processors: usize, chosen: Option<usize>) -> usize {
    chosen.unwrap_or(processors.max(MIN_WORKERS)).min(bytes / PER_WORKER).max(1)
}

/// Returns the maximum number of blocking threads, in addition to the workers.
pub fn max_threads(budget: &MemoryBudget) -> usize {
    budget.total.bytes / PER_THREAD
}

/// Returns the maximum number of connections. It applies to the broker and the controller separately.
pub(crate) fn max_connections(budget: &MemoryBudget) -> usize {
    budget.total.bytes / PER_CONNECTION
}

/// Returns the socket buffer sizes for a small budget. `None` if there is enough memory to leave them to the
/// kernel.
pub(crate) fn socket_buffer_limits(budget: &MemoryBudget) -> Option<SocketBufferLimits> {
    (budget.total.bytes < AUTOTUNE_MIN_BUDGET).then(|| SocketBufferLimits {
        connections: budget.of(MemoryPool::Connections) / PER_FIRST_SOCKET,
        first_bytes: PER_FIRST_SOCKET,
        further_bytes: (budget.total.bytes / SMALL_SOCKETS).clamp(32 << 10, PER_FIRST_SOCKET),
    })
}

/// Returns the maximum bytes of free buffers in a pool.
pub(crate) fn buffer_pool_bytes(budget: &MemoryBudget, pool: BufferPoolOwner) -> usize {
    // The three owners divide the memory pool in the ratio 12 : 8 : 1.
    let share = budget.of(MemoryPool::BufferPools) / 21;
    match pool {
        BufferPoolOwner::Broker => 12 * share,
        BufferPoolOwner::Followers => 8 * share,
        BufferPoolOwner::Controller => share,
    }
}

/// Reports the memory of tiered storage.
pub(crate) fn report_tiering(used: &MemoryUse, tiering: &Arc<Tiering>) {
    used.add(MemoryPool::RemoteCache.name(), tiering, |tiering| {
        (tiering.counts().cache_bytes.get().unsigned_abs() + tiering.bucket().upload_bytes()) as usize
    });
    used.add(MemoryPool::RemoteIndexes.name(), tiering, |tiering| {
        tiering.counts().index_bytes.get().unsigned_abs() as usize
    });
}

/// Exports the limit and the usage of each memory pool as metrics.
pub(crate) struct BudgetMetrics {
    /// Watched because dynamic configs can resize the pools.
    configs: watch::Receiver<Arc<BrokerConfig>>,
    metrics: Arc<Metrics>,
}

impl BudgetMetrics {
    pub(crate) fn new(configs: watch::Receiver<Arc<BrokerConfig>>, metrics: Arc<Metrics>) -> Self {
        metrics.memory.add(MemoryPool::Decompression.name(), &metrics, |_| compression::cached_bytes());
        metrics.memory.add(MemoryPool::Responses.name(), &metrics.responses, |responses| {
            usize::try_from(responses.bytes.get()).unwrap_or(0)
        });
        Self { configs, metrics }
    }
}

impl MetricsSource for BudgetMetrics {
    fn write(&self, text: &mut MetricsWriter) {
        let budget = self.configs.borrow().memory.clone();
        let label = |pool: MemoryPool| Labels::new(&[("pool", &pool.name())]);
        text.gauge("ottla_memory_budget_bytes", "Memory budget of the process").value(budget.total.bytes);
        let mut pools: Vec<_> = budget.pools().collect();
        // A broker without a schema registry has no pool for schemas, but still caches them while it
        // validates records.
        let schemas = (MemoryPool::Schemas, budget.of(MemoryPool::Schemas));
        if !pools.contains(&schemas) && self.metrics.memory.of(schemas.0.name()).is_some_and(|it| it > 0) {
            pools.push(schemas);
        }
        let mut limits = text.gauge("ottla_memory_limit_bytes", "Limit of a pool of the memory budget");
        for &(pool, bytes) in &pools {
            limits.sample(&label(pool), bytes);
        }
        let mut used = text.gauge("ottla_memory_used_bytes", "Usage of a pool of the memory budget");
        for (pool, _) in pools {
            if let Some(bytes) = self.metrics.memory.of(pool.name()) {
                used.sample(&label(pool), bytes);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn starts_four_workers_unless_memory_or_the_operator_limits_them() {
        assert_eq!([1, 2, 16].map(|processors| worker_count(1 << 30, processors, None)), [4, 4, 16]);
        assert_eq!([1, 2, 16].map(|processors| worker_count(64 << 20, processors, None)), [2; 3]);
        assert_eq!(worker_count(1 << 30, 2, Some(1)), 1);
    }
}
