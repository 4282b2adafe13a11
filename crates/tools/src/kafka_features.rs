//! `kafka-features`: shows and changes the feature levels of a cluster (KIP-584, KIP-1022).

mod tables;

use std::{collections::BTreeMap, time::Duration};

use ottla_client::{Client, ConfigScope, Destination, Error, Resource, text};
use ottla_codec::messages::{UpdateFeaturesRequest, update_features_request::FeatureUpdateKey};
use ottla_controller_core::{RELEASES, Release};
use ottla_types::{CollectTree as _, SharedSort as _};

use crate::{
    Console, Exception, Exit, Result,
    client::api_versions,
    connect,
    group_tools::or_dash,
    java,
    options::{BROKERS, CONFIG, CONTROLLERS, Opt, flag, value},
    subcommands::{Command, ParseExit, ParsedCommand, Program},
    wait,
};

const FEATURE: Opt = value("feature", "NAME=LEVEL", "A feature with its new level. May be repeated.");
const METADATA: Opt = value("metadata", "RELEASE", "Deprecated: the release for metadata.version alone.");
const RELEASE: Opt = value("release-version", "RELEASE", "All features get the levels of this release.");
const UNSAFE: Opt = flag("unsafe", "Asks for the change even if it can destroy metadata.");
const DRY_RUN: Opt = flag("dry-run", "Only checks whether the change is possible.");

/// Timeout for the requests that a hint needs. When it expires, the update proceeds without the hint.
const HINT_TIMEOUT: Duration = Duration::from_secs(5);
/// Kafka's code for the config source `DYNAMIC_DEFAULT_BROKER_CONFIG`.
const DYNAMIC_DEFAULT_BROKER_CONFIG: i8 = 3;

static PROGRAM: Program = Program {
    name: "kafka-features",
    about: "This tool manages feature flags in Kafka.",
    options: &[CONFIG, BROKERS.exclusive(), CONTROLLERS.exclusive()],
    commands: &[
        Command {
            name: "describe",
            help: "Shows the supported and the finalized levels.",
            options: &[value("node-id", "ID", "Queries this node.")],
        },
        Command { name: "upgrade", help: "Raises levels.", options: &[FEATURE, METADATA, RELEASE, DRY_RUN] },
        Command {
            name: "downgrade",
            help: "Lowers levels.",
            options: &[FEATURE, METADATA, RELEASE, UNSAFE, DRY_RUN],
        },
        Command {
            name: "disable",
            help: "Lowers levels to 0.",
            options: &[value("feature", "NAME", "A feature. May be repeated."), UNSAFE, DRY_RUN],
        },
        Command {
            name: "version-mapping",
            help: "Shows the levels of a release. Needs no cluster.",
            options: &[value("release-version", "RELEASE", "The release. The default is the newest one.")],
        },
        Command {
            name: "feature-dependencies",
            help: "Shows the levels that a feature requires. Needs no cluster.",
            options: &[value("feature", "NAME=LEVEL", "A feature with a level. May be repeated.").required()],
        },
    ],
};

const METADATA_VERSION: &str = "metadata.version";
const ELR_VERSION: &str = "eligible.leader.replicas.version";

/// New levels by feature name.
type Levels = BTreeMap<String, i16>;

pub(crate) fn main(args: &[String], console: &mut Console) -> Result<(), Exit> {
    let command = PROGRAM.parse(args).map_err(|stop| match stop {
        ParseExit::InvalidArguments { message, .. } => usage_error(&message),
        help => help.exit(0),
    })?;
    let done = match command.name {
        "version-mapping" => tables::version_mapping(&command, console).map_err(Exception::terse),
        "feature-dependencies" => tables::dependencies(&command, console).map_err(Exception::terse),
        _ if command.has("bootstrap-server") || command.has("bootstrap-controller") => {
            wait(execute(&command, console))
        }
        _ => {
            return Err(usage_error("You must specify either --bootstrap-controller or --bootstrap-server."));
        }
    };
    console.flush();
    done.map_err(|error| Exit::refused(format!("{error}\n")))
}

fn usage_error(message: &str) -> Exit {
    Exit::refused(format!("Command line error: {message}. Type --help for help.\n"))
}

