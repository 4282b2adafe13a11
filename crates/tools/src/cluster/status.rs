//! `ottla cluster status`: the health of a cluster on one screen.

use anyhow::Result;
use ottla_balancer_core::{Broker, Dir, Load, Partition, Quorum, Unhealthy};
use ottla_balancer_manager::Survey;
use ottla_client::Client;
use ottla_report::network::{NodeView, findings};
use ottla_types::{NodeId, TopicPartition};
use serde_json::{Value, json};

use super::{Output, UNHEALTHY, count, few, look, plan::table, size};
use crate::java::join;

pub(super) const NO_CONTROLLER: &str = "No active controller answers. Start a majority of the quorum's voters. \
     If they run, check the network, and name another broker in --bootstrap-server.";
/// Use of a disk in percent from which it is a problem.
const NEARLY_FULL: u8 = 95;
/// Number of moves that the text shows.
const SHOWN_MOVES: usize = 10;

struct Status {
    survey: Survey,
    quorum: Option<Quorum>,
    loads: Vec<Load>,
    unhealthy: Unhealthy,
    /// The views of the nodes that have told theirs.
    network: Vec<NodeView>,
}

pub(super) async fn run(client: &Client, output: &mut Output) -> Result<u8> {
    let (survey, quorum) = look(client).await?;
    let unhealthy = survey.cluster.unhealthy(None);
    let network = client.network(&survey.nodes).await;
    let status = Status { loads: survey.cluster.loads(), survey, quorum, unhealthy, network };
    let problems = status.problems();
    output.object(|| status.object(&problems));
    status.print(&problems, output);
    Ok(if problems.is_empty() { 0 } else { UNHEALTHY })
}

impl Status {
    fn brokers(&self) -> impl Iterator<Item = (&Broker, &Load)> {
        self.survey.cluster.brokers.iter().zip(&self.loads)
    }

