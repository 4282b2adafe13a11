//! Raft's log and hard state in a key-value store. In production, this is the column family `Raft` of a log
//! directory's RocksDB store.
//!
//! | Key | Value |
//! |---|---|
//! | `e` + index (8 bytes, big-endian) | log entry |
//! | `h` | hard state: term, vote, commit index |
//! | `c` | voters and learners |
//! | `d` | index of the entry that changed `c` last |
//! | `t` | start of the log: index and term before the first entry, and the metadata log's offset there |
//! | `n` | raft id that this member was created with |
//! | `r` | only while this member rejoins (ADR 0025): a term that its lost log had reached, or 0 |

use std::{collections::VecDeque, ops::ControlFlow, sync::Arc};

use ottla_types::Offset;
use prost::Message;
use raft::{
    GetEntriesContext, RaftState, Storage, StorageError,
    eraftpb::{ConfState, Entry, HardState, Snapshot},
};

use crate::{
    RaftError,
    disk::{KeyChange, KeyValueStore},
};

const HARD_STATE: &[u8] = b"h";
const CONF_STATE: &[u8] = b"c";
const CONF_INDEX: &[u8] = b"d";
const COMPACTION_POINT: &[u8] = b"t";
const RAFT_ID: &[u8] = b"n";
const REJOINING: &[u8] = b"r";

/// Maximum number and bytes of cached entries. Raft reads each entry again when the entry is committed, soon
/// after the write.
const CACHE_ENTRIES: usize = 256;
const CACHE_BYTES: usize = 256 << 10;

/// Returns the key of an entry. Big-endian numbers keep the entries in order.
fn entry_key(index: u64) -> [u8; 9] {
    let mut key = [b'e'; 9];
    key[1..].copy_from_slice(&index.to_be_bytes());
    key
}

/// A point at which raft's log begins, or up to which it may be compacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CompactionPoint {
    /// Index of the last entry before the log. That entry was deleted or never existed.
    pub(crate) index: u64,
    /// Term of that entry.
    pub(crate) term: u64,
    /// Offset in the metadata log for the batch of the next entry.
    pub(crate) offset: Offset,
}

