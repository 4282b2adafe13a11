//! The [state](crate::state) in which the schema registry reserves its ids (ADR 0075).
//!
//! Backups and restores read it too, and the controller protects the registry's topic once it exists.

use serde::{Deserialize, Serialize};

use crate::{
    overrides::Overrides,
    state::{StateKey, keys_with},
};

/// Prefix of all keys of the registry.
pub const PREFIX: &str = "ottla.state.schema.ids.";
/// The note of each context. The suffix is the context, with its dot.
pub const NOTES: StateKey<Note> = StateKey::new("ottla.state.schema.ids.in", 1);
/// The number of ids that all restores together have skipped.
pub const SKIPPED: StateKey<i32> = StateKey::new("ottla.state.schema.ids.skipped", 1);

/// True if a registry or a restore has stored anything about ids in these defaults of the brokers.
pub fn is_used(defaults: &Overrides) -> bool {
    !keys_with(defaults, PREFIX).is_empty()
}

/// The ids of one context.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    /// The number of ids that restores had skipped when the note was stored.
    pub skipped: i32,
    /// The highest id.
    pub highest: i32,
    /// The id of the context's mark, or 0. The ids up to there are never given again.
    pub mark: i32,
    /// The number of ids above the mark.
    pub count: usize,
    /// The id for which the note was stored, with the fingerprint of its schema.
    pub last: Option<(i32, String)>,
}

impl Note {
    /// Returns the note as it applies once restores have `skipped` this many ids in all.
    ///
    /// A note from before a restore may lack the newest ids. It then asks for a mark far above its own.
    #[must_use]
    pub fn after_restores(self, skipped: i32) -> Self {
        if self.skipped >= skipped {
            return Self { skipped, ..self };
        }
        let highest = self.highest.max(self.skipped).saturating_add(skipped.saturating_sub(self.skipped));
        Self { skipped, highest, mark: highest, count: 0, last: None }
    }
}
