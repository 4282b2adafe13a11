//! The identity of this node: the cluster id and node id in `meta.properties`, which must be the same in all
//! its log directories.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use ottla_config::BrokerConfig;
use ottla_storage::{MetaProperties, check_format};
use rand::Rng;
use uuid::Uuid;

use super::{directories, random_id, show_id};
use crate::quorum::initial_voters::is_only_voter;

/// Explains where to find the id of an existing cluster.
const FIND_CLUSTER_ID: &str = "It is the cluster.id in meta.properties of the cluster's other nodes";

/// Checks the identity of the log directories at startup, formats new ones, and returns those.
///
/// With `format_all`, every unformatted directory is formatted with the given cluster id. A node may choose a
/// new id only if it is the only voter of its quorum. Without `format_all`, new directories are formatted
/// only if the metadata directory is already formatted, as Kafka does after a disk was added or replaced.
///
/// The metadata directory is never formatted if another directory contains data, because those records would
/// not belong to any topic in the new metadata. A directory without a directory id gets one, because Kafka
/// before 3.7 did not write them.
///
/// # Errors
/// A one-line message if:
/// - a directory is not formatted, belongs to another cluster or node, is listed twice, or has a format that
///   this version cannot read;
/// - the metadata directory cannot be read;
/// - a restore is unfinished, or the cluster id is unknown.
pub fn ensure_formatted(
    config: &BrokerConfig,
    format_all: bool,
    cluster_id: Option<&str>,
    rng: &mut dyn Rng,
) -> Result<Vec<String>, String> {
    let ExaminedDirs { dirs, metas, cluster_id } = examine(config, format_all, cluster_id)?;
    let cluster_id = cluster_id.unwrap_or_else(|| show_id(random_id(rng)));
    let mut formatted = Vec::new();
    for (at, (dir, meta)) in dirs.into_iter().zip(metas).enumerate() {
        let written = match meta {
            Some(MetaProperties { directory_id: Some(_), .. }) => continue,
            Some(meta) => {
                let with_id = MetaProperties { directory_id: Some(random_id(rng)), ..meta };
                with_id.write(Path::new(&dir)).map_err(|error| error.to_string())
            }
            None => {
                format_one(&dir, &cluster_id, config.node_id, random_id(rng)).map(|()| formatted.push(dir))
            }
        };
        // Only the metadata directory is required. The broker logs later that another directory is offline.
        if at == 0 {
            written?;
        }
    }
    Ok(formatted)
}

/// Returns the errors that [`ensure_formatted`] would report, and those that make a directory offline. Writes
/// nothing.
pub(crate) fn identity_problems(
    config: &BrokerConfig,
    format_all: bool,
    cluster_id: Option<&str>,
) -> Vec<String> {
    let of_dir = |dir: &String| {
        check_format(Path::new(dir)).map_err(|error| error.to_string()).and_then(|()| read_one(dir)).err()
    };
    let mut problems: Vec<String> = directories(config).iter().filter_map(of_dir).collect();
    let first = examine(config, format_all, cluster_id).err().filter(|problem| !problems.contains(problem));
    problems.extend(first);
    problems
}

/// The readable directories with their identities. The metadata directory comes first.
struct ExaminedDirs {
    dirs: Vec<String>,
    metas: Vec<Option<MetaProperties>>,
    /// `None` if this node may choose the id.
    cluster_id: Option<String>,
}

