//! Reads and updates the id reservations, with which the schema registry detects that its topic `_schemas`
//! has lost records.
//!
//! If the topic lost records, the registry would assign their ids again, and consumers would decode old data
//! with the wrong schema. Before a node appends a record with a new id, it therefore stores a *reservation*
//! in the cluster metadata: a summary of the ids that the schema's context (its namespace of ids) will then
//! have, such as their count and the highest one. The reservation covers every id that a client can have
//! seen, so a topic with fewer ids must have lost some, whatever the cause. `state/losses.rs` makes that
//! comparison.
//!
//! A restore from a backup may lack the newest reservations too, so it skips a large range of ids and adds
//! its size to the counter `SKIPPED`. Each reservation records the counter's value at the time it was stored,
//! so that [`of`] can raise an older reservation by the ids that were skipped since.

use ottla_config::{
    Overrides,
    schema_ids::{IdReservation, RESERVATIONS, SKIPPED},
    state::{StateWrite, UnreadableState},
};

use crate::{content::SchemaContent, subject};

/// The cluster-wide dynamic broker configs, which contain the id reservations. The registry reads only its
/// own keys.
pub type IdReservations = Overrides;

/// Checks that all reservations are readable. If not, the registry must not change anything, because [`of`]
/// and [`skipped`] treat an unreadable value as missing.
pub(crate) fn check(reservations: &IdReservations) -> Result<(), UnreadableState> {
    SKIPPED.get(reservations)?;
    RESERVATIONS.all(reservations).map(drop)
}

/// Returns a context's reservation, adjusted for restores since it was stored. If there is none, returns an
/// empty one.
pub(crate) fn of(reservations: &IdReservations, context: &str) -> IdReservation {
    let stored = RESERVATIONS.at(context).get(reservations).ok().flatten();
    stored.map(|reservation| reservation.after_restores(skipped(reservations))).unwrap_or_default()
}

/// Prepares the write that replaces a context's reservation.
pub(crate) fn write(
    reservations: &IdReservations,
    context: &str,
    new: IdReservation,
) -> Result<StateWrite, UnreadableState> {
    RESERVATIONS
        .at(context)
        .write(reservations, Some(&IdReservation { skipped: skipped(reservations), ..new }))
}

/// Returns the text that identifies a schema in a reservation. It includes the schema type, which the GUID
/// does not cover.
pub(crate) fn fingerprint(content: &SchemaContent) -> String {
    format!("{}-{}", content.format, content.guid)
}

/// True if the API can assign ids in this context. Other contexts get no reservation.
pub(crate) fn has_reservation_key(context: &str) -> bool {
    let scope = subject::join(context, "");
    subject::context_of(&scope) == context && subject::check_scope(&scope).is_ok()
}

/// Returns the contexts that have a reservation.
pub(crate) fn contexts(reservations: &IdReservations) -> impl Iterator<Item = &str> {
    RESERVATIONS.suffixes(reservations).into_iter().filter(|context| has_reservation_key(context))
}

/// Returns the number of ids that restores have skipped.
pub(crate) fn skipped(reservations: &IdReservations) -> i32 {
    SKIPPED.get(reservations).ok().flatten().unwrap_or(0)
}
