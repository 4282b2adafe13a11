//! The record of used schema ids that Ottla's schema registry keeps in the cluster metadata (ADR 0075).
//!
//! Kafka records refer to their schema by its id, so an id must never be assigned to a second schema, even if
//! the registry's topic `_schemas` loses records. Ids are counted per *context*, which is a namespace of the
//! registry, and each context has an [`IdReservation`] in a hidden dynamic config (see
//! [state](crate::state)):
//!
//! 1. The registry updates the reservation before it writes a schema with a new id to the topic.
//! 2. If the topic has fewer ids than the reservation says, it has lost records. The registry then writes an
//!    *id marker* to the topic: a placeholder record with an id above the reserved ones, from which counting
//!    continues. A marker also preserves the highest id when its schema is permanently deleted.
//! 3. The reservations in a backup may lack the newest ids too, so restoring a cluster from a backup raises
//!    [`SKIPPED`], and every context skips that many more ids.
//!
//! The types are in this crate because backup and restore read this state too, and because the controller
//! protects the registry's topic once the state exists.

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

/// A summary of the ids that one context has used, which the registry compares with the contents of its
/// topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdReservation {
    /// The value of [`SKIPPED`] when this entry was stored.
    pub skipped: i32,
    /// The highest id that is reserved.
    pub highest: i32,
    /// The id of the context's id marker, or 0 if it has none. Ids up to this one are never assigned again.
    pub mark: i32,
    /// The number of ids in use above `mark`.
    pub count: usize,
    /// The most recently reserved id, with the fingerprint of its schema. Its record may still be in flight,
    /// so its absence from the topic does not prove a loss.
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
