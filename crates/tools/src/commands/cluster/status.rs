//! `ottla cluster status`: the health of a cluster on one screen.
//!
//! The command prints the problems that it finds, a table of brokers, and a summary of the quorum, versions,
//! partitions, groups and *moves* (running reassignments and moves between log directories). It exits with
//! [`UNHEALTHY`] if the cluster has a problem. It combines two views of the cluster:
//!
//! - The [`BalancerSnapshot`] has the brokers, disks, replicas, sizes and moves, and fills the tables. It is
//!   also available from Apache Kafka brokers.
//! - The [`ClusterSnapshot`] has the health reports that only Ottla nodes provide, such as which other nodes
//!   they can reach. For Apache Kafka brokers, it is completed from the first view. The [`Diagnosis`] is
//!   derived from it, and consists of *findings* about nodes, disks, partitions and groups.

use std::collections::BTreeMap;

use anyhow::Result;
use ottla_balancer_core::{Broker, Dir, Load, Partition, Quorum};
use ottla_balancer_manager::BalancerSnapshot;
use ottla_client::Client;
use ottla_diagnosis::{BrokerState, ClusterSnapshot, Diagnosis, QuorumState};
use ottla_gatherer::{CLUSTER, GROUPS, add_kafka_brokers, gather};
use ottla_report::{Build, PartitionCondition, network};
use ottla_types::{NodeId, TopicPartition, is_protected_topic};
use serde_json::{Value, json};

use super::{Output, UNHEALTHY, count, few, findings, size, snapshot_with_quorum};
use crate::{commands::output::partition_object, java::join};

pub(super) const NO_CONTROLLER: &str = "No active controller answers. Start a majority of the quorum's voters. \
     If they are running, check the network, and try another broker in --bootstrap-server.";
/// Maximum number of moves in the text output.
const SHOWN_MOVES: usize = 10;

/// The data that the command has collected from the cluster, and the diagnosis derived from it.
struct Status {
    balancer_snapshot: BalancerSnapshot,
    quorum: Option<Quorum>,
    loads: Vec<Load>,
    snapshot: ClusterSnapshot,
    diagnosis: Diagnosis,
}

/// Prints the status, and returns the exit code. With `brokers_only`, groups are neither queried nor
/// diagnosed.
pub(super) async fn run(client: &Client, brokers_only: bool, output: &mut Output) -> Result<u8> {
    let status = collect(client, brokers_only).await?;
    let program = output.command_prefix.clone();
    output.print_json(|| status.object(&program));
    status.print(output);
    Ok(if status.diagnosis.is_healthy() { 0 } else { UNHEALTHY })
}

/// Returns the output of `ottla cluster status --json`, without connection options in suggested commands.
pub(in crate::commands) async fn status_as_json(client: &Client) -> Result<Value> {
    Ok(collect(client, false).await?.object("ottla cluster"))
}

async fn collect(client: &Client, brokers_only: bool) -> Result<Status> {
    // `quorum` is `None` if no active controller responds.
    let (balancer_snapshot, quorum) = snapshot_with_quorum(client).await?;
    let (_, mut snapshot) =
        gather(client, if brokers_only { CLUSTER } else { CLUSTER | GROUPS }, None).await?;
    snapshot.controllers = quorum.clone().map_or(QuorumState::Silent, QuorumState::Known);
    add_kafka_brokers(&mut snapshot, &balancer_snapshot.cluster);
    let diagnosis = if brokers_only { Diagnosis::of_service(&snapshot) } else { Diagnosis::of(&snapshot) };
    Ok(Status { loads: balancer_snapshot.cluster.loads(), balancer_snapshot, quorum, snapshot, diagnosis })
}