/// Runs the read-only checks of [`ensure_formatted`].
fn examine(
    config: &BrokerConfig,
    format_all: bool,
    cluster_id: Option<&str>,
) -> Result<ExaminedDirs, String> {
    let mut dirs = directories(config);
    check_distinct(&dirs)?;
    // All directories are checked before the first one is changed.
    dirs.iter().try_for_each(|dir| check_format(Path::new(dir))).map_err(|error| error.to_string())?;
    super::restore::check_finished(&dirs)?;
    let metas = read_all(&mut dirs)?;
    let stored_id = common_cluster_id(&dirs, &metas, config.node_id, None)?;
    if metas[0].is_none()
        && let Some(used) = in_use(&dirs, &metas)?
    {
        return Err(format!(
            "metadata log directory {} is not formatted, but {used} contains data: the cluster's \
             metadata is lost or not mounted. Restore or mount it. If it is lost for good, format the directory \
             by hand with ottla storage format --ignore-formatted -t {} -c with this configuration file. \
             Partitions that are not in the new metadata are then kept in directories that end in -stray",
            dirs[0],
            stored_id.unwrap_or_default()
        ));
    }
    let path = std::path::Path::new(&dirs[0]);
    if metas[0].is_none() && !format_all && path.join("__cluster_metadata-0").exists() {
        return Err(format!(
            "{} is missing, but its directory contains data. Restore the file. If it is lost for good, run ottla storage \
             format -t CLUSTER_ID -c with this configuration file and the cluster's old id",
            path.join("meta.properties").display()
        ));
    }
    if metas[0].is_none() && !format_all {
        if !config.is_controller {
            return Err(format!(
                "log directory {} is not formatted: run ottla storage format -t CLUSTER_ID -c with this configuration \
                 file, or start with --auto-format and CLUSTER_ID in the environment. {FIND_CLUSTER_ID}",
                dirs[0]
            ));
        }
        let is_dynamic = config.quorum.voters.is_empty() && !config.quorum.bootstrap_servers.is_empty();
        if is_dynamic && !is_only_voter(config) {
            return Err(format!(
                "log directory {} is not formatted. To join an existing cluster, also with a replaced disk, run \
                 ottla storage format --no-initial-controllers -t CLUSTER_ID -c with this configuration file. \
                 {FIND_CLUSTER_ID}. Only for a new cluster, use --standalone or --initial-controllers instead, \
                 with an id from ottla storage random-uuid",
                dirs[0]
            ));
        }
        let how = if is_dynamic { " --standalone" } else { "" };
        return Err(format!(
            "log directory {} is not formatted: run ottla storage format{how} -t $(ottla storage random-uuid) -c with \
             this configuration file, or start with --auto-format. A node that joins others takes their cluster.id \
             instead of a random one",
            dirs[0]
        ));
    }
    let cluster_id = match (stored_id, cluster_id.filter(|id| !id.is_empty())) {
        (Some(stored_id), Some(given)) if format_all && stored_id != given => {
            return Err(format!(
                "CLUSTER_ID is {given}, but log directory {} is formatted for cluster {stored_id}: unset it, or give this \
                 node empty directories",
                dirs[0]
            ));
        }
        (Some(stored_id), _) => Some(stored_id),
        (None, Some(given)) => Some(given.to_owned()),
        (None, None) if is_only_voter(config) => None,
        (None, None) => {
            return Err(format!(
                "log directory {} is not formatted, and this node needs the same cluster id as the other voters: set \
                 CLUSTER_ID in the environment. {FIND_CLUSTER_ID}. For a new cluster, give all nodes one id from ottla \
                 storage random-uuid",
                dirs[0]
            ));
        }
    };
    Ok(ExaminedDirs { dirs, metas, cluster_id })
}

/// Rejects two paths that lead to the same directory. Without this check, opening it would fail later with
/// the misleading error that another process has locked it.
pub(super) fn check_distinct(dirs: &[String]) -> Result<(), String> {
    let real_paths: Vec<PathBuf> = dirs.iter().map(|dir| canonical(Path::new(dir))).collect();
    for (at, real_path) in real_paths.iter().enumerate() {
        if let Some(first) = real_paths[..at].iter().position(|other| other == real_path) {
            return Err(format!(
                "log directories {} and {} are one directory, {}: name it once in log.dirs, and in the same way in \
                 metadata.log.dir",
                dirs[first],
                dirs[at],
                real_path.display()
            ));
        }
    }
    Ok(())
}

