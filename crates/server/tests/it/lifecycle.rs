//! Tests of startup, refused startup, shutdown and restart of the process.

use std::net::{TcpListener, TcpStream};

use ottla_codec::messages::{FetchRequest, JoinGroupRequest, MetadataRequest};
use ottla_records::Producer;

use crate::support::{
    Node, NodeDir, Signal,
    requests::{
        JOIN_GROUP, await_coordinator, batch, commit_request, committed, create_topic, create_topics_request,
        fetch_request, group_state, join_request, member_id, produce, producer_id, read_all,
    },
};

#[test]
fn exits_with_0_and_a_clean_log_dir_after_sigterm() {
    let home = NodeDir::new();
    let node = home.start(&[]);
    let mut client = node.connect();
    create_topic(&mut client, "kept", 1, &[]);
    assert_eq!(produce(&mut client, "kept", 0, batch([&b"one"[..], b"two"], Producer::NONE)).error_code, 0);
    assert!(!home.is_clean());
    assert_eq!(node.terminate().code(), Some(0));
    assert!(home.is_clean());

    let node = home.start(&[]);
    assert!(!home.is_clean(), "a crash from here on must be seen");
    let read = read_all(&mut node.connect(), "kept", 0);
    assert_eq!(read, [(0, b"one".to_vec()), (1, b"two".to_vec())]);
}

/// Starts a node with this option of `env`, sends SIGHUP, and then SIGTERM if the node still runs. Returns
/// the log.
fn log_after_hangup(option: &str, ends: bool) -> String {
    let home = NodeDir::new();
    let properties = home.properties("");
    let arguments = [properties.to_str().expect("text"), "--auto-format"];
    let node = Node::of(home.spawn_by(&["/usr/bin/env", option], &arguments));
    node.signal(Signal::HUP);
    let (status, output) = if ends {
        node.end()
    } else {
        node.assert_healthy();
        node.stop()
    };
    assert_eq!(status.code(), Some(0), "{output}");
    assert!(home.is_clean());
    output
}

#[test]
fn stops_in_good_order_when_the_terminal_hangs_up() {
    // Under `nohup`, the test ignores SIGHUP, and its children inherit that.
    let output = log_after_hangup("--default-signal=HUP", true);
    assert!(output.contains("Terminating process due to signal SIGHUP"), "{output}");
}

#[test]
fn ignores_hangup_when_it_was_ignored_at_the_start() {
    let output = log_after_hangup("--ignore-signal=HUP", false);
    assert!(output.contains("due to signal SIGTERM") && !output.contains("SIGHUP"), "{output}");
}

#[test]
fn does_not_wait_for_long_polls_after_sigterm() {
    let home = NodeDir::new();
    let node = home.start(&[]);
    let mut client = node.connect();
    create_topic(&mut client, "quiet", 1, &[]);
    let mut poll = node.connect();
    let patient = fetch_request("quiet", 0, 0).with_max_wait_ms(3_600_000);
    poll.send(12, &patient).expect("sent");

    await_coordinator(&mut client, "group");
    let first = member_id(&mut client, "group");
    assert_eq!(client.call(JOIN_GROUP, &join_request("group", &first)).error_code, 0);
    // The first member does not join again, so the second one waits until the rebalance timeout.
    let mut joining = node.connect();
    let second = member_id(&mut joining, "group");
    joining.send(JOIN_GROUP, &join_request("group", &second)).expect("sent");
    while group_state(&mut client, "group") != "PreparingRebalance" {
        std::thread::yield_now();
    }

    assert_eq!(node.terminate().code(), Some(0));
    assert!(home.is_clean());
    // The request is answered or its connection is closed.
    poll.try_receive::<FetchRequest>(12);
    joining.try_receive::<JoinGroupRequest>(JOIN_GROUP);
}

#[test]
fn refuses_a_second_process_on_the_same_log_dir() {
    let home = NodeDir::new();
    let node = home.start(&[]);
    let output = home.refused(&[home.properties("").to_str().expect("text")]);
    assert!(output.contains(home.data().to_str().expect("text")) && output.contains("lock"), "{output}");
    node.assert_healthy();
}

