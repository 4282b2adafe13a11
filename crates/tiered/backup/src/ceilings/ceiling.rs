//! Computes the ceilings (upper bounds) that keep a restored cluster from reusing schema ids (docs/adr/0075).
//!
//! The schema registry keeps two things in the cluster metadata: for each schema context a *reservation* with
//! its highest id, and `SKIPPED`, the number of ids that all restores so far have skipped. A context without
//! a reservation begins above that number. A backup of the metadata may lack the newest ids, so the bucket
//! also has a [`Ceiling`] above every id in use:
//!
//! - The common ceiling is the next multiple of half a million above `SKIPPED`, and applies to all contexts.
//! - A context gets ceilings of its own once its ids reach the common one.
//!
//! A running cluster calls [`Ceiling::needed_for`] to find the ceilings that it must store. A restore calls
//! [`reservations_after_restore`], which raises the reservations according to the ceilings in the bucket and
//! then skips a million ids.
//!
//! For example, a cluster that was never restored has the ceiling `all-500000`. When the context `.team`
//! reaches id 500,000, it adds `in.team-1000000`. After a restore, `.team` continues above 1,500,000 and all
//! other contexts above 1,000,000.

use std::collections::BTreeSet;

use ottla_config::{
    Overrides, SchemaRegistryConfig,
    schema_ids::{self, IdReservation, RESERVATIONS, SKIPPED},
    state::{StateWrite, UnreadableState},
};

/// Number of ids that each restore skips.
const SKIPPED_BY_RESTORE: i32 = 1_000_000;
/// Ceilings are multiples of this number, so that contexts with few ids need no new ceiling after a restore.
const STEP: i64 = SKIPPED_BY_RESTORE as i64 / 2;
/// File names have a length limit, so a name of more than twice this size is split with a slash after this
/// many bytes.
const PIECE_BYTES: usize = 100;

/// An upper bound for schema ids. It is stored as the name of an empty object, so that corruption cannot
/// change it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ceiling {
    /// The schema context, including its leading dot. `None` applies to all contexts that have no higher
    /// ceiling.
    context: Option<String>,
    below: i64,
}

impl Ceiling {
    /// Returns the common prefix of the object names, including the final slash.
    pub(crate) fn directory(prefix: &str) -> String {
        format!("{prefix}ottla-schema-ids/")
    }

    /// Returns the ceilings for the ids that are reserved in these cluster-wide broker configs. There are
    /// none without reservations.
    pub(crate) fn needed_for(defaults: &Overrides) -> Result<BTreeSet<Self>, UnreadableState> {
        if !schema_ids::is_used(defaults) {
            return Ok(BTreeSet::new());
        }
        let skipped = SKIPPED.get(defaults)?.unwrap_or(0);
        let common = Self::above(None, skipped.into());
        let reservations = RESERVATIONS.all(defaults)?.into_iter().filter(|(context, _)| is_context(context));
        let per_context = reservations.filter_map(|(context, reservation)| {
            // A permanent deletion writes a marker record, which takes up an id (`mark`) so that lower ids
            // are never assigned again. No schema has that id, so it needs no ceiling, and the deletion does
            // not depend on object storage.
            let ends_with_mark = reservation.skipped >= skipped && reservation.mark == reservation.highest;
            let highest = i64::from(reservation.after_restores(skipped).highest) - i64::from(ends_with_mark);
            (highest >= common.below).then(|| Self::above(Some(context.to_owned()), highest))
        });
        Ok(per_context.chain([common.clone()]).collect())
    }

    /// Returns the lowest ceiling that is greater than `id`.
    fn above(context: Option<String>, id: i64) -> Self {
        Self { context, below: (id / STEP + 1) * STEP }
    }

    /// Returns the full object name, such as `ottla-schema-ids/in.team-5500000` or
    /// `ottla-schema-ids/all-500000`.
    pub(crate) fn name(&self, prefix: &str) -> String {
        let mut name = match &self.context {
            Some(context) => format!("in{context}-{}", self.below),
            None => format!("all-{}", self.below),
        };
        if name.len() > 2 * PIECE_BYTES {
            name.insert(PIECE_BYTES, '/');
        }
        Self::directory(prefix) + &name
    }

    /// Parses a full object name. Returns `None` for other objects.
    pub(crate) fn parse(prefix: &str, name: &str) -> Option<Self> {
        let joined = name.strip_prefix(&Self::directory(prefix))?.replace('/', "");
        let (scope, below) = joined.rsplit_once('-')?;
        let context = scope.strip_prefix("in").filter(|context| is_context(context));
        // Rebuild the ceiling from the lowest id that it stands for, and accept the name only if it is
        // exactly the one that this ceiling would have.
        let first_id = i32::try_from(below.parse::<i64>().ok()?.checked_sub(STEP)?).ok()?.max(0);
        let ceiling = Self::above(context.map(str::to_owned), first_id.into());
        (ceiling.name(prefix) == name).then_some(ceiling)
    }
}

