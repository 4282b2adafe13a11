//! The start of a log, which its segments do not tell, and the facts about earlier records.
//!
//! A tiered log has two starts (docs/adr/0032). In this crate, "log start" is the first offset on disk.
//! Records from the remote start to the log start are only in remote storage.

use std::{fs, io, path::Path};

use bytes::Bytes;
use ottla_storage_core::ProducerTable;
use ottla_types::{LeaderEpoch, METADATA_TOPIC, Millis, Offset, TopicId, TopicPartition};

use crate::{
    disk::text,
    error::Fault,
    log::{epochs, reader::LogReader, state::State},
    names,
    store::{
        Changes, Family, Store,
        codec::{Reader, put_count},
    },
};

/// Precedes the remote part of an entry. No snapshot of producers begins with this byte.
const HAS_REMOTE: u8 = 0xff;

/// The entry of a log in the store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogStart {
    pub(crate) offset: Offset,
    pub(crate) remote: Option<Remote>,
    /// Snapshot of the producers before `offset`.
    pub(crate) producers: Bytes,
}

/// The remote records of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Remote {
    start: Offset,
    /// Their leader epochs, which no batch on disk shows.
    epochs: Vec<(LeaderEpoch, Offset)>,
}

impl Remote {
    pub(crate) fn start(&self) -> Offset {
        self.start
    }

    /// Returns the records from `start` to `end`. `None` if there are none.
    pub(crate) fn between(start: Offset, end: Offset, all: &[(LeaderEpoch, Offset)]) -> Option<Self> {
        let mut epochs = all.to_vec();
        epochs::truncate_from_start(&mut epochs, start);
        epochs::truncate_from_end(&mut epochs, end);
        (start < end).then_some(Self { start, epochs })
    }

    /// Returns the remote records according to Kafka's text files: those before the first segment. `start` is
    /// from `log-start-offset-checkpoint`. Each file may be outdated or lost. So the log's owner drops these
    /// records, unless the topic is tiered.
    pub(crate) fn of_texts(partition: &TopicPartition, start: Option<Offset>, state: &State) -> Option<Self> {
        let first_epoch =
            state.epochs.first().map(|(_, first)| *first).filter(|first| *first < state.log_start);
        if &*partition.topic == METADATA_TOPIC {
            return None;
        }
        let start = start.max(first_epoch)?;
        Self::between(start, state.log_start, &state.epochs)
    }
}

impl LogStart {
    /// Returns the entry that describes `state`.
    pub(crate) fn of(state: &State, producers: Bytes) -> Self {
        let remote =
            state.remote_start.and_then(|start| Remote::between(start, state.log_start, &state.epochs));
        Self { offset: state.log_start, remote, producers }
    }

    /// Reads the entry. Ignores that of an earlier topic with the same name, unless `topic_id` is
    /// [`TopicId::ZERO`] (unknown).
    pub(crate) fn read(
        store: &Store,
        partition: &TopicPartition,
        topic_id: TopicId,
    ) -> Result<Option<Self>, Fault> {
        let value = store.get(Family::Index, &names::log_start_key(partition))?.unwrap_or_default();
        let mut reader = Reader(&value);
        let id = reader.bytes(16);
        let meant = topic_id == TopicId::ZERO || id == Some(topic_id.0.as_bytes().as_slice());
        Ok(if meant { Self::decode(reader) } else { None })
    }

    fn decode(mut reader: Reader<'_>) -> Option<Self> {
        let offset = reader.i64()?;
        let mut remote = None;
        if let [HAS_REMOTE, rest @ ..] = reader.0 {
            reader = Reader(rest);
            let start = reader.i64()?;
            let epochs = (0..reader.count(12)?).map(|_| Some((reader.i32()?, reader.i64()?)));
            remote = Some(Remote { start, epochs: epochs.collect::<Option<_>>()? });
        }
        Some(Self { offset, remote, producers: Bytes::copy_from_slice(reader.0) })
    }

