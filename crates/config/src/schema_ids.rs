//! The [state](crate::state) in which the schema registry reserves schema ids (ADR 0075).
//!
//! The registry records each id in the cluster metadata before it writes the schema to its topic, so that it
//! can detect lost records and does not assign their ids again. The types are in this crate because backup
//! and restore read this state too, and because the controller protects the registry's topic once the state
//! exists.

use serde::{Deserialize, Serialize};

use crate::{
    overrides::Overrides,
    state::{StateKey, keys_with},
};

/// Prefix of all keys of the registry.
pub const PREFIX: &str = "ottla.state.schema.ids.";
/// The id reservations of each schema context. The key's suffix is the context name, including its leading
/// dot.
pub const RESERVATIONS: StateKey<IdReservation> = StateKey::new("ottla.state.schema.ids.in", 1);
/// The number of ids that all restores together have skipped.
pub const SKIPPED: StateKey<i32> = StateKey::new("ottla.state.schema.ids.skipped", 1);

/// True if a registry or a restore has stored any schema id state in these cluster-wide broker configs.
pub fn is_used(defaults: &Overrides) -> bool {
    !keys_with(defaults, PREFIX).is_empty()
}

/// The id reservations of one schema context.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdReservation {
    /// The value of [`SKIPPED`] when this entry was stored.
    pub skipped: i32,
    /// The highest id.
    pub highest: i32,
    /// The id of the context's marker record, or 0 if it has none. Ids up to this one are never assigned
    /// again.
    pub mark: i32,
    /// The number of ids in use above `mark`.
    pub count: usize,
    /// The id whose reservation stored this entry, with the fingerprint of its schema.
    pub last: Option<(i32, String)>,
}

impl IdReservation {
    /// Returns the entry adjusted for restores, which have skipped a total of `skipped` ids.
    ///
    /// An entry from before a restore may be missing the newest ids, so its highest id and its mark are
    /// raised by the number of ids skipped since it was stored.
    #[must_use]
    pub fn after_restores(self, skipped: i32) -> Self {
        if self.skipped >= skipped {
            return Self { skipped, ..self };
        }
        // The ids that earlier restores have skipped count as used, even if this context never reached them.
        let highest = self.highest.max(self.skipped).saturating_add(skipped.saturating_sub(self.skipped));
        Self { skipped, highest, mark: highest, count: 0, last: None }
    }
}