#[test]
fn names_a_used_port_with_its_listener() {
    let home = NodeDir::new();
    let taken = TcpListener::bind("127.0.0.1:0").expect("some port is free");
    let address = taken.local_addr().expect("it is bound");
    let listeners = format!("listeners=CLIENTS://{address},CONTROLLER://localhost:0");
    let map = "listener.security.protocol.map=CLIENTS:PLAINTEXT,CONTROLLER:PLAINTEXT";
    let properties = home.properties("inter.broker.listener.name=CLIENTS");
    let file = properties.to_str().expect("text");
    let output = home.refused(&[file, "--auto-format", "--override", &listeners, "--override", map]);
    assert!(output.contains(&address.to_string()) && output.contains("CLIENTS"), "{output}");
    assert!(output.to_lowercase().contains("in use"), "{output}");
}

#[test]
fn keeps_log_dirs_clean_when_the_start_is_refused() {
    let home = NodeDir::new();
    assert_eq!(home.start(&[]).terminate().code(), Some(0));
    let taken = TcpListener::bind("127.0.0.1:0").expect("some port is free");
    let address = taken.local_addr().expect("it is bound");
    let listeners = format!("listeners=PLAINTEXT://{address},CONTROLLER://127.0.0.1:0");
    home.refused(&[home.properties("").to_str().expect("text"), "--override", &listeners]);
    assert!(home.is_clean());
}

#[test]
fn formats_at_the_start_only_with_auto_format() {
    let home = NodeDir::new();
    let properties = home.properties("");
    let file = properties.to_str().expect("text");
    let output = home.refused(&[file]);
    assert!(
        output.contains(home.data().to_str().expect("text")) && output.contains("storage format"),
        "{output}"
    );
    assert!(!home.data().join("meta.properties").exists());

    let node = Node::of(home.spawn(&[file, "--auto-format"]));
    node.assert_healthy();
    assert_eq!(node.terminate().code(), Some(0));
    Node::of(home.spawn(&[file])).assert_healthy();
}

#[test]
fn refuses_and_keeps_the_log_dir_of_another_node() {
    let home = NodeDir::new();
    assert_eq!(home.start(&[]).terminate().code(), Some(0));
    let meta = std::fs::read(home.data().join("meta.properties")).expect("it is formatted");
    let output = home.refused(&[
        home.properties("").to_str().expect("text"),
        "--override",
        "node.id=2",
        "--override",
        "controller.quorum.voters=2@localhost:9093",
    ]);
    assert!(output.contains(home.data().to_str().expect("text")) && output.contains("node.id"), "{output}");
    assert_eq!(std::fs::read(home.data().join("meta.properties")).expect("it is there"), meta);
    assert!(home.is_clean(), "nobody worked on it");
}

#[test]
fn refuses_and_keeps_a_directory_with_other_files() {
    let home = NodeDir::new();
    std::fs::create_dir(home.data()).expect("a new directory");
    std::fs::write(home.data().join("meta.properties"), b"\x00not ours\xff").expect("a file");
    let output = home.refused(&[home.properties("").to_str().expect("text"), "--auto-format"]);
    assert!(output.contains("meta.properties"), "{output}");
    let left: Vec<_> = std::fs::read_dir(home.data()).expect("it is there").collect();
    assert_eq!(left.len(), 1, "{left:?}");
}

#[test]
fn names_a_wrong_property_with_value_file_and_line() {
    let home = NodeDir::new();
    for (line, key, value) in [
        ("num.partitions=many", "num.partitions", "many"),
        ("log.segment.bytes = 1k", "log.segment.bytes", "1k"),
        ("listeners=PLAINTEXT://127.0.0.1:99999", "listeners", "99999"),
    ] {
        let properties = home.properties(&format!("# A comment.\n{line}"));
        let text = std::fs::read_to_string(&properties).expect("just written");
        let number = text.lines().position(|found| found == line).expect("it is in it") + 1;
        let output = home.refused(&[properties.to_str().expect("text")]);
        let place = format!("server.properties:{number}");
        assert!(
            output.contains(key) && output.contains(value) && output.contains(&place),
            "{place}: {output}"
        );
        assert!(!home.data().exists(), "nothing was touched");
    }
    let output = home.refused(&[home.path().join("nowhere.properties").to_str().expect("text")]);
    assert!(output.contains("nowhere.properties"), "{output}");
}

