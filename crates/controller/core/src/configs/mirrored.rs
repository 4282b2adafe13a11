//! Refuses changes of the topic configs that a mirror copies from its source cluster (ADR 0079).
//!
//! The mirror would revert such a change, but until then a different retention or cleanup policy could delete
//! records.

use ottla_config::mirror::TopicMirror;
use ottla_mirror_state::{first_mirrored_config, stored::Mirror};

use super::ConfigChange;
use crate::prelude::*;

/// Refuses a client's change of a config that the mirror copies from the source topic.
pub(super) fn check(
    state: &State,
    resource: &ConfigResource,
    changes: &[ConfigChange],
) -> Result<(), ApiError> {
    let owner = TopicMirror::of(state.image.configs.get(resource)).filter(|it| it.state.follows_source());
    let Some(TopicMirror { name, .. }) = owner else { return Ok(()) };
    let mirror = Mirror::find(&state.image, &name)?.unwrap_or_default();
    let keys: Vec<&str> = changes.iter().filter(|it| it.needs_record).map(|it| it.name.as_str()).collect();
    let Some(key) = first_mirrored_config(&mirror.values, &keys) else { return Ok(()) };
    Err(invalid_config(format!(
        "The mirror {name} copies {key}. Change it at the source, or add it to topic.properties.exclude."
    )))
}
