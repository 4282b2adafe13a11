//! `ottla storage format`: writes the identity of this node to its log directories.

use std::{fs::File, io::Write as _, path::Path};

use ottla_codec::{
    StrBytes,
    persisted::metadata::{FeatureLevelRecord, UserScramCredentialRecord},
};
use ottla_config::BrokerConfig;
use ottla_controller_core::{
    LATEST, MIN_RELEASE_FOR_ELR, MIN_RELEASE_FOR_SCRAM, RELEASES, Release, supported_features,
};
use ottla_metadata::{MetadataEntry, feature, records};
use ottla_raft::{Membership, Voter, VoterEndpoint, checkpoint, write_bootstrap};
use ottla_tools::{parse_feature, parse_release};
use ottla_types::{Clock, METADATA_TOPIC, SystemClock, TopicPartition};
use rand::Rng;
use uuid::Uuid;

use super::{
    CommandOutput, directories,
    identity::{check_distinct, common_cluster_id, format_one, read_one},
    parse_id, random_id, scram,
};
use crate::{
    cli::{FormatArgs, InitialQuorum},
    quorum::{initial_voters::OLD_BOOTSTRAP_FILE, voter_endpoints},
};

/// Contents of the log directories of a new cluster.
struct FormatPlan {
    metadata_directory_id: Uuid,
    /// Members of the quorum in the bootstrap snapshot.
    quorum: Membership,
    release: Release,
    features: Vec<(String, i16)>,
    /// Initial users of the cluster.
    users: Vec<UserScramCredentialRecord>,
}

pub(super) fn run(
    args: &FormatArgs,
    config: &BrokerConfig,
    rng: &mut dyn Rng,
    outcome: &mut CommandOutput,
) -> Result<(), String> {
    let release = release(args)?;
    let features = features(args, release)?;
    check_kraft_version(args)?;
    let users = users(args, release, rng)?;
    let (metadata_directory_id, quorum) = quorum(&args.quorum(), config, rng)?;
    let plan = FormatPlan { metadata_directory_id, quorum, release, features, users };
    format(args, config, &plan, rng, outcome)
}

/// Writes the bootstrap snapshot: the initial voters, features and users of the cluster.
fn bootstrap(dir: &str, plan: &FormatPlan) -> Result<(), String> {
    let level = plan.features.first().map_or(0, |(_, level)| *level);
    let entries = plan.features.iter().map(|(name, feature_level)| {
        let name = StrBytes::from_string(name.clone());
        let record = FeatureLevelRecord { name, feature_level: *feature_level, ..Default::default() };
        MetadataEntry::at_level(record, level)
    });
    let users = plan.users.iter().map(|user| MetadataEntry::at_level(user.clone(), level));
    let entries: Vec<_> = entries.chain(users).collect();
    write_bootstrap_records(dir, &plan.quorum, &entries)?;
    let at = SystemClock::new().wall();
    let bytes =
        checkpoint::assemble(&Membership::default(), [records::encode(&entries, at)?], at, at).concat();
    let path = Path::new(dir).join(OLD_BOOTSTRAP_FILE);
    let written =
        File::create(&path).and_then(|mut file| file.write_all(&bytes).and_then(|()| file.sync_all()));
    written.map_err(|error| format!("cannot write {}: {error}", path.display()))
}

/// Writes the bootstrap snapshot of the metadata directory `dir`.
pub(super) fn write_bootstrap_records(
    dir: &str,
    quorum: &Membership,
    entries: &[MetadataEntry],
) -> Result<(), String> {
    let at = SystemClock::new().wall();
    let entries = records::encode(entries, at)?;
    let dir = Path::new(dir).join(TopicPartition::new(METADATA_TOPIC, 0).to_string());
    write_bootstrap(&dir, quorum, entries, at).map_err(|error| error.to_string())
}

