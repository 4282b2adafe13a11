//! A quorum with a single voter: first startup, restart, and crashes after which the raft log and the
//! metadata log differ.

use ottla_codec::{
    messages::{CreateAclsRequest, create_acls_request::AclCreation},
    persisted::metadata::AccessControlEntryRecord,
};
use ottla_controller_core::{Command, MAX_PARTITIONS_PER_REQUEST};
use ottla_metadata::feature;
use ottla_raft::{MAX_BATCH_BYTES, SubmitError, Voter, VoterChange, VoterEndpoint};
use uuid::Uuid;

use crate::support::{self, Disk, Setup};

#[test]
fn keeps_metadata_after_restart() {
    let dir = tempfile::tempdir().expect("a directory");
    let disk = Disk::default();
    let node = Setup::alone(dir.path()).start(disk.clone(), |_| {});
    let epoch = node.join(-1);
    node.create("first", 3);
    let before = node.image();
    assert_eq!(before.feature_level(feature::METADATA_VERSION), 33);
    assert_eq!(before.feature_level(feature::TRANSACTION_VERSION), 2);
    assert_eq!(before.partition("first", 2).map(|partition| partition.leader), Some(1));
    assert_eq!(before.broker(1).map(|broker| broker.epoch), Some(epoch));
    node.running.stop();

    let node = Setup::alone(dir.path()).start(disk, |_| {});
    let status = support::block_on(async {
        let mut status = node.running.handle.status();
        status.wait_for(|status| status.is_active).await.expect("runs").clone()
    });
    assert_eq!((status.leader, status.epoch), (Some(1), 2), "the restart did not begin a new term");
    let after = node.image();
    assert_eq!(after.topic("first"), before.topic("first"));
    node.join(epoch);
    assert_eq!(node.image().partition("first", 0).map(|partition| partition.leader), Some(1));
    node.running.stop();
}

/// The metadata log may lose its last batches in a crash. They must be restored from the raft log byte for
/// byte, without duplicates.
#[test]
fn restores_end_of_metadata_log_after_crash() {
    let dir = tempfile::tempdir().expect("a directory");
    let disk = Disk::default();
    let node = Setup::alone(dir.path()).start(disk.clone(), |_| {});
    node.join(-1);
    for name in ["a", "b", "c"] {
        node.create(name, 2);
    }
    node.running.stop();
    let whole: Vec<_> = disk.0.lock().expect("no panic").batches().to_vec();
    for lost in (0..=12).chain([usize::MAX]) {
        disk.0.lock().expect("no panic").forget_last(lost);
        let node = Setup::alone(dir.path()).start(disk.clone(), |_| {});
        support::block_on(async {
            let mut status = node.running.handle.status();
            status.wait_for(|status| status.is_active).await.map(drop).expect("runs");
        });
        assert_eq!(node.image().topics.len(), 3);
        node.running.stop();
        let log = disk.0.lock().expect("no panic").clone();
        for (was, is) in whole.iter().zip(log.batches()) {
            assert_eq!(
                (was.header, was.payload()),
                (is.header, is.payload()),
                "batch differs after losing {lost} batches"
            );
        }
        assert!(log.batches().len() > whole.len(), "no leader change record after losing {lost} batches");
    }
}

#[test]
fn keeps_metadata_when_logs_are_compacted() {
    let dir = tempfile::tempdir().expect("a directory");
    let disk = Disk::default();
    let setup = || Setup { max_entries: 5, max_bytes_between_snapshots: 2000, ..Setup::alone(dir.path()) };
    let node = setup().start(disk.clone(), |_| {});
    let mut epoch = node.join(-1);
    for round in 0..20 {
        node.create(&format!("topic-{round}"), 3);
    }
    let before = node.image();
    node.running.stop();
    let snapshots = std::fs::read_dir(dir.path()).expect("listed").flatten();
    let checkpoints =
        snapshots.filter(|file| file.file_name().to_string_lossy().ends_with(".checkpoint")).count();
    assert_eq!(checkpoints, 1, "old snapshots were not deleted");
    for _ in 0..3 {
        let node = setup().start(disk.clone(), |_| {});
        epoch = node.join(epoch);
        let after = node.image();
        assert_eq!(after.topics.len(), 20);
        let ids = |image: &ottla_metadata::Image| image.topic("topic-7").map(|topic| topic.id);
        assert_eq!(ids(&after), ids(&before));
        node.running.stop();
    }
}

