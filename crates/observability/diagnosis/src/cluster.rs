//! Derives the findings on controllers, brokers, disks and the network from a [`ClusterSnapshot`].
//!
//! A finding is one entry of the diagnosis that the console and `ottla cluster status` print, with a
//! severity, the evidence and a remedy. The snapshot was collected with one user's permissions, and this file
//! uses these parts of it:
//!
//! - `brokers`: the registered brokers, and whether they are fenced.
//! - `reports`: the status report of each unfenced broker that has answered, which includes its disks.
//! - `network`: each node's view of which other nodes it can reach. Fenced brokers are asked too, so a view
//!   without a report shows that the process of a fenced broker is running.
//! - `layout`: the state of all topics and the number of replicas on each broker, as one broker sees them.
//!
//! Missing information never counts as healthy, but becomes a finding with the severity `Unknown`. To drain a
//! broker means to move all its replicas to other brokers.

use std::collections::HashSet;

use ottla_report::{LogDirReport, PartitionCondition, TopicState, network, section};
use ottla_types::NodeId;

use crate::{
    Broker, ClusterSnapshot, Finding, QuorumState,
    Severity::{self, Critical, Good, Note, Unknown, Warning},
    SuggestedAction,
    text::count,
};

/// Fraction of a disk in use from which a warning is reported.
const NEARLY_FULL: f64 = 0.95;
/// The remedy for replicas that are out of service, if it is unknown whether their brokers are running.
pub(crate) const CHECK_REPLICAS: &str = "Start the brokers of the missing replicas if they are stopped, and otherwise check their network and disks.";

/// The state of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerState {
    /// It answers.
    Running,
    /// It answers, and none of its log dirs accepts new replicas.
    Cordoned,
    /// It does not answer, although the controller has not fenced it.
    Silent,
    /// Its process answers, but the controller has fenced it.
    Fenced,
    /// It is fenced or not registered, and does not answer.
    Down,
}

impl BrokerState {
    /// Determines the state of a broker.
    #[must_use]
    pub fn of(snapshot: &ClusterSnapshot, id: NodeId) -> Self {
        let is_cordoned = |disks: &[LogDirReport]| {
            disks.iter().any(|it| it.is_cordoned) && disks.iter().all(|it| it.is_cordoned || it.is_offline)
        };
        match snapshot.reports.get(&id) {
            Some(report) if is_cordoned(&report.disks) => Self::Cordoned,
            Some(_) => Self::Running,
            None if snapshot.brokers.iter().any(|it| it.id == id && !it.is_fenced) => Self::Silent,
            None if snapshot.network.iter().any(|view| view.id == id) => Self::Fenced,
            None => Self::Down,
        }
    }

    /// Returns the label that tables show.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["running", "cordoned", "no answer", "fenced", "down"][self as usize]
    }

    /// Returns the severity of the state.
    #[must_use]
    pub fn severity(self) -> Severity {
        match self {
            Self::Running => Good,
            Self::Cordoned => Note,
            Self::Silent | Self::Fenced | Self::Down => Critical,
        }
    }
}

/// Returns the findings on the quorum, brokers, disks and network, and on what the user may not see of them.
pub(crate) fn findings(snapshot: &ClusterSnapshot) -> Vec<Finding> {
    let mut findings = of_quorum(snapshot);
    findings.extend(broker_ids(snapshot).into_iter().filter_map(|id| of_broker(snapshot, id)));
    for (id, report) in &snapshot.reports {
        let is_cordoned = BrokerState::of(snapshot, *id) == BrokerState::Cordoned;
        let disks = report.disks.iter().filter_map(|disk| disk_finding(*id, disk));
        // A cordoned broker already has a finding, so the note is not repeated for each of its disks.
        findings.extend(disks.filter(|finding| finding.is_problem() || !is_cordoned));
    }
    // Skip network failures that a node being down could explain, because such a node already has a finding.
    let problems =
        network::find_problems(&snapshot.network).into_iter().filter(|problem| !problem.may_be_down);
    findings.extend(
        problems.map(|problem| Finding::new(Warning, "network", problem.evidence).remedy(problem.remedy)),
    );
    let lacks_disks = snapshot.reports.values().any(|report| report.denied & section::DISKS != 0);
    if lacks_disks || matches!(snapshot.controllers, QuorumState::Denied) {
        findings.push(hidden("the disks and the quorum", "the cluster"));
    }
    if snapshot.layout.as_ref().is_some_and(|layout| layout.hides_topics) {
        findings.push(hidden("some topics", "all topics, and DescribeConfigs"));
    }
    findings
}

