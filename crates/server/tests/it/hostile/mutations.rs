//! Every request in every supported version: truncated at every length, and with single changed bytes.

use std::{net::SocketAddr, ops::RangeInclusive, thread};

use bytes::Bytes;
use ottla_codec::{
    HeaderVersion, Message, Request, StrBytes, api, encode_request,
    messages::{
        DescribeGroupsRequest, HeartbeatRequest, LeaveGroupRequest, ListOffsetsRequest, MetadataRequest,
        OttlaRaftRequest, SyncGroupRequest,
        leave_group_request::MemberIdentity,
        list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
        metadata_request::MetadataRequestTopic,
        ottla_raft_request::OttlaRaftEndpoint,
        sync_group_request::SyncGroupRequestAssignment,
    },
    samples::{self, Fill},
};
use ottla_records::{BatchBuilder, Codec, Producer};
use ottla_types::TopicId;

use super::Random;
use crate::size::sized;
use crate::support::{
    Client, MIB, Node, NodeDir,
    cluster::{CLUSTER_ID, ThreeNodeCluster},
    requests::{
        api_versions, await_coordinator, batch, commit_request, create_topic, create_topics_request,
        fetch_request, group_id, join_request, produce, produce_request, read_all, topic_name,
    },
};

/// Number of mutated requests that are sent on one connection before a response is read.
const AT_ONCE: usize = 24;
/// First possible position of a request's body: after length, key, version and correlation id.
const HEAD: usize = 12;

/// Returns a complete frame without a client id, and with correlation id 0.
pub(crate) fn frame(key: i16, version: i16, body: &[u8]) -> Vec<u8> {
    let tags: &[u8] = if api::request_header_version(key, version) == Some(2) { &[0] } else { &[] };
    let rest = [&key.to_be_bytes()[..], &version.to_be_bytes(), &[0; 4], &[0, 1, b'x'], tags, body].concat();
    [&(rest.len() as u32).to_be_bytes()[..], &rest].concat()
}

/// Returns the APIs at `address`, with their advertised versions. Brokers also serve client telemetry while
/// they do not list it.
pub(crate) fn served(address: SocketAddr) -> Vec<(i16, RangeInclusive<i16>)> {
    let answer = api_versions(&mut Client::connect(address));
    let mut served: Vec<_> =
        answer.api_keys.iter().map(|api| (api.api_key, api.min_version..=api.max_version)).collect();
    assert!(served.len() > 20, "{served:?}");
    let is_listed = |key: i16| answer.api_keys.iter().any(|listed| listed.api_key == key);
    if is_listed(api::PRODUCE) && !is_listed(api::PUSH_TELEMETRY) {
        served.extend([(api::GET_TELEMETRY_SUBSCRIPTIONS, 0..=0), (api::PUSH_TELEMETRY, 0..=0)]);
    }
    served
}

/// Returns well-formed requests for every API and version. Most of them name things that do not exist.
fn of_shapes(address: SocketAddr) -> Vec<Vec<u8>> {
    let mut random = Random::new(44);
    let mut frames = Vec::new();
    for (key, versions) in served(address) {
        for version in versions {
            for fill in [Fill::All, Fill::Some] {
                let body = samples::request(key, version, fill, &mut || random.next());
                frames.extend(body.map(|body| frame(key, version, &body)));
            }
        }
    }
    frames
}

/// Requests that name existing things, in all versions that can do that.
#[derive(Default)]
struct ValidRequests(Vec<Vec<u8>>);

impl ValidRequests {
    fn add<R: Request + Message + HeaderVersion>(&mut self, request: &R) {
        let versions = R::VERSIONS;
        for version in versions.min..=versions.max {
            if let Ok(frame) = encode_request(version, 0, Some("x"), request) {
                self.0.push(frame.to_vec());
            }
        }
    }

    fn records(&mut self, records: &Bytes, id: TopicId) {
        for acks in [-1, 0, 1] {
            let mut request = produce_request("live", 0, records.clone(), acks);
            if acks == -1 {
                self.add(&request);
            } else {
                let frame = encode_request(9, 0, Some("x"), &request).expect("version 9 says this");
                self.0.push(frame.to_vec());
            }
            request.topic_data[0].topic_id = id.0;
            request.topic_data[0].name = topic_name("");
            let frame = encode_request(13, 0, Some("x"), &request).expect("version 13 says this");
            self.0.push(frame.to_vec());
        }
    }
}

