//! Tests a broker that runs out of file descriptors. This is a separate test binary, because the limit
//! applies to the whole process.

#[path = "it/support/mod.rs"]
mod support;

use std::{fs::File, sync::Arc};

use ottla_replica_manager::ReplicaManager;
use ottla_types::Millis;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use support::Node;

fn hosted(manager: &Arc<ReplicaManager>, topic: &str) -> usize {
    manager.topic(topic).map_or(0, |topic| topic.replicas().count())
}

#[test]
fn creates_replicas_later_when_descriptors_run_out() {
    let node = Node::new();
    let manager = node.start();
    node.create(&manager, "before", 1);
    // A background thread could close a file later, and so free a descriptor.
    manager.halt();
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(128), maximum: limit.maximum })
        .expect("lowers the limit");
    let mut held = Vec::new();
    while let Ok(file) = File::open("/dev/null") {
        held.push(file);
    }
    node.declare("after", 3);
    node.publish(&manager);
    assert_eq!((hosted(&manager, "after"), manager.failed_dirs()), (0, 0));
    manager.run_scheduled_jobs(Millis(20_000));
    assert_eq!((hosted(&manager, "after"), manager.failed_dirs()), (0, 0), "there are still no descriptors");
    drop(held);
    setrlimit(Resource::Nofile, limit).expect("restores the limit");
    manager.run_scheduled_jobs(Millis(30_000));
    assert_eq!((hosted(&manager, "after"), manager.failed_dirs()), (3, 0));
    assert!(manager.topic("after").expect("hosted").partition(2).expect("hosted").view().is_leader);
    manager.close(1).expect("closes");
}
