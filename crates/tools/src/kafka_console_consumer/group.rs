//! Drives the consumer's group membership with either protocol: heartbeats, rebalances and commits.

use std::{collections::BTreeMap, time::Duration};

use ottla_types::{CollectTree as _, TopicPartition};
use tokio::time::{Instant, timeout};

use super::{
    ConsoleConsumer, classic,
    modern::{self, HeartbeatOutcome},
};
use crate::{
    client::{Client, Destination, Settings, config},
    console,
    console_consumers::{CLOSE_TIMEOUT, none_if_retriable, try_with_timeout},
    exception::Result,
};

/// Interval between heartbeats of the classic protocol, and after a heartbeat without a response.
const HEARTBEAT: Duration = Duration::from_secs(3);

/// The consumer as a member of its group.
pub(super) enum Membership<'a> {
    Classic(classic::Member<'a>),
    Modern(modern::Member<'a>),
}

impl<'a> Membership<'a> {
    /// Returns the member for `group.id` and `group.protocol`. `None` if the consumer has no group.
    ///
    /// # Errors
    /// The protocol is unknown, or a setting belongs to the other protocol.
    pub(super) fn of(client: &'a Client, settings: &Settings) -> Result<Option<Self>> {
        let configured = settings.get("group.protocol").unwrap_or("classic");
        let protocol = configured.to_ascii_uppercase();
        let unsupported_keys: &[&str] = match protocol.as_str() {
            "CLASSIC" => &["group.remote.assignor"],
            "CONSUMER" => &["partition.assignment.strategy", "heartbeat.interval.ms", "session.timeout.ms"],
            _ => {
                return Err(config(format!(
                    "Invalid value {configured} for configuration group.protocol: String must be one of (case \
                     insensitive): CONSUMER, CLASSIC"
                )));
            }
        };
        let is_set = |key: &&str| settings.get(key).is_some_and(|value| !value.trim().is_empty());
        let wrong: Vec<&str> = unsupported_keys.iter().copied().filter(is_set).collect();
        if !wrong.is_empty() {
            return Err(config(format!("{} cannot be set when group.protocol={protocol}", wrong.join(", "))));
        }
        Ok(settings.get("group.id").map(|group| match protocol.as_str() {
            "CLASSIC" => Self::Classic(classic::Member::new(client, group.to_owned())),
            _ => Self::Modern(modern::Member::new(client, group.to_owned(), settings)),
        }))
    }

    fn group(&self) -> &str {
        match self {
            Self::Classic(member) => &member.group,
            Self::Modern(member) => &member.group,
        }
    }
}

impl ConsoleConsumer<'_> {
    /// Subscribes to topics. A classic member joins the group now, and a modern member with its next
    /// heartbeat.
    pub(super) async fn subscribe(&mut self, topics: Vec<String>) -> Result<()> {
        match &mut self.member {
            Some(Membership::Classic(member)) => {
                let partitions = member.join(&topics).await?;
                self.next_heartbeat = Instant::now() + HEARTBEAT;
                self.replace_assignment(partitions).await?;
                self.must_join = false;
            }
            Some(Membership::Modern(member)) => member.topics = topics,
            None => {}
        }
        Ok(())
    }

    /// Replaces the consumer's assignment by `partitions`. Those that it already reads continue at their
    /// current positions.
    async fn replace_assignment(&mut self, partitions: Vec<TopicPartition>) -> Result<()> {
        let Some(member) = &self.member else { return Ok(()) };
        let committed = self.client.committed_in(member.group(), &partitions).await?;
        let known_offset = |at: &TopicPartition| {
            let position = self.consumer.positions().get(at).copied();
            let offset =
                position.or_else(|| committed.get(at).copied().flatten().map(|commit| commit.offset))?;
            Some((at.clone(), offset))
        };
        let mut offsets: BTreeMap<_, _> = partitions.iter().filter_map(known_offset).collect_tree();
        let without: Vec<_> = partitions.into_iter().filter(|at| !offsets.contains_key(at)).collect();
        offsets.extend(self.consumer.reset(&without).await?);
        self.consumer.clear();
        let added = self.consumer.add(offsets).await;
        if added.is_err() {
            // Partitions without a leader are not fetched. Clear the assignment, so that the next heartbeat
            // notices that they are missing and tries again.
            self.consumer.clear();
        }
        Ok(added?)
    }

    /// Sends a heartbeat, and takes part in a rebalance if there is one. After a retriable error, the next
    /// heartbeat tries again.
    pub(super) async fn heartbeat(&mut self) -> Result<()> {
        self.next_heartbeat = Instant::now() + HEARTBEAT;
        match &mut self.member {
            Some(Membership::Classic(member)) => {
                if !self.must_join {
                    // Without a response, assume that the member is still in the group.
                    if try_with_timeout(member.heartbeat()).await?.unwrap_or(true) {
                        return Ok(());
                    }
                    self.commit().await;
                    self.consumer.clear();
                    self.must_join = true;
                }
                none_if_retriable(self.assign().await)?;
            }
            Some(Membership::Modern(member)) => {
                let outcome = try_with_timeout(member.heartbeat(self.consumer.positions())).await?;
                if let Some(outcome) = outcome {
                    none_if_retriable(self.reconcile(outcome).await)?;
                }
            }
            None => {}
        }
        Ok(())
    }

    /// Applies the coordinator's assignment. After a change, the next heartbeat is sent immediately to
    /// acknowledge it.
    async fn reconcile(&mut self, outcome: HeartbeatOutcome) -> Result<()> {
        match outcome {
            HeartbeatOutcome::Fenced => self.consumer.clear(),
            HeartbeatOutcome::Assigned { partitions, interval } => {
                if partitions.iter().eq(self.consumer.positions().keys()) {
                    self.next_heartbeat = Instant::now() + interval;
                    return Ok(());
                }
                // Commit first, because the next owner of a partition starts at the committed offset.
                self.commit().await;
                self.replace_assignment(partitions.into_iter().collect()).await?;
            }
        }
        self.next_heartbeat = Instant::now();
        Ok(())
    }

    /// Commits the positions of all partitions. A failure only prints a warning, because the next commit
    /// covers the same offsets.
    pub(super) async fn commit(&self) {
        let offsets = self.consumer.positions();
        if self.commit_interval.is_none() || offsets.is_empty() {
            return;
        }
        let committed = match &self.member {
            Some(Membership::Classic(member)) => member.commit(offsets).await,
            Some(Membership::Modern(member)) => member.commit(offsets).await,
            None => Ok(()),
        };
        if let Err(error) = committed {
            console::error(&format!("WARN Offset commit failed: {error}\n"));
        }
    }

    /// Commits and leaves the group. Gives up after [`CLOSE_TIMEOUT`], in which case the coordinator removes
    /// the member later.
    pub(super) async fn close(&self) {
        let left = timeout(CLOSE_TIMEOUT, async {
            let Some(member) = &self.member else { return };
            if self.must_join {
                // Leave on a new connection. The coordinator responds in order on each connection, and the
                // other members can delay its response to the pending join for minutes.
                self.client.disconnect(Destination::Group(member.group())).await;
            } else {
                self.commit().await;
            }
            match member {
                Membership::Classic(member) => member.leave().await,
                Membership::Modern(member) => member.leave().await,
            }
        });
        if left.await.is_err() {
            console::error(
                "WARN The group's coordinator did not answer. The last offsets may not be committed.\n",
            );
        }
    }
}
