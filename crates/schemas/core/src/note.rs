//! Notes of the given ids. They are kept outside of the topic, in the cluster's metadata.
//!
//! The driver stores a note before the record with a new id. So the note has all ids that a client can know,
//! and a topic with fewer ids has lost some. The cause does not matter.

use ottla_config::{
    Overrides,
    schema_ids::{NOTES, Note, SKIPPED},
    state::{Unreadable, Write},
};

use crate::{content::Content, subject};

/// The dynamic defaults of all brokers. The registry reads only its own keys.
pub type Notes = Overrides;

/// Checks that all notes are readable. Otherwise the registry must change nothing, because [`of`] and
/// [`skipped`] take an unreadable value for a missing one.
pub(crate) fn check(notes: &Notes) -> Result<(), Unreadable> {
    SKIPPED.get(notes)?;
    NOTES.all(notes).map(drop)
}

/// Returns the note of a context, as it applies after all restores. A missing note has no ids.
pub(crate) fn of(notes: &Notes, context: &str) -> Note {
    let stored = NOTES.at(context).get(notes).ok().flatten();
    stored.map(|note| note.after_restores(skipped(notes))).unwrap_or_default()
}

/// Prepares the write that replaces the note of a context.
pub(crate) fn write(notes: &Notes, context: &str, new: Note) -> Result<Write, Unreadable> {
    NOTES.at(context).write(notes, Some(&Note { skipped: skipped(notes), ..new }))
}

/// Returns the text that stands for a schema in a note. The GUID alone does not depend on the format.
pub(crate) fn fingerprint(content: &Content) -> String {
    format!("{}-{}", content.format, content.guid)
}

/// True if the API can give ids in this context. Other contexts get no note.
pub(crate) fn is_noted(context: &str) -> bool {
    let scope = subject::join(context, "");
    subject::context_of(&scope) == context && subject::check_scope(&scope).is_ok()
}

/// Returns the contexts that have a note.
pub(crate) fn contexts(notes: &Notes) -> impl Iterator<Item = &str> {
    NOTES.suffixes(notes).into_iter().filter(|context| is_noted(context))
}

/// Returns the number of ids that restores have skipped.
pub(crate) fn skipped(notes: &Notes) -> i32 {
    SKIPPED.get(notes).ok().flatten().unwrap_or(0)
}