fn sensible(id: TopicId) -> Vec<Vec<u8>> {
    let mut all = ValidRequests::default();
    for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let mut builder = BatchBuilder::new(0).compression(codec, None);
        for n in 0..6_u8 {
            builder.append(1_700_000_000_000 + i64::from(n), Some(&[n]), Some(&[n; 20]), &[]);
        }
        all.records(&builder.build(), id);
    }
    let idempotent = batch([&b"x"[..]], Producer { id: 7, epoch: 0, base_sequence: 0 });
    all.records(&idempotent, id);
    let mut fetch = fetch_request("live", 0, 0);
    all.add(&fetch);
    fetch.session_epoch = 0;
    fetch.topics[0].topic_id = id.0;
    fetch.topics[0].topic = topic_name("");
    all.add(&fetch);
    for timestamp in [-1, -2, -3, 1_700_000_000_002] {
        let partition = ListOffsetsPartition::default().with_timestamp(timestamp);
        let topic =
            ListOffsetsTopic::default().with_name(topic_name("live")).with_partitions(vec![partition]);
        all.add(&ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]));
    }
    let topic = MetadataRequestTopic::default().with_name(Some(topic_name("live")));
    all.add(&MetadataRequest::default().with_topics(Some(vec![topic])));
    all.add(&create_topics_request(
        "made",
        2,
        &[("cleanup.policy", "compact"), ("segment.bytes", "1048576")],
    ));
    all.add(&commit_request("group", "live", 0, 3));
    all.add(&join_request("group", ""));
    all.add(&join_request("other", "somebody"));
    let assignment = SyncGroupRequestAssignment::default().with_assignment(Bytes::from_static(b"all"));
    all.add(&SyncGroupRequest::default().with_group_id(group_id("group")).with_assignments(vec![assignment]));
    all.add(&HeartbeatRequest::default().with_group_id(group_id("group")));
    let member = MemberIdentity::default();
    all.add(&LeaveGroupRequest::default().with_group_id(group_id("group")).with_members(vec![member]));
    all.add(&DescribeGroupsRequest::default().with_groups(vec![group_id("group"), group_id("")]));
    all.0
}

/// Returns the frame truncated at every length.
fn truncations(frame: &[u8]) -> impl Iterator<Item = Vec<u8>> + '_ {
    (4..frame.len()).map(|end| {
        let mut cut = frame[..end].to_vec();
        cut[..4].copy_from_slice(&((end - 4) as u32).to_be_bytes());
        cut
    })
}

/// Returns the step with which the single-byte mutations are sampled. It is prime, so that every position and
/// every kind of mutation occurs across all requests.
fn stride() -> usize {
    sized(2003, 101)
}

/// Returns copies of the frame with one mutated byte, sampling one in [`stride`] of all possible mutations.
/// `at` carries the sampling position from one frame to the next.
fn changes<'a>(frame: &'a [u8], at: &'a mut usize) -> impl Iterator<Item = Vec<u8>> + 'a {
    let end = (frame.len() - HEAD) * 255;
    let stride = stride();
    std::iter::from_fn(move || {
        if *at >= end {
            *at -= end;
            return None;
        }
        let mut changed = frame.to_vec();
        changed[HEAD + *at / 255] ^= 1 + (*at % 255) as u8;
        *at += stride;
        Some(changed)
    })
}

/// Sends all frames, many per connection. Some requests block and some have no response, so after the first
/// frame without a response, this continues with the next frame on a new connection. By then, the node has
/// served that frame or closed the connection.
fn send_all(address: SocketAddr, mut frames: &mut [Vec<u8>]) {
    while !frames.is_empty() {
        let some = frames.len().min(AT_ONCE);
        for (n, frame) in (0_u32..).zip(&mut frames[..some]) {
            if frame.len() >= HEAD {
                frame[8..HEAD].copy_from_slice(&n.to_be_bytes());
            }
        }
        let mut client = Client::connect(address);
        // A frame of length 0 closes the connection, even if the frames before it wait for something.
        let all = [&frames[..some].concat()[..], &[0; 4]].concat();
        // The node may close the connection during the write.
        let _ = client.write(&all);
        let mut done = 0;
        while let Some(answer) = client.next_frame() {
            let correlation = answer.first_chunk().map(|bytes| u32::from_be_bytes(*bytes));
            let correlation = correlation.expect("an answer has a head") as usize;
            assert!(correlation >= done && correlation < some, "answers come in order, each to a request");
            done = correlation + 1;
        }
        frames = &mut frames[(done + 1).min(some)..];
    }
}