/// Returns the real path of a directory, even if it does not exist yet.
fn canonical(dir: &Path) -> PathBuf {
    let real = dir.canonicalize().or_else(|error| {
        let (parent, name) = dir.parent().zip(dir.file_name()).ok_or(error)?;
        Ok::<_, std::io::Error>(parent.canonicalize()?.join(name))
    });
    real.or_else(|_| std::path::absolute(dir)).unwrap_or_else(|_| dir.to_owned())
}

/// Writes the identity of a directory.
pub(super) fn format_one(
    dir: &str,
    cluster_id: &str,
    node_id: i32,
    directory_id: Uuid,
) -> Result<(), String> {
    let meta =
        MetaProperties { cluster_id: cluster_id.to_owned(), node_id, directory_id: Some(directory_id) };
    meta.format(Path::new(dir)).map_err(|error| error.to_string())
}

/// Reads the identity of a directory. Returns `None` if it has none or does not exist.
pub(super) fn read_one(dir: &str) -> Result<Option<MetaProperties>, String> {
    MetaProperties::read(Path::new(dir)).map_err(|error| error.to_string())
}

/// Returns a formatted directory that contains more than `meta.properties`, if there is one.
fn in_use<'a>(dirs: &'a [String], metas: &[Option<MetaProperties>]) -> Result<Option<&'a String>, String> {
    for (dir, _) in dirs.iter().zip(metas).filter(|(_, meta)| meta.is_some()) {
        let failed = |error: std::io::Error| format!("cannot list {dir}: {error}");
        for entry in std::fs::read_dir(dir).map_err(failed)? {
            let name = entry.map_err(failed)?.file_name();
            // File systems create `lost+found` themselves.
            if name != "meta.properties" && name != "lost+found" {
                return Ok(Some(dir));
            }
        }
    }
    Ok(None)
}

/// Reads the identities. Leaves unreadable directories out, as Kafka does, except for the metadata directory.
fn read_all(dirs: &mut Vec<String>) -> Result<Vec<Option<MetaProperties>>, String> {
    let mut kept = Vec::new();
    let mut metas = Vec::new();
    for (at, dir) in dirs.drain(..).enumerate() {
        match read_one(&dir) {
            Ok(meta) => {
                kept.push(dir);
                metas.push(meta);
            }
            Err(problem) if at == 0 => return Err(problem),
            Err(_) => {}
        }
    }
    *dirs = kept;
    Ok(metas)
}

/// Returns the cluster id of the formatted directories. `None` if none is formatted.
///
/// # Errors
/// Kafka's message if a directory belongs to another cluster or node, or if two directories have the same id.
pub(super) fn common_cluster_id(
    dirs: &[String],
    metas: &[Option<MetaProperties>],
    node_id: i32,
    expected: Option<&str>,
) -> Result<Option<String>, String> {
    let mut cluster: Option<String> = expected.map(str::to_owned);
    let mut ids: BTreeMap<Uuid, &String> = BTreeMap::new();
    for (dir, meta) in dirs.iter().zip(metas).filter_map(|(dir, meta)| Some((dir, meta.as_ref()?))) {
        let file = format!("{dir}/meta.properties");
        let known = cluster.get_or_insert_with(|| meta.cluster_id.clone());
        if *known != meta.cluster_id {
            return Err(format!(
                "Invalid cluster.id in: {file}. Expected {known}, but read {}",
                meta.cluster_id
            ));
        }
        if meta.node_id != node_id {
            return Err(format!("Invalid node.id in: {file}. Expected {node_id}, but read {}", meta.node_id));
        }
        if let Some(id) = meta.directory_id
            && let Some(first) = ids.insert(id, dir)
        {
            return Err(format!(
                "Duplicate directory ID {}. It was the ID of {first}, but also of {dir}: one is a copy of the other. \
                 Take the copy out of log.dirs, or empty it",
                show_id(id)
            ));
        }
    }
    Ok(cluster)
}
