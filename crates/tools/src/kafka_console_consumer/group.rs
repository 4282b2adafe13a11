//! The part of `kafka-console-consumer` that takes part in a consumer group: heartbeats, rebalances and
//! offset commits.
//!
//! The consumer's main loop calls `heartbeat` and `commit` when their timers expire. The modules `classic`
//! and `modern` send the requests of the classic protocol and of the consumer protocol (KIP-848). This module
//! applies their results to `self.consumer`, which fetches the records. The keys of its `positions()` are the
//! partitions that the member currently owns, and the values are the next offsets to read.
//!
//! - A classic member learns of a rebalance from a heartbeat error. It commits, drops all its partitions, and
//!   joins again. `must_join` stays set until the join has succeeded, so that the next heartbeat timer
//!   retries a failed join.
//! - A modern member gets its assignment with each heartbeat. If that differs from the partitions that it
//!   owns, it commits, switches to the new partitions, and reports them in an immediate heartbeat. If it was
//!   fenced, it drops its partitions without committing.

use std::{collections::BTreeMap, time::Duration};

use ottla_client::{Client, Destination};
use ottla_types::{CollectTree as _, TopicPartition};
use tokio::time::{Instant, timeout};

use super::{
    ConsoleConsumer, classic,
    modern::{self, HeartbeatOutcome},
};
use crate::{
    Exception, Result, Settings,
    client::config,
    console,
    console_consumers::{CLOSE_TIMEOUT, none_if_retriable, try_with_timeout},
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
    /// current positions. New ones start at the group's committed offset, or according to `auto.offset.reset`
    /// if there is none.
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
            // Some leaders were not found, so their partitions would count as owned without being fetched.
            // Drop all partitions, so that the next heartbeat sees that the assignment has not been applied,
            // and tries again.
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
                // `assign` looks up the topics again and calls `subscribe`, which rejoins the group.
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

    /// Applies the result of a modern member's heartbeat. After a change, the next heartbeat is sent
    /// immediately, to acknowledge the new assignment or to rejoin.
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
        let (group, member) = match &self.member {
            Some(Membership::Classic(it)) => (&it.group, (it.id.as_str(), it.generation)),
            Some(Membership::Modern(it)) => (&it.group, (it.id.as_str(), it.epoch)),
            None => return,
        };
        if let Err(error) = self.client.commit(group, Some(member), offsets).await {
            console::error(&format!("WARN Offset commit failed: {}\n", Exception::from(error)));
        }
    }

    /// Commits and leaves the group. Gives up after [`CLOSE_TIMEOUT`], in which case the coordinator removes
    /// the member later.
    pub(super) async fn close(&self) {
        let left = timeout(CLOSE_TIMEOUT, async {
            let Some(member) = &self.member else { return };
            if self.must_join {
                // A JoinGroup request may still be pending, and other members can delay its response for
                // minutes. The coordinator responds in order on each connection, so leave on a new
                // connection.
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
