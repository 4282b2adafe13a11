//! The driver with a real log directory: the contents of `__cluster_metadata-0` after restarts, crashes and
//! corruption.

use std::{path::Path, sync::Arc};

use ottla_controller_core::State;
use ottla_raft::{
    Core, InitialVoters, Membership, MemoryDisk, MetadataLog, Options, RaftError, SegmentLog, Voter,
    checkpoint,
};
use ottla_records::Batch;
use ottla_state_machine::Ctx;
use ottla_storage::{DirOptions, LogConfig, LogDir, MetaProperties};
use ottla_types::{Millis, NodeId, SystemClock};
use uuid::Uuid;

use crate::support::{self, Node, Setup};

fn format(dir: &Path) {
    let properties = MetaProperties {
        cluster_id: "5L6g3nShT-eMCtK--X86sw".into(),
        node_id: 1,
        directory_id: Some(Uuid::from_u128(0x1234_5678_9abc_4def_8123_4567_89ab_cdef)),
    };
    properties.format(dir).expect("formatted");
}

fn start(dir: &Path) -> (LogDir, Node) {
    let (logs, node) = try_start(dir, 10_000);
    (logs, node.expect("recovers"))
}

fn try_start(dir: &Path, max_entries: u64) -> (LogDir, Result<Node, RaftError>) {
    try_start_among(vec![1], dir, max_entries)
}

fn try_start_among(voters: Vec<NodeId>, dir: &Path, max_entries: u64) -> (LogDir, Result<Node, RaftError>) {
    let logs = LogDir::open(dir, DirOptions::default(), Arc::new(SystemClock::new())).expect("opens");
    let log = SegmentLog::open(&logs, LogConfig::default()).expect("a metadata log");
    let setup = Setup { voters, dir: log.path(), max_entries, ..Setup::alone(dir) };
    let node = setup.try_start_on(logs.store().clone(), log, |_| {});
    (logs, node)
}

/// Corrupts one letter of a topic's name in the metadata log, in a range that the recovery of the log
/// directory does not verify. Returns the intact segment.
fn corrupt(dir: &Path, topic: &str) -> Vec<u8> {
    let segment = dir.join("__cluster_metadata-0/00000000000000000000.log");
    let intact = std::fs::read(&segment).expect("a segment");
    let mut corrupted = intact.clone();
    let at = intact.windows(topic.len()).position(|bytes| bytes == topic.as_bytes()).expect("the topic");
    corrupted[at] ^= 1;
    std::fs::write(&segment, corrupted).expect("written");
    intact
}

/// Set `OTTLA_KEEP_METADATA` to a directory to keep the log there, for inspection with Kafka's tools.
#[test]
fn keeps_metadata_of_log_dir_after_restart() {
    let temporary = tempfile::tempdir().expect("a directory");
    #[expect(clippy::disallowed_methods, reason = "a test that a developer may ask to leave its files")]
    let keep = std::env::var("OTTLA_KEEP_METADATA");
    let dir = keep.as_deref().map_or(temporary.path(), Path::new);
    format(dir);
    let (logs, node) = start(dir);
    let epoch = node.join(-1);
    node.create("orders", 3);
    node.create("payments", 1);
    let before = node.image();
    node.running.handle.request_snapshot().expect("queued");
    node.create("after-the-snapshot", 1);
    node.running.stop();
    drop(logs);

    let (logs, node) = start(dir);
    // A previous broker epoch that differs from the registered one signals an unclean shutdown.
    node.join(epoch - 1);
    let after = node.image();
    assert_eq!(after.topics.len(), 3);
    let id = |image: &ottla_metadata::Image| image.topic("orders").map(|topic| topic.id);
    assert_eq!(id(&after), id(&before));
    let orders = after.partition("orders", 0).expect("there");
    assert_eq!((orders.leader, &orders.isr[..]), (1, &[1][..]));
    assert!(orders.leader_epoch > 0 && orders.partition_epoch > 0);
    node.running.stop();
    drop(logs);
}