    fn address(&self, id: NodeId) -> Option<String> {
        let (host, port) = &self.survey.node(id)?.address;
        Some(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
    }

    fn moves(&self) -> impl Iterator<Item = (TopicPartition, &Partition)> {
        let moving = self.survey.cluster.partitions().filter(|(_, partition)| partition.is_moving());
        moving.map(|(topic, partition)| (topic.name_of(partition), partition))
    }

    /// Returns one text for each problem, the worst first.
    fn problems(&self) -> Vec<String> {
        let mut found = Vec::from_iter(self.quorum.is_none().then(|| NO_CONTROLLER.to_owned()));
        let Unhealthy { offline, below_minimum, under_replicated } = &self.unhealthy;
        for (names, state) in [
            (offline, "offline"),
            (below_minimum, "below min.insync.replicas"),
            (under_replicated, "with a replica out of sync"),
        ] {
            if !names.is_empty() {
                found.push(format!("{} {state}: {}.", count(names.len(), "partition"), few(names)));
            }
        }
        for Broker { id, running, dirs, .. } in &self.survey.cluster.brokers {
            if !running && self.network.iter().any(|view| view.id == *id) {
                found.push(format!(
                    "Broker {id} runs, but is fenced or stalled. Check its log and its network."
                ));
            } else if !running {
                found.push(format!(
                    "Broker {id} is down. Start it, or remove it with: ottla cluster drain {id} --unregister"
                ));
            }
            for dir in dirs.iter().filter(|dir| dir.offline || dir.room(NEARLY_FULL) < 0) {
                let fault = match dir.offline {
                    true => "has failed. Replace the disk, and restart the broker",
                    false => "is nearly full. Free space, or run: ottla cluster balance",
                };
                found.push(format!("Log directory {} of broker {id} {fault}", dir.path));
            }
        }
        let behind = self.quorum.iter().flat_map(|quorum| &quorum.voters).filter(|voter| !voter.current);
        found.extend(behind.map(|voter| format!("Voter {} of the quorum is down or behind.", voter.id)));
        // A node that is down is a problem above already.
        let faults = findings(&self.network).into_iter().filter(|fault| !fault.may_be_down);
        found.extend(faults.map(|fault| format!("{} {}", fault.fact, fault.remedy)));
        found
    }

    fn print(&self, problems: &[String], output: &mut Output) {
        let Survey { id, cluster, .. } = &self.survey;
        let verdict = if problems.is_empty() {
            "is healthy.".to_owned()
        } else {
            format!("has {}:", count(problems.len(), "problem"))
        };
        output.line(format_args!("Cluster {id} {verdict}"));
        problems.iter().for_each(|problem| output.line(format_args!("  - {problem}")));
        output.line("");
        let rows = self.brokers().map(|(broker, load)| {
            [
                broker.id.to_string(),
                self.address(broker.id).unwrap_or_else(|| "not registered".into()),
                broker.rack.clone().unwrap_or_else(|| "-".into()),
                state(broker).to_owned(),
                load.replicas.to_string(),
                load.leaders.to_string(),
                if broker.running { size(load.bytes) } else { "-".into() },
                broker.dirs.iter().map(disk).collect::<Vec<_>>().join(", "),
            ]
        });
        table(["BROKER", "ADDRESS", "RACK", "STATE", "REPLICAS", "LEADERS", "SIZE", "DISKS"], rows, output);
        output.line("");
        if let Some(Quorum { leader, voters }) = &self.quorum {
            let voters = few(voters.iter().map(|voter| match voter.current {
                true => voter.id.to_string(),
                false => format!("{} (down or behind)", voter.id),
            }));
            output.line(format_args!("Quorum:     leader {leader}, voters {voters}"));
        }
        let topics = count(cluster.topics.len(), "topic");
        output.line(format_args!("Partitions: {} in {topics}", cluster.partitions().count()));
        self.print_moves(output);
        self.print_network(output);
    }

    fn print_network(&self, output: &mut Output) {
        if self.network.len() > 1 {
            let skew_ms = self.network.iter().map(|view| view.skew_ms.unsigned_abs()).max().unwrap_or(0);
            output.line(format_args!("Clocks:     largest skew {:.1} s", skew_ms as f64 / 1000.0));
        }
        let mut silent = findings(&self.network);
        silent.retain(|fault| fault.may_be_down);
        if !silent.is_empty() {
            output.line("Network:    some nodes are down or cut off");
            silent.iter().for_each(|fault| output.line(format_args!("  {}", fault.fact)));
        }
    }

    fn print_moves(&self, output: &mut Output) {
        let left = self.moves().map(|(_, partition)| partition.bytes_left()).fold(0, u64::saturating_add);
        match self.moves().count() {
            0 if self.quorum.is_none() => output.line("Moves:      unknown"),
            0 if self.survey.cluster.has_own_throttle() => {
                output
                    .line("Moves:      none, but a throttle is left. Remove it with: ottla cluster balance");
            }
            0 if self.brokers().any(|(broker, load)| broker.is_cordoned() && load.replicas > 0) => {
                output
                    .line("Moves:      none, but a cordoned broker has replicas. Run: ottla cluster balance");
            }
            0 => output.line("Moves:      none"),
            moves => output.line(format_args!("Moves:      {moves}, with {} left", size(left))),
        }
        for (name, partition) in self.moves().take(SHOWN_MOVES) {
            let [from, to] = ends(partition);
            let left = size(partition.bytes_left());
            let way = match partition.is_reassigned() {
                true => format!("{} -> {}", join(&from, ","), join(&to, ",")),
                false => "to another log directory".to_owned(),
            };
            output.line(format_args!("  {name}: {way}, {left} left"));
        }
    }

    fn object(&self, problems: &[String]) -> Value {
        let brokers = self.brokers().map(|(broker, load)| {
            let dirs = broker.dirs.iter().map(|dir| {
                let Dir { path, total_bytes, free_bytes, .. } = dir;
                json!({ "path": path, "total_bytes": total_bytes, "free_bytes": free_bytes, "state": dir_state(dir) })
            });
            json!({
                "id": broker.id, "rack": broker.rack, "address": self.address(broker.id), "state": state(broker),
                "replicas": load.replicas, "leaders": load.leaders, "bytes": load.bytes,
                "dirs": Value::from_iter(dirs),
            })
        });
        let quorum = self.quorum.as_ref().map(|Quorum { leader, voters }| {
            let voters = voters.iter().map(|it| json!({ "id": it.id, "lag": it.lag, "current": it.current }));
            json!({ "leader": leader, "voters": Value::from_iter(voters) })
        });
        let moves = self.moves().map(|(name, partition)| {
            let [from, to] = ends(partition);
            let left = partition.bytes_left();
            json!({ "partition": name.to_string(), "from": from, "to": to, "bytes_left": left })
        });
        let network = self.network.iter().map(
            |view| json!({ "id": view.id, "clock_skew_ms": view.skew_ms, "unreachable": view.unreachable }),
        );
        let names = |names: &[TopicPartition]| Value::from_iter(names.iter().map(ToString::to_string));
        json!({
            "cluster_id": self.survey.id, "healthy": problems.is_empty(), "problems": problems,
            "brokers": Value::from_iter(brokers), "quorum": quorum, "moves": Value::from_iter(moves),
            "network": Value::from_iter(network),
            "partitions": {
                "total": self.survey.cluster.partitions().count(),
                "offline": names(&self.unhealthy.offline),
                "below_minimum": names(&self.unhealthy.below_minimum),
                "under_replicated": names(&self.unhealthy.under_replicated),
            },
        })
    }
}

/// Returns the brokers of a partition before and after its move.
fn ends(partition: &Partition) -> [Vec<NodeId>; 2] {
    [partition.brokers().filter(|id| !partition.adding.contains(id)).collect(), partition.target().collect()]
}

fn state(broker: &Broker) -> &'static str {
    match broker.running {
        true if broker.is_cordoned() => "cordoned",
        true => "running",
        false => "down",
    }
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
