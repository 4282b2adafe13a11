//! Records that keep ids from being given twice, and deleted values from coming back.
//!
//! A registry counts on from the highest id in the log. Compaction removes that id after a hard deletion. So
//! a *mark* takes the next id: a soft-deleted schema under a reserved subject. Other registries count on from
//! the mark too. It has an id of its own, so that they never serve it in place of a deleted schema.
//!
//! The mark lies above all ids that were deleted for good, or lost. So an import takes no unused id up to it.

use std::sync::Arc;

use super::{MARK_VERSION, State};
use crate::{
    Append, Notes, Record,
    append::first_batch,
    content::{AVRO, Content},
    contract::Contract,
    subject::{self, ID_MARK},
    version::Version,
};

const MARK_SCHEMA: &str = r#"{"type":"record","name":"OttlaHighestId","fields":[]}"#;

impl State {
    /// Returns the mark that lies just above the highest id of a context.
    pub(crate) fn mark(&self, context: &str) -> Record {
        mark_at(context, self.versions.highest_id(context).saturating_add(1))
    }

    /// Returns the next records or notes that the registry needs for itself.
    pub(crate) fn upkeep(&self, notes: &Notes) -> Option<Append> {
        self.skip_after_restore(notes)
            .or_else(|| self.complete_takeover())
            .or_else(|| self.skip_after_loss(notes))
            .or_else(|| self.renew_notes(notes))
    }

    /// Returns the marks and tombstones that the records of another registry lack.
    fn complete_takeover(&self) -> Option<Append> {
        let unmarked = self.versions.contexts().iter().filter(|(_, context)| {
            context.highest > context.mark.max(0) && context.users(context.highest, "").next().is_none()
        });
        let marks = unmarked.map(|(name, _)| self.mark(name));
        let records = first_batch(marks.chain(self.spellings.missing_tombstones()));
        let audit = "keep the highest ids and the deletions of another registry";
        (!records.is_empty()).then(|| self.own_append(records, audit.into()))
    }

    pub(super) fn own_append(&self, records: Vec<Record>, audit: String) -> Append {
        Append { expected_offset: self.end_offset, records, audit, ..Append::default() }
    }
}

/// Returns the mark of a context with this id.
pub(super) fn mark_at(context: &str, id: i32) -> Record {
    let content = Content::new(AVRO, MARK_SCHEMA.into(), Vec::new(), Contract::default());
    Version::new(&subject::join(context, ID_MARK), MARK_VERSION, id, Arc::new(content)).record(true)
}
