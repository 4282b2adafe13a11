//! The memory pools into which the budget is divided, and how each is sized.

use super::MIB;

/// Number of equal shares into which the budget is divided. With a budget of 128 MiB, a share is 1 MiB.
pub(super) const SHARES: usize = 128;

/// A memory pool: one use of memory that grows with the load or the state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryPool {
    /// Requests that are being read or served.
    Requests,
    /// Responses that are not sent yet.
    Responses,
    /// Free buffers that are kept for reuse.
    BufferPools,
    /// The kernel's buffers of the clients' sockets.
    Connections,
    /// Buffers for decompressing batches.
    Decompression,
    /// The newest records of all log directories.
    TailCache,
    /// Page cache for records that were verified or read ahead, and are not sent yet.
    ReadAhead,
    /// Fetch responses that this broker receives as a follower.
    Followers,
    /// Fetch sessions.
    FetchSessions,
    /// Share sessions.
    ShareSessions,
    /// Share groups: records that wait for a retry or for an earlier record with the same key, and their
    /// unpacked batches.
    ShareGroups,
    /// The key maps of compaction.
    Compaction,
    /// Producer ids, groups with their offsets, and transactional ids. This pool also gets the memory that
    /// the other pools leave over.
    ClientState,
    /// Memtables and block caches of RocksDB.
    RocksDb,
    /// Records that the console reads, and its pages until they are sent.
    Console,
    /// Tiered storage: uploads, and the cache of remote records.
    RemoteCache,
    /// Tiered storage: the cache of remote indexes.
    RemoteIndexes,
    /// The schema registry: its copy of the schemas, and its requests and responses.
    Schemas,
}

/// How a pool is sized: its shares of the budget, and a floor and a cap in bytes.
pub(super) struct Size {
    pub(super) shares: usize,
    pub(super) floor: usize,
    /// `None` if the pool keeps growing with the budget.
    pub(super) cap: Option<usize>,
}

impl MemoryPool {
    /// All pools, in declaration order.
    pub const ALL: [Self; 18] = [
        Self::Requests,
        Self::Responses,
        Self::BufferPools,
        Self::Connections,
        Self::Decompression,
        Self::TailCache,
        Self::ReadAhead,
        Self::Followers,
        Self::FetchSessions,
        Self::ShareSessions,
        Self::ShareGroups,
        Self::Compaction,
        Self::ClientState,
        Self::RocksDb,
        Self::Console,
        Self::RemoteCache,
        Self::RemoteIndexes,
        Self::Schemas,
    ];

    /// Returns the name of the pool in log messages and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Responses => "responses",
            Self::BufferPools => "buffer_pools",
            Self::Connections => "connections",
            Self::Decompression => "decompression",
            Self::TailCache => "tail_cache",
            Self::ReadAhead => "read_ahead",
            Self::Followers => "followers",
            Self::FetchSessions => "fetch_sessions",
            Self::ShareSessions => "share_sessions",
            Self::ShareGroups => "queues",
            Self::Compaction => "compaction",
            Self::ClientState => "client_state",
            Self::RocksDb => "rocksdb",
            Self::Console => "console",
            Self::RemoteCache => "remote_cache",
            Self::RemoteIndexes => "remote_indexes",
            Self::Schemas => "schemas",
        }
    }

    /// Returns the setting with which an operator can choose the pool's size, if there is one.
    pub(super) fn key(self) -> Option<&'static str> {
        match self {
            Self::Requests => Some("queued.max.request.bytes"),
            Self::TailCache => Some("ottla.tail.cache.bytes"),
            Self::Compaction => Some("log.cleaner.dedupe.buffer.size"),
            Self::RemoteCache => Some("ottla.remote.cache.bytes"),
            Self::RemoteIndexes => Some("remote.log.index.file.cache.total.size.bytes"),
            _ => None,
        }
    }

    /// Returns the sizing rule for a node with this number of log directories.
    pub(super) fn size(self, dirs: usize) -> Size {
        let (shares, floor_mib, cap_mib) = match self {
            Self::Requests => (16, 8, Some(256)),
            Self::Responses => (6, 3, Some(512)),
            Self::BufferPools => (3, 1, Some(84)),
            Self::Connections => (8, 4, None),
            Self::Decompression => (4, 4, Some(512)),
            Self::TailCache => (4, 1, Some(32 * dirs)),
            Self::ReadAhead => (8, 4, Some(512)),
            Self::Followers => (4, 2, Some(256)),
            Self::FetchSessions => (3, 1, Some(256)),
            Self::ShareSessions => (1, 0, Some(64)),
            Self::ShareGroups => (6, 0, Some(512)),
            Self::Compaction => (6, 2, Some(128)),
            Self::ClientState => (21, 0, None),
            Self::RocksDb => (0, 5 * dirs, Some(5 * dirs)),
            Self::Console => (3, 2, Some(64)),
            Self::RemoteCache => (10, 8, Some(256)),
            Self::RemoteIndexes => (2, 1, Some(1024)),
            Self::Schemas => (6, 3, None),
        };
        Size { shares, floor: floor_mib * MIB, cap: cap_mib.map(|cap| cap * MIB) }
    }
}