/// Sends the changed copies of each request, on as many connections as there are workers.
fn sweep(
    address: SocketAddr,
    requests: &[Vec<u8>],
    derive: impl Fn(&[Vec<u8>]) -> Vec<Vec<u8>> + Sync,
) -> usize {
    thread::scope(|scope| {
        let workers = requests.chunks(requests.len().div_ceil(2)).map(|some| {
            let derive = &derive;
            scope.spawn(move || {
                let mut sent = 0;
                for request in some.chunks(8) {
                    let mut frames = derive(request);
                    sent += frames.len();
                    send_all(address, &mut frames);
                }
                sent
            })
        });
        let workers: Vec<_> = workers.collect();
        workers.into_iter().map(|worker| worker.join().expect("answers were well-formed")).sum()
    })
}

/// Starts a node with a topic, records and a group. Sends the requests once, so that their caches are filled.
fn prepared(home: &NodeDir) -> (Node, TopicId) {
    let node = home.start(&[]);
    let mut client = node.connect();
    let id = create_topic(&mut client, "live", 1, &[]);
    create_topic(&mut client, "plain", 1, &[]);
    for topic in ["live", "plain"] {
        assert_eq!(produce(&mut client, topic, 0, batch([&b"x"[..]], Producer::NONE)).error_code, 0);
    }
    await_coordinator(&mut client, "group");
    (node, id)
}

fn finish(node: &Node, before: u64, what: usize) {
    node.assert_healthy();
    let mut client = node.connect();
    assert_eq!(read_all(&mut client, "plain", 0), [(0, b"x".to_vec())]);
    let grown = node.peak().saturating_sub(before);
    assert!(grown < 96 * MIB, "{} MiB more after {what} requests", grown / MIB);
}

#[test]
fn survives_truncated_requests() {
    let home = NodeDir::new();
    let (node, id) = prepared(&home);
    let requests = [of_shapes(node.address), sensible(id)].concat();
    node.reset_peak();
    let before = node.resident();
    // The short run truncates each request at every eighth length. Consecutive requests start at different
    // lengths.
    let step = sized(8, 1);
    let sent = sweep(node.address, &requests, |requests| {
        let numbered = requests.iter().enumerate();
        numbered.flat_map(|(n, request)| truncations(request).skip(n % step).step_by(step)).collect()
    });
    finish(&node, before, sent);
    eprintln!("{} requests, {sent} truncations", requests.len());
}

#[test]
fn survives_requests_with_a_changed_byte() {
    let home = NodeDir::new();
    let (node, id) = prepared(&home);
    let requests = [of_shapes(node.address), sensible(id)].concat();
    node.reset_peak();
    let before = node.resident();
    let sent = sweep(node.address, &requests, |requests| {
        let mut at = 0;
        requests.iter().flat_map(|request| changes(request, &mut at).collect::<Vec<_>>()).collect()
    });
    finish(&node, before, sent);
    eprintln!("{} requests, {sent} changes", requests.len());
}

/// Returns Ottla's private Raft requests between controllers: from a possible member, to another node, and
/// without a sender.
fn of_raft() -> Vec<Vec<u8>> {
    let mut all = ValidRequests::default();
    for from in [1, 2, 7] {
        let endpoint = OttlaRaftEndpoint {
            name: StrBytes::from_static_str("CONTROLLER"),
            host: StrBytes::from_static_str("127.0.0.1"),
            port: 1,
            ..OttlaRaftEndpoint::default()
        };
        all.add(&OttlaRaftRequest {
            cluster_id: StrBytes::from_static_str(CLUSTER_ID),
            from,
            to: -1,
            endpoints: vec![endpoint],
            messages: vec![Bytes::from_static(&[8, 5, 16, 1, 24, 2, 32, 1])],
            sender_raft_id: from.into(),
            ..OttlaRaftRequest::default()
        });
    }
    all.0
}

#[test]
fn survives_changed_requests_to_the_controller() {
    let mut cluster = ThreeNodeCluster::start("");
    let node = cluster.nodes.remove(&1).expect("it runs");
    let address = cluster.places[&1].controller();
    let requests = [of_shapes(address), of_raft()].concat();
    assert!(requests.len() > 150, "{}", requests.len());
    let mut at = 0;
    let mut turn = 0;
    let mut derive = |request: &Vec<u8>| {
        turn += 1;
        // Each of these frames is truncated at a quarter of all lengths, so together they cover all lengths.
        let cut = truncations(request).skip(turn % 4).step_by(4);
        cut.chain(changes(request, &mut at).step_by(3)).collect::<Vec<_>>()
    };
    let mut frames: Vec<_> = requests.iter().flat_map(&mut derive).collect();
    let sent = frames.len();
    let half = frames.split_at_mut(sent / 2);
    thread::scope(|scope| {
        for some in [half.0, half.1] {
            scope.spawn(move || send_all(address, some));
        }
    });
    node.assert_healthy();
    for node in cluster.nodes.values() {
        node.assert_healthy();
    }
    eprintln!("{} requests, {sent} derived from them", requests.len());
}
