//! Notes of the given ids. They are kept outside of the topic, in the cluster's metadata.
//!
//! The driver stores a note before the record with a new id. So the note has all ids that a client can know,
//! and a topic with fewer ids has lost some. The cause does not matter.

use std::{collections::BTreeMap, fmt, sync::Arc};

use ottla_config::SchemaRegistryConfig;

use crate::{content::Content, subject};

/// The dynamic defaults of all brokers. The registry reads only its own keys.
pub type Notes = BTreeMap<Arc<str>, Arc<str>>;

/// Common beginning of the keys with a [`Note`]. The context follows, with its dot.
const OF_CONTEXT: &str = SchemaRegistryConfig::CONTEXT_NOTES;
/// Key of the number of ids that all restores together have skipped.
pub(crate) const SKIPPED: &str = SchemaRegistryConfig::SKIPPED_IDS;

/// The ids of one context. A missing note has only zeros.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Note {
    /// Counts the notes. The controller refuses a note unless this number grows.
    pub(crate) serial: i64,
    /// The number of ids that restores had skipped when the note was stored.
    pub(crate) skipped: i32,
    /// The highest id.
    pub(crate) highest: i32,
    /// The id of the context's mark, or 0. The ids up to there are never given again.
    pub(crate) mark: i32,
    /// The number of ids above the mark.
    pub(crate) count: usize,
    /// The id for which the note was stored, with the [`fingerprint`] of its schema.
    pub(crate) last: Option<(i32, String)>,
}

impl Note {
    /// Returns the note of a context. An unreadable number counts as 0.
    ///
    /// A note from before a restore may lack the newest ids. It then asks for a mark far above its own.
    pub(crate) fn of(notes: &Notes, context: &str) -> Self {
        let skipped = skipped(notes);
        let Some(value) = notes.get(key(context).as_str()) else {
            return Self { skipped, ..Self::default() };
        };
        let mut fields = value.split(',');
        let [serial, earlier, highest, mark, count, id, schema] =
            [(); 7].map(|()| fields.next().unwrap_or(""));
        let serial = serial.parse().unwrap_or(0);
        let [earlier, highest, mark] =
            [earlier, highest, mark].map(|it| it.parse::<i32>().unwrap_or(0).max(0));
        if earlier < skipped {
            let highest = highest.max(earlier).saturating_add(skipped - earlier);
            return Self { serial, skipped, highest, mark: highest, count: 0, last: None };
        }
        let last = id.parse().ok().map(|id| (id, schema.into()));
        Self { serial, skipped, highest, mark, count: count.parse().unwrap_or(0), last }
    }

    /// Returns the key and the value that replace the note `old`.
    pub(crate) fn after(self, old: &Self, context: &str) -> (String, String) {
        (
            key(context),
            Self { serial: old.serial.saturating_add(1), skipped: old.skipped, ..self }.to_string(),
        )
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{},{},{},{},{}", self.serial, self.skipped, self.highest, self.mark, self.count)?;
        self.last.as_ref().map_or(Ok(()), |(id, schema)| write!(f, ",{id},{schema}"))
    }
}

/// Returns the key of a context's note.
pub(crate) fn key(context: &str) -> String {
    format!("{OF_CONTEXT}{context}")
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
    notes.keys().filter_map(|key| key.strip_prefix(OF_CONTEXT)).filter(|context| is_noted(context))
}

/// Returns the number of ids that restores have skipped.
pub(crate) fn skipped(notes: &Notes) -> i32 {
    let number = notes.get(SKIPPED).and_then(|value| value.parse::<u64>().ok());
    number.map_or(0, |number| number.try_into().unwrap_or(i32::MAX))
}
