//! Stores the log start offset, together with the state that the deleted records would otherwise take with
//! them.
//!
//! The log start can lie within a segment, so it cannot be derived from the files. Whenever it moves, a
//! [`LogStart`] entry is written to the index store (the log directory's RocksDB database), from which
//! startup reads it. The entry also has a snapshot of the producers before the log start, because their
//! batches can no longer be replayed.
//!
//! A tiered log has two start offsets (docs/adr/0032). In this crate, "log start" is the first offset on the
//! local disk, which Kafka calls the local log start offset, and the *remote start* is Kafka's log start
//! offset. The records between the two are the *remote prefix*, which is only in remote storage, so the entry
//! also holds their leader epochs.
//!
//! For such a log, the producer snapshot is additionally written to a `.snapshot` file in Kafka's format, for
//! a Kafka broker that takes over the directory, and for recovery after the loss of the index store.

use std::{fs, io, path::Path};

use bytes::Bytes;
use ottla_storage_core::{LeaderEpochs, ProducerTable};
use ottla_types::{METADATA_TOPIC, Millis, Offset, TopicId, TopicPartition};

use crate::{
    disk::text,
    error::{Operation, StorageError},
    log::{reader::LogReader, state::LogState},
    names,
    store::{
        Changes, Family, Store,
        codec::{Reader, put_epochs},
    },
};

/// Marks the optional remote section of an entry. It is unambiguous because no producer snapshot begins with
/// this byte.
const HAS_REMOTE: u8 = 0xff;

/// The entry in the index store (RocksDB) that describes the start of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogStart {
    pub(crate) offset: Offset,
    pub(crate) remote: Option<RemoteStart>,
    /// Snapshot of the producers before `offset`.
    pub(crate) producers: Bytes,
}

/// The prefix of a log that exists only in remote storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RemoteStart {
    start: Offset,
    /// The leader epochs of the remote records, which cannot be read from local batches.
    epochs: LeaderEpochs,
}

impl RemoteStart {
    pub(crate) fn start(&self) -> Offset {
        self.start
    }

    /// Returns the remote prefix from `start` to `end`, or `None` if that range is empty.
    pub(crate) fn between(start: Offset, end: Offset, all: &LeaderEpochs) -> Option<Self> {
        let mut epochs = all.clone();
        epochs.advance_start(start);
        epochs.truncate_to(end);
        (start < end).then_some(Self { start, epochs })
    }

    /// Derives the remote prefix, which ends at the first local segment, from Kafka's checkpoint files.
    /// `start` comes from `log-start-offset-checkpoint`. Each file may be outdated or lost, so the later of
    /// their starts applies.
    pub(crate) fn from_kafka_checkpoints(
        partition: &TopicPartition,
        start: Option<Offset>,
        state: &LogState,
    ) -> Option<Self> {
        let first_epoch =
            state.epochs.entries().first().map(|(_, first)| *first).filter(|first| *first < state.log_start);
        if &*partition.topic == METADATA_TOPIC {
            return None;
        }
        let start = start.max(first_epoch)?;
        Self::between(start, state.log_start, &state.epochs)
    }
}

impl LogStart {
    /// Returns the entry that describes `state`.
    pub(crate) fn from_state(state: &LogState, producers: Bytes) -> Self {
        let remote =
            state.remote_start.and_then(|start| RemoteStart::between(start, state.log_start, &state.epochs));
        Self { offset: state.log_start, remote, producers }
    }

    /// Reads the entry. Ignores that of an earlier topic with the same name, unless `topic_id` is
    /// [`TopicId::ZERO`] (unknown).
    pub(crate) fn read(
        store: &Store,
        partition: &TopicPartition,
        topic_id: TopicId,
    ) -> Result<Option<Self>, StorageError> {
        let value = store.get(Family::Index, &names::log_start_key(partition))?.unwrap_or_default();
        let mut reader = Reader(&value);
        let id = reader.bytes(16);
        let is_same_topic = topic_id == TopicId::ZERO || id == Some(topic_id.0.as_bytes().as_slice());
        Ok(if is_same_topic { Self::decode(reader) } else { None })
    }

    fn decode(mut reader: Reader<'_>) -> Option<Self> {
        let offset = reader.i64()?;
        let mut remote = None;
        if let [HAS_REMOTE, rest @ ..] = reader.0 {
            reader = Reader(rest);
            remote = Some(RemoteStart { start: reader.i64()?, epochs: LeaderEpochs::new(reader.epochs()?) });
        }
        Some(Self { offset, remote, producers: Bytes::copy_from_slice(reader.0) })
    }