/// Returns the base offsets of the log's segments on disk.
fn segments(dir: &Path) -> Vec<i64> {
    let listed = std::fs::read_dir(dir.join("__cluster_metadata-0")).expect("listed").flatten();
    let names = listed.map(|file| file.file_name().to_string_lossy().into_owned());
    let mut bases: Vec<i64> =
        names.filter_map(|name| name.strip_suffix(".log").and_then(|base| base.parse().ok())).collect();
    bases.sort_unstable();
    bases
}

/// `metadata.max.retention.bytes`: when a snapshot is deleted, so are the segments before the next one.
#[test]
fn deletes_segments_when_snapshots_cover_them() {
    let temporary = tempfile::tempdir().expect("a directory");
    let dir = temporary.path();
    format(dir);
    let open = || {
        let logs = LogDir::open(dir, DirOptions::default(), Arc::new(SystemClock::new())).expect("opens");
        let config = LogConfig { segment_bytes: 1500, ..LogConfig::default() };
        let log = SegmentLog::open(&logs, config).expect("a metadata log");
        let reader = log.reader();
        let setup = Setup {
            dir: log.path(),
            max_entries: 20,
            max_bytes_between_snapshots: 2000,
            ..Setup::alone(dir)
        };
        let node = setup.try_start_on(logs.store().clone(), log, |_| {}).expect("recovers");
        (logs, node, reader)
    };
    let mut epoch = -1;
    let mut begins = 0;
    for round in 0..3 {
        let (logs, node, reader) = open();
        epoch = node.join(epoch);
        for number in 0..20 {
            node.create(&format!("topic-{round}-{number}"), 3);
        }
        let end = node.image().position.offset + 1;
        assert_eq!(node.image().topics.len(), 20 * (round + 1));
        node.running.stop();
        let bases = segments(dir);
        assert!(bases[0] > begins && bases[0] <= reader.log_start(), "{bases:?} in round {round}");
        let held = reader.segments().iter().map(|segment| segment.base_offset).collect::<Vec<_>>();
        assert_eq!(bases, held, "segments on disk differ from the log's");
        // One segment below the log start offset may remain until the next deletion.
        assert!(
            bases.get(2).is_none_or(|next| *next > reader.log_start()),
            "segments {bases:?} should have been deleted"
        );
        let snapshot = ottla_raft::checkpoint::newest(&dir.join("__cluster_metadata-0")).expect("listed");
        let snapshot = snapshot.expect("a snapshot");
        assert!(
            (reader.log_start()..=end).contains(&snapshot.end_offset),
            "records after the snapshot are missing"
        );
        begins = bases[0];
        drop((reader, logs));
    }
}

#[test]
fn restores_lost_files_from_rafts_log() {
    fn middle(dir: &Path) -> std::path::PathBuf {
        let bases = segments(dir);
        assert!(bases.len() > 3, "{bases:?}");
        dir.join(format!("__cluster_metadata-0/{:020}.log", bases[bases.len() - 3]))
    }
    let losses: [fn(&Path); 3] = [
        |dir| std::fs::remove_file(middle(dir)).expect("removed"),
        |dir| std::fs::write(middle(dir), b"").expect("emptied"),
        |dir| {
            let log = dir.join("__cluster_metadata-0");
            let snapshot = checkpoint::newest(&log).expect("listed").expect("a snapshot");
            std::fs::write(snapshot.path(&log), b"garbage").expect("written");
        },
    ];
    for (number, lose) in losses.into_iter().enumerate() {
        let temporary = tempfile::tempdir().expect("a directory");
        let dir = temporary.path();
        format(dir);
        let mut epoch = 0;
        for round in 0..3 {
            let logs = LogDir::open(dir, DirOptions::default(), Arc::new(SystemClock::new())).expect("opens");
            let config = LogConfig { segment_bytes: 500, ..LogConfig::default() };
            let log = SegmentLog::open(&logs, config).expect("a metadata log");
            let setup = Setup { dir: log.path(), ..Setup::alone(dir) };
            let node = setup.start_on(logs.store().clone(), log, |_| {});
            epoch = node.join(epoch - 1);
            for topic in 0..20 {
                node.create(&format!("topic-{round}-{topic}"), 1);
                // The second snapshot replaces the first one, and the log before it.
                if round == 0 && topic < 2 {
                    node.running.handle.request_snapshot().expect("queued");
                }
            }
            assert_eq!(node.image().topics.len(), 20 * (round + 1), "loss {number}");
            node.running.stop();
            logs.checkpoint().expect("written");
            drop(logs);
            if round == 0 {
                lose(dir);
            }
        }
    }
}

