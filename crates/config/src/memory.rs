//! Divides the memory of a process among its uses, so that a node fits into its container without tuning
//! (docs/adr/0053).
//!
//! The *budget* is `ottla.memory.bytes`, or else the limit of the cgroup or the memory of the machine. A
//! *pool* is the limit for one use, such as pending requests or a cache. This file only computes the limits,
//! as part of reading the broker's configuration, and the component that owns a pool enforces its limit.
//!
//! 1. Each pool gets a fixed fraction of the budget, within a floor and a cap (see `pool.rs`). From a budget
//!    of 8 GiB on, each pool that has a cap gets all of it.
//! 2. A reserve is left to the rest of the process. Whatever remains after the pools and the reserve is added
//!    to the pool for client state, which holds producer ids, groups and transactional ids.
//! 3. Some pools have a setting, such as `queued.max.request.bytes`. If the operator has set it, it replaces
//!    the computed size.
//! 4. If such a setting is not set and its pool is below its cap, [`MemoryBudget::derived_values`] lowers the
//!    setting to match, so that code that reads the setting stays within the budget.

mod pool;
mod state;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, fmt};

pub use pool::MemoryPool;
pub use state::{ClientStateMemory, StateAdmission, StateCreator, StateKind, StateReservation};

use crate::{
    key::Scope,
    memory_limit::{AMPLE, KEY, MIB, MemoryLimit, MemoryOrigin},
    remote,
    settings::Layers,
    table,
    value::{Value, default_of},
};

const REQUEST_MAX: &str = "socket.request.max.bytes";
/// Smallest budget in bytes. A node does not start with less.
const SMALLEST: usize = 64 * MIB;
/// Minimum reserve in bytes that is left to the rest of the process. The reserve is a fifth of the budget, or
/// this much if that is more.
const RESERVE: usize = 32 * MIB;

/// The memory of a process, divided into pools. The memory outside the pools is for the program, metadata,
/// partitions, stacks, the allocator and the page cache.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemoryBudget {
    /// The whole budget.
    pub total: MemoryLimit,
    pools: [usize; MemoryPool::ALL.len()],
    is_tiered: bool,
    has_registry: bool,
}

impl MemoryBudget {
    /// Divides the budget. A pool whose size is set explicitly gets that size.
    pub(crate) fn read(layers: &Layers) -> Self {
        let set = explicit_bytes(layers, KEY).filter(|bytes| *bytes > 0);
        let total =
            set.map_or(layers.static_config.memory, |bytes| MemoryLimit { bytes, origin: MemoryOrigin::Key });
        let dirs = log_dirs(layers);
        let pools = MemoryPool::ALL.map(|pool| {
            let size = pool.size(dirs);
            // With an ample budget, a pool that has a cap gets all of it instead of its fraction.
            let share = if total.bytes >= AMPLE { size.cap } else { None };
            // Share groups also work without their pool, and the smallest budget has nothing to spare. Their
            // fraction is therefore taken only from the bytes above the smallest budget.
            let spared = if pool == MemoryPool::ShareGroups { SMALLEST } else { 0 };
            let share = share.unwrap_or(total.bytes.saturating_sub(spared) / pool::SHARES * size.shares);
            share.min(size.cap.unwrap_or(usize::MAX)).max(size.floor)
        });
        let has_registry = layers.text("ottla.schema.registry.address").is_some_and(|it| !it.is_empty());
        let mut budget =
            Self { total, pools, is_tiered: layers.flag(remote::REMOTE_STORAGE_SYSTEM_ENABLE), has_registry };
        // The remainder is computed before explicit pool sizes are applied, because some of those change at
        // runtime and must not resize the pool for client state.
        budget.pools[MemoryPool::ClientState as usize] += budget.unassigned();
        budget.pools =
            MemoryPool::ALL.map(|pool| configured_pool_size(layers, pool).unwrap_or(budget.of(pool)));
        if let Some(requests) = configured_pool_size(layers, MemoryPool::Requests) {
            // Fetch responses and all other responses each get half of the pool for responses, and
            // `queued.max.request.bytes` also limits each half.
            let responses = &mut budget.pools[MemoryPool::Responses as usize];
            *responses = requests.saturating_mul(2).min(*responses);
        }
        budget
    }

    /// Returns the bytes that belong neither to a pool nor to the reserve.
    fn unassigned(&self) -> usize {
        let reserve = self.total.bytes.div_ceil(5).max(RESERVE);
        self.total.bytes.saturating_sub(reserve + self.pools().map(|(_, bytes)| bytes).sum::<usize>())
    }

    /// Returns the limit of a pool in bytes, for the whole process.
    pub fn of(&self, pool: MemoryPool) -> usize {
        self.pools[pool as usize]
    }

    /// Returns the pools with their limits in bytes, except those of disabled features.
    pub fn pools(&self) -> impl Iterator<Item = (MemoryPool, usize)> {
        let is_used = |pool: &MemoryPool| match pool {
            MemoryPool::RemoteCache | MemoryPool::RemoteIndexes => self.is_tiered,
            MemoryPool::Schemas => self.has_registry,
            _ => true,
        };
        MemoryPool::ALL.into_iter().filter(is_used).map(|pool| (pool, self.of(pool)))
    }

