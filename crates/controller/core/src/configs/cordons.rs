//! Rules for changes of `cordoned.log.dirs` (KIP-1066).

use super::ConfigChange;
use crate::{directories::CORDONED_DIRS, prelude::*};

/// Refuses the setting at a `metadata.version` at which replica placement would ignore it. A stored value can
/// always be deleted.
pub(super) fn check_level(
    state: &State,
    resource: &ConfigResource,
    change: &ConfigChange,
) -> Result<(), ApiError> {
    let is_cordon = resource.kind == ResourceType::BROKER && *change.name == *CORDONED_DIRS;
    if !is_cordon || state.metadata_version() >= levels::CORDONED_DIRS {
        return Ok(());
    }
    if change.value.is_none() && state.image.configs.get(resource).contains_key(CORDONED_DIRS) {
        return Ok(());
    }
    Err(invalid_config(
        "cordoned.log.dirs needs metadata.version 4.3-IV0 or later. Raise that version first.",
    ))
}

/// Checks the configs that a client sets or appends directly on a controller, bypassing the broker. Only the
/// broker knows its paths, so such a request can lift the cordon of a stopped broker, but cannot add one.
///
/// # Errors
/// INVALID_CONFIG if the values cordon an additional log directory.
pub fn check_direct_change<'a>(
    image: &Image,
    resource: &ConfigResource,
    mut values: impl Iterator<Item = (&'a str, &'a str)>,
) -> Result<(), ApiError> {
    let Some((_, requested)) = values.find(|(name, _)| *name == CORDONED_DIRS) else { return Ok(()) };
    let before = image.configs.get(resource).get(CORDONED_DIRS).map_or("", |dirs| dirs);
    if resource.kind != ResourceType::BROKER || paths(requested).is_subset(&paths(before)) {
        return Ok(());
    }
    Err(invalid_config(
        "A controller can only remove entries of cordoned.log.dirs. Send the change to the broker.",
    ))
}

fn paths(list: &str) -> HashSet<&str> {
    list.split(',').map(str::trim).filter(|path| !path.is_empty()).collect()
}
