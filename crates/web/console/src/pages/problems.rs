//! Finds out whether anything is wrong, and says what to do.

use maud::{Markup, html};
use ottla_client::{Error, Failure as _, Quorum};
use ottla_report::{
    Disk, Report, TopicState,
    network::{NodeView, findings},
};
use ottla_types::{NodeId, SharedSort as _};

use crate::{
    cluster::Answers,
    html::{self, Tone, count},
};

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
pub(crate) fn find(
    topics: &[TopicState],
    reports: &Answers<Report>,
    quorum: &Option<Result<Quorum, Error>>,
    network: &[NodeView],
) -> Vec<Problem> {
    let mut found = of_quorum(quorum);
    for node in reports.missing() {
        let drain = html::url("/brokers/balance", &[("drain", &node.id.to_string())]);
        found.push(Problem {
            tone: Tone::Bad,
            fact: html! { "Broker " (node.id) @if node.fenced { " is down or cut off." } @else { " does not answer." } },
            remedy: html! { "Check its process, its log and its network. If it is gone for good, " a href=(drain) { "drain it" } "." },
        });
    }
    // A node that is down is a problem above already.
    found.extend(findings(network).into_iter().filter(|fault| !fault.may_be_down).map(|fault| Problem {
        tone: Tone::Warn,
        fact: html! { (fault.fact) },
        remedy: html! { (fault.remedy) },
    }));
    found.extend(of_partitions(topics));
    found.extend(of_groups(reports));
    for (id, report) in &reports.by_node {
        found.extend(report.lacks_groups.then(|| Problem {
            tone: Tone::Warn,
            fact: html! { "Some groups of broker " (id) " do not answer." },
            remedy: html! { "Their coordinator is loading them, or waits for a replica of __consumer_offsets." },
        }));
        found.extend(report.disks.iter().filter_map(|disk| of_disk(*id, disk)));
    }
    found.shared_sort_by_key(|problem| problem.tone);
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

/// Finds groups that fall behind. A group without members may be stopped on purpose.
fn of_groups(reports: &Answers<Report>) -> Option<Problem> {
    let running = reports.all().flat_map(|report| &report.groups).filter(|group| group.members > 0);
    let behind: Vec<_> = running.filter_map(|group| Some((group.grows_since?, &group.id))).collect();
    let (since, id) = behind.iter().min()?;
    let fact = html! {
        "The lag of group " (html::group_link(id)) " has grown since " (html::moment(i64::from(*since) * 1000)) "."
        @if behind.len() > 1 { " The same holds for " a href="/groups" { (count(behind.len() - 1, "other group")) } "." }
    };
    Some(Problem {
        tone: Tone::Warn,
        fact,
        remedy: html! { "Its page shows the likely cause, and the next record." },
    })
}

fn of_partitions(topics: &[TopicState]) -> Vec<Problem> {
    type Check = (fn(&TopicState) -> usize, Tone, &'static str, &'static str);
    let checks: [Check; 3] = [
        (
            |it| it.offline,
            Tone::Bad,
            "without a leader",
            "Clients cannot use them. Start a broker with an in-sync replica.",
        ),
        (
            |it| it.blocked,
            Tone::Bad,
            "below min.insync.replicas",
            "Writes with acks=all fail. Start the brokers of the missing replicas.",
        ),
        (
            |it| it.behind,
            Tone::Warn,
            "with a replica out of sync",
            "Replicas catch up by themselves while their brokers run.",
        ),
    ];
    let problem = |(number, tone, state, remedy): Check| {
        let partitions = count(topics.iter().map(number).sum::<usize>(), "partition");
        let names: Vec<&str> = topics.iter().filter(|it| number(it) > 0).map(|it| it.name.as_str()).collect();
        let fact = html! {
            (partitions) " " (state) ", in " (html::topic_link(names.first()?))
            @if names.len() > 1 { " and " a href="/topics?unhealthy=on&internal=on" { (count(names.len() - 1, "other topic")) } }
            "."
        };
        Some(Problem { tone, fact, remedy: html! { (remedy) } })
    };
    checks.into_iter().filter_map(problem).collect()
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