#[test]
fn keeps_topics_records_offsets_and_sequences_after_a_kill() {
    let home = NodeDir::new();
    let node = home.start(&[]);
    let mut client = node.connect();
    let id = create_topic(&mut client, "kept", 3, &[("retention.ms", "123456789")]);
    let producer = Producer { id: producer_id(&mut client), epoch: 0, base_sequence: 0 };
    let batches: Vec<_> = (0..7_i32)
        .map(|n| {
            let values = [n * 2, n * 2 + 1].map(i32::to_be_bytes);
            batch(values.iter().map(|value| &value[..]), Producer { base_sequence: n * 2, ..producer })
        })
        .collect();
    for (n, batch) in (0..).zip(&batches) {
        assert_eq!(produce(&mut client, "kept", 2, batch.clone()).base_offset, n * 2);
    }
    await_coordinator(&mut client, "group");
    let committing = client.call(8, &commit_request("group", "kept", 2, 9));
    assert_eq!(committing.topics[0].partitions[0].error_code, 0);
    node.kill();
    assert!(!home.is_clean());

    let node = home.start(&[]);
    let mut client = node.connect();
    let metadata = client.call(12, &MetadataRequest::default().with_topics(None));
    let topic = metadata.topics.iter().find(|topic| topic.topic_id == id.0).expect("it is still there");
    assert_eq!((topic.name.as_ref().map(|name| &*name.0), topic.partitions.len()), (Some("kept"), 3));
    let read = read_all(&mut client, "kept", 2);
    let want: Vec<_> = (0..14_i32).map(|n| (i64::from(n), n.to_be_bytes().to_vec())).collect();
    assert_eq!(read, want);
    await_coordinator(&mut client, "group");
    assert_eq!(committed(&mut client, "group", "kept", 2), (0, 9));
    // The last five batches are known as duplicates, with their offsets. Older ones, and those after a gap,
    // are out of order.
    for (n, duplicate) in (0..).zip(&batches).skip(2) {
        let again = produce(&mut client, "kept", 2, duplicate.clone());
        assert_eq!((again.error_code, again.base_offset), (0, n * 2), "duplicate of batch {n}");
    }
    assert_eq!(produce(&mut client, "kept", 2, batches[1].clone()).error_code, 45);
    let skips = batch([&b"later"[..]], Producer { base_sequence: 15, ..producer });
    assert_eq!(produce(&mut client, "kept", 2, skips).error_code, 45);
    let next = batch([&b"next"[..]], Producer { base_sequence: 14, ..producer });
    let next = produce(&mut client, "kept", 2, next);
    assert_eq!((next.error_code, next.base_offset), (0, 14));
    assert_ne!(producer_id(&mut client), producer.id, "no producer id is given twice");
}

#[test]
fn exits_when_all_log_dirs_have_failed() {
    let home = NodeDir::new();
    let node = home.start(&["broker.heartbeat.interval.ms=100"]);
    std::fs::rename(home.data(), home.path().join("elsewhere")).expect("it is there");
    let mut client = node.connect();
    client.send(7, &create_topics_request("nowhere", 1, &[])).expect("sent");
    let (status, output) = node.end();
    assert_eq!(status.code(), Some(1), "{output}");
    assert!(
        output.contains("Shutdown broker because all log dirs in") && output.contains("have failed"),
        "{output}"
    );
    assert!(!output.contains("panicked"), "{output}");
}

#[test]
fn keeps_files_for_the_logs_when_too_many_connect() {
    let home = NodeDir::new();
    let properties = home.properties("");
    let node =
        Node::of(home.spawn_with_file_limit(256, &[properties.to_str().expect("text"), "--auto-format"]));
    let mut client = node.connect();
    create_topic(&mut client, "before", 1, &[]);
    // Most of them wait in the listen queue.
    let crowd: Vec<_> = (0..400).map(|_| TcpStream::connect(node.address).expect("queued")).collect();
    create_topic(&mut client, "kept", 20, &[]);
    for partition in 0..20 {
        let answer = produce(&mut client, "kept", partition, batch([&b"one"[..]], Producer::NONE));
        assert_eq!(answer.error_code, 0, "partition {partition}: {}", node.output());
    }
    drop(crowd);
    node.assert_healthy();
    assert!(!node.output().contains("offline"), "{}", node.output());
    assert_eq!(node.terminate().code(), Some(0));
}