async fn execute(command: &ParsedCommand, console: &mut Console) -> Result<()> {
    let client = connect(&command.settings(command.value("command-config"))?)?;
    if command.name == "describe" {
        return describe(&client, command, console).await;
    }
    let levels = levels(command, console).map_err(Exception::terse)?;
    check(command, &levels).map_err(Exception::terse)?;
    let errors = update(&client, command, &levels).await;
    for (feature, level) in &levels {
        console.line(outcome(command, feature, *level, errors.get(feature)));
    }
    match errors.len() {
        0 => Ok(()),
        failed => Err(Exception::terse(format!("{failed} out of {} operation(s) failed.", levels.len()))),
    }
}

async fn describe(client: &Client, command: &ParsedCommand, console: &mut Console) -> Result<()> {
    let to = match command.value("node-id").map(java::parse_int).transpose()? {
        Some(id) if id < 0 => {
            return Err(Exception::terse(format!("Invalid node id {id}: must be non-negative.")));
        }
        Some(id) => Destination::Node(id),
        None => Destination::Controller,
    };
    let mut response =
        api_versions(client, "describeFeatures", to).await.map_err(Exception::wrap_in_execution_exception)?;
    response.supported_features.shared_sort_by_key(|feature| feature.name.to_string());
    let epoch = or_dash(Some(response.finalized_features_epoch).filter(|epoch| *epoch >= 0));
    for feature in &response.supported_features {
        let name = feature.name.as_str();
        let finalized = response.finalized_features.iter().find(|finalized| finalized.name == feature.name);
        let levels =
            [feature.min_version, feature.max_version, finalized.map_or(0, |it| it.max_version_level)];
        let [min, max, finalized] = levels.map(|level| match Release::of_level(level) {
            _ if name != METADATA_VERSION => level.to_string(),
            Some(release) => release.name.to_owned(),
            None => format!("UNKNOWN {level}"),
        });
        console.line(format_args!(
            "Feature: {name:<40}  SupportedMinVersion: {min:<15}  SupportedMaxVersion: {max:<15}  \
             FinalizedVersionLevel: {finalized:<15}  Epoch: {epoch}"
        ));
    }
    Ok(())
}

/// Parses `name=level`.
///
/// # Errors
/// The text that Kafka's tools print.
pub fn parse_feature(text: &str) -> Result<(&str, i16), String> {
    let wrong = |reason: &str| format!("Can't parse feature=level string {text}: {reason}.");
    let (name, level) = text.split_once('=').ok_or_else(|| wrong("equals sign not found"))?;
    let level = level.trim();
    Ok((name.trim(), level.parse().map_err(|_| wrong(&format!("unable to parse {level} as a short")))?))
}

/// Parses the name of a release, such as `4.3` or `4.3-IV0`.
///
/// # Errors
/// The text that Kafka's tools print.
pub fn parse_release(name: &str) -> Result<Release, String> {
    Release::named(name).ok_or_else(|| {
        let names: Vec<&str> = RELEASES.iter().map(|release| release.name).collect();
        format!("Unknown metadata.version '{name}'. Supported metadata.version are: {}", names.join(", "))
    })
}

/// Returns the levels that the options ask for.
fn levels(command: &ParsedCommand, console: &mut Console) -> Result<Levels, String> {
    if let Some(name) = command.value("release-version") {
        if command.has("metadata") || command.has("feature") {
            return Err("Can not specify `release-version` with other feature flags.".into());
        }
        let mut levels = tables::levels_of(parse_release(name)?);
        levels.retain(|_, level| *level > 0 || command.name != "upgrade");
        return Ok(levels);
    }
    let mut levels = Levels::new();
    if let Some(name) = command.value("metadata") {
        console.line(" `metadata` flag is deprecated and may be removed in a future release.");
        levels.insert(METADATA_VERSION.into(), parse_release(name)?.level);
    }
    for argument in command.values("feature") {
        let (name, level) = if command.name == "disable" { (argument, 0) } else { parse_feature(argument)? };
        if levels.insert(name.into(), level).is_some() {
            return Err(format!("Feature {name} was specified more than once."));
        }
    }
    Ok(levels)
}

