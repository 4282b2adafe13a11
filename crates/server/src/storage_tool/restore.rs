//! `ottla storage restore`: creates the first node of a new cluster from the bucket (docs/restore.md).
//!
//! An operator runs this instead of `format` after a cluster was lost. The tiered storage bucket holds that
//! cluster's remote segments, and backups of its metadata, consumer offsets and compacted topics. The
//! restored node is both broker and controller, and the only voter. Other nodes join it afterwards.
//!
//! 1. Check that the log directories are empty.
//! 2. Read the [`Plan`], which lists everything that can be restored, and take over the ownership of the
//!    bucket, so that the old cluster can no longer change it (`ownership`).
//! 3. Write the restored consumer offsets to the bucket, in case the new cluster is lost too.
//! 4. Write the logs and the bootstrap metadata into a staging subdirectory of each log directory, and then
//!    move them into place, so that an interrupted restore does not look complete (`dirs`).
//!
//! With `--dry-run`, the command only prints the plan's summary, on any node. With `--test`, it creates a
//! *restore test*: a temporary cluster with its own cluster id that only reads the bucket, so it skips the
//! takeover and step 3, and the old cluster may keep running.

mod dirs;
mod ownership;

use std::{collections::BTreeSet, path::Path, process::ExitCode, sync::Arc};

use indicatif::{ProgressBar, ProgressStyle};
use ottla_backup::restore::{BROKER_EPOCH, Options, Plan, Target};
use ottla_bucket::Bucket;
use ottla_config::{BrokerConfig, schema_ids};
use ottla_raft::Membership;
use ottla_storage::{DirOptions, LogDir};
use ottla_tiered_core::owner::restore_test_id;
use ottla_tools::print;
use ottla_types::{Clock, Millis, TopicId};
use rand::Rng;
use tokio::runtime::Runtime;
use uuid::Uuid;

use self::dirs::LockedDirs;
pub(super) use self::dirs::check_finished;
use super::{
    directories, format,
    identity::{check_distinct, format_one},
    random_id,
};
use crate::cli::{InitialQuorum, RestoreArgs, load_config};

/// Runs the command. The exit code is 0 after a restore or a dry run that could restore, and 1 otherwise.
pub fn run(
    args: &RestoreArgs,
    environment: &[(String, String)],
    clock: &Arc<dyn Clock>,
    rng: &mut dyn Rng,
) -> ExitCode {
    let loaded = load_config(args.config.as_deref(), environment, &[]);
    match loaded.and_then(|loaded| restore(args, &loaded.broker, clock, rng)) {
        Ok(summary) => print(&summary, "", 0),
        Err(problem) => print("", &format!("error: {problem}\n"), 1),
    }
}

/// Performs the restore and returns the summary.
fn restore(
    args: &RestoreArgs,
    config: &BrokerConfig,
    clock: &Arc<dyn Clock>,
    rng: &mut dyn Rng,
) -> Result<String, String> {
    // A dry run creates no node, so it needs no quorum.
    let quorum = (!args.dry_run).then(|| quorum(config, rng)).transpose()?;
    let metadata_directory_id = quorum.as_ref().map(|(id, _)| *id);
    if !args.brokers.is_empty() && !args.brokers.contains(&config.node_id) {
        return Err(format!("--brokers does not name this node. Add {}", config.node_id));
    }
    let paths = directories(config);
    check_distinct(&paths)?;
    if !args.dry_run {
        dirs::check(&paths)?;
    }
    let (runtime, bucket) = open_bucket(args, config)?;
    // The new cluster keeps the old cluster id, so the bucket tells them apart by their incarnation, which is
    // the topic id of `__remote_log_metadata`.
    let incarnation = TopicId(random_id(rng));
    let skipped_schema_ids = schema_ids::skip_size(rng.next_u32());
    let read = || read_plan(&runtime, &bucket, args, config, clock.wall(), skipped_schema_ids);
    let mut plan = match bucket.is_read_only() {
        true => read()?,
        false => ownership::take(&runtime, &bucket, args, incarnation, &read)?,
    };
    if args.test {
        plan.set_cluster_id(restore_test_id(random_id(rng)));
    }

    let others = std::iter::repeat_with(|| random_id(rng));
    let ids: Vec<Uuid> = metadata_directory_id.into_iter().chain(others).take(paths.len()).collect();
    let log_dirs = paths.iter().zip(&ids).filter(|(path, _)| config.dirs.log_dirs.contains(path));
    let other_nodes: BTreeSet<_> = args.brokers.iter().copied().filter(|id| *id != config.node_id).collect();
    let target = Target {
        node: config.node_id,
        others: other_nodes.into_iter().collect(),
        dirs: log_dirs.map(|(_, id)| *id).collect(),
        incarnation,
        now: clock.wall(),
    };
    let summary = plan.summary(&target);
    let Some((_, quorum)) = quorum else {
        return Ok(format!("{summary}This was a dry run: nothing was written.\n"));
    };
    if !args.test {
        // Positions are where consumers resume, such as committed offsets.
        runtime.block_on(plan.store_positions(&bucket, &target))?;
    }
    let locked_dirs = LockedDirs::new(&paths, &ids)?;
    let download = |dirs: &[LogDir]| {
        with_bar("Downloading compacted topics", |progress| {
            runtime.block_on(plan.write_compacted(&bucket, &target, dirs, progress))
        })
    };
    write(&plan, &target, &quorum, &locked_dirs.stages(), &ids, clock, &download)?;
    locked_dirs.finish()?;
    let kind = if args.test { " as a test, which never writes to the bucket" } else { "" };
    let next = if target.others.is_empty() { "" } else { ", then add the other nodes" };
    Ok(format!("{summary}Node {} is restored{kind}. Start it{next}.\n", config.node_id))
}