    /// Checks that a node can work with this budget.
    ///
    /// # Errors
    /// If the budget is too small. The message says how to fix it.
    pub fn check(&self) -> Result<(), String> {
        if self.total.bytes >= SMALLEST {
            return Ok(());
        }
        Err(format!(
            "The memory budget of {} is too small. Give the container or service at least {} MiB",
            self.total,
            SMALLEST / MIB
        ))
    }

    /// Returns the effective values of the settings that the budget changes.
    pub(crate) fn derived_values(&self, layers: &Layers) -> BTreeMap<&'static str, i64> {
        let mut values = BTreeMap::new();
        for pool in MemoryPool::ALL {
            let Some(key) = pool.key() else { continue };
            let is_lowered = pool.size(log_dirs(layers)).cap.is_some_and(|cap| self.of(pool) < cap);
            if is_lowered && configured_pool_size(layers, pool).is_none() {
                values.insert(key, self.of(pool) / instance_count(layers, pool));
            }
        }
        // A single request may take at most half of the pool for requests. Unlike the settings above,
        // `socket.request.max.bytes` is lowered even if it is set explicitly, because Kafka's sample file
        // sets it.
        let largest = self.of(MemoryPool::Requests) / 2;
        if configured_request_max(layers) > largest
            && configured_pool_size(layers, MemoryPool::Requests).is_none()
        {
            values.insert(REQUEST_MAX, largest);
        }
        values.insert(KEY, self.total.bytes);
        values.into_iter().map(|(key, bytes)| (key, i64::try_from(bytes).unwrap_or(i64::MAX))).collect()
    }

    /// Returns warnings about settings that do not fit into the available memory, one line each.
    pub(crate) fn warnings(&self, layers: &Layers) -> Vec<String> {
        let mut warnings = Vec::new();
        let detected_limit = layers.static_config.memory;
        if self.total.bytes > detected_limit.bytes && detected_limit.origin != MemoryOrigin::Assumed {
            warnings.push(format!(
                "{KEY} is more than {detected_limit}. The kernel may kill this node: lower the value"
            ));
        }
        let sum = self.pools().fold(0_usize, |sum, (_, bytes)| sum.saturating_add(bytes));
        let set = self.pools().filter(|(pool, _)| configured_pool_size(layers, *pool).is_some());
        let set: Vec<_> = set.filter_map(|(pool, _)| pool.key()).collect();
        if sum > self.total.bytes && !set.is_empty() {
            warnings.push(format!(
                "With {}, the memory pools add up to {} MiB, but the memory budget is {}. The kernel \
                 may kill this node: lower or remove these settings",
                set.join(" and "),
                sum / MIB,
                self.total
            ));
        }
        let largest = layers.number(REQUEST_MAX).unsigned_abs() as usize;
        if explicit_bytes(layers, REQUEST_MAX)
            .is_some_and(|set| set > largest && set != default_request_max())
        {
            warnings.push(format!(
                "{REQUEST_MAX} is lowered to {largest}, which is half of the memory for requests. For larger \
                 requests, raise queued.max.request.bytes"
            ));
        }
        warnings
    }
}

impl fmt::Display for MemoryBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pools: Vec<_> =
            self.pools().map(|(pool, bytes)| format!("{} {}", pool.name(), bytes.div_ceil(MIB))).collect();
        write!(f, "{}. Pool limits in MiB: {}", self.total, pools.join(", "))
    }
}

/// Returns the value of a setting if it is set explicitly and is not negative.
fn explicit_bytes(layers: &Layers, key: &str) -> Option<usize> {
    layers.explicit_text(key)?.trim().parse().ok()
}

/// Returns the size of a pool if it is set explicitly. `queued.max.request.bytes=0` counts as unset, because
/// it is no limit in Kafka either.
fn configured_pool_size(layers: &Layers, pool: MemoryPool) -> Option<usize> {
    let bytes =
        explicit_bytes(layers, pool.key()?).filter(|bytes| *bytes > 0 || pool != MemoryPool::Requests)?;
    Some(bytes.saturating_mul(instance_count(layers, pool)))
}

/// Returns the factor between a pool's setting and its total size. It is 1 except for the cache of the newest
/// records (the tail cache), whose size is set per log directory.
fn instance_count(layers: &Layers, pool: MemoryPool) -> usize {
    if pool == MemoryPool::TailCache { log_dirs(layers) } else { 1 }
}

fn log_dirs(layers: &Layers) -> usize {
    layers.log_dirs().len().max(1)
}

/// Returns `socket.request.max.bytes` as configured, before the budget lowers it.
pub(crate) fn configured_request_max(layers: &Layers) -> usize {
    explicit_bytes(layers, REQUEST_MAX).unwrap_or_else(default_request_max)
}

fn default_request_max() -> usize {
    match table::find(Scope::Broker, REQUEST_MAX).and_then(default_of) {
        Some(Value::Number(bytes)) => bytes.unsigned_abs() as usize,
        _ => unreachable!("the key is a number with a default"),
    }
}
