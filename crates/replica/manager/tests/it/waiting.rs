//! Long polls and acknowledgements of a partition that is deleted, moved away, or led by another broker.

use std::{
    pin::pin,
    sync::Arc,
    task::{Context, Wake, Waker},
    time::Duration,
};

use ottla_codec::persisted::metadata::PartitionChangeRecord;
use ottla_replica_manager::{AppendOptions, LongPoll, Replica, ReplicaManager, SessionChanges};
use ottla_storage_core::Origin;
use ottla_types::{ErrorCode, NodeId, TopicPartition};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::support::{Node, batch};

const ALL: AppendOptions<'static> =
    AppendOptions { acks: -1, origin: Origin::Client, version: 9, frame: None, leader_epoch: None };

/// The state of partition a-0 at the moment when a long poll is woken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct StateAtWakeup {
    hosted: bool,
    /// The leader in the image.
    leader: Option<NodeId>,
}

struct RecordingWaker {
    manager: Arc<ReplicaManager>,
    found: Mutex<Option<StateAtWakeup>>,
}

impl Wake for RecordingWaker {
    fn wake(self: Arc<Self>) {
        let hosted = self.manager.by_name(&TopicPartition::new("a", 0)).is_some();
        let leader = self.manager.image().partition("a", 0).map(|partition| partition.leader);
        self.found.lock().get_or_insert(StateAtWakeup { hosted, leader });
    }
}

/// Runs `change` while a consumer's long poll waits on `replica`. Returns the state that the poll saw when it
/// was woken.
fn state_at_wakeup(
    manager: &Arc<ReplicaManager>,
    replica: &Replica,
    change: impl FnOnce(),
) -> Option<StateAtWakeup> {
    let poll = LongPoll::new(1);
    assert!(poll.watch(replica, &replica.view(), false), "no news yet");
    let witness = Arc::new(RecordingWaker { manager: Arc::clone(manager), found: Mutex::default() });
    let waker = Waker::from(Arc::clone(&witness));
    let mut waiting = pin!(poll.wait_until(Instant::now() + Duration::from_secs(3600)));
    assert!(waiting.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    change();
    *witness.found.lock()
}

/// Returns an empty change of partition 0.
fn change_of(replica: &Replica) -> PartitionChangeRecord {
    PartitionChangeRecord::default().with_topic_id(replica.id().topic.0).with_partition_id(0)
}

fn moved_to(replica: &Replica, broker: NodeId) -> PartitionChangeRecord {
    change_of(replica).with_replicas(Some(vec![broker])).with_isr(Some(vec![broker])).with_leader(broker)
}

#[tokio::test]
async fn finds_no_replica_when_its_topic_is_deleted() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create(&manager, "a", 1);
    let found = state_at_wakeup(&manager, &replica, || node.delete(&manager, "a"));
    assert_eq!(found, Some(StateAtWakeup { hosted: false, leader: None }));
}

#[tokio::test]
async fn finds_no_replica_when_it_is_moved_away() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create(&manager, "a", 1);
    let found = state_at_wakeup(&manager, &replica, || node.apply(&manager, moved_to(&replica, 2)));
    assert_eq!(found, Some(StateAtWakeup { hosted: false, leader: Some(2) }));
    assert!(manager.topic("a").is_none() && manager.topic_by_id(replica.id().topic).is_none());
}

#[tokio::test]
async fn keeps_the_other_partitions_when_one_is_moved_away() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create(&manager, "a", 2);
    node.apply(&manager, moved_to(&replica, 2));
    let topic = manager.topic("a").expect("partition 1 is here");
    assert!(topic.partition(0).is_none() && topic.partition(1).is_some_and(|other| other.view().is_leader));
}

#[tokio::test]
async fn finds_the_new_leader_when_another_broker_leads() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create_replicated(&manager, "a", &[1, 2, 3]);
    // This broker stops leading, then it follows another leader. Consumers can wait at followers, too.
    for leader in [2, 3] {
        let lead = change_of(&replica).with_leader(leader);
        let found = state_at_wakeup(&manager, &replica, || node.apply(&manager, lead));
        assert_eq!(found, Some(StateAtWakeup { hosted: true, leader: Some(leader) }));
    }
    let found = state_at_wakeup(&manager, &replica, || node.delete(&manager, "a"));
    assert_eq!(found, Some(StateAtWakeup { hosted: false, leader: None }));
}

#[tokio::test]
async fn refuses_to_wait_when_the_replica_has_gone() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create_replicated(&manager, "a", &[1, 2]);
    node.apply(&manager, change_of(&replica).with_leader(-1));
    let seen = replica.view();
    node.delete(&manager, "a");
    assert_eq!(replica.view(), seen, "there was no leader before, and there is none now");
    assert!(!LongPoll::new(1).watch(&replica, &seen, false));
}

#[tokio::test]
async fn says_why_acks_all_failed_when_the_replica_goes() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create_replicated(&manager, "a", &[1, 2]);
    let appended = manager.append(&replica, &batch(1), &ALL).expect("appended");
    assert_eq!(appended.pending_ack.ready(), None);
    node.delete(&manager, "a");
    assert_eq!(appended.pending_ack.ready(), Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));

    let replica = node.create_replicated(&manager, "a", &[1, 2]);
    let appended = manager.append(&replica, &batch(1), &ALL).expect("appended");
    node.apply(&manager, moved_to(&replica, 2));
    assert_eq!(appended.pending_ack.ready(), Some(ErrorCode::NOT_LEADER_OR_FOLLOWER));
}

/// Returns a new fetch session of a consumer, with `replica` registered in slot 0.
fn session_of(replica: &Arc<Replica>) -> Arc<SessionChanges> {
    let changes = SessionChanges::new(false);
    replica.subscribe(&changes, 0, changes.take().1);
    changes
}

#[tokio::test]
async fn reports_only_one_append_to_a_session_that_does_not_read() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create(&manager, "a", 1);
    let changes = session_of(&replica);
    for reported in [vec![0], vec![], vec![]] {
        manager.append(&replica, &batch(1), &AppendOptions { acks: 1, ..ALL }).expect("appended");
        assert_eq!((changes.take().0, Arc::strong_count(&changes)), (reported, 1));
    }
}

#[tokio::test]
async fn drops_a_session_when_it_forgets_the_replica_or_ends() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create(&manager, "a", 1);
    let ends: [fn(&SessionChanges); 2] = [|changes| changes.unsubscribe(0), SessionChanges::close];
    for end in ends {
        let changes = session_of(&replica);
        let (_, mark) = changes.take();
        replica.subscribe(&changes, 0, mark);
        assert_eq!(Arc::strong_count(&changes), 2);
        end(&changes);
        replica.subscribe(&changes, 0, mark);
        assert_eq!(Arc::strong_count(&changes), 1, "a request that is still reading comes too late");
    }
}
