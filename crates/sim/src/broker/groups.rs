//! Group coordinators. Corresponds to `group.rs` of `ottla-coordinator`.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc};

use ottla_groups::{Answer, Groups, GroupsConfig};
use ottla_types::{ErrorCode, OFFSETS_TOPIC};

use super::{
    Broker,
    coordinator::{Kind, Led, ShardId},
};
use crate::{disk::Disk, env::Env, message::Message};

impl Kind for Groups {
    const TOPIC: &'static str = OFFSETS_TOPIC;

    fn new(_: &Broker) -> Self {
        Self::new(Arc::new(GroupsConfig {
            min_session_timeout_ms: 100,
            initial_rebalance_delay_ms: 100,
            ..GroupsConfig::default()
        }))
    }

    fn shards(broker: &mut Broker) -> &mut BTreeMap<i32, Led<Self>> {
        &mut broker.groups
    }

    fn answer(id: u64, answer: Result<Box<Answer>, ErrorCode>) -> Message {
        Message::GroupAnswer { id, answer }
    }

    fn start_work(_: &mut Broker, _: &mut Env<'_>, _: &mut Disk, _: ShardId, work: Infallible) {
        match work {}
    }
}
