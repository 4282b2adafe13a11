//! The total memory that a process may use, before it is divided into pools.

use std::fmt;

pub(crate) const KEY: &str = "ottla.memory.bytes";
pub(crate) const MIB: usize = 1 << 20;
/// With a budget of at least this many bytes, each pool that has a cap gets all of it. This is also the
/// budget if no limit is known.
pub(crate) const AMPLE: usize = 8 << 30;

/// The source of a memory limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemoryOrigin {
    /// `ottla.memory.bytes`.
    Key,
    /// The lowest limit of the process's cgroup and its ancestors.
    Cgroup,
    /// The memory of the machine.
    Machine,
    /// No limit is known.
    #[default]
    Assumed,
}

/// The memory that a process may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLimit {
    /// The limit in bytes.
    pub bytes: usize,
    /// The source of the limit.
    pub origin: MemoryOrigin,
}

impl Default for MemoryLimit {
    fn default() -> Self {
        Self { bytes: AMPLE, origin: MemoryOrigin::Assumed }
    }
}

impl fmt::Display for MemoryLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let origin = match self.origin {
            MemoryOrigin::Key => KEY,
            MemoryOrigin::Cgroup => "the limit of the cgroup",
            MemoryOrigin::Machine => "the memory of the machine",
            MemoryOrigin::Assumed => "assumed, because no limit can be read",
        };
        write!(f, "{} MiB ({origin})", self.bytes / MIB)
    }
}
