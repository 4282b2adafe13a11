//! The logic of `--reset-offsets` that the group tools share: selecting partitions, computing their new
//! offsets and printing the result.

use std::collections::BTreeMap;

use ottla_client::{Client, Error, OffsetTarget, Topic, by_topic};
use ottla_types::{Clock as _, CollectTree as _, ErrorCode, NodeId, SystemClock, TopicPartition};

use super::{SCENARIOS, plan, print_error, time};
use crate::{
    Console, Exception, Exit, ParsedOptions, Result, console, java,
    table::{Table, Width},
};

/// New offsets of one group.
pub(crate) type Offsets = BTreeMap<TopicPartition, i64>;

/// Maximum number of partitions per response when topics are described.
const PARTITIONS_PER_RESPONSE: i32 = 2000;

/// Column widths for new offsets of consumer groups and share groups.
pub(crate) const WIDTHS: [Width; 4] =
    [Width::AtLeast(15), Width::AtLeast(15), Width::Fixed(10), Width::Unpadded];

/// Prints the new offsets of groups, as CSV with `--export` and as a table otherwise. `widths` are the widths
/// of the group, topic, partition and offset columns.
pub(crate) fn show(
    resets: &[(String, Offsets)],
    options: &ParsedOptions,
    widths: [Width; 4],
    console: &mut Console,
) {
    if options.has("export") {
        console.line(plan::write(resets, options.values("group").len() == 1, ordered));
        return;
    }
    let rows = resets.iter().flat_map(|(id, offsets)| std::iter::repeat(id).zip(ordered(offsets)));
    let mut table = Table::new(rows);
    table.column("GROUP", widths[0], |(id, _)| (*id).clone());
    table.column("TOPIC", widths[1], |(_, (at, _))| at.topic.to_string());
    table.column("PARTITION", widths[2], |(_, (at, _))| at.partition.to_string());
    table.column("NEW-OFFSET", widths[3], |(_, (_, offset))| offset.to_string());
    console.line("");
    if !resets.is_empty() {
        table.print(console);
    }
}

/// Returns true if the group has no members or does not exist, so that its offsets can be reset. Otherwise
/// prints an error. `state` is the group's state, or the error from describing the group.
pub(crate) fn is_inactive(id: &str, state: Result<String>, console: &mut Console) -> Result<bool> {
    match state {
        Ok(state) if ["Empty", "Dead"].contains(&state.as_str()) => Ok(true),
        Ok(state) => {
            let text = format!(
                "Assignments can only be reset if the group '{id}' is inactive, but the current state is {state}."
            );
            print_error(console, text);
            Ok(false)
        }
        Err(error) if error.code == ErrorCode::GROUP_ID_NOT_FOUND => Ok(true),
        Err(error) => Err(error.wrap_in_execution_exception().wrap_in_runtime_exception()),
    }
}

/// Sorts partitions as Kafka's tool prints them.
fn ordered(offsets: &Offsets) -> Vec<(&TopicPartition, i64)> {
    let all = offsets.iter().map(|(at, offset)| (at, *offset)).collect();
    java::partition_order(all, |(at, _)| at)
}

/// Returns the partitions that the values of `option` select. An empty selection is an error, except with
/// `--from-file`.
pub(crate) async fn selected_partitions(
    client: &Client,
    options: &ParsedOptions,
    option: &str,
) -> Result<Vec<TopicPartition>, Exit> {
    let mut partitions = Vec::new();
    for topic in options.values(option) {
        partitions.extend(partitions_of(client, topic).await?);
    }
    if partitions.is_empty() && !options.has("from-file") {
        return Err(options.usage("One of the reset scopes should be defined: --all-topics, --topic."));
    }
    Ok(partitions)
}

