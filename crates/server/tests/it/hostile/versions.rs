//! Tests that every version of every request gets a response in the format of that version.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use ottla_codec::{
    guard::{Limits, check_response},
    header::parse_response,
    samples::{self, Fill},
};

use super::{
    Random,
    mutations::{frame, served},
};
use crate::support::{Client, TIMEOUT, cluster::ThreeNodeCluster};

const PRODUCE: i16 = 0;
/// Number of samples per version that are tried with the short timeout. If none gets a response, as many
/// follow with the long timeout.
const TRIES: u32 = 12;
/// Short timeout for a response, because some sample requests block until an event.
const WAIT: Duration = Duration::from_millis(400);
/// Long timeout for a response, because a node whose disk stalls can miss all the short ones.
const LONG_WAIT: Duration = Duration::from_secs(10);

/// True if a sample of this version is answered. False if it waits or its connection closes.
fn is_answered(address: SocketAddr, key: i16, version: i16, random: &mut Random) -> bool {
    (0..2 * TRIES).any(|turn| {
        let fill = if turn % 2 == 0 { Fill::All } else { Fill::Some };
        let body = samples::request(key, version, fill, &mut || random.next()).expect("it is known");
        let mut client = Client::connect(address);
        client.write(&frame(key, version, &body)).expect("sent");
        let wait = if turn < TRIES { WAIT } else { LONG_WAIT };
        client.stream.set_read_timeout(Some(wait)).expect("it can be set");
        if client.stream.peek(&mut [0]).unwrap_or(0) == 0 {
            return false;
        }
        client.stream.set_read_timeout(Some(TIMEOUT)).expect("it can be set");
        let mut answer = client.next_frame().expect("it has begun");
        parse_response(key, version, &mut answer).expect("a response head");
        let shape = check_response(key, version, &answer, &Limits::KAFKA);
        assert!(shape.is_ok(), "API {key} version {version}: {shape:?}");
        true
    })
}

fn all_are_answered(address: SocketAddr) {
    let mut random = Random::new(45);
    let mut silent = BTreeSet::new();
    for (key, versions) in served(address) {
        for version in versions {
            // These versions are advertised because old clients look for them, but they are not served.
            let probed = key == PRODUCE && version < 3;
            if !probed && !is_answered(address, key, version, &mut random) {
                silent.insert((key, version));
            }
        }
    }
    assert!(silent.is_empty(), "never answered: {silent:?}");
}

#[test]
fn answers_every_version_in_its_form() {
    let cluster = ThreeNodeCluster::start("");
    let node = cluster.anyone();
    all_are_answered(node.address);
    for place in cluster.places.values() {
        all_are_answered(place.controller());
    }
    for node in cluster.nodes.values() {
        node.assert_healthy();
    }
}
