//! Shows a plan, and asks whether to carry it out.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Result, bail};
use indicatif::HumanDuration;
use ottla_balancer_core::{Load, Plan, Reason, with_program};
use serde_json::{Value, json};

use super::{Output, args::Options, count, few, size};
use crate::{commands::prompt::ask, java::join};

/// Maximum number of moves in the text output.
const SHOWN_MOVES: usize = 20;

/// Prints the moves, and the load of each broker before and after.
pub(super) fn print(plan: &Plan, options: &Options, output: &mut Output) {
    if !plan.moves.is_empty() {
        let moves = plan.moves.iter().take(SHOWN_MOVES).map(|one| {
            let from = join(&one.from, ",");
            let to = join(&one.to, ",");
            let dirs: Vec<_> = one.dirs.iter().map(|(broker, path)| format!(" ({broker}: {path})")).collect();
            [one.name().to_string(), from, to + &dirs.concat(), size(one.bytes), one.reason.to_string()]
        });
        output.table(["PARTITION", "FROM", "TO", "COPIES", "FOR"], moves);
        if let Some(more @ 1..) = plan.moves.len().checked_sub(SHOWN_MOVES) {
            output.line(format_args!("and {more} more; --json lists all"));
        }
        output.line("");
    }
    let loads = plan.before.iter().zip(&plan.after).map(|(before, after)| {
        let change = |text: fn(&Load) -> String| match (text(before), text(after)) {
            (before, after) if before == after => before,
            (before, after) => format!("{before} -> {after}"),
        };
        [
            before.broker.to_string(),
            change(|load| load.replicas.to_string()),
            change(|load| load.leaders.to_string()),
            change(|load| size(load.bytes)),
            change(|load| size(load.traffic) + "/s"),
        ]
    });
    output.table(["BROKER", "REPLICAS", "LEADERS", "SIZE", "WRITES"], loads);
    output.line("");
    for problem in &plan.problems {
        output.line(format!("Warning: {}", with_program(problem, &output.command_prefix)));
    }
    for id in &plan.without_rack {
        output.line(format_args!("Warning: Broker {id} has no broker.rack, so it counts as its own rack."));
    }
    if !plan.nearly_full.is_empty() {
        let brokers = few(&plan.nearly_full);
        output.line(format_args!(
            "Warning: Broker {brokers} gets too few replicas, because its disks are close to the limit of {} %. \
             Free space, or raise --disk-limit.",
            options.disk_limit
        ));
    }
    for id in &plan.failed_dirs {
        output.line(format_args!(
            "Warning: A log directory of broker {id} is offline. The plan treats its replicas as lost."
        ));
    }
    if let Some(racks) = &plan.fewer_racks {
        output.line(format_args!(
            "Warning: The plan reduces rack diversity. {racks} This needs --allow-fewer-racks."
        ));
    }
    output.line(summary(plan, options));
    output.console.flush();
}

/// Returns what the plan moves and copies, and the minimum time that this takes with the throttle.
fn summary(plan: &Plan, options: &Options) -> String {
    if plan.moves.is_empty() {
        return "The plan has no moves.".to_owned();
    }
    let copies = plan.moves.iter().filter(|one| one.copies_data()).count();
    let is_factor = plan.moves.iter().any(|one| one.reason == Reason::Factor);
    let change = if is_factor { "deletes replicas" } else { "changes the leader" };
    let others = count(plan.moves.len() - copies, "partition");
    if copies == 0 {
        return format!("The plan {change} of {others}, and copies nothing.");
    }
    let mut text =
        format!("The plan moves {} and copies {}.", count(copies, "partition"), size(plan.bytes()));
    if copies < plan.moves.len() {
        text += &format!(" It also {change} of {others}.");
    }
    // The broker that receives the most bytes needs the longest time.
    let mut received = BTreeMap::new();
    for one in &plan.moves {
        let receivers: Vec<_> = one.adding().chain(one.changing_dirs().map(|(id, _)| id)).collect();
        for id in &receivers {
            let sum: &mut u64 = received.entry(*id).or_default();
            *sum = sum.saturating_add(one.bytes / receivers.len() as u64);
        }
    }
    if let Some((rate, most)) = options.throttle.0.zip(received.into_values().max())
        && most / rate > 1
    {
        let time = HumanDuration(Duration::from_secs(most / rate));
        text += &format!(" At {}/s, this takes at least {time}.", size(rate));
    }
    text
}

/// Asks for confirmation on the terminal, unless `--yes` was given. A plan that reduces rack diversity is
/// refused without `--allow-fewer-racks`.
pub(super) fn confirm(question: &str, plan: &Plan, options: &Options) -> Result<()> {
    if let (Some(racks), false) = (&plan.fewer_racks, options.allow_fewer_racks) {
        bail!(
            "the plan reduces rack diversity, so nothing was changed. {racks} Add --allow-fewer-racks to \
             accept that"
        );
    }
    ask(question, options.yes)
}

/// Returns the object for `--json`.
pub(super) fn to_json(plan: &Plan) -> Value {
    let moves = plan.moves.iter().map(|one| {
        let at = one.name();
        let dirs = one.dirs.iter().map(|(broker, path)| json!({ "broker": broker, "path": path }));
        json!({
            "topic": &*at.topic, "partition": at.partition, "from": one.from, "to": one.to,
            "dirs": Value::from_iter(dirs), "bytes": one.bytes, "reason": one.reason.to_string(),
        })
    });
    let load = |it: &Load| {
        json!({
            "id": it.broker, "replica_count": it.replicas, "leader_count": it.leaders, "bytes": it.bytes,
            "bytes_per_second": it.traffic,
        })
    };
    let fewer_racks = plan.fewer_racks.as_ref().map(|it| {
        json!({
            "partition_count": it.partitions, "offline_count": it.offline,
            "below_minimum_count": it.below_minimum,
        })
    });
    json!({
        "moves": Value::from_iter(moves),
        "bytes": plan.bytes(),
        "problems": Value::from_iter(plan.problems.iter().map(ToString::to_string)),
        "fewer_racks": fewer_racks,
        "nearly_full_brokers": plan.nearly_full,
        "before": Value::from_iter(plan.before.iter().map(load)),
        "after": Value::from_iter(plan.after.iter().map(load)),
    })
}
