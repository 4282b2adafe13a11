//! The consumer's membership in its share group.

use std::collections::BTreeMap;

use ottla_client::{Client, Destination, text, topic_name};
use ottla_codec::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use ottla_types::{CollectTree as _, TopicId};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::{
    Exception, Result,
    console_consumers::{
        CLOSE_TIMEOUT, JOIN, LEAVE, RETRY_BACKOFF, heartbeat_interval, is_fenced, member_id,
    },
};

/// The partitions of a member.
pub(super) type Assignment = BTreeMap<TopicId, Vec<i32>>;

/// A member that subscribes to one topic.
pub(super) struct Member<'a> {
    pub(super) client: &'a Client,
    pub(super) group: &'a str,
    pub(super) topic: &'a str,
    pub(super) id: String,
}

impl<'a> Member<'a> {
    pub(super) fn new(client: &'a Client, group: &'a str, topic: &'a str) -> Self {
        Self { client, group, topic, id: member_id() }
    }

    /// Joins the group and sends heartbeats. Publishes each new assignment. Returns only after an error that
    /// is not retriable.
    pub(super) async fn run_heartbeats(&self, assignment_tx: &watch::Sender<Assignment>) -> Exception {
        let publish = |new: Assignment| {
            if *assignment_tx.borrow() != new {
                assignment_tx.send_replace(new);
            }
        };
        let mut epoch = JOIN;
        loop {
            // Every request includes the subscription, so that every response includes the assignment and a
            // lost response does no harm.
            let request = self.request(epoch).with_subscribed_topic_names(Some(vec![topic_name(self.topic)]));
            let pause = match self.send(request).await {
                Ok(response) => {
                    epoch = response.member_epoch;
                    if let Some(assignment) = response.assignment {
                        let topics = assignment.topic_partitions.into_iter();
                        publish(
                            topics.map(|topic| (TopicId(topic.topic_id), topic.partitions)).collect_tree(),
                        );
                    }
                    heartbeat_interval(response.heartbeat_interval_ms)
                }
                Err(error) if is_fenced(&error) => {
                    epoch = JOIN;
                    publish(Assignment::new());
                    RETRY_BACKOFF
                }
                Err(error) if error.retriable => RETRY_BACKOFF,
                Err(error) => return error,
            };
            sleep(pause).await;
        }
    }

    /// Leaves the group. Errors are ignored, because the coordinator removes the member later anyway.
    pub(super) async fn leave(&self) {
        let _ = timeout(CLOSE_TIMEOUT, self.send(self.request(LEAVE))).await;
    }

    fn request(&self, epoch: i32) -> ShareGroupHeartbeatRequest {
        ShareGroupHeartbeatRequest::default()
            .with_group_id(text(self.group).into())
            .with_member_id(text(&self.id))
            .with_member_epoch(epoch)
    }

    async fn send(&self, request: ShareGroupHeartbeatRequest) -> Result<ShareGroupHeartbeatResponse> {
        let response =
            self.client.send("shareGroupHeartbeat", Destination::Group(self.group), request).await?;
        Exception::check(response.error_code, response.error_message.as_deref()).map(|()| response)
    }
}