/// Returns the finding that the user may not see `what`, for lack of the permission Describe on `resource`.
pub(crate) fn hidden(what: &str, resource: &str) -> Finding {
    Finding::new(Unknown, "no permission", format!("You may not see {what}, so their state is unknown."))
        .remedy(&format!("That needs the permission Describe on {resource}."))
}

/// Returns the reasons why the list of groups may be incomplete, apart from brokers that are down.
pub(crate) fn missing_groups(snapshot: &ClusterSnapshot) -> Vec<Finding> {
    let missing = |evidence: String| Finding::new(Unknown, "groups unknown", evidence);
    let mut findings = Vec::new();
    for (id, _) in snapshot.reports.iter().filter(|(_, report)| report.lacks_groups) {
        let slow = missing(format!("Some groups of broker {id} do not answer, so groups may be missing."));
        findings.push(slow.remedy(
            "The broker is loading them, or waits for a disk or for a replica of __consumer_offsets.",
        ));
    }
    if snapshot.reports.values().any(|report| report.lacks_coordinator) {
        let lost =
            missing("A partition of __consumer_offsets has no leader, so groups may be missing.".into());
        findings.push(
            lost.remedy("Its groups can neither join nor commit. Start the partition's stopped brokers, or restore its lost files."),
        );
    }
    for broker in snapshot.brokers.iter().filter(|broker| broker.is_kafka_only) {
        let foreign = missing(format!("Broker {} gives no report, so groups may be missing.", broker.id));
        findings.push(foreign.remedy("If it runs Apache Kafka, check them with kafka-consumer-groups."));
    }
    if snapshot.reports.values().any(|report| report.hides_groups) {
        findings.push(hidden("some groups", "all groups"));
    }
    findings
}

/// Returns the remedy for replicas that are out of service. It mentions stopped brokers only if there may be
/// some, because a broker that is fenced, isolated or has a failed disk loses its replicas too.
pub(crate) fn restore_replicas(snapshot: &ClusterSnapshot) -> &'static str {
    let is_silent = |id| matches!(BrokerState::of(snapshot, id), BrokerState::Silent | BrokerState::Down);
    match broker_ids(snapshot).into_iter().any(is_silent) {
        true => CHECK_REPLICAS,
        false => "All brokers are running, so check their logs, their disks and the network between them.",
    }
}

/// Returns the ids of all brokers in order, including those that have replicas but are not registered.
fn broker_ids(snapshot: &ClusterSnapshot) -> Vec<NodeId> {
    let mut ids: Vec<_> = snapshot.brokers.iter().map(|broker| broker.id).collect();
    ids.extend(snapshot.layout.iter().flat_map(|layout| &layout.replica_counts).map(|counts| counts.0));
    ids.sort_unstable();
    ids.dedup();
    ids
}

fn of_quorum(snapshot: &ClusterSnapshot) -> Vec<Finding> {
    let late = |id| {
        let remedy = match snapshot.network.iter().any(|view| view.id == id) {
            true => "It is running, so check its log, its disk and its network.",
            false => "Start it if it is stopped, and otherwise check its network.",
        };
        let mixed = "All voters must run the same program, Kafka or Ottla.";
        Finding::new(Warning, "voter behind", format!("Voter {id} of the quorum is not caught up."))
            .remedy(&format!("{remedy} {mixed} Stop no other controller meanwhile."))
    };
    match &snapshot.controllers {
        QuorumState::Known(quorum) => {
            quorum.voters.iter().filter(|it| !it.current).map(|it| late(it.id)).collect()
        }
        QuorumState::Denied => Vec::new(),
        QuorumState::Silent => vec![
            Finding::new(Critical, "no controller", "No active controller answers, so no leader can change.")
                .remedy("Start a majority of the quorum's voters. If they run, check the network."),
        ],
    }
}

