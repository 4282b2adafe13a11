//! Writes the log directories of a restore so that a kill or a power failure at any moment cannot leave a
//! partial node that looks complete.
//!
//! The first step creates a marker file in each directory, and the last step removes it. A broker refuses to
//! start while a marker exists. In between, the node is written into a *stage*, a subdirectory of each log
//! directory, and its files are then moved up, with `meta.properties` last.
//!
//! The marker of the metadata directory is removed after all others. It lists the ids of all directories, so
//! that a second run also recognizes those whose markers are already gone.

use std::{
    fs::{self, File, TryLockError},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use ottla_types::show_id;
use uuid::Uuid;

use crate::storage_tool::identity::read_one;

const MARKER: &str = "restore-in-progress";
const STAGE: &str = ".restore";
const IDENTITY: &str = "meta.properties";
const LOCK: &str = ".lock";

/// Refuses directories with an unfinished restore.
pub(crate) fn check_finished(dirs: &[String]) -> Result<(), String> {
    match dirs.iter().find(|dir| Path::new(dir).join(MARKER).exists()) {
        Some(dir) => {
            Err(format!("log directory {dir} has an unfinished restore. Run ottla storage restore again"))
        }
        None => Ok(()),
    }
}

/// Fails if a directory is in use, or contains anything other than an unfinished restore. Changes nothing.
/// The first of `dirs` is the metadata directory.
pub(super) fn check(dirs: &[String]) -> Result<(), String> {
    for dir in dirs.iter().map(Path::new).filter(|dir| dir.join(LOCK).exists()) {
        lock(dir)?;
    }
    check_contents(dirs)
}

fn check_contents(dirs: &[String]) -> Result<(), String> {
    let unfinished = fs::read_to_string(Path::new(&dirs[0]).join(MARKER)).unwrap_or_default();
    for dir in dirs {
        let path = Path::new(dir);
        if !path.exists() || path.join(MARKER).exists() {
            continue;
        }
        let problem = match read_one(dir)?.map(|meta| meta.directory_id.map(show_id)) {
            Some(Some(id)) if unfinished.lines().any(|line| line == id) => continue,
            Some(_) => "is already formatted",
            None if contents(path)?.is_empty() => continue,
            None => "is not empty",
        };
        return Err(format!(
            "log directory {dir} {problem}. A restore needs empty directories: move its files away"
        ));
    }
    Ok(())
}

/// Locked and marked log directories with empty stages.
pub(super) struct LockedDirs {
    dirs: Vec<PathBuf>,
    _locks: Vec<File>,
}

impl LockedDirs {
    /// Locks and marks the directories, and removes the files of an unfinished restore. `ids` are their new
    /// ids.
    pub(super) fn new(paths: &[String], ids: &[Uuid]) -> Result<Self, String> {
        let dirs: Vec<PathBuf> = paths.iter().map(|path| crate::log_dirs::absolute(path)).collect();
        let mut locks = Vec::new();
        for dir in &dirs {
            fs::create_dir_all(dir).map_err(failed("create", dir))?;
            locks.push(lock(dir)?);
        }
        check_contents(paths)?;
        let text: String = ids.iter().map(|id| show_id(*id) + "\n").collect();
        // Mark the metadata directory last, because the list of ids in its old marker is needed until all
        // other directories have markers.
        for dir in dirs.iter().rev() {
            let marker = dir.join(MARKER);
            let written = File::create(&marker).and_then(|mut file| file.write_all(text.as_bytes()));
            written.map_err(failed("write", &marker))?;
            sync(&marker)?;
            sync(dir)?;
            // Sync the parent, because the directory may be new. Errors are ignored: if the parent is not
            // readable, this process did not create the directory.
            drop(dir.parent().map(sync));
        }
        for dir in &dirs {
            // Remove `meta.properties` first, so that no program mistakes the remaining files for a complete
            // node.
            for old in contents(dir)?.iter().rev() {
                let removed = if old.is_dir() { fs::remove_dir_all(old) } else { fs::remove_file(old) };
                removed.map_err(failed("remove", old))?;
            }
        }
        Ok(Self { dirs, _locks: locks })
    }

    /// Returns the staging directories into which the node must be written, in the order of the log
    /// directories.
    pub(super) fn stages(&self) -> Vec<String> {
        self.dirs.iter().map(|dir| dir.join(STAGE).to_string_lossy().into_owned()).collect()
    }

    /// Moves the staged files into place and removes the markers. No staged file may be open.
    pub(super) fn finish(self) -> Result<(), String> {
        for dir in self.dirs.iter().rev() {
            let stage = dir.join(STAGE);
            sync_tree(&stage)?;
            for from in contents(&stage)? {
                if from.ends_with(IDENTITY) {
                    sync(dir)?;
                }
                let to = dir.join(from.file_name().unwrap_or_default());
                fs::rename(&from, to).map_err(failed("move", &from))?;
            }
            fs::remove_dir_all(&stage).map_err(failed("remove", &stage))?;
            sync(dir)?;
            fs::remove_file(dir.join(MARKER)).map_err(failed("remove the marker in", dir))?;
            sync(dir)?;
        }
        Ok(())
    }
}

/// Returns the entries of a directory that belong to a node, with `meta.properties` last.
fn contents(dir: &Path) -> Result<Vec<PathBuf>, String> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir).map_err(failed("list", dir))? {
        paths.push(entry.map_err(failed("list", dir))?.path());
    }
    paths.retain(|path| ![MARKER, LOCK, "lost+found"].iter().any(|name| path.ends_with(name)));
    paths.sort_by_key(|path| path.ends_with(IDENTITY));
    Ok(paths)
}