    pub(crate) fn put(&self, reader: &LogReader, changes: &mut Changes<'_>) {
        let mut value = reader.topic_id().0.as_bytes().to_vec();
        value.extend_from_slice(&self.offset.to_le_bytes());
        if let Some(Remote { start, epochs }) = &self.remote {
            value.push(HAS_REMOTE);
            value.extend_from_slice(&start.to_le_bytes());
            put_count(&mut value, epochs.len());
            for (epoch, start) in epochs {
                value.extend_from_slice(&epoch.to_le_bytes());
                value.extend_from_slice(&start.to_le_bytes());
            }
        }
        if reader.shared.has_room_for_producers(self.producers.len()) {
            value.extend_from_slice(&self.producers);
        } else if self.remote.is_some() {
            // A deletion must work on a full disk. After a restart, the other producers count as new
            // (KIP-360).
            let mut in_transactions = self.table();
            in_transactions.expire(Millis(i64::MAX), i64::MIN);
            value.extend_from_slice(&in_transactions.snapshot());
        }
        changes.put(Family::Index, &names::log_start_key(reader.partition()), &value);
    }

    /// Writes the entry. It survives a power cut after the next sync of the store.
    pub(crate) fn write(&self, reader: &LogReader) -> Result<(), Fault> {
        let mut changes = reader.shared.store.changes();
        self.put(reader, &mut changes);
        reader.shared.commit_to_sync(changes)
    }

    fn table(&self) -> ProducerTable {
        ProducerTable::from_snapshot(&self.producers).unwrap_or_default()
    }

    /// Writes the producers in Kafka's format. Kafka needs the open transactions to find the aborted ones,
    /// and so does a start without the store. The file also shows that no earlier segment is missing.
    pub(crate) fn write_kafka_snapshot(&self, reader: &LogReader) -> Result<(), Fault> {
        let path = reader.path().join(names::kafka_snapshot(self.offset));
        let is_needed = self.remote.is_some();
        reader.shared.files.with_room(|| text::replace(&path, &self.table().kafka_snapshot(), is_needed))
    }

    /// Gives `state` the remote records of this entry, and drops epochs before the first record.
    pub(crate) fn apply_remote(&self, state: &mut State) {
        let before = state.epochs.clone();
        // The file of the epochs is not synced yet.
        state.epochs_changed |= self.remote.is_some() && state.remote_start.is_none();
        state.remote_start = self.remote.as_ref().map(|remote| remote.start);
        if let Some(remote) = &self.remote {
            state.epochs.clone_from(&remote.epochs);
            for &(epoch, start) in
                before.iter().filter(|(epoch, _)| remote.epochs.iter().all(|(old, _)| old < epoch))
            {
                epochs::assign(&mut state.epochs, epoch, start.max(self.offset));
            }
        }
        epochs::truncate_from_start(&mut state.epochs, state.remote_start.unwrap_or(state.log_start));
        state.epochs_changed |= state.epochs != before;
    }
}

/// Reads Kafka's snapshot of the producers before `offset`, and returns it in our format. It is empty if the
/// file is missing or damaged.
pub(crate) fn read_kafka_snapshot(dir: &Path, offset: Offset) -> Result<Bytes, Fault> {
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
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(Fault::io("read", &path)(e)),
        _ => Ok(Bytes::new()),
    }
}

impl LogReader {
    pub(crate) fn stored_start(&self) -> Result<Option<LogStart>, Fault> {
        LogStart::read(&self.shared.store, self.partition(), self.topic_id())
    }

    /// Writes Kafka's snapshot at the start of a log with remote records. After a lack of space, the next
    /// deletion or a clean shutdown repeats that.
    pub(crate) fn leave_remote_snapshot(&self) -> Result<(), Fault> {
        if self.state.read().remote_start.is_none() {
            return Ok(());
        }
        let start = self.stored_start()?;
        start.map_or(Ok(()), |start| start.write_kafka_snapshot(self)).or_else(Fault::unless_temporary)
    }

    /// Returns the stored snapshot of the producers before the log start. `None` if there is none.
    ///
    /// # Errors
    /// [`Fault`] if the store fails.
    pub fn producers_at_start(&self) -> Result<Option<Bytes>, Fault> {
        Ok(self.stored_start()?.filter(|start| start.offset == self.log_start()).map(|start| start.producers))
    }
}