/// Returns the partitions of `name` or `name:0,1`.
pub(super) async fn partitions_of(client: &Client, topic: &str) -> Result<Vec<TopicPartition>> {
    if !topic.contains(':') {
        let topics = client.describe_topics(&[topic.to_owned()], PARTITIONS_PER_RESPONSE).await?;
        return Ok(topics.iter().flat_map(Topic::named_partitions).map(|(at, _)| at).collect());
    }
    let [name, partitions] = java::split(topic, ':')[..] else {
        let text = format!("Invalid topic arg '{topic}', expected topic name and partitions");
        return Err(Exception::illegal_argument(text));
    };
    let parse = |text: &str| {
        let wrong = || format!("Invalid partition '{text}' specified in topic arg '{topic}''");
        text.parse()
            .map(|index| TopicPartition::new(name, index))
            .map_err(|_| Exception::illegal_argument(wrong()))
    };
    java::split(partitions, ',').into_iter().map(parse).collect()
}

/// Returns the leaders of all partitions in the topics of `partitions`, with -1 for a missing leader.
pub(crate) async fn leaders(
    client: &Client,
    partitions: &[TopicPartition],
) -> Result<BTreeMap<TopicPartition, NodeId>, Error> {
    let names: Vec<String> = by_topic(partitions).into_keys().map(str::to_owned).collect();
    if names.is_empty() {
        return Ok(BTreeMap::new());
    }
    let topics = client.describe_topics(&names, PARTITIONS_PER_RESPONSE).await?;
    Ok(topics.iter().flat_map(Topic::named_partitions).map(|(at, it)| (at, it.leader)).collect_tree())
}

/// Fails if a partition does not exist or has no leader.
pub(crate) async fn check_partitions(client: &Client, partitions: &[TopicPartition]) -> Result<()> {
    let leaders = leaders(client, partitions).await.map_err(Exception::unchecked)?;
    let check = |is_wrong: fn(Option<i32>) -> bool, code: ErrorCode, text: &str| {
        let wrong: Vec<_> = partitions.iter().filter(|at| is_wrong(leaders.get(*at).copied())).collect();
        let text = format!("The partitions \"{}\" {text}", java::join(&wrong, ","));
        if wrong.is_empty() { Ok(()) } else { Err(Exception::from_code(code, Some(&text))) }
    };
    check(|leader| leader.is_none(), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "do not exist")?;
    check(|leader| leader.is_some_and(|id| id < 0), ErrorCode::LEADER_NOT_AVAILABLE, "have no leader")
}

/// An offset reset for one group.
pub(crate) struct Reset<'a> {
    pub client: &'a Client,
    pub options: &'a ParsedOptions,
    /// Group id.
    pub id: &'a str,
    pub partitions: &'a [TopicPartition],
    pub console: &'a mut Console,
}

