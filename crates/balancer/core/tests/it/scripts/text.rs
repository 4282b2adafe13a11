//! The output of the scripts.

use std::collections::BTreeMap;

use ottla_balancer_core::{Actions, Cluster, OutageStarts, Progress, Resource, StepReport};

use crate::world::MIB;

/// Returns one line for each request. Brokers with equal settings share a line.
pub(super) fn actions(actions: &Actions) -> Vec<String> {
    let mut settings: BTreeMap<_, String> = BTreeMap::new();
    for setting in &actions.config_changes {
        let key = setting.key.split('.').next().unwrap().replace("replica", "dirs");
        let value = setting.value.as_deref().unwrap_or("none");
        settings.entry(&setting.resource).or_default().push_str(&format!(" {key}={value}"));
    }
    let mut lines = Vec::new();
    let mut rates = BTreeMap::<_, Vec<_>>::new();
    for (resource, values) in settings {
        match resource {
            Resource::Topic(name) => lines.push(format!("set topic {name}:{values}")),
            Resource::Broker(id) => rates.entry(values).or_default().push(id),
        }
    }
    lines.extend(rates.iter().map(|(values, ids)| format!("set brokers {ids:?}:{values}")));
    lines.extend(actions.dirs.iter().map(|(id, name, path)| format!("put {name} into {path} of {id}")));
    lines.extend(actions.reassignments.iter().map(|(name, target)| match target {
        Some(target) => format!("reassign {name} to {target:?}"),
        None => format!("cancel {name}"),
    }));
    lines.extend(actions.resizes.iter().map(|(name, target)| match target {
        Some(target) => format!("resize {name} to {target:?}"),
        None => format!("cancel the resize of {name}"),
    }));
    lines.extend(actions.elections.iter().map(|name| format!("elect {name}")));
    lines
}

pub(super) fn progress(progress: &Progress) -> String {
    let Progress { finished, running, moves_left, bytes_left, pause, end, .. } = progress;
    let pause = pause.as_ref().map_or(String::new(), |pause| format!(", paused: {pause}"));
    let end = end.map_or(String::new(), |end| format!(", end: {end:?}"));
    format!(
        "=> {finished} finished, {running} running, {moves_left} left ({} MiB){pause}{end}",
        bytes_left / MIB
    )
}

fn outages(starts: &OutageStarts) -> String {
    let mut entries = Vec::new();
    for (kind, brokers) in starts {
        entries.extend(brokers.iter().map(|(id, start)| format!("{kind:?}:{id}:{start}").to_lowercase()));
    }
    if entries.is_empty() { "none".into() } else { entries.join(",") }
}

/// Returns the decisions of the continuous balancer, without its requests.
pub(super) fn report(report: &StepReport) -> Vec<String> {
    let mut lines = Vec::new();
    lines.extend((!report.lost_brokers.is_empty()).then(|| format!("given up: {:?}", report.lost_brokers)));
    lines
        .extend((!report.failed_dirs.is_empty()).then(|| format!("dirs given up: {:?}", report.failed_dirs)));
    lines.extend(report.outages.iter().map(|it| format!("store outages: {}", outages(it))));
    lines.extend(report.ended.map(|end| format!("plan ended: {end:?}")));
    for one in report.begun.iter().flat_map(|plan| &plan.moves) {
        lines.push(format!("planned {}: {:?} to {:?} for {}", one.name(), one.from, one.to, one.reason));
    }
    lines.extend(report.problems.iter().map(|problem| format!("problem: {problem}")));
    // An idle mover ends in each step.
    let state = progress(&Progress { end: None, ..report.progress.clone() });
    lines.push(state + if report.is_busy { ", busy" } else { "" });
    lines
}

/// Returns the partitions, and all throttles that are set.
pub(super) fn cluster(cluster: &Cluster) -> Vec<String> {
    let mut lines = Vec::new();
    for (topic, partition) in cluster.partitions() {
        let replicas = partition.replicas.iter().map(|one| {
            let sign = if partition.adding.contains(&one.broker) { "+" } else { "" };
            let sign = if partition.removing.contains(&one.broker) { "-" } else { sign };
            let dir = one.dir.filter(|&dir| dir > 0).map_or(String::new(), |dir| format!("/data{dir}"));
            format!(" {sign}{}{dir}{}", one.broker, if one.in_sync { "" } else { "(behind)" })
        });
        let name = topic.name_of(partition);
        let replicas = replicas.collect::<String>();
        lines.push(format!("{name}:{replicas}, leader {}", partition.leader));
    }
    let topics = cluster.topics.iter().filter(|topic| topic.throttled != Default::default());
    lines.extend(topics.map(|topic| format!("topic {}: {:?}", topic.name, topic.throttled.0)));
    let brokers = cluster.brokers.iter().filter(|broker| broker.rates != Default::default());
    lines.extend(brokers.map(|broker| format!("broker {}: {:?}", broker.id, broker.rates.0)));
    lines
}
