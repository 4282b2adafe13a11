//! Moves replicas between the log directories of a broker (KIP-113).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ottla_client::{Client, Error};
use ottla_types::{ErrorCode, NodeId, TopicPartition};
use tokio::time::{Instant, sleep};

use super::{
    commas, failed,
    plan::{Assignment, Dirs, Replica},
    plural, requests,
};
use crate::{Console, Exception, Result};

/// Backoff before retrying the move of a replica that the broker has not created yet.
const PAUSE: Duration = Duration::from_millis(100);

/// The current and future log directories of replicas.
#[derive(Debug, Default)]
pub(super) struct ReplicaLogDirs {
    /// Log directories of the current replicas, which serve requests. Replicas in offline directories are
    /// omitted.
    pub current: Dirs,
    /// Log directories of the future replicas, which are still being copied.
    pub future: Dirs,
}

impl ReplicaLogDirs {
    /// Queries the brokers for the log directories of these replicas.
    ///
    /// # Errors
    /// A broker does not respond, or returns an error.
    pub(super) async fn of<'a>(
        client: &Client,
        replicas: impl IntoIterator<Item = &'a Replica>,
    ) -> Result<Self> {
        let mut brokers: BTreeMap<NodeId, Vec<&TopicPartition>> = BTreeMap::new();
        for replica in replicas {
            brokers.entry(replica.broker).or_default().push(&replica.at);
        }
        let mut replica_dirs = Self::default();
        for (broker, partitions) in brokers {
            replica_dirs.query_broker(client, broker, &partitions).await.map_err(Exception::from_future)?;
        }
        Ok(replica_dirs)
    }

    async fn query_broker(
        &mut self,
        client: &Client,
        broker: NodeId,
        partitions: &[&TopicPartition],
    ) -> Result<(), Error> {
        for dir in client.log_dirs(broker, Some(partitions)).await? {
            for topic in &dir.topics {
                for one in &topic.partitions {
                    let at = TopicPartition::new(topic.name.as_str(), one.partition_index);
                    let dirs = if one.is_future_key { &mut self.future } else { &mut self.current };
                    dirs.insert(Replica { broker, at }, dir.log_dir.to_string());
                }
            }
        }
        Ok(())
    }

    /// True if the replica is in an online log directory and is not being moved.
    pub(super) fn is_settled(&self, replica: &Replica) -> bool {
        self.current.contains_key(replica) && !self.future.contains_key(replica)
    }

    /// Describes the progress of a replica's move to the log directory `target`.
    pub(super) fn progress(&self, replica: &Replica, target: &str) -> String {
        let Replica { broker, at } = replica;
        match (self.current.get(replica), self.future.get(replica)) {
            (None, _) => format!(
                "Partition {at} is not found in any live log dir on broker {broker}. There is likely an \
                 offline log directory on the broker."
            ),
            (Some(dir), None) if dir == target => {
                format!("Reassignment of replica {replica} completed successfully.")
            }
            (Some(dir), None) => {
                format!(
                    "Partition {at} on broker {broker} is not being moved from log dir {dir} to {target}."
                )
            }
            (_, Some(dir)) if dir == target => {
                format!("Reassignment of replica {replica} is still in progress.")
            }
            (_, Some(dir)) => {
                format!(
                    "Partition {at} on broker {broker} is being moved to log dir {dir} instead of {target}."
                )
            }
        }
    }
}

/// Returns the log directories of the replicas on live brokers.
///
/// # Errors
/// The cluster returns an error.
pub(super) async fn current(client: &Client, assignment: &Assignment) -> Result<Dirs> {
    let running = requests::brokers(client).await?;
    let all =
        assignment.iter().flat_map(|(at, ids)| ids.iter().map(|&broker| Replica { broker, at: at.clone() }));
    let replicas: Vec<_> = all.filter(|replica| running.contains(&replica.broker)).collect();
    Ok(ReplicaLogDirs::of(client, &replicas).await?.current)
}

/// Starts moves between log directories. Waits up to `timeout` for the brokers to create their new replicas.
///
/// # Errors
/// The timeout expires, or a broker rejects a move.
pub(super) async fn start(
    client: &Client,
    mut pending: Dirs,
    timeout: Duration,
    console: &mut Console,
) -> Result<()> {
    let begin = Instant::now();
    loop {
        for broker in pending.keys().map(|replica| replica.broker).collect::<BTreeSet<_>>() {
            for replica in start_on(client, broker, &pending).await? {
                if let Some(dir) = pending.remove(&replica) {
                    let whose = format!("replica {} with broker {broker}", replica.at);
                    console.line(format_args!(
                        "Successfully started moving log directory to {dir} for {whose} "
                    ));
                }
            }
        }
        if pending.is_empty() {
            return Ok(());
        }
        if begin.elapsed() >= timeout {
            let s = plural(pending.len());
            let left = commas(pending.keys());
            let text = format!("Timed out before log directory move{s} could be started for: {left}");
            return Err(Exception::terse(text));
        }
        console.flush();
        sleep(PAUSE).await;
    }
}

/// Asks one broker to move its replicas. Returns those that it has accepted.
async fn start_on(client: &Client, broker: NodeId, targets: &Dirs) -> Result<BTreeSet<Replica>> {
    let own: Vec<_> = targets.iter().filter(|(replica, _)| replica.broker == broker).collect();
    let Some((first, _)) = own.first() else { return Ok(BTreeSet::new()) };
    let dirs: Vec<_> = own.iter().map(|(replica, dir)| (&replica.at, dir.as_str())).collect();
    let refused = |replica: &Replica, error: Error| {
        failed(format!("Failed to alter dir for {replica}")).caused_by(Exception::from_future(error))
    };
    let mut started = BTreeSet::new();
    for (at, outcome) in client.move_to_dirs(broker, &dirs).await.map_err(|error| refused(first, error))? {
        let replica = Replica { broker, at };
        match outcome {
            Ok(()) => drop(started.insert(replica)),
            // The broker does not have the replica yet, but remembers the log directory for it.
            Err(error) if error.code() == ErrorCode::REPLICA_NOT_AVAILABLE => {}
            Err(error) => return Err(refused(&replica, error)),
        }
    }
    Ok(started)
}
