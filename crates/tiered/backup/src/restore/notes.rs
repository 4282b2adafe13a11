//! The notes that a restore leaves in the new cluster's metadata. Nodes read them without the bucket.

use ottla_codec::{
    StrBytes,
    persisted::metadata::{ConfigRecord, MetadataRecord},
};
use ottla_config::{SchemaRegistryConfig, kept::Values};
use ottla_metadata::{Image, ResourceType, restored};
use ottla_tiered_manager::guards;
use ottla_types::Millis;

use super::{Plan, UnknownGroups};
use crate::access::schema_ids::SKIPPED_BY_RESTORE;

/// Maximum number of characters in a note. Further ones go to the next, because a record's text has 32 kB.
const PIECE_CHARS: usize = 8000;

impl Plan {
    /// Returns the notes. The time is the last one, so an image with the time has all of them.
    pub(super) fn notes(&self, now: Millis) -> Vec<MetadataRecord> {
        let mut notes = guard_notes(&guards::of(&self.config));
        if self.unknown_groups == UnknownGroups::Earliest {
            notes.push(note(restored::EARLIEST_UNTIL.into(), self.positions_expire(now).0.to_string()));
        }
        if let Some(skipped) = self.skipped_schema_ids() {
            notes.push(note(SchemaRegistryConfig::SKIPPED_IDS.into(), skipped.to_string()));
        }
        notes.push(note(restored::AT.into(), now.0.to_string()));
        notes
    }

    /// Returns the number of schema ids that all restores so far skip. `None` without a sign of a registry.
    fn skipped_schema_ids(&self) -> Option<i64> {
        let notes = self.image().configs.broker_default();
        let has_registry = self.config.schema_registry.is_on()
            || self.image().topic(SchemaRegistryConfig::TOPIC).is_some()
            || notes.keys().any(|key| key.starts_with(SchemaRegistryConfig::ID_NOTES));
        let noted = notes.get(SchemaRegistryConfig::SKIPPED_IDS).and_then(|it| it.parse::<i64>().ok());
        // An earlier restore may have begun with the same backup. Only its claim tells of it.
        let by_claims = i64::from(self.backup.generation) * SKIPPED_BY_RESTORE;
        // After a move to a new bucket, the note also counts restores whose claims are gone.
        let since_note = (i64::from(self.backup.later_claims) + 1) * SKIPPED_BY_RESTORE;
        has_registry.then(|| noted.unwrap_or(0).saturating_add(since_note).max(by_claims))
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
    use ottla_config::BrokerConfig;
    use ottla_tiered_core::owner::{Claim, Claims, Identity};
    use ottla_types::TopicId;
    use uuid::Uuid;

    use super::*;
    use crate::{contents::tests::image, restore::backup::Backup};

    /// Returns the skipped ids after a restore of incarnation 1. `owners` has each claim's incarnation.
    fn skipped(noted: i64, owners: &[u128]) -> Option<i64> {
        let id = |number| TopicId(Uuid::from_u128(number));
        let claim = |owner: &u128| {
            let identity = Identity { cluster_id: "c".into(), incarnation: id(*owner) };
            Some(Claim { identity, parent: None })
        };
        let image = image(vec![note(SchemaRegistryConfig::SKIPPED_IDS.into(), noted.to_string())]);
        let mut backup = Backup { incarnation: id(1), image, ..Backup::default() };
        backup.count_claims(&Claims((1..).zip(owners.iter().map(claim)).collect()));
        Plan::new(backup, &BrokerConfig::default()).skipped_schema_ids()
    }

    #[test]
    fn skips_a_million_per_claim_when_the_bucket_has_all_claims() {
        assert_eq!(skipped(0, &[1]), Some(1_000_000));
        assert_eq!(skipped(0, &[1, 2]), Some(2_000_000));
        assert_eq!(skipped(1_000_000, &[9, 1]), Some(2_000_000));
        assert_eq!(skipped(1_000_000, &[9, 1, 2]), Some(3_000_000));
    }

    #[test]
    fn skips_more_with_each_restore_when_the_bucket_is_new() {
        assert_eq!(skipped(3_000_000, &[]), Some(4_000_000));
        assert_eq!(skipped(3_000_000, &[1]), Some(4_000_000));
        assert_eq!(skipped(3_000_000, &[1, 2]), Some(5_000_000));
        // The old cluster has claimed the bucket back.
        assert_eq!(skipped(3_000_000, &[1, 2, 1]), Some(6_000_000));
    }

    #[test]
    fn reads_guards_back_when_they_need_many_notes() {
        let guards = Values::from([("super.users".to_owned(), "User:${ä} ;".repeat(PIECE_CHARS))]);
        assert_eq!(noted_guards(&image(guard_notes(&guards))), Some(guards));
    }
}