/// Checks all directories, then formats those that need it.
fn format(
    args: &FormatArgs,
    config: &BrokerConfig,
    plan: &FormatPlan,
    rng: &mut dyn Rng,
    outcome: &mut CommandOutput,
) -> Result<(), String> {
    let mut dirs = Vec::new();
    let mut metas = Vec::new();
    for dir in directories(config) {
        let path = Path::new(&dir);
        match read_one(&dir) {
            Ok(_) if path.exists() && !path.is_dir() => {
                outcome.say(format!("I/O error trying to read log directory {dir}. Ignoring..."));
            }
            Ok(meta) => {
                dirs.push(dir);
                metas.push(meta);
            }
            Err(error) => {
                outcome.say(format!("I/O error trying to read log directory {dir}. Ignoring..."));
                outcome.err.push_str(&format!("{error}\n"));
            }
        }
    }
    check_distinct(&dirs)?;
    if dirs.is_empty() {
        return Err("No available log directories to format.".into());
    }
    common_cluster_id(&dirs, &metas, config.node_id, Some(&args.cluster_id))?;
    let formatted = dirs.iter().zip(&metas).find(|(_, meta)| meta.is_some());
    if let Some((dir, _)) = formatted
        && !args.ignore_formatted
    {
        return Err(format!(
            "Log directory {dir} is already formatted. Use --ignore-formatted to ignore this directory and \
             format the others."
        ));
    }
    if metas.iter().all(Option::is_some) {
        outcome.say("All of the log directories are already formatted.");
    }
    let dynamic = matches!(args.quorum(), InitialQuorum::Standalone | InitialQuorum::InitialControllers(_));
    for (dir, _) in dirs.iter().zip(&metas).filter(|(_, meta)| meta.is_none()) {
        let is_metadata = *dir == config.dirs.metadata_log_dir;
        let kind = match (is_metadata, dynamic && config.is_controller) {
            (true, true) => "dynamic metadata voter",
            (true, false) => "metadata",
            (false, _) => "data",
        };
        let release = plan.release.name;
        outcome.say(format!("Formatting {kind} directory {dir} with metadata.version {release}."));
        let directory_id = if is_metadata { plan.metadata_directory_id } else { random_id(rng) };
        // Write `meta.properties` last, so that the directory still counts as unformatted after a crash
        // before that.
        if is_metadata && config.is_controller {
            bootstrap(dir, plan)?;
        }
        format_one(dir, &args.cluster_id, config.node_id, directory_id)?;
    }
    if args.accept_settings {
        super::join_check::accept(&config.dirs.metadata_log_dir)?;
    }
    Ok(())
}

/// Returns the release whose features the new cluster has. The default is the latest one.
fn release(args: &FormatArgs) -> Result<Release, String> {
    let level = args.features.iter().find_map(|feature_arg| {
        let (name, level) = parse_feature(feature_arg).ok()?;
        (name == feature::METADATA_VERSION).then_some(level)
    });
    match (&args.release_version, level) {
        (Some(_), Some(_)) => {
            Err("Use --release-version instead of --feature metadata.version=X to avoid ambiguity.".into())
        }
        (Some(name), None) => parse_release(name),
        (None, Some(level)) => Release::of_level(level).ok_or_else(|| {
            let first = RELEASES[0].level;
            let last = LATEST.level;
            format!("No MetadataVersion with feature level {level}. Valid feature levels are from {first} to {last}.")
        }),
        (None, None) => Ok(LATEST),
    }
}

/// Returns the features of the new cluster: those of the release, with the levels of `--feature`.
fn features(args: &FormatArgs, release: Release) -> Result<Vec<(String, i16)>, String> {
    let mut bootstrap = release.features();
    let supported = supported_features();
    for feature_arg in &args.features {
        let (name, level) = parse_feature(feature_arg)?;
        let Some(range) = supported.iter().find(|range| *range.name == *name) else {
            let names: Vec<&str> = supported.iter().map(|range| &*range.name).collect();
            return Err(format!("Unsupported feature: {name}. Supported features are: {}", names.join(", ")));
        };
        if level < range.min.min(0) || level > range.max {
            return Err(format!("No feature:{name} with feature level {level}"));
        }
        let needed = MIN_RELEASE_FOR_ELR.level;
        if name == feature::ELIGIBLE_LEADER_REPLICAS_VERSION && level > 0 && release.level < needed {
            return Err(format!(
                "{name} could not be set to {level} because it depends on metadata.version level {needed}"
            ));
        }
        // Raft stores `kraft.version` itself. The level of `metadata.version` follows from the release.
        if name != feature::KRAFT_VERSION && name != feature::METADATA_VERSION {
            bootstrap.retain(|(known, _)| known != name);
            bootstrap.push((name.to_owned(), level));
        }
    }
    // `metadata.version` stays first.
    bootstrap[1..].sort_unstable();
    bootstrap.retain(|(_, level)| *level > 0);
    Ok(bootstrap)
}

/// Checks that a requested `kraft.version` agrees with the options for the initial controllers, which
/// determine the level. With level 1, voters have a node id and a directory id. With level 0, they have only
/// a node id.
fn check_kraft_version(args: &FormatArgs) -> Result<(), String> {
    const FLAGS: &str = "--standalone, --initial-controllers, or --no-initial-controllers";
    let mut levels = args.features.iter().filter_map(|feature_arg| parse_feature(feature_arg).ok());
    let level = levels.find(|(name, _)| *name == feature::KRAFT_VERSION).map(|(_, level)| level);
    match (level, args.quorum() != InitialQuorum::Unspecified) {
        (Some(0), true) => Err(format!(
            "Cannot set kraft.version to 0 if controller.quorum.voters is empty and one of the flags {FLAGS} is used. \
             For dynamic controllers support, try removing the --feature flag for kraft.version."
        )),
        (Some(level), false) if level > 0 => Err(format!(
            "Cannot set kraft.version to {level} unless controller.quorum.voters is empty and one of the flags {FLAGS} is \
             used. For dynamic controllers support, try using one of {FLAGS} and removing controller.quorum.voters."
        )),
        _ => Ok(()),
    }
}

