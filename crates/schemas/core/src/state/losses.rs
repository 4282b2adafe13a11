//! Detects that the topic `_schemas` has lost schema ids, and skips them so that they are never assigned to
//! another schema, which would make consumers decode old data with the wrong one.
//!
//! Each context (a namespace of subjects with its own ids) has two pieces of bookkeeping:
//!
//! - Its [id marker](super::maintenance) is a dummy schema in the topic that retires all unused ids up to its
//!   own. Ids are skipped by appending a marker above them.
//! - Its [reservation] is stored in the cluster metadata before each new id is written to
//!   the topic. It describes the topic as it will be after that write: the marker's id (`mark`), the number
//!   of ids above the marker (`count`), the `highest` id, and the new id with a hash of its schema (`last`).
//!
//! Comparing the topic with the reservation has three possible results:
//!
//! - `Complete`: nothing is missing, so a registration may reserve the next id.
//! - `LacksLast`: only `last` is missing, perhaps because its write is still in flight. A registration of the
//!   same schema gets that id. Any other new id must first wait for the record, and skips `last` if it does
//!   not arrive.
//! - `Lost`: more is missing. The registry's maintenance writes skip all reserved ids.
//!
//! A restore from a backup can lose the newest reservations too. It therefore raises `SKIPPED` in the
//! metadata, the total number of ids that restores have skipped. The topic stores how much of that it has
//! applied (the *floor*) as the marker of the reserved context `FLOOR_CONTEXT`, above which every context
//! assigns its ids. If `SKIPPED` exceeds the floor, all contexts get new markers.

use std::collections::BTreeSet;

use ottla_config::schema_ids::{IdReservation, SKIPPED};

use super::{State, maintenance::id_marker_at};
use crate::{
    Append, IdReservations,
    content::SchemaContent,
    reservation,
    subject::{DEFAULT_CONTEXT, FLOOR_CONTEXT, MAX_CONTEXTS},
};

/// The result of comparing a context with its reservation.
enum ReservationStatus {
    /// No reserved id can be assigned again. Contains a reservation that describes the topic's current state.
    Complete(IdReservation),
    /// Only the most recently reserved id is missing. Its record may still be in flight, or the write may
    /// have failed.
    LacksLast,
    /// The topic has lost records.
    Lost,
}

impl State {
    /// Checks whether the topic has all ids that a context's reservation covers, by comparing the id marker,
    /// the number of ids above it, and the highest id.
    fn compare(&self, context: &str, reserved: &IdReservation) -> ReservationStatus {
        let in_topic =
            self.versions.context(context).map_or_else(IdReservation::default, |ids| IdReservation {
                highest: ids.highest,
                mark: ids.marker_id.max(0),
                // An import may have the id 0.
                count: ids.count_above(if ids.marker_id > 0 { ids.marker_id } else { -1 }),
                ..IdReservation::default()
            });
        if in_topic.mark > 0 && in_topic.mark >= reserved.highest {
            return ReservationStatus::Complete(in_topic);
        }
        // Here the marker is not above all reserved ids, so it was not written after the reservation. A hard
        // deletion of an id above the marker always writes a new marker, so no such deletion has happened
        // since, and a missing id cannot be explained by one.
        let last = reserved.last.as_ref().map(|(id, _)| *id);
        let absent = last.filter(|id| self.versions.versions_with_id(context, *id).next().is_none());
        let has_others = in_topic.mark == reserved.mark
            && in_topic.count + usize::from(absent.is_some()) >= reserved.count
            && in_topic.highest.max(absent.unwrap_or(0)) >= reserved.highest;
        match (has_others, absent) {
            (true, None) => ReservationStatus::Complete(in_topic),
            (true, Some(_)) => ReservationStatus::LacksLast,
            (false, _) => ReservationStatus::Lost,
        }
    }

    /// Returns the id that is reserved for this schema, if its record is not in the topic yet.
    pub(crate) fn reserved_id(
        &self,
        reservations: &IdReservations,
        context: &str,
        content: &SchemaContent,
    ) -> Option<i32> {
        let reserved = reservation::of(reservations, context);
        let (id, _) =
            reserved.last.as_ref().filter(|(_, schema)| *schema == reservation::fingerprint(content))?;
        matches!(self.compare(context, &reserved), ReservationStatus::LacksLast).then_some(*id)
    }

