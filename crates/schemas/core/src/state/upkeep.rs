//! Records that keep ids from being given twice, and deleted values from coming back.
//!
//! A registry counts on from the highest id in the log. Compaction removes that id after a hard deletion. So
//! a *mark* takes the next id: a soft-deleted schema under a reserved subject. Other registries count on from
//! the mark too. It has an id of its own, so that they never serve it in place of a deleted schema.
//!
//! The mark lies above all ids that were deleted for good. So an import takes no unused id up to the mark.

use std::{collections::BTreeSet, sync::Arc};

use super::State;
use crate::{
    Append, Record,
    append::first_batch,
    content::{AVRO, Content},
    contract::Contract,
    subject::{self, DEFAULT_CONTEXT, FLOOR_CONTEXT, ID_MARK},
    version::Version,
};

const MARK_SCHEMA: &str = r#"{"type":"record","name":"OttlaHighestId","fields":[]}"#;

impl State {
    /// Returns the mark that lies `distance` above the highest id of a context.
    pub(crate) fn mark(&self, context: &str, distance: i32) -> Record {
        let id = self.versions.highest_id(context).saturating_add(distance);
        let content = Content::new(AVRO, MARK_SCHEMA.into(), Vec::new(), Contract::default());
        Version::new(&subject::join(context, ID_MARK), 1, id, Arc::new(content)).record(true)
    }

    /// Returns the marks and tombstones that the records of another registry lack.
    pub(crate) fn upkeep(&self) -> Option<Append> {
        let unmarked = self.versions.contexts().iter().filter(|(_, context)| {
            context.highest > context.mark.max(0) && context.users(context.highest, "").next().is_none()
        });
        let marks = unmarked.map(|(name, _)| self.mark(name, 1));
        let records = first_batch(marks.chain(self.spellings.missing_tombstones()));
        let audit = "keep the highest ids and the deletions of another registry";
        (!records.is_empty()).then(|| self.own_append(records, audit.into()))
    }

    pub(crate) fn move_ids_ahead(&self, distance: i32) -> Append {
        let known = self.versions.contexts().keys().map(|name| &**name);
        let contexts: BTreeSet<_> = known.chain([DEFAULT_CONTEXT, FLOOR_CONTEXT]).collect();
        let marks = contexts.into_iter().map(|context| self.mark(context, distance.max(1)));
        self.own_append(marks.collect(), format!("move all ids ahead by {distance}"))
    }

    fn own_append(&self, records: Vec<Record>, audit: String) -> Append {
        Append { expected_offset: self.end_offset, records, response: None, audit, warnings: Vec::new() }
    }
}