/// Returns the users of `--add-scram`.
fn users(
    args: &FormatArgs,
    release: Release,
    rng: &mut dyn Rng,
) -> Result<Vec<UserScramCredentialRecord>, String> {
    let Release { level, name, .. } = MIN_RELEASE_FOR_SCRAM;
    if !args.scram.is_empty() && release.level < level {
        return Err(format!("SCRAM is only supported in metadata.version {name} or later."));
    }
    args.scram.iter().map(|text| scram::credential(text, rng)).collect()
}

/// Returns the id of the metadata directory, and the initial voters.
pub(super) fn quorum(
    initial_quorum: &InitialQuorum,
    config: &BrokerConfig,
    rng: &mut dyn Rng,
) -> Result<(Uuid, Membership), String> {
    let is_static = !config.quorum.voters.is_empty();
    // A dynamic quorum has `kraft.version` 1.
    let dynamic = |voters| Membership::new(1, voters);
    match initial_quorum {
        InitialQuorum::Standalone | InitialQuorum::InitialControllers(_) if is_static => {
            Err("You cannot specify controller.quorum.voters and format the node with --initial-controllers or \
                 --standalone. If you want to use dynamic quorum, please remove controller.quorum.voters and specify \
                 controller.quorum.bootstrap.servers instead."
                .into())
        }
        InitialQuorum::Standalone if !config.is_controller => {
            Err("You can only use --standalone on a controller.".into())
        }
        InitialQuorum::Standalone => {
            let directory_id = random_id(rng);
            let alone = Voter { id: config.node_id, directory_id, endpoints: voter_endpoints(config) };
            Ok((directory_id, dynamic(vec![alone])))
        }
        InitialQuorum::InitialControllers(text) => {
            let voters = initial_controllers(text, config)?;
            let own = voters.iter().find(|voter| voter.id == config.node_id);
            let own = own.ok_or_else(|| {
                format!("--initial-controllers does not name this node, {}", config.node_id)
            })?;
            Ok((own.directory_id, dynamic(voters)))
        }
        // Without bootstrap servers, a process with both roles forms a quorum by itself and needs no option.
        InitialQuorum::Unspecified if config.is_controller && !is_static && !config.quorum.bootstrap_servers.is_empty() => {
            Err("Because controller.quorum.voters is not set on this controller, you must specify one of the following: \
                 --standalone, --initial-controllers, or --no-initial-controllers."
                .into())
        }
        InitialQuorum::NoInitialControllers if !is_static => Ok((random_id(rng), dynamic(Vec::new()))),
        _ => Ok((random_id(rng), Membership::default())),
    }
}

/// Parses the voters in `id@host:port:directory,...`.
fn initial_controllers(text: &str, config: &BrokerConfig) -> Result<Vec<Voter>, String> {
    let listener: std::sync::Arc<str> =
        config.listeners.controllers.first().map_or("CONTROLLER", String::as_str).into();
    let mut voters: Vec<Voter> = Vec::new();
    for entry in text.split(',').map(str::trim) {
        let (id, address) = entry.split_once('@').ok_or("No @ found in dynamic voter string.")?;
        let id: i32 =
            id.parse().map_err(|_| format!("Failed to parse node id in dynamic voter string: '{id}'"))?;
        let (address, directory) =
            address.rsplit_once(':').ok_or("No colon following port could be found.")?;
        let directory_id = parse_id(directory)
            .ok_or_else(|| format!("Failed to parse directory ID in dynamic voter string: '{directory}'"))?;
        let (host, port) = address.rsplit_once(':').ok_or("No colon following hostname could be found.")?;
        let port: u16 =
            port.parse().map_err(|_| format!("Failed to parse port in dynamic voter string: '{port}'"))?;
        if id < 0 {
            return Err(format!("Invalid negative node id {id} in dynamic voter string."));
        }
        if voters.iter().any(|voter| voter.id == id) {
            return Err(format!("Node id {id} is given twice in --initial-controllers"));
        }
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let endpoint = VoterEndpoint { name: listener.clone(), host: host.into(), port };
        voters.push(Voter { id, directory_id, endpoints: vec![endpoint] });
    }
    voters.sort_by_key(|voter| voter.id);
    Ok(voters)
}