/// Returns the changes to the backup's `defaults` that make a restored cluster assign schema ids above both
/// the bucket's `ceilings` and the reservations in the backup.
pub(crate) fn reservations_after_restore(
    defaults: &Overrides,
    ceilings: &BTreeSet<Ceiling>,
) -> Result<Vec<StateWrite>, UnreadableState> {
    let mut skipped = SKIPPED.get(defaults)?.unwrap_or(0);
    let mut writes = Vec::new();
    // The order of the set puts the common ceilings first, and each context's highest one last.
    for Ceiling { context, below } in ceilings {
        // Start one step below the ceiling. The million ids that this restore skips are added at the end,
        // which puts the next id half a million above the ceiling.
        let highest = i32::try_from(below - STEP).unwrap_or(i32::MAX);
        let Some(context) = context else {
            skipped = skipped.max(highest);
            continue;
        };
        let key = RESERVATIONS.at(context);
        // Raise the context's reservation only if the backup has none or a lower one.
        if key.get(defaults)?.is_none_or(|reservation| reservation.after_restores(skipped).highest < highest)
        {
            writes.push(
                key.write(defaults, Some(&IdReservation { skipped, highest, ..IdReservation::default() }))?,
            );
        }
    }
    writes.push(SKIPPED.write(defaults, Some(&skipped.saturating_add(SKIPPED_BY_RESTORE)))?);
    Ok(writes)
}

/// True if the registry can assign ids in this context, which also makes it safe to use in an object name.
fn is_context(text: &str) -> bool {
    text.starts_with('.') && SchemaRegistryConfig::is_context(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns cluster-wide broker configs with the highest id and the marker id of each context, as they are
    /// before any restore.
    fn notes(contexts: &[(&str, i32, i32)]) -> Overrides {
        let mut defaults = Overrides::new();
        for &(context, highest, mark) in contexts {
            let reservation = IdReservation { highest, mark, ..IdReservation::default() };
            RESERVATIONS
                .at(context)
                .write(&defaults, Some(&reservation))
                .expect("not set")
                .apply(&mut defaults);
        }
        defaults
    }

    fn skips(mut defaults: Overrides, number: i32) -> Overrides {
        SKIPPED.write(&defaults, Some(&number)).expect("readable").apply(&mut defaults);
        defaults
    }

    fn restored(mut defaults: Overrides, ceilings: &[&str]) -> Overrides {
        let writes = reservations_after_restore(&defaults, &parse(ceilings)).expect("readable");
        writes.iter().for_each(|write| write.apply(&mut defaults));
        defaults
    }

    fn names(defaults: &Overrides) -> Vec<String> {
        let ceilings = Ceiling::needed_for(defaults).expect("readable");
        ceilings.iter().map(|it| it.name("").replace("ottla-schema-ids/", "")).collect()
    }

    fn parse(names: &[&str]) -> BTreeSet<Ceiling> {
        names.iter().filter_map(|name| Ceiling::parse("p/", &format!("p/ottla-schema-ids/{name}"))).collect()
    }

    #[test]
    fn needs_own_ceiling_only_when_above_the_common_one() {
        assert!(names(&Overrides::from([("log.retention.ms".into(), "1".into())])).is_empty());
        let defaults =
            notes(&[(".", 499_999, 0), (".a", 500_000, 0), (".b", 1_500_000, 0), ("./../x", 9_000_000, 0)]);
        assert_eq!(names(&defaults), ["all-500000", "in.a-1000000", "in.b-2000000"]);
        let defaults = skips(defaults, 1_000_000);
        assert_eq!(names(&defaults), ["all-1500000", "in.a-2000000", "in.b-3000000"]);
    }

    #[test]
    fn needs_no_ceiling_when_only_a_mark_reaches_it() {
        let defaults = notes(&[(".a", 500_000, 500_000), (".b", 500_001, 500_000)]);
        assert_eq!(names(&defaults), ["all-500000", "in.b-1000000"]);
    }

    #[test]
    fn parses_its_name_when_the_context_is_odd_or_long() {
        for context in [".", "..", ".a-1", &".".repeat(189), &".".repeat(190), &".".repeat(255)] {
            let ceiling = Ceiling::above(Some(context.to_owned()), i32::MAX.into());
            let name = ceiling.name("p/");
            assert!(name.split('/').all(|piece| piece.len() <= 200 && !["", ".", ".."].contains(&piece)));
            assert_eq!(Ceiling::parse("p/", &name), Some(ceiling));
        }
        let wrong_numbers = ["all", "all-0", "all-0500000", "all--500000", "all-7", "all-2148000000"];
        let wrong_scopes = ["any-500000", "inbox-500000", "in.ä-500000", "in./a-500000"];
        assert!(parse(&wrong_numbers).is_empty() && parse(&wrong_scopes).is_empty());
    }

    #[test]
    fn skips_a_million_more_than_any_earlier_restore() {
        let only = |number| skips(Overrides::new(), number);
        assert_eq!(restored(Overrides::new(), &["all-500000"]), only(1_000_000));
        assert_eq!(restored(only(3_000_000), &[]), only(4_000_000));
        assert_eq!(restored(only(3_000_000), &["all-500000", "all-4500000"]), only(5_000_000));
    }

    #[test]
    fn replaces_a_note_only_when_it_is_below_a_ceiling() {
        let backup = notes(&[(".old", 5_000_000, 7), (".current", 5_000_000, 7)]);
        let ceilings = ["in.old-5500000", "in.old-10500000", "in.current-5500000", "in.new-2147500000"];
        let raised =
            notes(&[(".old", 10_000_000, 0), (".current", 5_000_000, 7), (".new", 2_147_000_000, 0)]);
        assert_eq!(restored(backup, &ceilings), skips(raised, 1_000_000));
    }

    #[test]
    fn knows_no_ceiling_when_a_note_is_newer() {
        let defaults = Overrides::from([(RESERVATIONS.at(".").name().into(), "2:{}".into())]);
        assert!(Ceiling::needed_for(&defaults).is_err());
    }
}