    /// Returns the reservation that must be stored before a schema gets this id, or `None` if the id is
    /// already in the topic or is reserved for this schema.
    ///
    /// # Errors
    /// The topic is missing reserved ids. The error is the append that skips them, which must be written
    /// first.
    pub(crate) fn reserve(
        &self,
        reservations: &IdReservations,
        context: &str,
        id: i32,
        content: &SchemaContent,
    ) -> Result<Option<IdReservation>, Box<Append>> {
        let is_stored = self.versions.versions_with_id(context, id).next().is_some();
        if is_stored || self.reserved_id(reservations, context, content) == Some(id) {
            return Ok(None);
        }
        let reserved = reservation::of(reservations, context);
        let ReservationStatus::Complete(in_topic) = self.compare(context, &reserved) else {
            let awaited_id = reserved.last.as_ref().map(|(id, _)| *id);
            return Err(Append { awaited_id, ..self.skip(context, &reserved) }.into());
        };
        let last = Some((id, reservation::fingerprint(content)));
        Ok(Some(IdReservation {
            highest: in_topic.highest.max(id),
            count: in_topic.count + 1,
            last,
            ..in_topic
        }))
    }

    /// Returns the append of an id marker above all reserved ids of a context.
    fn skip(&self, context: &str, reserved: &IdReservation) -> Append {
        let id = self.versions.highest_id(context).max(reserved.highest).saturating_add(1);
        let warning = format!(
            "the topic has lost ids, or a write has failed. Ids were reserved up to {}. Register the \
             missing schemas again",
            reserved.highest
        );
        let audit = format!("skip the ids of context {context:?} up to {id}");
        Append { warnings: vec![warning], ..self.maintenance_append(vec![id_marker_at(context, id)], audit) }
    }

    /// After a restore that the topic does not reflect yet, returns id markers that advance every context.
    /// The marker of `FLOOR_CONTEXT` covers contexts that are missing from the backup.
    pub(super) fn skip_after_restore(&self, reservations: &IdReservations) -> Option<Append> {
        let skipped = reservation::skipped(reservations);
        if skipped <= self.floor() {
            return None;
        }
        let topic_contexts =
            self.versions.contexts().keys().map(|name| &**name).filter(|name| *name != FLOOR_CONTEXT);
        let contexts: BTreeSet<_> =
            topic_contexts.chain(reservation::contexts(reservations)).chain([DEFAULT_CONTEXT]).collect();
        let markers = contexts.into_iter().map(|context| {
            let highest =
                self.versions.highest_id(context).max(reservation::of(reservations, context).highest);
            id_marker_at(context, highest.max(skipped).saturating_add(1))
        });
        let records = markers.chain([id_marker_at(FLOOR_CONTEXT, skipped)]).collect();
        let warning = "the cluster was restored, and its backup may lack the newest schemas".into();
        Some(Append {
            warnings: vec![warning],
            ..self.maintenance_append(records, format!("skip all ids up to {skipped} at least"))
        })
    }

    /// Returns the id marker for the first context that has lost records.
    pub(super) fn skip_after_loss(&self, reservations: &IdReservations) -> Option<Append> {
        reservation::contexts(reservations).find_map(|context| {
            let reserved = reservation::of(reservations, context);
            matches!(self.compare(context, &reserved), ReservationStatus::Lost)
                .then(|| self.skip(context, &reserved))
        })
    }

    /// Returns updates for the reservations that are behind the topic, as after a takeover from another
    /// registry.
    pub(super) fn update_reservations(&self, reservations: &IdReservations) -> Option<Append> {
        let contexts =
            self.versions.contexts().keys().filter(|context| reservation::has_reservation_key(context));
        let renewed = contexts.take(MAX_CONTEXTS + 1).filter_map(|context| {
            let reserved = reservation::of(reservations, context);
            let ReservationStatus::Complete(in_topic) = self.compare(context, &reserved) else { return None };
            let differs = (in_topic.highest, in_topic.mark, in_topic.count)
                != (reserved.highest, reserved.mark, reserved.count);
            differs.then(|| reservation::write(reservations, context, in_topic))
        });
        // `SKIPPED` is updated first, because each reservation copies it. With a lower value, the
        // reservations would appear to predate a restore.
        let reservations = if self.floor() > reservation::skipped(reservations) {
            vec![SKIPPED.write(reservations, Some(&self.floor())).ok()?]
        } else {
            renewed.collect::<Result<_, _>>().ok()?
        };
        (!reservations.is_empty())
            .then(|| Append { reservations, ..self.maintenance_append(Vec::new(), "reserve the ids".into()) })
    }

    /// Returns the number of ids that the topic has skipped for restores.
    fn floor(&self) -> i32 {
        self.versions.context(FLOOR_CONTEXT).map_or(0, |ids| ids.marker_id.max(0))
    }
}