/// If its RocksDB store is corrupt, a single voter continues from the metadata log in a later term (ADR
/// 0009).
#[test]
fn single_voter_continues_when_store_is_corrupt() {
    let temporary = tempfile::tempdir().expect("a directory");
    let dir = temporary.path();
    format(dir);
    let (logs, node) = start(dir);
    node.join(-1);
    node.create("orders", 3);
    node.running.handle.request_snapshot().expect("queued");
    node.create("payments", 1);
    let before = node.image();
    node.running.stop();
    drop(logs);
    for round in 0..2 {
        std::fs::write(dir.join("__cluster_metadata-2147483647/CURRENT"), b"garbage").expect("written");
        let (logs, node) = start(dir);
        let after = node.image();
        let of = |image: &ottla_metadata::Image, name: &str| image.topic(name).map(|topic| topic.id);
        for name in ["orders", "payments"] {
            assert!(of(&after, name).is_some() && of(&after, name) == of(&before, name), "{name}, {round}");
        }
        node.create(&format!("later-{round}"), 1);
        node.running.stop();
        drop(logs);
    }
    let (logs, node) = start(dir);
    assert_eq!(node.image().topics.len(), 4);
    node.running.stop();
    drop(logs);
}

/// RocksDB treats a truncated write-ahead log as the normal result of a crash, so it opens without an error.
#[test]
fn single_voter_continues_when_store_has_lost_writes() {
    for kept_percent in [0, 30, 50, 90] {
        let temporary = tempfile::tempdir().expect("a directory");
        let dir = temporary.path();
        format(dir);
        let (logs, node) = start(dir);
        let epoch = node.join(-1);
        (0..20).for_each(|number| node.create(&format!("topic-{number}"), 1));
        node.running.stop();
        drop(logs);
        for file in std::fs::read_dir(dir.join("__cluster_metadata-2147483647")).expect("listed").flatten() {
            if file.path().extension().is_some_and(|kind| kind == "log") {
                let bytes = std::fs::read(file.path()).expect("read");
                std::fs::write(file.path(), &bytes[..bytes.len() * kept_percent / 100]).expect("written");
            }
        }
        let (_logs, node) = start(dir);
        node.join(epoch - 1);
        assert_eq!(node.image().topics.len(), 20, "{kept_percent} %");
        assert_eq!(node.running.handle.status().borrow().epoch, 2, "a term was used twice");
        node.running.stop();
    }
}

#[test]
fn repairs_corrupt_log_from_rafts_log() {
    let temporary = tempfile::tempdir().expect("a directory");
    let dir = temporary.path();
    format(dir);
    let (logs, node) = start(dir);
    let epoch = node.join(-1);
    node.create("orders", 3);
    node.create("payments", 1);
    logs.checkpoint().expect("written");
    node.running.stop();
    drop(logs);
    let intact = corrupt(dir, "orders");

    let (logs, node) = start(dir);
    node.join(epoch - 1);
    let image = node.image();
    assert!(image.topic("orders").is_some() && image.topic("payments").is_some(), "{:?}", image.topics);
    node.running.stop();
    drop(logs);
    let segment = dir.join("__cluster_metadata-0/00000000000000000000.log");
    assert!(std::fs::read(segment).expect("a segment").starts_with(&intact));
}

#[test]
fn refuses_to_start_when_corruption_cannot_be_repaired() {
    let temporary = tempfile::tempdir().expect("a directory");
    let dir = temporary.path();
    format(dir);
    let (logs, node) = try_start(dir, 1);
    let node = node.expect("recovers");
    node.join(-1);
    node.create("orders", 3);
    for number in 0..4 {
        node.create(&format!("more-{number}"), 1);
    }
    node.running.stop();
    // Sync and checkpoint the log, because the recovery of the log directory verifies only the records that
    // the checkpoint does not list as synced.
    let mut log = SegmentLog::open(&logs, LogConfig::default()).expect("a metadata log");
    log.sync().expect("synced");
    logs.checkpoint().expect("written");
    drop((log, logs));
    let intact = corrupt(dir, "orders");

    let (logs, refused) = try_start(dir, 1);
    let error = refused.err().expect("the damage is detected");
    assert!(matches!(error, RaftError::Corrupt { offset, .. } if offset > 0), "{error}");
    drop(logs);
    // The error message tells the operator to restore a copy of the file, which must bring everything back.
    std::fs::write(dir.join("__cluster_metadata-0/00000000000000000000.log"), intact).expect("written");
    let (_logs, node) = start(dir);
    assert_eq!(node.image().topics.len(), 5);
    node.running.stop();
}

