//! Stores the epochs that a log had when its replica last became leader (docs/adr/0024).
//!
//! The log's own list of epochs shrinks with the log. This copy outlasts a power cut that takes the records.

use ottla_replica_core::recovery::{Epochs, decode_epochs, encode_epochs};

use crate::{fault::Fault, log::Log, names, store::Family};

impl Log {
    /// Stores a history. It survives a power cut after [`LogDir::sync_store`](crate::LogDir::sync_store).
    ///
    /// # Errors
    /// [`Fault`] if the store fails.
    pub fn set_history(&self, history: &Epochs) -> Result<(), Fault> {
        let mut value = self.topic_id().0.as_bytes().to_vec();
        let shared = &self.reader.shared;
        encode_epochs(history, &mut value);
        let mut changes = shared.store.changes();
        changes.put(Family::Index, &names::history_key(self.partition()), &value);
        shared.commit_to_sync(changes)
    }

    /// Reads the history. It is empty if none is stored for this topic.
    ///
    /// # Errors
    /// [`Fault`] if the store fails.
    pub fn history(&self) -> Result<Epochs, Fault> {
        let key = names::history_key(self.partition());
        let value = self.reader.shared.store.get(Family::Index, &key)?.unwrap_or_default();
        let ours = value.strip_prefix(self.topic_id().0.as_bytes());
        Ok(ours.and_then(|mut bytes| decode_epochs(&mut bytes)).unwrap_or_default())
    }
}