impl Reset<'_> {
    /// Chooses new offsets, and commits them with `--execute`.
    pub(crate) async fn run(mut self) -> Result<Offsets, Exit> {
        let offsets = self.choose().await?;
        if self.options.has("execute") && !offsets.is_empty() {
            self.client.commit(self.id, None, &offsets).await?;
        }
        Ok(offsets)
    }

    /// Returns the new offsets that the options ask for.
    pub(crate) async fn choose(&mut self) -> Result<Offsets, Exit> {
        let options = self.options;
        let Some(scenario) = SCENARIOS.into_iter().find(|scenario| options.has(scenario)) else {
            let all = SCENARIOS.map(|scenario| format!("[{scenario}]")).join(", ");
            let text = format!("Option '[reset-offsets]' requires one of the following scenarios: [{all}]");
            return Err(options.usage(text));
        };
        let offsets = match scenario {
            "to-offset" => {
                let target = OffsetTarget::Offset(options.number("to-offset")?.unwrap_or(0));
                self.find(self.partitions, target).await
            }
            "shift-by" => self.shifted().await,
            "to-datetime" => {
                let text = options.value("to-datetime")?.unwrap_or_default();
                let time = time::datetime(text).map_err(Exception::wrap_in_runtime_exception)?;
                self.find(self.partitions, OffsetTarget::Time(time)).await
            }
            "by-duration" => {
                let duration = time::duration(options.value("by-duration")?.unwrap_or_default())?;
                let time = SystemClock::new().wall().plus(-duration).0;
                self.find(self.partitions, OffsetTarget::Time(time)).await
            }
            "to-earliest" => self.find(self.partitions, OffsetTarget::Start).await,
            "to-latest" => self.find(self.partitions, OffsetTarget::End).await,
            "to-current" => self.current().await,
            _ => self.offsets_from_file().await,
        };
        Ok(offsets?)
    }

    /// Returns the offsets of a target, and warns where the log does not have it.
    async fn find(&mut self, partitions: &[TopicPartition], target: OffsetTarget) -> Result<Offsets> {
        let found = self.client.target_offsets(partitions, &target).await.map_err(Exception::unchecked)?;
        for (at, one) in &found {
            let limit = one.offset();
            match one.requested {
                None => self.console.line(format_args!(
                    "\nWarn: Partition {} from topic {} is empty. Falling back to latest known offset.",
                    at.partition, at.topic
                )),
                Some(offset) if offset != limit => {
                    let than = if offset > limit { "higher than latest" } else { "lower than earliest" };
                    console::error(&format!(
                        "WARN New offset ({offset}) is {than} offset for topic partition {at}. Value will be set \
                         to {limit}\n"
                    ));
                }
                Some(_) => {}
            }
        }
        Ok(found.into_iter().map(|(at, one)| (at, one.offset())).collect_tree())
    }

    async fn committed(&self) -> Result<Offsets> {
        let committed = self.client.committed(self.id).await.map_err(Exception::unchecked)?;
        Ok(committed.into_iter().filter_map(|(at, committed)| Some((at, committed?.offset))).collect_tree())
    }

    /// Returns the committed offsets moved by `--shift-by`. Fails if a partition has no committed offset.
    async fn shifted(&mut self) -> Result<Offsets> {
        let by: i64 = self.options.number("shift-by")?.unwrap_or(0);
        let committed = self.committed().await?;
        let shift = |at: &TopicPartition| match committed.get(at) {
            Some(offset) => Ok((at.clone(), offset.saturating_add(by))),
            None => Err(Exception::illegal_argument(format!(
                "Cannot shift offset for partition {at} since there is no current committed offset"
            ))),
        };
        let requested = self.partitions.iter().map(shift).collect::<Result<_, _>>()?;
        self.clamp_to_log_range(requested).await
    }

    /// Returns the committed offsets, or the log end offset for partitions without one.
    async fn current(&mut self) -> Result<Offsets> {
        let mut committed = self.committed().await?;
        committed.retain(|at, _| self.partitions.contains(at));
        let without: Vec<_> =
            self.partitions.iter().filter(|at| !committed.contains_key(at)).cloned().collect();
        committed.extend(self.find(&without, OffsetTarget::End).await?);
        Ok(committed)
    }

    /// Returns the group's offsets from `--from-file`. If the file has none for this group, prints an error
    /// and returns no offsets.
    async fn offsets_from_file(&mut self) -> Result<Offsets> {
        let file = self.options.values("from-file").first().copied().unwrap_or_default();
        let groups = self.options.values("group");
        let mut plans = plan::read(file, &groups)?;
        match plans.remove(self.id) {
            Some(requested) => self.clamp_to_log_range(requested).await,
            None => {
                print_error(self.console, format_args!("No reset plan for group {} found", self.id));
                Ok(Offsets::new())
            }
        }
    }

    /// Clamps each offset to the range between the partition's earliest and latest offset.
    async fn clamp_to_log_range(&mut self, requested: Offsets) -> Result<Offsets> {
        let partitions: Vec<TopicPartition> = requested.keys().cloned().collect();
        self.find(&partitions, OffsetTarget::Offsets(requested)).await
    }
}