/// Appends the last batch again, as a Kafka controller that leads in `epoch` would.
fn append_as_kafka(dir: &Path, batch: Option<Batch>, epoch: i32) -> Batch {
    let logs = LogDir::open(dir, DirOptions::default(), Arc::new(SystemClock::new())).expect("opens");
    let mut log = SegmentLog::open(&logs, LogConfig::default()).expect("a metadata log");
    let mut last = batch;
    if last.is_none() {
        log.read(0, &mut |batch| {
            last = Some(batch);
            Ok(())
        })
        .expect("read");
    }
    let last = last.expect("there is one");
    log.append(&[last.stamp(log.end(), epoch)]).expect("written");
    log.sync().expect("synced");
    last
}

#[test]
fn only_single_voter_continues_after_kafka_led() {
    const EPOCH: i32 = 99;
    let single = tempfile::tempdir().expect("a directory");
    let several = tempfile::tempdir().expect("a directory");
    format(single.path());
    let (logs, node) = start(single.path());
    let broker_epoch = node.join(-1);
    node.create("orders", 1);
    node.running.stop();
    drop(logs);
    let batch = append_as_kafka(single.path(), None, EPOCH);
    let (logs, node) = start(single.path());
    node.join(broker_epoch - 1);
    node.create("later", 1);
    assert_eq!(node.image().topics.len(), 2);
    assert!(node.running.handle.status().borrow().epoch > EPOCH);
    node.running.stop();
    drop(logs);

    format(several.path());
    let restart = || try_start_among(vec![1, 2, 3], several.path(), 10_000);
    let (logs, node) = restart();
    node.expect("starts").running.stop();
    drop(logs);
    append_as_kafka(several.path(), Some(batch), EPOCH);
    let (_logs, node) = restart();
    let node = node.expect("waits for the other voters");
    let status = node.running.handle.status().borrow().clone();
    assert_eq!((status.leader, status.is_active), (None, false), "other voters may have other records");
    node.running.stop();
}

/// As in Kafka, voters in the log replace those of `controller.quorum.voters`.
#[test]
fn leads_without_store_only_when_alone_in_log() {
    let voter = |id: &NodeId| Voter {
        id: *id,
        directory_id: Uuid::from_u128(u128::from(id.unsigned_abs())),
        endpoints: Vec::new(),
    };
    let start = |initial_voters, voters: &[NodeId]| {
        let quorum = Membership::new(1, voters.iter().map(voter).collect());
        let header = checkpoint::assemble(&quorum, [], Millis(0), Millis(0)).swap_remove(0);
        let batch = Batch::parse(&header, 0).expect("just built");
        let mut disk = MemoryDisk::default().open();
        disk.log.append(&[batch.stamp(0, 5)]).expect("written");
        let options = Options::new(1, voter(&1).directory_id, initial_voters);
        let mut ctx = Ctx { now: Millis(0), wall: Millis(0), earliest: Millis(0), rng: &mut || 1 };
        Core::open(options, support::codec(), State::new(support::settings(1)), disk, &mut ctx)
    };
    for configured in [InitialVoters::Static(vec![voter(&1)]), InitialVoters::Join] {
        assert_eq!(start(configured.clone(), &[1]).expect("starts").leader(), Some(1));
        for voters in [&[1, 2][..], &[2]] {
            let core = start(configured.clone(), voters).expect("starts");
            assert!(core.is_rejoining() && core.leader().is_none(), "other voters may have other records");
            assert!(core.log().end() > 0, "the log may be the last copy");
        }
    }
}
