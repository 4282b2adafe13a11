//! Maintenance writes, which the registry makes on its own initiative to keep schema ids from being assigned
//! twice and deleted values from reappearing. They are made after `_schemas` is loaded, and ahead of any
//! change by a user.
//!
//! A registry assigns the id after the highest one in the log. After a hard deletion, compaction can remove
//! the record with that id, so it would be assigned again. To prevent this, Ottla writes an *id marker*: a
//! soft-deleted schema under a reserved subject, which takes the next id. Other registry implementations
//! continue after the marker too. It has an id of its own so that they never serve it in place of a deleted
//! schema.
//!
//! The marker is above all ids that were permanently deleted or lost, so an import may not use any free id up
//! to and including the marker's.
//!
//! The cluster metadata also has a *reservation* for each context, which summarizes the ids that the topic
//! should contain (see `losses.rs`). [`State::next_maintenance`] returns the first of these writes that is
//! needed:
//!
//! 1. After a restore from a backup, markers that skip the ids which the backup may lack.
//! 2. After a takeover of the topic from another registry implementation, the markers and tombstones that it
//!    did not write.
//! 3. A marker for a context whose reservation shows that the topic has lost ids.
//! 4. Updates of the reservations that are behind the topic.

use std::sync::Arc;

use super::{MARKER_VERSION, State};
use crate::{
    Append, IdReservations, Record,
    append::first_batch,
    content::{AVRO, SchemaContent},
    contract::Contract,
    subject::{self, ID_MARKER_SUBJECT},
    version::Version,
};

const MARKER_SCHEMA: &str = r#"{"type":"record","name":"OttlaHighestId","fields":[]}"#;

impl State {
    /// Returns an id marker just above the highest id of a context.
    pub(crate) fn next_id_marker(&self, context: &str) -> Record {
        id_marker_at(context, self.versions.highest_id(context).saturating_add(1))
    }

    /// Returns the next maintenance records or reservations to write, if there are any.
    pub(crate) fn next_maintenance(&self, reservations: &IdReservations) -> Option<Append> {
        self.skip_after_restore(reservations)
            .or_else(|| self.complete_takeover())
            .or_else(|| self.skip_after_loss(reservations))
            .or_else(|| self.update_reservations(reservations))
    }

    /// Returns the id markers and tombstones that are missing from a log written by another registry.
    fn complete_takeover(&self) -> Option<Append> {
        // A context needs a marker if no version has its highest id anymore, and no marker covers that id.
        let unmarked = self.versions.contexts().iter().filter(|(_, context)| {
            context.highest > context.marker_id.max(0)
                && context.versions_with_id(context.highest, "").next().is_none()
        });
        let markers = unmarked.map(|(name, _)| self.next_id_marker(name));
        let records = first_batch(markers.chain(self.key_encodings.missing_tombstones()));
        let audit = "keep the highest ids and the deletions of another registry";
        (!records.is_empty()).then(|| self.maintenance_append(records, audit.into()))
    }

    /// Returns an append that the registry makes on its own initiative, and that therefore has no response.
    pub(super) fn maintenance_append(&self, records: Vec<Record>, audit: String) -> Append {
        Append { expected_offset: self.end_offset, records, audit, ..Append::default() }
    }
}

/// Returns the record of a context's id marker with this id.
pub(super) fn id_marker_at(context: &str, id: i32) -> Record {
    let content = SchemaContent::new(AVRO, MARKER_SCHEMA.into(), Vec::new(), Contract::default());
    Version::new(&subject::join(context, ID_MARKER_SUBJECT), MARKER_VERSION, id, Arc::new(content))
        .record(true)
}
