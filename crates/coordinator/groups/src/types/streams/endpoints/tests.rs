//! Tests of the mapping from endpoints to partitions.

use std::{collections::BTreeMap, sync::Arc};

use super::{EndpointPartitions, Endpoints};
use crate::types::{
    modern::CurrentAssignment,
    streams::{
        Endpoint, Role, Streams, Task,
        topology::tests::{image, topology},
    },
};

fn task(role: Role, subtopology: &str, partition: i32) -> Task {
    Task { role, subtopology: subtopology.into(), partition }
}

#[test]
fn lists_only_existing_partitions_of_input_topics() {
    let configured = topology(&["a b gone | | r | c", "a | r"]).configure(&image("a=1 b=3 gone=3 r=3 c=3"));
    let tasks = [
        task(Role::Active, "0", 0),
        task(Role::Active, "0", 2),
        task(Role::Active, "1", 0),
        task(Role::Active, "unknown", 0),
        task(Role::Standby, "1", 2),
        task(Role::Warmup, "1", 1),
    ];
    let current: CurrentAssignment<Streams> = CurrentAssignment {
        assigned: tasks.into_iter().map(|task| (task, 0)).collect(),
        revoking: BTreeMap::from([(task(Role::Active, "0", 1), 0)]),
        ..CurrentAssignment::default()
    };
    let endpoint = Endpoint { host: "host".into(), port: 80 };
    let endpoints = Endpoints {
        topology: Arc::new(configured.expect("a valid topology")),
        members: vec![(endpoint.clone(), Arc::new(current))],
    };
    let wanted = EndpointPartitions {
        endpoint,
        active: BTreeMap::from([("a".into(), vec![0]), ("b".into(), vec![0, 2]), ("r".into(), vec![0])]),
        standby: BTreeMap::from([("r".into(), vec![1, 2])]),
    };
    assert_eq!(endpoints.partitions(&image("a=1 b=3 r=3 c=3")), [wanted]);
}
