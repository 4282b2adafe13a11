//! The commands that need no cluster: the levels of a release, and the dependencies of a feature.

use ottla_controller_core::{LATEST, MIN_RELEASE_FOR_ELR, Release, supported_features};
use ottla_types::CollectTree as _;

use super::{ELR_VERSION, Levels, METADATA_VERSION, parse_feature, parse_release};
use crate::{Console, subcommands::ParsedCommand};

const KRAFT_VERSION: &str = "kraft.version";
/// First level of `metadata.version` whose release has dynamic voters: 3.9-IV0.
const DYNAMIC_VOTERS: i16 = 21;
/// Kafka's tool prints these features first. The others follow by name.
const FIRST: [&str; 3] = [KRAFT_VERSION, "transaction.version", "group.version"];

/// Returns the levels of all features in a release. Disabled ones have level 0.
pub(super) fn levels_of(release: Release) -> Levels {
    let mut levels: Levels =
        supported_features().iter().map(|range| (range.name.to_string(), 0)).collect_tree();
    levels.extend(release.features());
    levels.insert(KRAFT_VERSION.into(), i16::from(release.level >= DYNAMIC_VOTERS));
    levels
}

/// Prints the levels of a release.
pub(super) fn version_mapping(command: &ParsedCommand, console: &mut Console) -> Result<(), String> {
    let name = command.value("release-version").unwrap_or(LATEST.name);
    let release = parse_release(name)?;
    console.line(format_args!("{METADATA_VERSION}={} ({name})", release.level));
    let mut levels = levels_of(release);
    levels.remove(METADATA_VERSION);
    let first = FIRST.map(|feature| levels.remove_entry(feature));
    for (feature, level) in first.into_iter().flatten().chain(levels) {
        console.line(format_args!("{feature}={level}"));
    }
    Ok(())
}

/// Prints the dependencies of each feature, up to the first unknown one.
pub(super) fn dependencies(command: &ParsedCommand, console: &mut Console) -> Result<(), String> {
    for argument in command.values("feature") {
        let (name, level) = parse_feature(argument)?;
        console.line(dependencies_of(name, level)?);
    }
    Ok(())
}

fn dependencies_of(name: &str, level: i16) -> Result<String, String> {
    if name == METADATA_VERSION {
        let release = Release::of_level(level).ok_or_else(|| format!("Unknown {name} {level}"))?;
        return Ok(format!("{name}={level} ({}) has no dependencies.", release.name));
    }
    let range = supported_features().into_iter().find(|range| *range.name == *name);
    let range = range.ok_or_else(|| format!("Unknown feature: {name}"))?;
    if !(range.min..=range.max).contains(&level) {
        return Err(format!("No feature:{name} with feature level {level}"));
    }
    if name == ELR_VERSION && level > 0 {
        let Release { level: needed, name: release, .. } = MIN_RELEASE_FOR_ELR;
        return Ok(format!("{name}={level} requires:\n    {METADATA_VERSION}={needed} ({release})"));
    }
    Ok(format!("{name}={level} has no dependencies."))
}
