//! Simulates power failures in unit tests, for the files of one log.
//!
//! The simulated disk retains only what has been synced. Before each sync, it records every state that a
//! power failure could leave. In such a state, each file has its last synced content, and either its last
//! synced name or its current one, independently of the other files. The index store is copied as it is.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    fs::{self, File},
    os::{fd::AsRawFd, unix::fs::MetadataExt},
    path::{Path, PathBuf},
    time::SystemTime,
};

use tempfile::TempDir;

use crate::names;

thread_local! {
    static DISK: RefCell<Option<Disk>> = const { RefCell::new(None) };
}

/// Names of files by their inode numbers.
type Names = BTreeMap<u64, OsString>;

#[derive(Default)]
struct Content {
    bytes: Vec<u8>,
    /// Modification time, which fdatasync does not persist.
    modified: Option<SystemTime>,
}

struct Disk {
    /// Directory of the log.
    path: PathBuf,
    names: Names,
    contents: BTreeMap<u64, Content>,
    /// Keeps the files open, so that their inode numbers are not reused after a removal.
    open: Vec<File>,
    crash_states: Vec<TempDir>,
}

/// Runs `work`, which changes the fully synced log in the directory `path`. Returns a copy of the log
/// directory for each state that a power failure could leave.
pub(crate) fn during(path: &Path, work: impl FnOnce()) -> Vec<TempDir> {
    let names = names_in(path);
    let path = path.to_owned();
    let mut disk =
        Disk { path, names, contents: BTreeMap::new(), open: Vec::new(), crash_states: Vec::new() };
    for name in disk.names.clone().values() {
        disk.sync(&File::open(disk.path.join(name)).expect("opens"), true);
    }
    DISK.set(Some(disk));
    work();
    let mut disk = DISK.take().expect("was set");
    disk.record_crash_states();
    disk.crash_states
}

/// Records that a file or directory is about to be synced. `with_time` is false for fdatasync.
pub(crate) fn before_sync(file: &File, with_time: bool) {
    DISK.with_borrow_mut(|disk| {
        if let Some(disk) = disk {
            disk.record_crash_states();
            disk.sync(file, with_time);
        }
    });
}

impl Disk {
    fn sync(&mut self, file: &File, with_time: bool) {
        let metadata = file.metadata().expect("is open");
        if metadata.is_dir() {
            self.names = names_in(&self.path);
            return;
        }
        // Open the file again, because `file` may have been opened with `O_DIRECT`.
        let again = format!("/proc/self/fd/{}", file.as_raw_fd());
        let content = self.contents.entry(metadata.ino()).or_default();
        content.bytes = fs::read(&again).expect("reads");
        content.modified = if with_time { metadata.modified().ok() } else { None };
        self.open.push(File::open(again).expect("opens"));
    }

    /// Saves a copy of the directory for each state that a power failure could leave now. Each file whose
    /// name has changed since the last directory sync may have its old or its new name, and the bits of
    /// `stored` enumerate these combinations.
    fn record_crash_states(&mut self) {
        let now = names_in(&self.path);
        let all: BTreeSet<u64> = self.names.keys().chain(now.keys()).copied().collect();
        let (changed, same): (Vec<u64>, Vec<u64>) =
            all.iter().partition(|file| self.names.get(file) != now.get(file));
        for stored in 0..1u32 << changed.len() {
            let (new, old): (Vec<_>, Vec<_>) = (0..).zip(&changed).partition(|(at, _)| stored >> at & 1 == 1);
            let old = same.iter().chain(old.into_iter().map(|(_, file)| file));
            let old = old.map(|file| (*file, self.names.get(file)));
            // A new name replaces the file that had it before.
            let files = old.chain(new.into_iter().map(|(_, file)| (*file, now.get(file))));
            let copy = self.copy(files.filter_map(|(file, name)| Some((name?, file))).collect());
            self.crash_states.push(copy);
        }
    }

    /// Copies the log directory, with `files` as the files of the log.
    fn copy(&self, files: BTreeMap<&OsString, u64>) -> TempDir {
        let from = self.path.parent().expect("a log dir");
        let to = TempDir::new().expect("creates");
        copy_files(from, to.path());
        copy_files(&from.join(names::STORE), &to.path().join(names::STORE));
        let log = to.path().join(self.path.file_name().expect("a name"));
        fs::create_dir(&log).expect("creates");
        let empty = Content::default();
        for (name, file) in files {
            let path = log.join(name);
            let content = self.contents.get(&file).unwrap_or(&empty);
            fs::write(&path, &content.bytes).expect("writes");
            if let Some(time) = content.modified {
                File::open(path).and_then(|file| file.set_modified(time)).expect("sets the time");
            }
        }
        to
    }
}

fn names_in(dir: &Path) -> Names {
    let files = fs::read_dir(dir).expect("lists").flatten();
    files.map(|file| (file.metadata().expect("is there").ino(), file.file_name())).collect()
}

fn copy_files(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("creates");
    for file in fs::read_dir(from).expect("lists").flatten().filter(|file| file.path().is_file()) {
        fs::copy(file.path(), to.join(file.file_name())).expect("copies");
    }
}
