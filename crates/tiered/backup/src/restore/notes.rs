//! The notes that a restore leaves in the new cluster's metadata. Nodes read them without the bucket.

use futures::future::LocalBoxFuture;
use ottla_bucket::Bucket;
use ottla_codec::{
    persisted::metadata::{ConfigRecord, MetadataRecord},
    text::wire,
};
use ottla_config::{
    Overrides, SchemaRegistryConfig,
    kept::Values,
    restored::{AT, EARLIEST_UNTIL, GUARDS},
    state::{Unreadable, Write},
};
use ottla_metadata::{Fact, ResourceType};
use ottla_tiered_manager::guards;
use ottla_types::Millis;

use super::{Plan, UnknownGroups};
use crate::ceilings::{
    self,
    ceiling::{Ceiling, notes_after_restore},
};

/// Maximum number of characters in a piece of the guards. Further ones go to the next, because a record's
/// text has 32 kB, and an escaped character can take six bytes.
const PIECE_CHARS: usize = 5000;

impl Plan {
    /// Returns the notes. The time is the last one, so an image with the time has all of them.
    pub(super) fn notes(&self, now: Millis) -> Vec<MetadataRecord> {
        // Backups have no local state, so none of these keys has a value yet.
        let unset = Overrides::new();
        let mut writes = guard_notes(&guards::of(&self.config));
        if self.unknown_groups == UnknownGroups::Earliest {
            writes.extend(EARLIEST_UNTIL.write(&unset, Some(&self.positions_expire(now).0)));
        }
        writes.extend(AT.write(&unset, Some(&now.0)));
        writes.iter().map(record).collect()
    }

    /// Stores the ceilings of the new cluster's schema ids. So another restore of the same backup skips more.
    ///
    /// # Errors
    /// A text with the remedy, if the bucket fails.
    pub fn store_ceilings<'a>(&'a self, bucket: &'a Bucket) -> LocalBoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let needed = Ceiling::all_of(self.image().configs.broker_default())?;
            ceilings::put(bucket, &(&needed - &self.backup.ceilings)).await
        })
    }

    /// Changes the notes of the schema registry so that it skips ids, if there is any sign of a registry.
    pub(super) fn skip_schema_ids(&mut self) -> Result<(), Unreadable> {
        let defaults = self.image().configs.broker_default().clone();
        let has_registry = !Ceiling::all_of(&defaults)?.is_empty()
            || self.config.schema_registry.is_on()
            || self.image().topic(SchemaRegistryConfig::TOPIC).is_some()
            || !self.backup.ceilings.is_empty();
        if has_registry {
            for write in notes_after_restore(&defaults, &self.backup.ceilings)? {
                self.backup.image.apply(&Fact::Record(record(&write), 0));
            }
        }
        Ok(())
    }

    /// Returns the wall clock at which the restored positions of absent groups expire.
    pub(super) fn positions_expire(&self, now: Millis) -> Millis {
        now.plus(self.config.layers.number("offsets.retention.minutes") * 60_000)
    }
}

fn guard_notes(guards: &Values) -> Vec<Write> {
    let characters: Vec<char> = serde_json::to_string(guards).expect("all keys are texts").chars().collect();
    let pieces = characters.chunks(PIECE_CHARS).map(String::from_iter).enumerate();
    pieces.flat_map(|(number, piece)| GUARDS.at(number).write(&Overrides::new(), Some(&piece))).collect()
}

/// Returns the guards of a restored cluster's first node. `None` if an operator has removed their notes.
pub(super) fn noted_guards(defaults: &Overrides) -> Result<Option<Values>, Unreadable> {
    let pieces = (0..).map_while(|number| GUARDS.at(number).get(defaults).transpose());
    Ok(serde_json::from_str(&pieces.collect::<Result<String, _>>()?).ok())
}

fn record(write: &Write) -> MetadataRecord {
    MetadataRecord::from(ConfigRecord {
        resource_type: ResourceType::BROKER.0,
        name: wire(&write.key),
        value: write.value.as_deref().map(wire),
        ..Default::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contents::tests::image;

    #[test]
    fn reads_guards_back_when_they_need_many_notes() {
        let guards = Values::from([("super.users".to_owned(), "User:${ä} ;".repeat(PIECE_CHARS))]);
        let image = image(guard_notes(&guards).iter().map(record));
        assert_eq!(noted_guards(image.configs.broker_default()), Ok(Some(guards)));
    }
}