impl CompactionPoint {
    fn encode(self) -> [u8; 24] {
        let mut bytes = [0; 24];
        bytes[..8].copy_from_slice(&self.index.to_be_bytes());
        bytes[8..16].copy_from_slice(&self.term.to_be_bytes());
        bytes[16..].copy_from_slice(&self.offset.to_be_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Result<Self, RaftError> {
        let bytes: &[u8; 24] =
            bytes.try_into().map_err(|_| RaftError::BadStore { what: "the start of the log" })?;
        let part = |at: usize| u64::from_be_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
        Ok(Self { index: part(0), term: part(8), offset: part(16).cast_signed() })
    }
}

/// The initial state of a new store.
pub(crate) struct InitialState {
    pub(crate) raft_id: u64,
    /// Without voters, the member waits for a leader's snapshot.
    pub(crate) voters: Vec<u64>,
    /// Start of the log. Everything before it is committed.
    pub(crate) start: CompactionPoint,
    /// The member neither votes nor campaigns in this term.
    pub(crate) term: u64,
    /// See [`RaftStore::lost_term`].
    pub(crate) lost_term: Option<u64>,
}

impl InitialState {
    /// Returns the state of a rejoining member that has only its metadata log, which ends at `log_end`.
    pub(crate) fn empty(raft_id: u64, log_end: Offset, term: u64, lost_term: u64) -> Self {
        let start = CompactionPoint { index: 0, term: 0, offset: log_end };
        Self { raft_id, voters: Vec::new(), start, term, lost_term: Some(lost_term) }
    }
}

/// Storage of raft-rs. Serves recent entries from memory. Each round writes once.
pub(crate) struct RaftStore {
    keys: Arc<dyn KeyValueStore>,
    hard_state: HardState,
    conf_state: ConfState,
    /// Index of the last entry whose change is in `conf_state`.
    conf_index: u64,
    compaction_point: CompactionPoint,
    raft_id: u64,
    lost_term: Option<u64>,
    last_entry_index: u64,
    /// The newest entries, without gaps.
    cache: VecDeque<Entry>,
    cache_bytes: usize,
    /// The snapshot that is kept for followers.
    snapshot: Option<Snapshot>,
    snapshot_requested: std::cell::Cell<bool>,
}

fn put(key: &[u8], value: Vec<u8>) -> KeyChange {
    KeyChange::Put(key.to_vec(), value)
}

fn delete_entries(from: u64, to: u64) -> KeyChange {
    KeyChange::DeleteRange(entry_key(from).to_vec(), entry_key(to).to_vec())
}

fn decode_protobuf<T: Message + Default>(
    bytes: Option<Vec<u8>>,
    what: &'static str,
) -> Result<Option<T>, RaftError> {
    bytes.map(|bytes| T::decode(&*bytes).map_err(|_| RaftError::BadStore { what })).transpose()
}

fn decode_u64(bytes: Option<Vec<u8>>, what: &'static str) -> Result<Option<u64>, RaftError> {
    let number = |bytes: Vec<u8>| bytes.try_into().map(u64::from_be_bytes);
    bytes.map(|bytes| number(bytes).map_err(|_| RaftError::BadStore { what })).transpose()
}

impl RaftStore {
    /// Opens an existing store. Returns `None` if raft has never run on these keys, or if the keys written at
    /// creation have been lost.
    pub(crate) fn open(keys: &Arc<dyn KeyValueStore>) -> Result<Option<Self>, RaftError> {
        let Some(compaction_point) = keys.get(COMPACTION_POINT)? else { return Ok(None) };
        let compaction_point = CompactionPoint::decode(&compaction_point)?;
        let Some(conf_state) = decode_protobuf(keys.get(CONF_STATE)?, "the members")? else {
            return Ok(None);
        };
        let raft_id = decode_u64(keys.get(RAFT_ID)?, "this member's raft id")?;
        let conf_index = decode_u64(keys.get(CONF_INDEX)?, "the index of the last membership change")?;
        let Some((raft_id, conf_index)) = raft_id.zip(conf_index) else { return Ok(None) };
        let last_entry_index = match keys.last(&entry_key(0), &entry_key(u64::MAX))? {
            Some((key, _)) => {
                let index = key.get(1..9).and_then(|index| index.try_into().ok());
                u64::from_be_bytes(index.ok_or(RaftError::BadStore { what: "an entry's key" })?)
            }
            None => compaction_point.index,
        };
        Ok(Some(Self {
            keys: Arc::clone(keys),
            hard_state: decode_protobuf(keys.get(HARD_STATE)?, "the hard state")?.unwrap_or_default(),
            conf_state,
            conf_index,
            compaction_point,
            raft_id,
            lost_term: decode_u64(keys.get(REJOINING)?, "the term of the lost log")?,
            last_entry_index,
            cache: VecDeque::new(),
            cache_bytes: 0,
            snapshot: None,
            snapshot_requested: std::cell::Cell::new(false),
        }))
    }

    /// Creates raft's state. The same write deletes any earlier state.
    pub(crate) fn create(
        keys: Arc<dyn KeyValueStore>,
        initial_state: InitialState,
        sync: bool,
    ) -> Result<Self, RaftError> {
        let InitialState { raft_id, voters, start, term, lost_term } = initial_state;
        let conf_state = ConfState { voters, ..ConfState::default() };
        let hard_state = HardState { term, vote: raft_id, commit: start.index };
        let mut changes = vec![
            KeyChange::DeleteRange(Vec::new(), vec![u8::MAX; 16]),
            put(COMPACTION_POINT, start.encode().to_vec()),
            put(RAFT_ID, raft_id.to_be_bytes().to_vec()),
            put(CONF_STATE, conf_state.encode_to_vec()),
            put(CONF_INDEX, start.index.to_be_bytes().to_vec()),
            put(HARD_STATE, hard_state.encode_to_vec()),
        ];
        changes.extend(lost_term.map(|term| put(REJOINING, term.to_be_bytes().to_vec())));
        keys.write(changes, sync)?;
        Self::open(&keys)?.ok_or(RaftError::BadStore { what: "the state that was just written" })
    }

    /// Durably replaces this state, which must not be used afterwards.
    pub(crate) fn replace(&self, initial_state: InitialState) -> Result<Self, RaftError> {
        Self::create(Arc::clone(&self.keys), initial_state, true)
    }

    /// Returns `Some` while this member rejoins. The value is a term that its lost log had reached, or 0.
    pub(crate) fn lost_term(&self) -> Option<u64> {
        self.lost_term
    }

    /// Records durably whether this member rejoins. Writes nothing if that is recorded already.
    pub(crate) fn set_rejoining(&mut self, is_rejoining: bool) -> Result<(), RaftError> {
        if is_rejoining == self.lost_term.is_some() {
            return Ok(());
        }
        self.lost_term = is_rejoining.then_some(0);
        let change = match self.lost_term {
            Some(term) => put(REJOINING, term.to_be_bytes().to_vec()),
            // This range contains only the key itself.
            None => KeyChange::DeleteRange(REJOINING.to_vec(), [REJOINING, &[0]].concat()),
        };
        self.keys.write(vec![change, put(HARD_STATE, self.hard_state.encode_to_vec())], true)
    }

    /// Keeps this member from voting in `term` or earlier, because it may have done so as a Kafka controller.
    /// The next write stores that. Returns true if the stored term was an earlier one.
    pub(crate) fn spend_vote(&mut self, term: u64) -> bool {
        let is_later = term > self.hard_state.term;
        if is_later || (term == self.hard_state.term && self.hard_state.vote == raft::INVALID_ID) {
            self.hard_state.term = term;
            self.hard_state.vote = self.raft_id;
        }
        is_later
    }

    pub(crate) fn compaction_point(&self) -> CompactionPoint {
        self.compaction_point
    }

    /// Returns the raft id that this member was created with.
    pub(crate) fn raft_id(&self) -> u64 {
        self.raft_id
    }

    pub(crate) fn last_entry_index(&self) -> u64 {
        self.last_entry_index
    }

    pub(crate) fn conf_state(&self) -> &ConfState {
        &self.conf_state
    }

    /// Returns the index of the last membership change that was applied.
    pub(crate) fn conf_index(&self) -> u64 {
        self.conf_index
    }

    pub(crate) fn hard_state(&self) -> &HardState {
        &self.hard_state
    }

    /// Records that entries up to `index` are committed. raft-rs must not start with a lower commit index.
    pub(crate) fn raise_commit_index(&mut self, index: u64) {
        self.hard_state.commit = self.hard_state.commit.max(index);
    }

    /// Writes entries and hard state in one write. Syncs it if `sync` is set.
    pub(crate) fn persist(
        &mut self,
        entries: Vec<Entry>,
        hard_state: Option<&HardState>,
        sync: bool,
    ) -> Result<(), RaftError> {
        if let Some(hard_state) = hard_state {
            let HardState { term, vote, .. } = self.hard_state;
            debug_assert!(hard_state.term >= term, "the term never falls");
            debug_assert!(
                hard_state.term > term || vote == 0 || hard_state.vote == vote,
                "a member votes once in a term"
            );
            debug_assert!(sync || (hard_state.term, hard_state.vote) == (term, vote), "votes are synced");
            self.hard_state = hard_state.clone();
        }
        if entries.is_empty() && !sync {
            // Only the commit index moved, which needs no write: the next write includes it, and after a
            // restart the leader repeats it.
            return Ok(());
        }
        let mut changes = vec![put(HARD_STATE, self.hard_state.encode_to_vec())];
        if let Some(first) = entries.first().map(|entry| entry.index)
            && first <= self.last_entry_index
        {
            // Entries of a new leader replace ours from this index on.
            changes.push(delete_entries(first, self.last_entry_index + 1));
            self.remove_cached_from(first);
        }
        for entry in entries {
            changes.push(put(&entry_key(entry.index), entry.encode_to_vec()));
            self.last_entry_index = entry.index;
            self.cache_bytes += entry.data.len();
            self.cache.push_back(entry);
        }
        self.keys.write(changes, sync)?;
        self.trim_cache();
        Ok(())
    }

    /// Removes entries from the cache that a new leader replaces.
    fn remove_cached_from(&mut self, index: u64) {
        while self.cache.back().is_some_and(|entry| entry.index >= index) {
            let evicted = self.cache.pop_back().expect("checked above");
            self.cache_bytes -= evicted.data.len();
        }
    }

    fn trim_cache(&mut self) {
        while self.cache.len() > CACHE_ENTRIES || (self.cache.len() > 1 && self.cache_bytes > CACHE_BYTES) {
            let evicted = self.cache.pop_front().expect("checked above");
            self.cache_bytes -= evicted.data.len();
        }
    }

    /// Writes the members after the change in the entry at `index`.
    pub(crate) fn set_conf_state(&mut self, conf_state: ConfState, index: u64) -> Result<(), RaftError> {
        self.conf_state = conf_state;
        self.conf_index = index;
        // Drop the cached snapshot, which lists the old members. A new member would refuse a snapshot that
        // does not list it.
        self.snapshot = None;
        let state = put(CONF_STATE, self.conf_state.encode_to_vec());
        self.keys.write(vec![state, put(CONF_INDEX, index.to_be_bytes().to_vec())], true)
    }

    /// Deletes entries up to `compaction_point`. The metadata log must hold them durably.
    pub(crate) fn compact(&mut self, compaction_point: CompactionPoint) -> Result<(), RaftError> {
        let changes = vec![
            put(COMPACTION_POINT, compaction_point.encode().to_vec()),
            delete_entries(self.compaction_point.index + 1, compaction_point.index + 1),
        ];
        self.compaction_point = compaction_point;
        while self.cache.front().is_some_and(|entry| entry.index <= compaction_point.index) {
            let evicted = self.cache.pop_front().expect("checked above");
            self.cache_bytes -= evicted.data.len();
        }
        // No sync is needed, because at worst a power failure brings back entries that are no longer needed.
        self.keys.write(changes, false)
    }

    /// Replaces the whole log by the position of a leader's snapshot.
    pub(crate) fn install(
        &mut self,
        compaction_point: CompactionPoint,
        conf_state: ConfState,
        hard_state: &HardState,
    ) -> Result<(), RaftError> {
        let changes = vec![
            delete_entries(0, u64::MAX),
            put(COMPACTION_POINT, compaction_point.encode().to_vec()),
            put(CONF_INDEX, compaction_point.index.to_be_bytes().to_vec()),
            put(CONF_STATE, conf_state.encode_to_vec()),
            put(HARD_STATE, hard_state.encode_to_vec()),
        ];
        self.keys.write(changes, true)?;
        self.last_entry_index = compaction_point.index;
        self.compaction_point = compaction_point;
        self.conf_state = conf_state;
        self.hard_state = hard_state.clone();
        self.conf_index = compaction_point.index;
        self.cache.clear();
        self.cache_bytes = 0;
        Ok(())
    }

    /// True if a follower has needed a snapshot since the last call.
    pub(crate) fn take_snapshot_request(&self) -> bool {
        self.snapshot_requested.take()
    }

    /// True if a snapshot is kept for followers.
    pub(crate) fn has_snapshot(&self) -> bool {
        self.snapshot.is_some()
    }

    /// Drops the snapshot for followers.
    pub(crate) fn drop_snapshot(&mut self) {
        self.snapshot = None;
    }

    /// Keeps a snapshot to send to followers.
    pub(crate) fn offer_snapshot(&mut self, snapshot: Snapshot) {
        self.snapshot = Some(snapshot);
    }

    /// Reads entries with `low <= index < high`, from the cache or the store. Stops before `max_bytes`, but
    /// returns at least one entry.
    pub(crate) fn read(&self, low: u64, high: u64, max_bytes: u64) -> Result<Vec<Entry>, RaftError> {
        let mut entries = Vec::new();
        let mut bytes = 0u64;
        // Raft cannot continue without at least one entry.
        let mut take = |entry: Entry| {
            bytes += entry.encoded_len() as u64;
            if !entries.is_empty() && bytes > max_bytes {
                return ControlFlow::Break(());
            }
            entries.push(entry);
            ControlFlow::Continue(())
        };
        if self.cache.front().is_some_and(|entry| entry.index <= low) {
            let first = self.cache.front().map_or(0, |entry| entry.index);
            let skip = usize::try_from(low - first).expect("within the cache");
            let count = usize::try_from(high - low).expect("within the cache");
            let _ = self.cache.iter().skip(skip).take(count).cloned().try_for_each(take);
            return Ok(entries);
        }
        let mut corrupt = false;
        self.keys.scan(&entry_key(low), &entry_key(high), &mut |_, value| match Entry::decode(value) {
            Ok(entry) => take(entry),
            Err(_) => {
                corrupt = true;
                ControlFlow::Break(())
            }
        })?;
        if corrupt {
            return Err(RaftError::BadStore { what: "an entry" });
        }
        Ok(entries)
    }
}

fn storage_error(error: RaftError) -> raft::Error {
    raft::Error::Store(StorageError::Other(Box::new(error)))
}

impl Storage for RaftStore {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.conf_state.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.compaction_point.index {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        assert!(high <= self.last_entry_index + 1, "raft-rs read an entry that was never written");
        self.read(low, high, max_size.into().unwrap_or(u64::MAX)).map_err(storage_error)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.compaction_point.index {
            return Ok(self.compaction_point.term);
        }
        if index < self.compaction_point.index {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        if index > self.last_entry_index {
            return Err(raft::Error::Store(StorageError::Unavailable));
        }
        if let Some(first) = self.cache.front().map(|entry| entry.index)
            && index >= first
            && let Some(entry) = self.cache.get(usize::try_from(index - first).expect("within the cache"))
        {
            return Ok(entry.term);
        }
        let entries = self.read(index, index + 1, u64::MAX).map_err(storage_error)?;
        entries.first().map(|entry| entry.term).ok_or(raft::Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.compaction_point.index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last_entry_index)
    }

    fn snapshot(&self, request_index: u64, _to: u64) -> raft::Result<Snapshot> {
        match &self.snapshot {
            Some(snapshot)
                if snapshot.get_metadata().index >= request_index.max(self.compaction_point.index) =>
            {
                Ok(snapshot.clone())
            }
            _ => {
                // The core builds a snapshot at the end of the round, and raft-rs asks again later.
                self.snapshot_requested.set(true);
                Err(raft::Error::Store(StorageError::SnapshotTemporarilyUnavailable))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryDisk;

    #[test]
    fn refuses_numbers_of_wrong_length() {
        let founded = || {
            let keys: Arc<dyn KeyValueStore> = Arc::new(MemoryDisk::default());
            let created = RaftStore::create(keys.clone(), InitialState::empty(7, 0, 3, 1), true);
            assert_eq!(created.expect("memory").raft_id(), 7);
            move |key: &[u8], value: &[u8]| {
                keys.write(vec![put(key, value.to_vec())], true).expect("memory");
                RaftStore::open(&keys).err()
            }
        };
        for key in [RAFT_ID, CONF_INDEX, REJOINING] {
            for wrong in [&b""[..], &[0; 7], &[0; 9]] {
                assert!(
                    matches!(founded()(key, wrong), Some(RaftError::BadStore { .. })),
                    "{key:?} {wrong:?}"
                );
            }
            assert!(founded()(key, &[0; 8]).is_none());
        }
    }
}