impl Status {
    fn state(&self, broker: &Broker) -> &'static str {
        BrokerState::of(&self.snapshot, broker.id).name()
    }

    fn partitions_with(&self, condition: PartitionCondition) -> Value {
        let topics = self.snapshot.layout.iter().flat_map(|layout| &layout.states);
        topics
            .flat_map(|it| it.with(condition).iter().map(|index| partition_object(&it.name, *index)))
            .collect()
    }

    fn brokers(&self) -> impl Iterator<Item = (&Broker, &Load)> {
        self.balancer_snapshot.cluster.brokers.iter().zip(&self.loads)
    }

    fn address(&self, id: NodeId) -> Option<String> {
        let (host, port) = &self.balancer_snapshot.node(id)?.address;
        Some(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
    }

    fn moves(&self) -> impl Iterator<Item = (TopicPartition, &Partition)> {
        let moving =
            self.balancer_snapshot.cluster.partitions().filter(|(_, partition)| partition.is_moving());
        moving.map(|(topic, partition)| (topic.name_of(partition), partition))
    }

    /// Returns the build of each broker and controller. It is `None` for Kafka nodes and unresponsive nodes.
    fn builds(&self) -> BTreeMap<NodeId, Option<&Build>> {
        let brokers = self.balancer_snapshot.cluster.brokers.iter().map(|broker| broker.id);
        let voters = self.quorum.iter().flat_map(|quorum| &quorum.voters).map(|voter| voter.id);
        let mut builds = BTreeMap::new();
        builds.extend(brokers.chain(voters).map(|id| (id, None)));
        builds.extend(self.snapshot.network.iter().map(|view| (view.id, view.build.as_ref())));
        builds
    }

    fn print_versions(&self, output: &mut Output) {
        let mut nodes = BTreeMap::<String, Vec<NodeId>>::new();
        for (id, build) in self.builds() {
            nodes.entry(build.map_or_else(|| "unknown".to_owned(), Build::to_string)).or_default().push(id);
        }
        let entries: Vec<_> =
            nodes.iter().map(|(build, ids)| format!("{build} on {}", join(ids, ", "))).collect();
        output.line(format_args!("Versions:   {}", entries.join("; ")));
    }

    fn print(&self, output: &mut Output) {
        let BalancerSnapshot { id, cluster, .. } = &self.balancer_snapshot;
        findings::print(id, &self.diagnosis, output);
        output.line("");
        let rows = self.brokers().map(|(broker, load)| {
            [
                broker.id.to_string(),
                self.address(broker.id).unwrap_or_else(|| "not registered".into()),
                broker.rack.clone().unwrap_or_else(|| "-".into()),
                self.state(broker).to_owned(),
                load.replicas.to_string(),
                load.leaders.to_string(),
                if broker.running { size(load.bytes) } else { "-".into() },
                broker.dirs.iter().map(disk).collect::<Vec<_>>().join(", "),
            ]
        });
        output.table(["BROKER", "ADDRESS", "RACK", "STATE", "REPLICAS", "LEADERS", "SIZE", "DISKS"], rows);
        output.line("");
        if let Some(Quorum { leader, voters }) = &self.quorum {
            let voters = few(voters.iter().map(|voter| match voter.current {
                true => voter.id.to_string(),
                false => format!("{} (not caught up)", voter.id),
            }));
            output.line(format_args!("Quorum:     leader {leader}, voters {voters}"));
        }
        self.print_versions(output);
        let [user, internal] = [false, true].map(|is_internal| {
            let topics = cluster.topics.iter().filter(|topic| is_protected_topic(&topic.name) == is_internal);
            (topics.clone().map(|topic| topic.partitions.len()).sum::<usize>(), topics.count())
        });
        output.line(format_args!(
            "Partitions: {} in {}, and {} internal",
            user.0,
            count(user.1, "topic"),
            internal.0
        ));
        if !self.diagnosis.groups.is_empty() {
            output.line(format_args!("Groups:     {}", findings::tally(&self.diagnosis.groups)));
        }
        self.print_moves(output);
        self.print_network(output);
    }

    /// Prints the largest clock skew and, for each node that may be down, the observations that suggest it.
    fn print_network(&self, output: &mut Output) {
        if self.snapshot.network.len() > 1 {
            let skew_ms =
                self.snapshot.network.iter().map(|view| view.skew_ms.unsigned_abs()).max().unwrap_or(0);
            output.line(format_args!("Clocks:     largest skew {:.1} s", skew_ms as f64 / 1000.0));
        }
        let mut silent = network::find_problems(&self.snapshot.network);
        silent.retain(|problem| problem.may_be_down);
        if !silent.is_empty() {
            output.line("Network:    some nodes are down or unreachable");
            silent.iter().for_each(|problem| output.line(format_args!("  {}", problem.evidence)));
        }
    }

    fn print_moves(&self, output: &mut Output) {
        let left = self.moves().map(|(_, partition)| partition.bytes_left()).fold(0, u64::saturating_add);
        match self.moves().count() {
            0 if self.quorum.is_none() => output.line("Moves:      unknown"),
            0 => output.line("Moves:      none"),
            moves => output.line(format_args!("Moves:      {moves}, with {} left", size(left))),
        }
        for (name, partition) in self.moves().take(SHOWN_MOVES) {
            let [from, to] = replicas_before_and_after(partition);
            let left = size(partition.bytes_left());
            let direction = match partition.is_reassigning() {
                true => format!("{} -> {}", join(&from, ","), join(&to, ",")),
                false => "to another log directory".to_owned(),
            };
            output.line(format_args!("  {name}: {direction}, {left} left"));
        }
    }

    /// Returns the JSON output. `program` is the prefix of the commands that the findings suggest.
    fn object(&self, program: &str) -> Value {
        let brokers = self.brokers().map(|(broker, load)| {
            let dirs = broker.dirs.iter().map(|dir| {
                let Dir { path, total_bytes, free_bytes, .. } = dir;
                json!({ "path": path, "total_bytes": total_bytes, "free_bytes": free_bytes, "state": dir_state(dir) })
            });
            json!({
                "id": broker.id, "rack": broker.rack, "address": self.address(broker.id), "state": self.state(broker),
                "replica_count": load.replicas, "leader_count": load.leaders, "bytes": load.bytes,
                "dirs": Value::from_iter(dirs),
            })
        });
        let quorum = self.quorum.as_ref().map(|Quorum { leader, voters }| {
            let voters = voters.iter().map(|it| json!({ "id": it.id, "lag": it.lag, "current": it.current }));
            json!({ "leader": leader, "voters": Value::from_iter(voters) })
        });
        let moves = self.moves().map(|(name, partition)| {
            let [from, to] = replicas_before_and_after(partition);
            let left = partition.bytes_left();
            json!({ "topic": &*name.topic, "partition": name.partition, "from": from, "to": to, "bytes_left": left })
        });
        let network = self.snapshot.network.iter().map(
            |view| json!({ "id": view.id, "clock_skew_ms": view.skew_ms, "unreachable": view.unreachable }),
        );
        let versions = self.builds().into_iter().map(|(id, build)| {
            let version = build.map(|build| &build.version);
            let commit = build.and_then(|build| build.commit.as_ref());
            json!({ "id": id, "ottla_version": version, "commit": commit })
        });
        json!({
            "cluster_id": self.balancer_snapshot.id, "healthy": self.diagnosis.is_healthy(),
            "problems": findings::problems(&self.diagnosis, program),
            "findings": findings::objects(&self.diagnosis.cluster, program),
            "groups": Value::from_iter(self.diagnosis.groups.iter().map(|it| findings::group_object(it, program))),
            "brokers": Value::from_iter(brokers), "quorum": quorum, "moves": Value::from_iter(moves),
            "network": Value::from_iter(network), "versions": Value::from_iter(versions),
            "partition_count": self.balancer_snapshot.cluster.partitions().count(),
            "offline_partitions": self.partitions_with(PartitionCondition::Offline),
            "below_minimum_partitions": self.partitions_with(PartitionCondition::BelowMinimum),
            "under_replicated_partitions": self.partitions_with(PartitionCondition::OutOfSync),
        })
    }
}

/// Returns the brokers of a partition before and after its move.
fn replicas_before_and_after(partition: &Partition) -> [Vec<NodeId>; 2] {
    [partition.brokers().filter(|id| !partition.adding.contains(id)).collect(), partition.target().collect()]
}

fn dir_state(dir: &Dir) -> &'static str {
    match dir.offline {
        true => "offline",
        false if dir.cordoned => "cordoned",
        false => "online",
    }
}

/// Returns the use of a disk, such as `40% of 1.0 TB`.
fn disk(dir: &Dir) -> String {
    if dir.offline || dir.total_bytes == 0 {
        return dir_state(dir).to_owned();
    }
    let used = 100.0 - dir.free_bytes as f64 * 100.0 / dir.total_bytes as f64;
    format!("{used:.0}% of {}{}", size(dir.total_bytes), if dir.cordoned { " (cordoned)" } else { "" })
}