/// Returns the id of the metadata directory, and a quorum in which this node is the only voter.
fn quorum(config: &BrokerConfig, rng: &mut dyn Rng) -> Result<(Uuid, Membership), String> {
    if !(config.is_broker && config.is_controller) {
        return Err("the first node needs both roles. Set process.roles=broker,controller".into());
    }
    match &config.quorum.voters[..] {
        [] => format::quorum(&InitialQuorum::Standalone, config, rng),
        [only] if only.id == config.node_id => format::quorum(&InitialQuorum::Unspecified, config, rng),
        _ => Err("the first node must be the only voter, but controller.quorum.voters names others. Set \
                  controller.quorum.bootstrap.servers instead, and add the other controllers afterwards"
            .into()),
    }
}

/// Opens the bucket. It is read-only for a dry run or a restore test. Requests are retried for minutes,
/// because one failure would end the restore.
fn open_bucket(args: &RestoreArgs, config: &BrokerConfig) -> Result<(Runtime, Bucket), String> {
    let store = config.remote.store.as_ref();
    let store =
        store.ok_or("no bucket is configured. Set ottla.remote.storage.url as in the lost cluster")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start the runtime: {error}"))?;
    let warn = |warning: &str| _ = print("", &format!("warning: {warning}\n"), 0);
    let bucket = Bucket::open_with(store, Some(warn))?;
    Ok((runtime, if args.dry_run || args.test { bucket.read_only() } else { bucket }))
}

/// Reads the restore plan from the bucket. Fails on corruption, and on weaker or unchecked security settings,
/// unless the operator has accepted them.
fn read_plan(
    runtime: &Runtime,
    bucket: &Bucket,
    args: &RestoreArgs,
    config: &BrokerConfig,
    now: Millis,
    skipped_schema_ids: i32,
) -> Result<Plan, String> {
    let options = Options {
        from: args.from,
        with_deleted: args.with_deleted,
        offsets: args.offsets,
        unknown_groups: args.unknown_groups,
        now,
        skipped_schema_ids,
    };
    let plan = with_bar("Reading manifests", |progress| {
        runtime.block_on(Plan::read(bucket, config, &options, progress))
    })?;
    let risks = plan.risks();
    if !risks.is_empty() && !args.accept_settings {
        return Err(format!(
            "this node would protect the data less than the lost cluster, so nothing was restored:\n  {}\n\
             Change the configuration. If this is intended, add --accept-settings",
            risks.join("\n  ")
        ));
    }
    let unchecked = plan.unchecked_security();
    if !(unchecked.is_empty() || args.security_reviewed || args.dry_run) {
        return Err(format!(
            "the lost cluster restricted access, and the restore cannot check the following, so nothing was \
             restored:\n  {}\nCompare them with your own records, and add --security-reviewed. Repeat any \
             missing revocation before you let clients in",
            unchecked.join("\n  ")
        ));
    }
    if plan.corruption().is_empty() || args.accept_corruption {
        return Ok(plan);
    }
    Err(format!(
        "the bucket has corrupt or missing objects, so nothing was restored:\n  {}\nPut intact copies of \
         these objects back, or restore the rest with --accept-corruption",
        plan.corruption().join("\n  ")
    ))
}

/// Writes the node into empty directories with these ids. The first one gets the metadata. `download` adds
/// the compacted topics.
fn write(
    plan: &Plan,
    target: &Target,
    quorum: &Membership,
    paths: &[String],
    ids: &[Uuid],
    clock: &Arc<dyn Clock>,
    download: &dyn Fn(&[LogDir]) -> Result<(), String>,
) -> Result<(), String> {
    let mut log_dirs = Vec::new();
    for (path, id) in paths.iter().zip(ids) {
        format_one(path, plan.cluster_id(), target.node, *id)?;
        if target.dirs.contains(id) {
            let opened = LogDir::open(Path::new(path), DirOptions::default(), Arc::clone(clock));
            log_dirs.push(opened.map_err(|error| error.to_string())?);
        }
    }
    with_bar("Writing partitions", |progress| plan.write_logs(target, &log_dirs, progress))?;
    download(&log_dirs)?;
    // Close the directories with the broker epoch of the restored metadata, so that the controller sees a
    // clean shutdown and needs no unclean election.
    log_dirs.into_iter().try_for_each(|dir| dir.close(BROKER_EPOCH)).map_err(|error| error.to_string())?;
    // `read_plan` has already compared this node's security settings with the lost cluster's, so startup need
    // not.
    super::join_check::accept(&paths[0])?;
    format::write_bootstrap_records(&paths[0], quorum, &plan.metadata(target))
}

/// Shows a progress bar on a terminal while `work` runs. `work` reports the number of finished steps and the
/// total.
fn with_bar<T>(title: &'static str, work: impl FnOnce(&dyn Fn(usize, usize)) -> T) -> T {
    let style = ProgressStyle::with_template("{msg} {wide_bar} {pos}/{len}, {eta} left");
    let bar = ProgressBar::new(0).with_style(style.expect("the template is valid")).with_message(title);
    bar.tick();
    let outcome = work(&|done: usize, all: usize| {
        bar.set_length(all as u64);
        bar.set_position(done as u64);
    });
    bar.finish_and_clear();
    outcome
}
