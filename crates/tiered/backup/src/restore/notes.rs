//! The notes that a restore leaves in the new cluster's metadata. Nodes read them without the bucket.

use futures::future::LocalBoxFuture;
use ottla_bucket::Bucket;
use ottla_codec::{
    StrBytes,
    persisted::metadata::{ConfigRecord, MetadataRecord},
};
use ottla_config::{Overrides, SchemaRegistryConfig, kept::Values};
use ottla_metadata::{Image, ResourceType, restored};
use ottla_tiered_manager::guards;
use ottla_types::Millis;

use super::{Plan, UnknownGroups};
use crate::ceilings::{
    self,
    ceiling::{Ceiling, notes_after_restore},
};

/// Maximum number of characters in a note. Further ones go to the next, because a record's text has 32 kB.
const PIECE_CHARS: usize = 8000;

impl Plan {
    /// Returns the notes. The time is the last one, so an image with the time has all of them.
    pub(super) fn notes(&self, now: Millis) -> Vec<MetadataRecord> {
        let mut notes = guard_notes(&guards::of(&self.config));
        if self.unknown_groups == UnknownGroups::Earliest {
            notes.push(note(restored::EARLIEST_UNTIL.into(), self.positions_expire(now).0.to_string()));
        }
        notes.extend(self.schema_notes().iter().map(|(key, value)| note(key.to_string(), value.to_string())));
        notes.push(note(restored::AT.into(), now.0.to_string()));
        notes
    }

    /// Stores the ceilings of the new cluster's schema ids. So another restore of the same backup skips more.
    ///
    /// # Errors
    /// A text with the remedy, if the bucket fails.
    pub fn store_ceilings<'a>(&'a self, bucket: &'a Bucket) -> LocalBoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let mut defaults = Overrides::clone(self.image().configs.broker_default());
            defaults.extend(self.schema_notes());
            ceilings::put(bucket, &(&Ceiling::all_of(&defaults) - &self.backup.ceilings)).await
        })
    }

    /// Returns the notes that make the schema registry skip ids. There are none without a sign of a registry.
    fn schema_notes(&self) -> Overrides {
        let defaults = self.image().configs.broker_default();
        let has_registry = self.config.schema_registry.is_on()
            || self.image().topic(SchemaRegistryConfig::TOPIC).is_some()
            || !Ceiling::all_of(defaults).is_empty()
            || !self.backup.ceilings.is_empty();
        if has_registry { notes_after_restore(defaults, &self.backup.ceilings) } else { Overrides::new() }
    }

    /// Returns the wall clock at which the restored positions of absent groups expire.
    pub(super) fn positions_expire(&self, now: Millis) -> Millis {
        now.plus(self.config.layers.number("offsets.retention.minutes") * 60_000)
    }
}

fn guard_notes(guards: &Values) -> Vec<MetadataRecord> {
    // A dollar sign could begin a variable of a config provider.
    let json = serde_json::to_string(guards).expect("all keys are texts").replace('$', "\\u0024");
    let characters: Vec<char> = json.chars().collect();
    let pieces = characters.chunks(PIECE_CHARS).enumerate();
    pieces.map(|(number, piece)| note(guard_key(number), piece.iter().collect())).collect()
}

/// Returns the guards of a restored cluster's first node. `None` if an operator has removed their notes.
pub(super) fn noted_guards(image: &Image) -> Option<Values> {
    let notes = image.configs.broker_default();
    let pieces = (0..notes.len()).map_while(|number| notes.get(guard_key(number).as_str()));
    serde_json::from_str(&pieces.map(|piece| &**piece).collect::<String>()).ok()
}

fn guard_key(number: usize) -> String {
    format!("{}{number}", restored::GUARDS)
}

fn note(key: String, value: String) -> MetadataRecord {
    MetadataRecord::from(ConfigRecord {
        resource_type: ResourceType::BROKER.0,
        name: StrBytes::from_string(key),
        value: Some(StrBytes::from_string(value)),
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
        assert_eq!(noted_guards(&image(guard_notes(&guards))), Some(guards));
    }
}
