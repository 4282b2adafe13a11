//! Finds out whether anything is wrong, and says what to do.

use maud::{Markup, html};
use ottla_client::{Client, Error, Failure as _, Kind, Partition, Quorum, Resource, Topic};
use ottla_metrics::report::{Disk, Report};
use ottla_types::NodeId;

use crate::{
    cluster::Answers,
    html::{self, Tone, count},
};

const MIN_IN_SYNC: &str = "min.insync.replicas";
/// Number of topics with missing replicas whose minimum is looked up. Further ones count as writable.
const MAX_LOOKED_UP: usize = 1000;
/// Use of a disk from which it is a problem.
const NEARLY_FULL: f64 = 0.95;
/// Time in milliseconds after which a silent voter counts as down.
const VOTER_SILENCE_MS: i64 = 5000;

/// One problem.
pub(crate) struct Problem {
    pub tone: Tone,
    pub fact: Markup,
    pub remedy: Markup,
}

/// The brokers that do not serve. Without an active controller, the metadata still lists them as in sync.
pub(crate) struct Down(Vec<NodeId>);

impl Down {
    pub(crate) fn of<T>(answers: &Answers<T>) -> Self {
        Self(answers.missing().map(|node| node.id).collect())
    }

    pub(crate) fn is_offline(&self, partition: &Partition) -> bool {
        partition.leader < 0 || self.0.contains(&partition.leader)
    }

    pub(crate) fn serves(&self, partition: &Partition, id: NodeId) -> bool {
        partition.isr.contains(&id) && !self.0.contains(&id)
    }

    fn in_sync(&self, partition: &Partition) -> usize {
        partition.isr.iter().filter(|id| !self.0.contains(id)).count()
    }

    /// True if a partition has a leader, but a replica is not in sync.
    pub(crate) fn lacks_replica(&self, partition: &Partition) -> bool {
        !self.is_offline(partition) && self.in_sync(partition) < partition.replicas.len()
    }
}

/// Returns the voters that are down or behind.
pub(crate) fn late_voters(quorum: &Quorum) -> impl Iterator<Item = NodeId> {
    let since = quorum.leader.last_caught_up_timestamp - VOTER_SILENCE_MS;
    quorum
        .state
        .current_voters
        .iter()
        .filter(move |it| it.last_caught_up_timestamp < since)
        .map(|it| it.replica_id.0)
}

/// Returns the used share of a disk.
pub(crate) fn used(disk: &Disk) -> Option<f64> {
    disk.space.filter(|(total, _)| *total > 0).map(|(total, free)| 1.0 - free as f64 / total as f64)
}

/// Returns all problems, the worst first.
pub(crate) async fn find(
    client: &Client,
    topics: &[Topic],
    reports: &Answers<Report>,
    quorum: &Option<Result<Quorum, Error>>,
) -> Vec<Problem> {
    let mut found = of_quorum(quorum);
    for node in reports.missing() {
        let drain = html::url("/brokers/balance", &[("drain", &node.id.to_string())]);
        found.push(Problem {
            tone: Tone::Bad,
            fact: html! { "Broker " (node.id) @if node.fenced { " is down." } @else { " does not answer." } },
            remedy: html! { "Start it, and check its log. If it is gone for good, " a href=(drain) { "drain it" } "." },
        });
    }
    found.extend(of_partitions(client, topics, &Down::of(reports)).await);
    for (id, report) in &reports.by_node {
        found.extend(report.disks.iter().filter_map(|disk| of_disk(*id, disk)));
    }
    found.sort_by_key(|problem| problem.tone);
    found
}

fn of_quorum(quorum: &Option<Result<Quorum, Error>>) -> Vec<Problem> {
    let late = |id| Problem {
        tone: Tone::Warn,
        fact: html! { "Voter " (id) " of the quorum is down or behind." },
        remedy: html! { "Start it. Stop no other controller meanwhile." },
    };
    match quorum {
        Some(Ok(quorum)) => late_voters(quorum).map(late).collect(),
        Some(Err(error)) if !error.clone().retriable_if_temporary().is_retriable() => Vec::new(),
        _ => vec![Problem {
            tone: Tone::Bad,
            fact: html! { "No active controller answers." },
            remedy: html! { "Start a majority of the controllers. Until then, no leader can change." },
        }],
    }
}

