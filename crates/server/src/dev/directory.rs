//! The directory of a cluster, with one subdirectory for each node.
//!
//! A temporary directory must disappear even if the supervisor is killed, but not before the last node has
//! stopped writing to it. A *cleanup process* therefore waits for the end of a pipe that the supervisor and
//! all nodes hold open, and then removes the directory.

use std::{
    fs::{self, DirBuilder},
    io::{self, PipeWriter},
    os::unix::{fs::DirBuilderExt as _, process::CommandExt as _},
    path::{self, Path, PathBuf},
    process::{Child, Command, Stdio},
};

use anyhow::{Context as _, Result, bail, ensure};
use ottla_storage::MetaProperties;
use ottla_types::show_id;
use rand::{Rng as _, rngs::StdRng};

use crate::{cli::MAX_NODES, storage_tool::random_id};

/// The directory of a cluster.
pub(super) struct ClusterDir {
    pub(super) path: PathBuf,
    /// The cleanup process with its pipe. `None` if the directory is kept.
    cleanup: Option<(Child, PipeWriter)>,
}

impl ClusterDir {
    /// Creates a directory below `TMPDIR` that only its owner can read. `program` is this binary.
    pub(super) fn temporary(program: &Path) -> Result<Self> {
        let name = format!("ottla-dev-{:016x}", rand::make_rng::<StdRng>().next_u64());
        let path = absolute(&std::env::temp_dir().join(name))?;
        // The process starts first, so that the directory never exists without it. Its own process group
        // protects it from signals to the supervisor's.
        let (reader, writer) = io::pipe().context("cannot create a pipe")?;
        let mut command = Command::new(program);
        command.args(["dev", "--role=cleanup", "--dir"]).arg(&path).process_group(0);
        let child = command.stdin(reader).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let mut child = child.with_context(|| format!("cannot run {}", program.display()))?;
        if let Err(error) = DirBuilder::new().mode(0o700).create(&path) {
            // Whatever has this name is not ours to remove.
            drop(child.kill().and_then(|()| child.wait()));
            bail!("cannot create {path:?}: {error}. Set TMPDIR to a writable directory, or use --dir");
        }
        Ok(Self { path, cleanup: Some((child, writer)) })
    }

    /// Creates or reuses a directory that outlives the cluster.
    pub(super) fn kept(path: &Path, nodes: u16) -> Result<Self> {
        let dir = Self { path: absolute(path)?, cleanup: None };
        let existing = (1..=MAX_NODES).filter(|id| dir.of_node(*id).exists()).count();
        ensure!(
            existing == 0 || existing == usize::from(nodes),
            "{} belongs to a cluster of another size. Use --nodes {existing}, or another --dir",
            path.display()
        );
        (1..=nodes)
            .try_for_each(|id| fs::create_dir_all(dir.of_node(id)))
            .with_context(|| format!("cannot create {}. Use another --dir", path.display()))?;
        Ok(dir)
    }

    pub(super) fn of_node(&self, id: u16) -> PathBuf {
        self.path.join(format!("node{id}"))
    }

    pub(super) fn is_kept(&self) -> bool {
        self.cleanup.is_none()
    }

    /// Returns the id of the cluster in this directory, or a new one. A node reports unreadable files itself.
    pub(super) fn cluster_id(&self) -> String {
        let stored = (1..=MAX_NODES).find_map(|id| MetaProperties::read(&self.of_node(id)).ok().flatten());
        stored.map_or_else(|| show_id(random_id(&mut rand::make_rng::<StdRng>())), |meta| meta.cluster_id)
    }

    /// Returns a descriptor that postpones the removal while a node holds it.
    pub(super) fn hold(&self) -> io::Result<Stdio> {
        self.cleanup.as_ref().map_or(Ok(Stdio::null()), |(_, pipe)| pipe.try_clone().map(Stdio::from))
    }

    /// Removes a temporary directory, after all nodes have ended.
    pub(super) fn close(self) -> Result<()> {
        let Some((mut cleanup, _pipe)) = self.cleanup else { return Ok(()) };
        // The cleanup process may have been killed, and cannot report errors, so this one does the work.
        let removed = remove(&self.path);
        drop(cleanup.kill().and_then(|()| cleanup.wait()));
        removed
    }
}

/// Runs the cleanup process.
pub(super) fn remove_at_end_of_input(path: Option<&Path>) -> Result<()> {
    io::copy(&mut io::stdin(), &mut io::sink())?;
    let is_ours =
        |path: &&Path| path.file_name().is_some_and(|it| it.as_encoded_bytes().starts_with(b"ottla-dev-"));
    remove(path.filter(is_ours).context("--dir is not a temporary directory of ottla dev")?)
}

fn remove(path: &Path) -> Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot remove {}", path.display())),
    }
}

/// Returns the absolute path, if it can be a value of `log.dirs`, which is a list.
fn absolute(path: &Path) -> Result<PathBuf> {
    let path = path::absolute(path).with_context(|| format!("cannot find the directory {path:?}"))?;
    ensure!(
        path.to_str().is_some_and(|text| !text.contains(',')),
        "the path {path:?} has a comma or is not UTF-8. Choose another directory with --dir or TMPDIR"
    );
    Ok(path)
}
