//! Requests that declare a length or count, but do not send the corresponding content.

use std::io::Write;

use ottla_codec::messages::ProduceRequest;
use ottla_records::Producer;

use super::Random;
use crate::support::{
    Client, MIB, Node, NodeDir, raise_open_file_limit,
    requests::{PRODUCE, batch, create_topic, produce, produce_request},
};

const CLIENTS: usize = 2000;
const ANNOUNCED: i32 = 100 << 20;
/// Lowest possible `queued.max.request.bytes`: one request of `socket.request.max.bytes`.
const QUEUED: u64 = 100 * MIB;
/// Maximum memory of all requests together, in bytes. Their buffers can be a quarter larger than the
/// requests. The rest is for reusable buffers (48 MiB), the tail cache of the logs (32 MiB), the allocator,
/// and a few thousand connections.
const MOST: u64 = QUEUED * 5 / 4 + 48 * MIB + 32 * MIB + 48 * MIB;

/// Returns a frame with this key, version and body, without a client id.
fn frame(key: i16, version: i16, body: &[u8]) -> Vec<u8> {
    let len = i32::try_from(10 + body.len()).expect("short");
    let head = [&key.to_be_bytes()[..], &version.to_be_bytes(), &1_i32.to_be_bytes(), &[0xff, 0xff]].concat();
    [&len.to_be_bytes()[..], &head, body].concat()
}

#[test]
fn allocates_nothing_for_counts_without_content() {
    let home = NodeDir::new();
    let node = home.start(&[]);
    node.assert_healthy();
    node.reset_peak();
    let before = node.resident();
    let huge = i32::MAX.to_be_bytes();
    // Metadata: four bytes with the number of topics, and one more byte without any topic.
    for count in [i32::MAX, 0x7fff_fff0, 100_000_000, 1_000_001, 1_000_000, 2, -2, i32::MIN] {
        // From version 1 on, every negative count means null, as in Kafka.
        for version in 0..=if count < 0 { 0 } else { 8 } {
            let mut client = node.connect();
            client.write(&frame(3, version, &[&count.to_be_bytes()[..], &[0]].concat())).expect("sent");
            assert_eq!(client.answers_before_close(), 0, "{count} topics in Metadata version {version}");
        }
    }
    // The same number in a flexible version, and as the number of tagged fields.
    for body in [&[0, 0xff, 0xff, 0xff, 0xff, 0x07, 0][..], &[0, 1, 0, 0, 0xff, 0xff, 0xff, 0xff, 0x07]] {
        let mut client = node.connect();
        client.write(&frame(3, 12, body)).expect("sent");
        assert_eq!(client.answers_before_close(), 0);
    }
    // DescribeGroups and DeleteTopics have arrays of strings. Fetch and ListOffsets have arrays after some
    // numbers.
    for (key, at) in [(15, 0), (20, 0), (1, 17), (2, 4)] {
        let mut client = node.connect();
        let version = if key == 1 { 4 } else { 1 };
        client.write(&frame(key, version, &[&vec![0; at][..], &huge, &[0]].concat())).expect("sent");
        assert_eq!(client.answers_before_close(), 0, "API {key}");
    }
    node.assert_healthy();
    let grown = node.peak().saturating_sub(before);
    assert!(grown < 16 * MIB, "{} MiB more for a hundred requests of 20 bytes", grown / MIB);
}

/// Opens `CLIENTS` connections that announce 100 MB each and send `sent` bytes of it.
fn announcers(node: &Node, sent: usize) -> Vec<Client> {
    let bytes = vec![0; sent];
    (0..CLIENTS)
        .map(|_| {
            let mut client = node.connect();
            client.write(&ANNOUNCED.to_be_bytes()).expect("the node reads");
            client.write(&bytes).expect("the node reads, or the kernel keeps it");
            client
        })
        .collect()
}

