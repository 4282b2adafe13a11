//! Id reservations ("notes"), which are kept outside the topic, in the cluster metadata.
//!
//! If `_schemas` lost records, the registry would assign their ids again, and consumers would decode old data
//! with the wrong schema. The driver therefore stores a reservation before it appends a record with a new id.
//! The reservation covers every id that a client can have seen, so a topic with fewer ids must have lost
//! some, whatever the cause.

use ottla_config::{
    Overrides,
    schema_ids::{NOTES, Note, SKIPPED},
    state::{Unreadable, Write},
};

use crate::{content::Content, subject};

/// The cluster-wide dynamic broker configs, which contain the id reservations. The registry reads only its
/// own keys.
pub type Notes = Overrides;

/// Checks that all reservations are readable. If not, the registry must not change anything, because [`of`]
/// and [`skipped`] treat an unreadable value as missing.
pub(crate) fn check(notes: &Notes) -> Result<(), Unreadable> {
    SKIPPED.get(notes)?;
    NOTES.all(notes).map(drop)
}

/// Returns a context's reservation, adjusted for restores since it was stored. If there is none, returns an
/// empty one.
pub(crate) fn of(notes: &Notes, context: &str) -> Note {
    let stored = NOTES.at(context).get(notes).ok().flatten();
    stored.map(|note| note.after_restores(skipped(notes))).unwrap_or_default()
}

/// Prepares the write that replaces a context's reservation.
pub(crate) fn write(notes: &Notes, context: &str, new: Note) -> Result<Write, Unreadable> {
    NOTES.at(context).write(notes, Some(&Note { skipped: skipped(notes), ..new }))
}

/// Returns the text that identifies a schema in a reservation. It includes the schema type, which the GUID
/// does not cover.
pub(crate) fn fingerprint(content: &Content) -> String {
    format!("{}-{}", content.format, content.guid)
}

/// True if the API can assign ids in this context. Other contexts get no reservation.
pub(crate) fn is_noted(context: &str) -> bool {
    let scope = subject::join(context, "");
    subject::context_of(&scope) == context && subject::check_scope(&scope).is_ok()
}

/// Returns the contexts that have a reservation.
pub(crate) fn contexts(notes: &Notes) -> impl Iterator<Item = &str> {
    NOTES.suffixes(notes).into_iter().filter(|context| is_noted(context))
}

/// Returns the number of ids that restores have skipped.
pub(crate) fn skipped(notes: &Notes) -> i32 {
    SKIPPED.get(notes).ok().flatten().unwrap_or(0)
}
