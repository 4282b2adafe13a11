//! Share groups with real share coordinators.

use ottla_groups::{
    DeleteGroup,
    modern::MemberHeartbeat,
    share::{ShareHeartbeat, ShareHeartbeatResult},
};
use ottla_net::peer::PeerOptions;
use ottla_share_state::{ShareKey, state::StateConfig};
use ottla_types::{SHARE_STATE_TOPIC, TopicPartitionId};

use super::{
    coordinators::{ask, offsets_topic, partition, topic, with},
    *,
};
use crate::{ClusterBrokers, Coordinators, GroupDependencies, ShareStateClient, ShareStateDependencies};

fn start<C: crate::HostedCoordinator>(parts: C::Dependencies) -> Arc<Coordinators<C>> {
    let clock = Arc::new(TestClock(tokio::time::Instant::now()));
    Coordinators::start(
        1,
        50,
        parts,
        MemoryLog::new(),
        clock,
        Box::new(|| 0),
        tokio::runtime::Handle::current(),
    )
}

fn store() -> Arc<ShareStateClient> {
    ShareStateClient::new(
        start(ShareStateDependencies::new(StateConfig::default())),
        "B",
        &PeerOptions::default(),
    )
}

fn parts_with(store: Arc<ShareStateClient>) -> GroupDependencies {
    GroupDependencies::new(config(), store, Arc::new(ClusterBrokers::new("B", PeerOptions::default())))
}

/// Returns the parts for tests without share groups.
pub(super) fn parts() -> GroupDependencies {
    parts_with(store())
}

async fn beat(groups: &Coordinators, member_epoch: i32) -> ShareHeartbeatResult {
    let member =
        MemberHeartbeat { group_id: "g".into(), member_id: "a".into(), member_epoch, ..Default::default() };
    let beat = ShareHeartbeat { member, topics: Some(Arc::new(["t".into()].into())) };
    ask(groups, beat).await.expect("a coordinator").expect("a valid heartbeat")
}

#[tokio::test(start_paused = true)]
async fn keeps_state_from_first_join_until_group_is_deleted() {
    let [states, read]: [TopicId; 2] =
        ["g5L49SmvR8ONiDztWrwIuw", "h5L49SmvR8ONiDztWrwIuw"].map(|id| id.parse().expect("an id"));
    let records = vec![
        topic(SHARE_STATE_TOPIC, states),
        partition(states, 0, 1, 0),
        topic("t", read),
        partition(read, 0, 1, 0),
    ];
    let image = with(&offsets_topic(), records);
    let store = store();
    let groups = start::<Groups>(parts_with(store.clone()));
    let key = ShareKey { group: "g".into(), partition: TopicPartitionId { topic: read, partition: 0 } };
    assert_eq!(groups.has_share_member(&key.group, "a").await, None);
    store.apply_image(&image);
    groups.apply_image(&image);

    let assignment = beat(&groups, 0).await.assignment.expect("a join gets one");
    assert_eq!(assignment.assigned.keys().collect::<Vec<_>>(), [&key.partition]);
    assert_eq!(store.summary(&key).await.map(|it| it.state_epoch), Ok(2));
    assert_eq!(groups.has_share_member(&key.group, "a").await, Some(true));

    beat(&groups, -1).await;
    assert_eq!(groups.has_share_member(&key.group, "a").await, Some(false));
    assert_eq!(ask(&groups, DeleteGroup("g".into())).await, Ok(ErrorCode::NONE));
    assert_eq!(store.summary(&key).await.map(|it| it.state_epoch), Ok(0));
}