async fn of_partitions(client: &Client, topics: &[Topic], down: &Down) -> Vec<Problem> {
    let lacking: Vec<&Topic> =
        topics.iter().filter(|it| it.partitions.iter().any(|one| down.lacks_replica(one))).collect();
    let resources: Vec<_> =
        lacking.iter().take(MAX_LOOKED_UP).map(|it| Resource::new(Kind::Topic, &it.name)).collect();
    let configs = client.describe_configs(&resources, Some(&[MIN_IN_SYNC]), false).await.unwrap_or_default();
    let (mut blocked, mut behind) = (Vec::new(), Vec::new());
    for (at, topic) in lacking.iter().enumerate() {
        let minimum =
            configs.get(at).and_then(|it| it.as_ref().ok()?.value(MIN_IN_SYNC)?.parse().ok()).unwrap_or(1);
        for one in topic.partitions.iter().filter(|one| down.lacks_replica(one)) {
            if down.in_sync(one) < minimum { &mut blocked } else { &mut behind }.push(topic.name.as_str());
        }
    }
    let offline = topics
        .iter()
        .flat_map(|it| it.partitions.iter().filter(|one| down.is_offline(one)).map(|_| it.name.as_str()));
    let kinds = [
        (
            offline.collect(),
            Tone::Bad,
            "without a leader",
            "Clients cannot use them. Start a broker with an in-sync replica.",
        ),
        (
            blocked,
            Tone::Bad,
            "below min.insync.replicas",
            "Writes with acks=all fail. Start the brokers of the missing replicas.",
        ),
        (
            behind,
            Tone::Warn,
            "with a replica out of sync",
            "Writes go on. Replicas catch up by themselves while their brokers run.",
        ),
    ];
    let problem = |(mut names, tone, state, remedy): (Vec<&str>, Tone, &str, &str)| {
        let partitions = count(names.len(), "partition");
        names.dedup();
        let fact = html! {
            (partitions) " " (state) ", in " (html::topic_link(names.first()?))
            @if names.len() > 1 { " and " a href="/topics?unhealthy=on&internal=on" { (count(names.len() - 1, "other topic")) } }
            "."
        };
        Some(Problem { tone, fact, remedy: html! { (remedy) } })
    };
    kinds.into_iter().filter_map(problem).collect()
}

/// Returns the state of a disk with its remedy, unless it is healthy.
pub(crate) fn disk_state(disk: &Disk) -> Option<(Tone, &'static str, &'static str)> {
    let states = [
        (disk.is_offline, Tone::Bad, "failed", "Replace the disk, and restart the broker."),
        (disk.hangs, Tone::Bad, "not answering", "Check the disk. Its replicas return when it answers."),
        (
            disk.is_full,
            Tone::Bad,
            "full",
            "Writes are refused. Lower the retention of large topics, or purge them.",
        ),
        (
            disk.damaged_replicas > 0,
            Tone::Warn,
            "damaged",
            "The repair needs other replicas: start them. Check the disk.",
        ),
        (
            used(disk).is_some_and(|used| used >= NEARLY_FULL),
            Tone::Warn,
            "nearly full",
            "Free space, or balance the cluster.",
        ),
    ];
    states.into_iter().find(|(applies, ..)| *applies).map(|(_, tone, state, remedy)| (tone, state, remedy))
}

fn of_disk(id: NodeId, disk: &Disk) -> Option<Problem> {
    let (tone, state, remedy) = disk_state(disk)?;
    let fact = html! { "Log directory " code { (disk.path) } " of " a href="/brokers" { "broker " (id) } ": " (state) "." };
    Some(Problem { tone, fact, remedy: html! { (remedy) } })
}