/// The updated voter set must be published before the response, because with a single voter nothing would
/// wake the driver to publish it later.
#[test]
fn publishes_new_voters_at_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = Setup::alone(dir.path()).start(Disk::default(), |_| {});
    node.join(-1);
    let handle = &node.running.handle;
    let mut voter = Voter { id: 1, directory_id: uuid::Uuid::from_u128(1), endpoints: Vec::new() };
    for port in [9093, 9094, 9095] {
        voter.endpoints = vec![VoterEndpoint { name: "CONTROLLER".into(), host: "here".into(), port }];
        let update = VoterChange::Update { voter: voter.clone() };
        support::block_on(handle.change_voters(update)).expect("updated");
        assert_eq!(handle.quorum().voters[0].endpoints, voter.endpoints);
    }
    node.running.stop();
}

#[test]
fn answers_all_queued_commands() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = Setup::alone(dir.path()).start(Disk::default(), |_| {});
    node.join(-1);
    let answers: Vec<_> =
        (0..200).map(|n| node.running.handle.submit(support::create(&format!("t{n}"), 1))).collect();
    for answer in answers {
        support::block_on(answer).expect("carried out");
    }
    assert_eq!(node.image().topics.len(), 200);
    let view = node.running.handle.quorum();
    assert_eq!(
        view.voters[0].log_end, view.high_watermark,
        "the leader's log end is behind its high watermark"
    );
    let too_many = i32::try_from(MAX_PARTITIONS_PER_REQUEST + 1).expect("small");
    let ottla_controller_core::CommandResponse::CreateTopics(answer) =
        node.ask(support::create("huge", too_many))
    else {
        panic!("unexpected answer")
    };
    assert_eq!(answer.topics[0].error_code, ottla_types::ErrorCode::POLICY_VIOLATION.0);
    let handle = node.running.handle.clone();
    node.running.stop();
    let late = support::block_on(handle.submit(Command::Activate));
    assert_eq!(late, Err(SubmitError::Stopped));
}

/// Many records contain strings that clients supply, so a string that is too long to encode must not crash
/// the controller.
#[test]
fn refuses_records_that_cannot_be_encoded() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = Setup::alone(dir.path()).start(Disk::default(), |_| {});
    let mut request = support::registration(-1);
    request.rack = Some(support::text(&"r".repeat(32_768)));
    let refused = support::block_on(node.running.handle.submit(Command::RegisterBroker(request)));
    assert_eq!(refused, Err(SubmitError::Invalid));
    node.join(-1);
    node.running.stop();
}

#[test]
fn refuses_decisions_above_the_size_of_a_batch() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = Setup::alone(dir.path()).start(Disk::default(), |_| {});
    let creation = |host: String| {
        let acl = |name: usize| {
            AclCreation::default()
                .with_resource_type(2)
                .with_resource_name(support::text(&format!("{name}")))
                .with_resource_pattern_type(3)
                .with_principal(support::text("User:ann"))
                .with_host(support::text(&host))
                .with_operation(3)
                .with_permission_type(3)
        };
        Command::CreateAcls(CreateAclsRequest::default().with_creations((0..300).map(acl).collect()))
    };
    node.join(-1);
    let before = node.image().position;
    let refused = support::block_on(node.running.handle.submit(creation("h".repeat(30_000))));
    assert!(
        matches!(refused, Err(SubmitError::TooLarge { bytes }) if bytes > MAX_BATCH_BYTES),
        "{refused:?}"
    );
    assert_eq!(node.image().position, before, "a refused command changed the metadata");
    node.ask(creation("h".repeat(20_000)));
    assert_eq!(node.image().position.offset, before.offset + 300);
    node.running.stop();
}

/// The bootstrap records of a cluster may be split into several batches, because a metadata transaction keeps
/// them atomic.
#[test]
fn divides_large_decisions_that_are_divisible() {
    let dir = tempfile::tempdir().expect("a directory");
    let acl = |number: u128| {
        let acl = AccessControlEntryRecord::default().with_id(Uuid::from_u128(number));
        acl.with_host(support::text(&"h".repeat(30_000))).into()
    };
    let disk = Disk::default();
    let setup = Setup { bootstrap_records: (0..900).map(acl).collect(), ..Setup::alone(dir.path()) };
    let node = setup.start(disk.clone(), |_| {});
    node.join(-1);
    assert_eq!(node.image().security.acls.len(), 900);
    node.running.handle.request_snapshot().expect("accepted");
    node.running.stop();
    let log = disk.0.lock().expect("no panic").clone();
    let largest = log.batches().iter().map(|batch| batch.payload().len()).max();
    assert!(largest.is_some_and(|bytes| bytes < MAX_BATCH_BYTES), "{largest:?}");
}
