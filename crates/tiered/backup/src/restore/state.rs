//! The state that a restore leaves in the new cluster's metadata, where nodes can read it without the bucket.
//! It is stored as internal keys among the cluster-wide broker configs:
//!
//! - `GUARDS` has the first node's *guards*, the settings that protect data, such as the authorizer. Nodes
//!   compare their own settings with them at startup, so that a weaker configuration does not expose the
//!   restored data.
//! - `EARLIEST_UNTIL` is the time until which groups without a committed offset begin at the log start,
//!   because the backup may have missed them. The log starts of the restored partitions are stored with it.
//! - `AT` is the time of the restore.
//! - The schema registry skips ids, because the lost cluster may have assigned some after its last backup.
//! - Mirrors are paused, because their credentials are not backed up, and a restore test must not copy.

use ottla_codec::persisted::metadata::MetadataRecord;
use ottla_config::{
    Overrides, SchemaRegistryConfig,
    mirror::{TOPIC, TopicMirror},
    preserved_topic_configs::Values,
    restored::{self, AT, EARLIEST_UNTIL, GUARDS},
    schema_ids,
    state::{StateWrite, UnreadableState},
};
use ottla_metadata::ResourceType;
use ottla_mirror_state::stored::{MIRRORS, Mirror};
use ottla_tiered_manager::guards;
use ottla_types::{Millis, MirrorState};

use super::{
    Plan, UnknownGroups,
    topics::{apply, config_record, set_config},
};

/// Maximum number of characters in one chunk of the guards' JSON. A string in a metadata record is limited to
/// 32 kB, and an escaped character can take six bytes.
const PIECE_CHARS: usize = 5000;

impl Plan {
    /// Returns the state records. The time of the restore comes last, so an image that has it has all the
    /// others too.
    pub(super) fn state_records(&self, now: Millis) -> Vec<MetadataRecord> {
        // These keys are local to a cluster and are never backed up, so none of them has a value yet.
        let unset = Overrides::new();
        let mut writes = guard_writes(&guards::of(&self.config));
        if self.unknown_groups == UnknownGroups::Earliest {
            writes.extend(EARLIEST_UNTIL.write(&unset, Some(&self.positions_expire(now).0)));
            let starts: Vec<_> = self.restored_logs(now).iter().map(|(id, log)| (*id, log.start)).collect();
            writes.extend(restored::log_start_writes(&starts));
        }
        writes.extend(AT.write(&unset, Some(&now.0)));
        writes.iter().map(record).collect()
    }

    /// Makes the schema registry skip `size` ids, if there is any sign that a registry was in use.
    pub(super) fn skip_schema_ids(&mut self, size: i32) {
        let has_registry = schema_ids::is_used(self.image().configs.broker_default())
            || self.config.schema_registry.is_on()
            || self.image().topic(SchemaRegistryConfig::TOPIC).is_some();
        if has_registry {
            apply(&mut self.backup.image, record(&schema_ids::skip(size)));
            self.skipped_schema_ids = Some(size);
        }
    }

    /// Pauses all mirror topics, and stops their mirrors from adding topics and ACLs until a `--resume`.
    pub(super) fn pause_mirrors(&mut self) {
        let before = self.image().clone();
        for (topic, configs) in before.configs.iter() {
            if let Some(old) = TopicMirror::of(configs).filter(|it| it.state == MirrorState::Mirroring)
                && let Ok(write) =
                    TOPIC.write(configs, Some(&TopicMirror { state: MirrorState::Paused, ..old }))
            {
                set_config(&mut self.backup.image, &topic.name, &write.key, write.value.as_deref());
            }
        }
        let defaults = before.configs.broker_default();
        for (name, old) in MIRRORS.all(defaults).unwrap_or_default() {
            if !old.is_stopped
                && let Ok(write) = MIRRORS.at(name).write(defaults, Some(&Mirror { is_stopped: true, ..old }))
            {
                apply(&mut self.backup.image, record(&write));
                self.left_out.push(format!(
                    "the credentials of the mirror {name}, which is paused. Continue with ottla mirror \
                     alter, and ottla mirror resume"
                ));
            }
        }
    }

    /// Returns the wall-clock time at which the restored positions of groups that never reconnect expire.
    pub(super) fn positions_expire(&self, now: Millis) -> Millis {
        now.plus(self.config.layers.number("offsets.retention.minutes") * 60_000)
    }
}

/// Returns the writes that store the guards as JSON, split over numbered keys.
fn guard_writes(guards: &Values) -> Vec<StateWrite> {
    let characters: Vec<char> = serde_json::to_string(guards).expect("all keys are texts").chars().collect();
    let pieces = characters.chunks(PIECE_CHARS).map(String::from_iter).enumerate();
    pieces.flat_map(|(number, piece)| GUARDS.at(number).write(&Overrides::new(), Some(&piece))).collect()
}

/// Returns the guards of a restored cluster's first node, or `None` if an operator has removed them from the
/// metadata.
pub(super) fn stored_guards(defaults: &Overrides) -> Result<Option<Values>, UnreadableState> {
    let pieces = (0..).map_while(|number| GUARDS.at(number).get(defaults).transpose());
    Ok(serde_json::from_str(&pieces.collect::<Result<String, _>>()?).ok())
}

fn record(write: &StateWrite) -> MetadataRecord {
    config_record(ResourceType::BROKER, "", &write.key, write.value.as_deref())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contents::tests::image;

    #[test]
    fn reads_guards_back_when_they_need_many_notes() {
        let guards = Values::from([("super.users".to_owned(), "User:${ä} ;".repeat(PIECE_CHARS))]);
        let image = image(guard_writes(&guards).iter().map(record));
        assert_eq!(stored_guards(image.configs.broker_default()), Ok(Some(guards)));
    }
}