/// Returns a finding unless the broker is running normally. The remedy depends on whether it still has
/// replicas, and whether other brokers could take them.
fn of_broker(snapshot: &ClusterSnapshot, id: NodeId) -> Option<Finding> {
    let state = BrokerState::of(snapshot, id);
    let new_finding =
        |evidence: &str| Finding::new(state.severity(), state.name(), format!("Broker {id} {evidence}."));
    Some(match (state, snapshot.replicas_on(id)) {
        (BrokerState::Running, _) => return None,
        (BrokerState::Cordoned, Some(replicas @ 1..)) => {
            let finding = new_finding(&format!("is cordoned, and still has {}", count(replicas, "replica")));
            match can_drain(snapshot, id) {
                true => finding.remedy("A drain moves them away.").action(SuggestedAction::Drain(id)),
                false => finding
                    .remedy("A drain needs a leader for each of them, and enough other brokers and racks."),
            }
        }
        (BrokerState::Cordoned, _) => new_finding("is cordoned, so it gets no new replicas")
            .remedy("To use it again, delete its setting cordoned.log.dirs."),
        (BrokerState::Silent, _) => new_finding("does not answer, but is not fenced")
            .remedy("It may have just stopped. Check its process, its load and its advertised address."),
        (BrokerState::Fenced, _) => new_finding("runs, but is fenced")
            .remedy("It is starting, or cannot reach the active controller. Check its log and its network."),
        (BrokerState::Down, Some(0)) => {
            Finding::new(Warning, "drained", format!("Broker {id} is down, and has no replicas."))
                .remedy("Start it if it is stopped. If it is gone for good, unregister it.")
                .action(SuggestedAction::Unregister(id))
        }
        (BrokerState::Down, _) if !can_drain(snapshot, id) => new_finding("is down or isolated")
            .remedy("Check its process, its log and its network. If it is gone for good, replace it."),
        (BrokerState::Down, _) => new_finding("is down or isolated")
            .remedy("Check its process, its log and its network. If it is gone for good, drain it.")
            .action(SuggestedAction::Drain(id)),
    })
}

/// True if every partition has a leader to copy from, and the other brokers that accept replicas can hold
/// every topic in as many racks as before. The layout does not say which topics a broker has, so all count.
fn can_drain(snapshot: &ClusterSnapshot, id: NodeId) -> bool {
    let is_target = |it: &&Broker| it.id != id && BrokerState::of(snapshot, it.id) == BrokerState::Running;
    let targets = Vec::from_iter(snapshot.brokers.iter().filter(is_target));
    let racks: HashSet<_> = targets.iter().map(|broker| &broker.rack).collect();
    let loses_rack = snapshot.brokers.iter().any(|it| it.id == id && !racks.contains(&it.rack));
    let room = if loses_rack { racks.len() } else { targets.len() };
    let can_move = |it: &TopicState| it.replicas <= room && it.with(PartitionCondition::Offline).is_empty();
    snapshot.layout.iter().flat_map(|layout| &layout.states).all(can_move)
}

/// Returns the worst finding on a log directory of a broker.
#[must_use]
pub fn disk_finding(broker: NodeId, disk: &LogDirReport) -> Option<Finding> {
    let new_finding = |severity, kind| {
        Finding::new(severity, kind, format!("Log directory {} of broker {broker}: {kind}.", disk.path))
    };
    Some(if disk.hangs {
        new_finding(Critical, "not answering")
            .remedy("Check the disk. Its replicas recover when it responds.")
    } else if disk.is_offline {
        new_finding(Critical, "failed").remedy("Replace the disk, and restart the broker.")
    } else if disk.is_full {
        new_finding(Critical, "full").remedy(
            "Writes are refused. If other files fill the disk, remove them. Otherwise, lower the retention \
             of large topics, or delete records with `ottla topic trim`.",
        )
    } else if disk.corrupt_replicas > 0 {
        new_finding(Warning, "corrupt").remedy("The repair needs another running replica. Check the disk.")
    } else if disk.used().is_some_and(|used| used >= NEARLY_FULL) {
        new_finding(Warning, "nearly full")
            .remedy("Free space, or balance the cluster.")
            .action(SuggestedAction::Balance)
    } else if disk.is_cordoned {
        new_finding(Note, "cordoned").remedy("It gets no new replicas while cordoned.log.dirs names it.")
    } else {
        return None;
    })
}
