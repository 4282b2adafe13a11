//! Opens stores that other versions of RocksDB wrote.
//!
//! The Raft log is in the store, and a store that cannot be opened is replaced, so an incompatibility would
//! make the node lose its vote. Each directory in `tests/stores` is named after the RocksDB version that
//! wrote it. `UPDATE_STORES=1 cargo test -p ottla-storage --test it other_rocksdb` adds one for the version
//! of this build.

use std::{
    fs,
    ops::ControlFlow,
    path::{Path, PathBuf},
};

use ottla_storage::{Family, Store};

#[test]
fn opens_stores_of_other_rocksdb_versions() {
    let stores = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stores");
    if std::env::var_os("UPDATE_STORES").is_some() {
        record(&stores);
    }
    let mut versions = 0;
    for entry in fs::read_dir(&stores).expect("lists the recorded stores") {
        let recorded = entry.expect("reads the directory").path();
        let dir = tempfile::tempdir().expect("a temporary directory");
        copy(&recorded, dir.path());
        // In the second round, this build reads its own table and write-ahead log together with the old ones.
        for round in 0..2_u8 {
            let store = Store::open(dir.path()).unwrap_or_else(|e| panic!("{}: {e}", recorded.display()));
            assert_eq!(keys(&store, Family::Index), [b"logs".to_vec()], "{}", recorded.display());
            assert_eq!(store.get(Family::Index, b"logs").expect("reads"), Some(value(0)));
            let mut expected = vec![b"entry-2".to_vec(), b"entry-3".to_vec()];
            expected.extend((0..round).map(|round| vec![b'r', round]));
            assert_eq!(keys(&store, Family::Raft), expected, "{}", recorded.display());
            let mut changes = store.changes();
            changes.put(Family::Raft, &[b'r', round], b"written by this build");
            changes.commit_synced().expect("writes");
            store.quiesce();
        }
        versions += 1;
    }
    assert!(versions >= 2, "stores of {versions} versions are recorded");
}

/// Old versions of RocksDB cannot read newer table formats, nor compressed tables if they have no compression
/// library.
#[test]
fn writes_tables_that_every_rocksdb_reads() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    drop(Store::open(dir.path()).expect("opens"));
    let options = options(dir.path());
    let values = |key: &str| -> Vec<&str> {
        options.lines().filter_map(|line| line.trim().strip_prefix(key)?.strip_prefix('=')).collect()
    };
    let formats = values("format_version");
    assert!(!formats.is_empty() && formats.iter().all(|version| *version == "5"), "{formats:?}");
    let compressions = [values("compression"), values("bottommost_compression")].concat();
    let is_off = |compression: &&str| ["kNoCompression", "kDisableCompressionOption"].contains(compression);
    assert!(!compressions.is_empty() && compressions.iter().all(is_off), "{compressions:?}");
}

/// Writes a store with a table, a range deletion and a write-ahead log, and keeps it under its RocksDB's
/// version.
fn record(stores: &Path) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(dir.path()).expect("opens");
    let has = |kind, count| {
        let is_kind = |file: &&PathBuf| file.extension().is_some_and(|extension| extension == kind);
        files(dir.path()).iter().filter(is_kind).count() >= count
    };
    let write = |round| {
        let mut changes = store.changes();
        changes.put(Family::Index, b"logs", &value(round));
        changes.commit().expect("writes");
    };
    // Overwriting a single key fills a memtable but produces only a small table. RocksDB begins a new
    // write-ahead log when the memtable is full.
    let mut rounds = 1..10_000;
    while !has("log", 2) && !has("sst", 1) {
        write(rounds.next().expect("a full memtable begins a new log"));
    }
    while !has("sst", 1) {
        std::thread::yield_now();
    }
    // This value exists only in the write-ahead log.
    write(0);
    let mut changes = store.changes();
    for entry in 1..=3 {
        changes.put(Family::Raft, format!("entry-{entry}").as_bytes(), b"term 1");
    }
    changes.delete_range(Family::Raft, b"entry-1", b"entry-2");
    changes.commit_synced().expect("writes");
    store.quiesce();
    drop(store);

    let options = options(dir.path());
    let version = options.lines().find_map(|line| line.trim().strip_prefix("rocksdb_version="));
    copy(dir.path(), &stores.join(version.expect("names its version")));
}

/// A value that no compression library shrinks to nothing, different for every round.
fn value(round: usize) -> Vec<u8> {
    (0..4096_usize).map(|i| (i.wrapping_mul(31) ^ round) as u8).collect()
}

fn keys(store: &Store, family: Family) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    let visit = |key: &[u8], _: &[u8]| {
        keys.push(key.to_vec());
        ControlFlow::Continue(())
    };
    store.scan(family, b"a", b"z", visit).expect("scans");
    keys
}

/// Returns the options that RocksDB has written into the store.
fn options(dir: &Path) -> String {
    let files = files(dir);
    let options = files.iter().find(|file| file.to_string_lossy().contains("OPTIONS-")).expect("has options");
    fs::read_to_string(options).expect("reads the options")
}

fn files(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir)
        .expect("lists the store")
        .map(|entry| entry.expect("reads the directory").path())
        .collect()
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("creates the directory");
    for file in files(from) {
        let name = file.file_name().expect("is a file").to_string_lossy().into_owned();
        // The store does not need the other files to open.
        if ["CURRENT", "MANIFEST"].iter().any(|kind| name.starts_with(kind)) || name.contains('.') {
            fs::copy(&file, to.join(name)).expect("copies a file");
        }
    }
}