/// Takes the lock that a broker takes.
fn lock(dir: &Path) -> Result<File, String> {
    let path = dir.join(LOCK);
    let file = File::options().create(true).append(true).open(&path).map_err(failed("open", &path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            Err(format!("log directory {} is in use by a broker or another restore", dir.display()))
        }
        Err(TryLockError::Error(error)) => Err(failed("lock", &path)(error)),
    }
}

fn sync(path: &Path) -> Result<(), String> {
    File::open(path).and_then(|file| file.sync_all()).map_err(failed("sync", path))
}

fn sync_tree(path: &Path) -> Result<(), String> {
    if path.is_dir() {
        contents(path)?.iter().try_for_each(|entry| sync_tree(entry))?;
    }
    sync(path)
}

fn failed(verb: &'static str, path: &Path) -> impl FnOnce(io::Error) -> String {
    move |error| format!("cannot {verb} {}: {error}", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage_tool::identity::format_one;

    const IDS: [Uuid; 2] = [Uuid::from_u128(1000), Uuid::from_u128(2000)];

    fn two_dirs(root: &Path) -> [String; 2] {
        ["metadata", "data"].map(|name| root.join(name).to_string_lossy().into_owned())
    }

    fn staged(dirs: &[String], cluster_id: &str) -> LockedDirs {
        let claim = LockedDirs::new(dirs, &IDS).expect("claims");
        for (stage, id) in claim.stages().iter().zip(IDS) {
            format_one(stage, cluster_id, 1, id).expect("formats");
            fs::write(Path::new(stage).join(cluster_id), "records").expect("writes");
        }
        claim
    }

    #[test]
    fn starts_over_when_a_restore_was_killed() {
        let root = tempfile::tempdir().expect("a directory");
        let dirs = two_dirs(root.path());
        let first = staged(&dirs, "first");
        assert!(check(&dirs).is_err_and(|problem| problem.contains("in use")));
        drop(first);
        assert!(check_finished(&dirs).is_err() && read_one(&dirs[0]) == Ok(None));

        // Simulate a kill just before the last step, when only the metadata directory still has its marker.
        staged(&dirs, "second").finish().expect("finishes");
        fs::write(Path::new(&dirs[0]).join(MARKER), show_id(IDS[1])).expect("writes");
        assert!(check_finished(&dirs).is_err());

        staged(&dirs, "third").finish().expect("finishes");
        assert_eq!(check_finished(&dirs), Ok(()));
        for dir in dirs.iter().map(Path::new) {
            assert_eq!(contents(dir), Ok(vec![dir.join("third"), dir.join(IDENTITY)]));
        }
    }

    #[test]
    fn keeps_other_data_when_a_restore_is_unfinished() {
        let root = tempfile::tempdir().expect("a directory");
        let dirs = two_dirs(root.path());
        drop(LockedDirs::new(&dirs[..1], &IDS[..1]).expect("claims"));
        fs::create_dir_all(Path::new(&dirs[1]).join("t-0")).expect("creates");
        assert!(LockedDirs::new(&dirs, &IDS).is_err_and(|problem| problem.contains("is not empty")));
        format_one(&dirs[1], "other", 1, Uuid::from_u128(3000)).expect("formats");
        assert!(LockedDirs::new(&dirs, &IDS).is_err_and(|problem| problem.contains("already formatted")));
        assert!(Path::new(&dirs[1]).join("t-0").exists());
    }
}
