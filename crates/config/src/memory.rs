//! The memory budget of a process, and its division into memory pools (docs/adr/0053).
//!
//! Each pool gets a fixed fraction of the budget, within a floor and a cap, unless the operator sets its
//! size. Whatever remains after the pools and a reserve goes to the pool for client state.

mod part;
mod state;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, fmt};

pub use part::MemoryPart;
pub use state::{Creator, Growth, Holding, StateKind, StateMemory};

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
    parts: [usize; MemoryPart::ALL.len()],
    is_tiered: bool,
    has_registry: bool,
}

impl MemoryBudget {
    /// Divides the budget. A pool whose size is set explicitly gets that size.
    pub(crate) fn read(layers: &Layers) -> Self {
        let set = set_bytes(layers, KEY).filter(|bytes| *bytes > 0);
        let total = set.map_or(layers.fixed.memory, |bytes| MemoryLimit { bytes, origin: MemoryOrigin::Key });
        let dirs = log_dirs(layers);
        let parts = MemoryPart::ALL.map(|part| {
            let size = part.size(dirs);
            let share = if total.bytes >= AMPLE { size.cap } else { None };
            // Share groups also work without this pool, so it only gets a fraction of what exceeds the
            // smallest budget, which has nothing to spare.
            let spared = if part == MemoryPart::Queues { SMALLEST } else { 0 };
            let share = share.unwrap_or(total.bytes.saturating_sub(spared) / part::SHARES * size.shares);
            share.min(size.cap.unwrap_or(usize::MAX)).max(size.floor)
        });
        let has_registry = layers.text("ottla.schema.registry.address").is_some_and(|it| !it.is_empty());
        let mut budget = Self { total, parts, is_tiered: layers.flag(remote::SWITCH), has_registry };
        // The remainder is computed before explicit pool sizes are applied, because some of those change at
        // runtime and must not resize the pool for client state.
        budget.parts[MemoryPart::ClientState as usize] += budget.unassigned();
        budget.parts = MemoryPart::ALL.map(|part| set_part(layers, part).unwrap_or(budget.of(part)));
        if let Some(requests) = set_part(layers, MemoryPart::Requests) {
            // `queued.max.request.bytes` also limits each of the two kinds of responses.
            let responses = &mut budget.parts[MemoryPart::Responses as usize];
            *responses = requests.saturating_mul(2).min(*responses);
        }
        budget
    }

    /// Returns the bytes that belong neither to a pool nor to the reserve.
    fn unassigned(&self) -> usize {
        let reserve = self.total.bytes.div_ceil(5).max(RESERVE);
        self.total.bytes.saturating_sub(reserve + self.parts().map(|(_, bytes)| bytes).sum::<usize>())
    }

    /// Returns the limit of a pool in bytes, for the whole process.
    pub fn of(&self, part: MemoryPart) -> usize {
        self.parts[part as usize]
    }

    /// Returns the pools with their limits in bytes, except those of disabled features.
    pub fn parts(&self) -> impl Iterator<Item = (MemoryPart, usize)> {
        let is_used = |part: &MemoryPart| match part {
            MemoryPart::RemoteCache | MemoryPart::RemoteIndexes => self.is_tiered,
            MemoryPart::Schemas => self.has_registry,
            _ => true,
        };
        MemoryPart::ALL.into_iter().filter(is_used).map(|part| (part, self.of(part)))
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
        for part in MemoryPart::ALL {
            let Some(key) = part.key() else { continue };
            let is_lowered = part.size(log_dirs(layers)).cap.is_some_and(|cap| self.of(part) < cap);
            if is_lowered && set_part(layers, part).is_none() {
                values.insert(key, self.of(part) / copies(layers, part));
            }
        }
        // Unlike the others, this setting is lowered even if it is set explicitly, because Kafka's sample
        // file sets it.
        let largest = self.of(MemoryPart::Requests) / 2;
        if wanted_request_max(layers) > largest && set_part(layers, MemoryPart::Requests).is_none() {
            values.insert(REQUEST_MAX, largest);
        }
        values.insert(KEY, self.total.bytes);
        values.into_iter().map(|(key, bytes)| (key, i64::try_from(bytes).unwrap_or(i64::MAX))).collect()
    }

    /// Returns warnings about settings that do not fit into the available memory, one line each.
    pub(crate) fn warnings(&self, layers: &Layers) -> Vec<String> {
        let mut warnings = Vec::new();
        let found = layers.fixed.memory;
        if self.total.bytes > found.bytes && found.origin != MemoryOrigin::Assumed {
            warnings
                .push(format!("{KEY} is more than {found}. The kernel may kill this node: lower the value"));
        }
        let sum = self.parts().fold(0_usize, |sum, (_, bytes)| sum.saturating_add(bytes));
        let set = self.parts().filter(|(part, _)| set_part(layers, *part).is_some());
        let set: Vec<_> = set.filter_map(|(part, _)| part.key()).collect();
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
        if set_bytes(layers, REQUEST_MAX).is_some_and(|set| set > largest && set != default_request_max()) {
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
        let parts: Vec<_> =
            self.parts().map(|(part, bytes)| format!("{} {}", part.name(), bytes.div_ceil(MIB))).collect();
        write!(f, "{}. Pool limits in MiB: {}", self.total, parts.join(", "))
    }
}

/// Returns the value of a setting if it is set explicitly and is not negative.
fn set_bytes(layers: &Layers, key: &str) -> Option<usize> {
    layers.set_text(key)?.trim().parse().ok()
}

/// Returns the size of a pool if it is set explicitly. `queued.max.request.bytes=0` counts as unset, because
/// it is no limit in Kafka either.
fn set_part(layers: &Layers, part: MemoryPart) -> Option<usize> {
    let bytes = set_bytes(layers, part.key()?).filter(|bytes| *bytes > 0 || part != MemoryPart::Requests)?;
    Some(bytes.saturating_mul(copies(layers, part)))
}

/// Returns the factor between a pool's setting and its total size. The size of the tail cache is set per log
/// directory.
fn copies(layers: &Layers, part: MemoryPart) -> usize {
    if part == MemoryPart::TailCache { log_dirs(layers) } else { 1 }
}

fn log_dirs(layers: &Layers) -> usize {
    layers.log_dirs().len().max(1)
}

/// Returns `socket.request.max.bytes` as configured, before the budget lowers it.
pub(crate) fn wanted_request_max(layers: &Layers) -> usize {
    set_bytes(layers, REQUEST_MAX).unwrap_or_else(default_request_max)
}

fn default_request_max() -> usize {
    match table::find(Scope::Broker, REQUEST_MAX).and_then(default_of) {
        Some(Value::Number(bytes)) => bytes.unsigned_abs() as usize,
        _ => unreachable!("the key is a number with a default"),
    }
}