/// Produces 900 KB ten times. If memory is low, the node may close a waiting connection. The client then
/// connects again, as clients do.
fn produce_with_retries(node: &Node) {
    let request = produce_request("plain", 0, batch([&vec![7; 900_000][..]], Producer::NONE), -1);
    let mut client = node.connect();
    let mut acknowledged = 0;
    while acknowledged < 10 {
        let sent = client.send(PRODUCE, &request);
        let Some(answer) = sent.ok().and_then(|()| client.try_receive::<ProduceRequest>(PRODUCE)) else {
            client = node.connect();
            continue;
        };
        let answer = &answer.responses[0].partition_responses[0];
        assert_eq!((answer.error_code, answer.base_offset), (0, acknowledged));
        acknowledged += 1;
    }
}

#[test]
fn allocates_little_for_announced_but_unsent_bytes() {
    raise_open_file_limit();
    let home = NodeDir::new();
    let node = home.start(&[]);
    let mut client = node.connect();
    create_topic(&mut client, "plain", 1, &[]);
    node.reset_peak();
    let before = node.resident();
    let announcers = announcers(&node, 1);
    for n in 0..10 {
        let answer = produce(&mut client, "plain", 0, batch([&vec![7; 900_000][..]], Producer::NONE));
        assert_eq!((answer.error_code, answer.base_offset), (0, n));
    }
    let grown = node.peak().saturating_sub(before);
    // 16 KiB for each connection, the limit for a busy one, and room for the records of the ordinary client.
    assert!(grown < 96 * MIB, "{} MiB more", grown / MIB);
    drop(announcers);
    node.assert_healthy();
}

#[test]
fn limits_the_memory_of_two_thousand_half_sent_requests() {
    raise_open_file_limit();
    let home = NodeDir::new();
    let node = home.start(&[&format!("queued.max.request.bytes={QUEUED}")]);
    let mut client = node.connect();
    create_topic(&mut client, "plain", 1, &[]);
    node.reset_peak();
    let before = node.resident();
    let announcers = announcers(&node, 64 << 10);
    produce_with_retries(&node);
    let grown = node.peak().saturating_sub(before);
    assert!(grown < MOST, "{} MiB more", grown / MIB);
    drop(announcers);
    node.assert_healthy();
}

#[test]
fn closes_half_sent_requests_when_memory_is_full() {
    let home = NodeDir::new();
    let node = home.start(&[&format!("queued.max.request.bytes={QUEUED}")]);
    let mut client = node.connect();
    create_topic(&mut client, "plain", 1, &[]);
    node.reset_peak();
    let before = node.resident();
    let bytes = vec![0; 2 << 20];
    let greedy: Vec<Client> = (0..300)
        .map(|_| {
            let mut client = node.connect();
            client.write(&ANNOUNCED.to_be_bytes()).expect("the node reads");
            // Writes as much as the kernel buffers. The node reads it when it has memory.
            client.stream.set_nonblocking(true).expect("a socket");
            let _ = client.write(&bytes);
            client
        })
        .collect();
    produce_with_retries(&node);
    drop(greedy);
    let grown = node.peak().saturating_sub(before);
    assert!(grown < MOST, "{} MiB more", grown / MIB);
    node.assert_healthy();
}

#[test]
fn closes_only_the_connection_that_sends_garbage() {
    let home = NodeDir::new();
    let node = home.start(&[]);
    let mut random = Random::new(0x6f_7474_6c61);
    for round in 0..400_usize {
        let mut client = node.connect();
        let mut bytes: Vec<u8> = (0..round * 13).map(|_| random.next() as u8).collect();
        if round % 2 == 0 {
            // With a correct length, the garbage counts as a request. Every fourth one is for an existing
            // API.
            let len = u32::try_from(bytes.len()).expect("short").to_be_bytes();
            if round % 4 == 0 && bytes.len() > 8 {
                bytes[..4].copy_from_slice(&[0, (round % 80) as u8, 0, (round % 13) as u8]);
            }
            bytes.splice(0..0, len);
        }
        // The node may close the connection during the write.
        let _ = client.write(&bytes);
        let _ = client.write(&[0; 4]);
        let _ = client.stream.flush();
        client.answers_before_close();
    }
    for hello in [
        &b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"[..],
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
        b"\x60\x82",
    ] {
        let mut client = node.connect();
        client.write(hello).expect("sent");
        client.stream.shutdown(std::net::Shutdown::Write).expect("connected");
        assert_eq!(client.answers_before_close(), 0);
    }
    node.assert_healthy();
}