/// Refuses levels that Kafka's admin client does not send.
fn check(command: &ParsedCommand, levels: &Levels) -> Result<(), String> {
    Err(match levels.values().min() {
        None => format!("You must specify at least one feature to {}", command.name),
        Some(level) if *level < 0 => "Cannot specify a negative version level.".into(),
        Some(0) if command.name == "upgrade" => {
            "The upgradeType flag should be set to SAFE_DOWNGRADE or UNSAFE_DOWNGRADE when the provided \
             maxVersionLevel:0 is < 1."
                .into()
        }
        _ if levels.keys().any(|name| name.trim().is_empty()) => "Provided feature can not be empty.".into(),
        _ => return Ok(()),
    })
}

/// Sends UpdateFeatures. Returns the error of each feature that failed.
async fn update(client: &Client, command: &ParsedCommand, levels: &Levels) -> BTreeMap<String, Exception> {
    // The protocol's codes: 1 is an upgrade, 2 a safe downgrade, and 3 an unsafe downgrade.
    let upgrade_type: i8 = match command.name {
        "upgrade" => 1,
        _ if command.has("unsafe") => 3,
        _ => 2,
    };
    // Enabling eligible leader replicas (KIP-966) replaces the `min.insync.replicas` of individual brokers by
    // one cluster-wide value, which may be lower, so warn the operator.
    if levels.get(ELR_VERSION).is_some_and(|level| *level > 0)
        && let Ok(Some(minimum @ 2..)) = tokio::time::timeout(HINT_TIMEOUT, max_broker_min_isr(client)).await
    {
        crate::hints::print(format_args!(
            "A broker has its own min.insync.replicas={minimum}. Eligible leader replicas replace it by the \
             value of the cluster or the controller, which may be lower. To keep it, run: kafka-configs --alter \
             --entity-type brokers --entity-default --add-config min.insync.replicas={minimum}"
        ));
    }
    // The controller names only the first feature with an error, so send the features in the same order as
    // Kafka's tool, to get the same message.
    let ordered = java::map_order(levels.iter().collect::<Vec<_>>(), |(name, _)| name.as_str());
    let request = |_| {
        let updates = ordered.iter().map(|(name, level)| {
            let update = FeatureUpdateKey::default().with_feature(text(name));
            update.with_max_version_level(**level).with_upgrade_type(upgrade_type)
        });
        let request = UpdateFeaturesRequest::default().with_feature_updates(updates.collect());
        request.with_validate_only(command.has("dry-run"))
    };
    let response = client.call("updateFeatures", Destination::Controller, request, |_, response| {
        Error::check(response.error_code, response.error_message.as_deref())?;
        // Only response versions before 2 have per-feature results.
        let failed = response.results.iter().filter_map(|result| {
            let error = Exception::check(result.error_code, result.error_message.as_deref()).err()?;
            Some((result.feature.to_string(), error))
        });
        Ok(failed.collect_tree::<BTreeMap<_, _>>())
    });
    response
        .await
        .unwrap_or_else(|error| levels.keys().map(|name| (name.clone(), error.clone().into())).collect_tree())
}

/// Returns the highest `min.insync.replicas` of the brokers that do not take it from the cluster's default.
async fn max_broker_min_isr(client: &Client) -> Option<u32> {
    let nodes = client.cluster().await.ok()?.nodes;
    let brokers: Vec<_> =
        nodes.iter().map(|node| Resource::new(ConfigScope::Broker, node.id.to_string())).collect();
    let configs = client.describe_configs(&brokers, Some(&["min.insync.replicas"]), false).await.ok()?;
    let entries = configs.into_iter().flatten().flat_map(|config| config.0);
    entries
        .filter(|it| it.config_source != DYNAMIC_DEFAULT_BROKER_CONFIG)
        .filter_map(|it| it.value?.parse().ok())
        .max()
}

/// Returns the line that tells the outcome for a feature.
fn outcome(command: &ParsedCommand, feature: &str, level: i16, error: Option<&Exception>) -> String {
    let verb = command.name;
    let target = if verb == "disable" { String::new() } else { format!(" to {level}") };
    match (error, command.has("dry-run")) {
        (None, false) => format!("{feature} was {verb}d{target}."),
        (None, true) => format!("{feature} can be {verb}d{target}."),
        (Some(error), false) => format!("Could not {verb} {feature}{target}. {error}"),
        (Some(error), true) => format!("Can not {verb} {feature}{target}. {error}"),
    }
}