    /// Adds the encoded entry to `changes`: the topic id, the offset, the optional remote section, and the
    /// producer snapshot if the disk has space for it.
    pub(crate) fn put(&self, reader: &LogReader, changes: &mut Changes<'_>) {
        let mut value = reader.topic_id().0.as_bytes().to_vec();
        value.extend_from_slice(&self.offset.to_le_bytes());
        if let Some(RemoteStart { start, epochs }) = &self.remote {
            value.push(HAS_REMOTE);
            value.extend_from_slice(&start.to_le_bytes());
            put_epochs(&mut value, epochs.entries());
        }
        if reader.shared.has_room_for_producers(self.producers.len()) {
            value.extend_from_slice(&self.producers);
        } else if self.remote.is_some() {
            // The disk is too full for the whole snapshot, but moving the log start must still work, because
            // it frees space. Store only the producers with open transactions, whose records remain readable
            // in remote storage. After a restart, the others are treated as new producers (KIP-360).
            let mut in_transactions = self.producer_table();
            // These arguments make every producer without an open transaction count as expired.
            in_transactions.expire(Millis(i64::MAX), i64::MIN);
            value.extend_from_slice(&in_transactions.snapshot());
        }
        changes.put(Family::Index, &names::log_start_key(reader.partition()), &value);
    }

    /// Writes the entry. It survives a power failure once the store is synced.
    pub(crate) fn write(&self, reader: &LogReader) -> Result<(), StorageError> {
        let mut changes = reader.shared.store.changes();
        self.put(reader, &mut changes);
        reader.shared.commit_to_sync(changes)
    }

    fn producer_table(&self) -> ProducerTable {
        ProducerTable::from_snapshot(&self.producers).unwrap_or_default()
    }

    /// Writes the producer snapshot in Kafka's format. Kafka needs the transactions that are open at the log
    /// start in order to find the aborted ones, and so does our recovery if the store is lost. The file also
    /// shows that no earlier segment is missing.
    pub(crate) fn write_kafka_snapshot(&self, reader: &LogReader) -> Result<(), StorageError> {
        let path = reader.path().join(names::kafka_snapshot(self.offset));
        // The file is only synced for a log with remote records.
        let must_sync = self.remote.is_some();
        reader.shared.files.with_descriptor_retry(|| {
            text::replace(&path, &self.producer_table().kafka_snapshot(), must_sync)
        })
    }

    /// Applies the remote prefix of this entry to `state`, and drops the leader epochs before the first
    /// record.
    pub(crate) fn apply_remote(&self, state: &mut LogState) {
        let before = state.epochs.clone();
        // `leader-epoch-checkpoint` is only synced for logs with a remote prefix, so rewrite it when the log
        // first gets one.
        state.epochs_changed |= self.remote.is_some() && state.remote_start.is_none();
        state.remote_start = self.remote.as_ref().map(|remote| remote.start);
        if let Some(remote) = &self.remote {
            // Begin with the epochs of the remote records, and add the local epochs that are newer than all
            // of them.
            let local = before.entries().iter().map(|&(epoch, start)| (epoch, start.max(self.offset)));
            state.epochs = LeaderEpochs::new(remote.epochs.entries().iter().copied().chain(local));
        }
        state.epochs.advance_start(state.remote_start.unwrap_or(state.log_start));
        state.epochs_changed |= state.epochs != before;
    }
}

/// Reads Kafka's producer snapshot at `offset` and returns it in our format. The result is empty if the file
/// is missing or corrupt.
pub(crate) fn read_kafka_snapshot(dir: &Path, offset: Offset) -> Result<Bytes, StorageError> {
    let path = dir.join(names::kafka_snapshot(offset));
    match fs::read(&path).map(|bytes| ProducerTable::from_kafka_snapshot(&bytes)) {
        Ok(Ok(table)) if !table.is_blank() => Ok(table.snapshot()),
        Ok(Err(error)) => {
            tracing::warn!(
                "{}: {error}. Consumers may see aborted records before offset {offset}",
                path.display()
            );
            Ok(Bytes::new())
        }
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(StorageError::io(Operation::Read, &path)(e)),
        _ => Ok(Bytes::new()),
    }
}

impl LogReader {
    pub(crate) fn stored_start(&self) -> Result<Option<LogStart>, StorageError> {
        LogStart::read(&self.shared.store, self.partition(), self.topic_id())
    }

    /// Writes a producer snapshot in Kafka's format at the log start, if the log has remote records. A full
    /// disk is not an error, because the snapshot is written again at the next deletion of segments or at a
    /// clean shutdown.
    pub(crate) fn write_kafka_snapshot_if_tiered(&self) -> Result<(), StorageError> {
        if self.state.read().remote_start.is_none() {
            return Ok(());
        }
        let start = self.stored_start()?;
        start
            .map_or(Ok(()), |start| start.write_kafka_snapshot(self))
            .or_else(StorageError::ignore_if_temporary)
    }

    /// Returns the stored snapshot of the producers before the log start. `None` if there is none.
    ///
    /// # Errors
    /// [`StorageError`] if the store fails.
    pub fn producers_at_start(&self) -> Result<Option<Bytes>, StorageError> {
        Ok(self.stored_start()?.filter(|start| start.offset == self.log_start()).map(|start| start.producers))
    }
}
