//! Decodes raft's entries. An entry holds a batch of the metadata log, a change of the members, both, or
//! nothing.

use bytes::Bytes;
use ottla_records::Batch;
use ottla_types::Offset;
use prost::Message as _;
use raft::eraftpb::{ConfChange, ConfChangeSingle, ConfChangeV2, Entry, EntryType};

use crate::RaftError;

/// Returns the batch that an entry adds to the metadata log, if any.
pub(crate) fn batch_of(entry: &Entry) -> Result<Option<Batch>, RaftError> {
    let bad = |why| RaftError::InvalidRecords { offset: -1, why };
    let data = if changes_members(entry) { conf_change(entry)?.context } else { entry.data.clone() };
    if data.is_empty() {
        return Ok(None);
    }
    Batch::parse(&Bytes::from(data), 0).map(Some).map_err(|error| bad(error.to_string()))
}

/// Returns the number of offsets that a batch occupies.
pub(crate) fn offset_count(batch: &Batch) -> Offset {
    i64::from(batch.header.last_offset_delta) + 1
}

/// True if an entry changes the voters or the learners.
pub(crate) fn changes_members(entry: &Entry) -> bool {
    !entry.data.is_empty() && entry.entry_type != EntryType::EntryNormal as i32
}

/// Decodes an entry that changes the members.
pub(crate) fn conf_change(entry: &Entry) -> Result<ConfChangeV2, RaftError> {
    let bad = |_| RaftError::BadStore { what: "a change of the members" };
    if entry.entry_type == EntryType::EntryConfChange as i32 {
        let old = ConfChange::decode(&*entry.data).map_err(bad)?;
        let single = ConfChangeSingle { change_type: old.change_type, node_id: old.node_id };
        Ok(ConfChangeV2 { changes: vec![single], context: old.context, ..ConfChangeV2::default() })
    } else {
        ConfChangeV2::decode(&*entry.data).map_err(bad)
    }
}
