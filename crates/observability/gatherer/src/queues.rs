//! Collects the information about share groups (queues) that the reports of their partition leaders lack.
//! `gather` calls these functions while it builds the input of the diagnosis, in this order:
//!
//! 1. [`add_stored`] gets the start offset and lag that the share coordinator has stored, for share
//!    partitions that no leader has loaded, or whose offsets may have just been reset.
//! 2. [`drop_outdated`] discards a leader's report if it still shows the start offset from before such a
//!    reset.
//! 3. [`count_dead_letters`] counts the records in each group's dead letter topic that an operator has
//!    neither resent nor discarded. It compares only offsets, so if several groups share the topic, the count
//!    is an upper bound.
//! 4. [`exclude_other_groups_dead_letters`] therefore reads the records of such a topic, so that a group is
//!    not blamed for the dead letters of others.
//!
//! Each step that sends requests has a timeout, after which the remaining data stays unknown.

use std::collections::{HashMap, HashSet};

use ottla_client::{
    Client,
    dead_letters::{DeadLetterFilter, DeadLetters, ReadContext},
};
use ottla_diagnosis::{ClusterSnapshot, GroupIndex, Position};
use ottla_report::SharePartitionReport;
use ottla_types::ErrorCode;
use tokio::time::timeout;

use crate::{
    STEP_TIMEOUT,
    contents::{leaders, ranges},
};

/// Maximum bytes read for one share group from a dead letter topic that several groups use. If there are
/// more, the group's count remains an upper bound.
const READ_BYTES: usize = 1 << 20;

/// Adds the stored progress of share partitions that their leaders have not loaded.
///
/// A leader can take up to a minute to notice an offset reset, so the stored progress is also queried for all
/// groups without members. They come last, in case the time runs out.
pub(crate) async fn add_stored(client: &Client, snapshot: &mut ClusterSnapshot) {
    let groups = GroupIndex::of(snapshot);
    let is_unloaded = |it: &Position<'_>| {
        it.share_partition.is_none() && snapshot.reports.contains_key(&it.group_position.leader)
    };
    let share_groups = groups.listed().filter(|group| group.is_share_group());
    let (mut wanted, loaded): (Vec<_>, Vec<_>) =
        share_groups.partition(|group| groups.positions(group).iter().any(is_unloaded));
    wanted.extend(loaded.into_iter().filter(|group| group.members == 0));
    let mut stored = Vec::new();
    // A client has only one connection to coordinators, so the requests are sent one after another.
    let queries = async {
        for group in wanted {
            for (at, progress) in client.share_progress(&group.id).await.unwrap_or_default() {
                stored.extend(progress.start_offset.zip(progress.lag).map(|(start, lag)| {
                    SharePartitionReport {
                        group: group.id.clone(),
                        topic: at.topic.to_string(),
                        partition: at.partition,
                        start,
                        lag,
                        ..SharePartitionReport::default()
                    }
                }));
            }
        }
    };
    _ = timeout(STEP_TIMEOUT, queries).await;
    snapshot.stored_share_partitions = stored;
}

/// Removes the leaders' reports on share partitions whose start offset differs from the stored one, which
/// means that the leader has not noticed an offset reset yet. Returns true if it removed any. Groups with
/// members are skipped, because only an empty group can be reset.
pub(crate) fn drop_outdated(snapshot: &mut ClusterSnapshot) -> bool {
    let groups = snapshot.reports.values().flat_map(|report| &report.groups);
    let empty: HashSet<_> = groups.filter(|group| group.members == 0).map(|group| &group.id).collect();
    let stored = snapshot.stored_share_partitions.iter().filter(|it| empty.contains(&it.group));
    let starts: HashMap<_, _> = stored.map(|it| ((&*it.group, &*it.topic, it.partition), it.start)).collect();
    let is_outdated = |it: &mut SharePartitionReport| {
        let log = snapshot.logs.get(&it.topic).and_then(|logs| logs.get(&(it.partition, it.start)));
        let stored = starts.get(&(&*it.group, &*it.topic, it.partition));
        stored.zip(log).is_some_and(|(stored, log)| log.start.max(*stored) != it.start)
    };
    snapshot.reports.values_mut().flat_map(|report| report.queues.extract_if(.., is_outdated)).count() > 0
}

/// Counts the dead letters of each share group. A request per group is only needed if the dead letter topic
/// has records.
pub(crate) async fn count_dead_letters(client: &Client, snapshot: &mut ClusterSnapshot) {
    let share_partitions = snapshot.reports.values().flat_map(|report| &report.queues);
    let topics: HashMap<_, _> =
        share_partitions.filter_map(|it| Some((&it.group, it.dead_letter_topic.as_deref()?))).collect();
    if topics.is_empty() {
        return;
    }
    let counts = &mut snapshot.dead_letters;
    let queries = async {
        let names: HashSet<&str> = topics.values().copied().collect();
        let filled = have_records(client, &Vec::from_iter(names)).await;
        let with =
            |wanted| Vec::from_iter(topics.iter().filter(|(_, topic)| filled.get(**topic) == Some(&wanted)));
        counts.extend(with(false).into_iter().map(|(group, _)| ((*group).clone(), 0)));
        for (group, topic) in with(true) {
            if let Ok(count) = client.waiting_dead_letters(group, topic).await {
                counts.insert((*group).clone(), count);
            }
        }
    };
    _ = timeout(STEP_TIMEOUT, Box::pin(queries)).await;
}

/// Sets the count of a share group to 0 if all dead letters in its topic belong to other groups.
pub(crate) async fn exclude_other_groups_dead_letters(client: &Client, snapshot: &mut ClusterSnapshot) {
    let unsure = GroupIndex::of(snapshot).with_unattributed_dead_letters();
    // `should_stop` is always false, because the timeout below ends the read.
    let context = ReadContext { client, fetcher: client, record_limit: READ_BYTES, should_stop: &|| false };
    let queries = async {
        for (group, topic) in unsure {
            let filter =
                DeadLetterFilter { group: group.clone(), topic: Some(topic), ..DeadLetterFilter::default() };
            if let Ok(mut letters) = DeadLetters::open(context, filter).await
                && let Ok(count) = letters.count(READ_BYTES, &mut |_, _, _| {}).await
                && count.is_complete
                && count.total() == 0
            {
                snapshot.dead_letters.insert(group, 0);
            }
        }
    };
    _ = timeout(STEP_TIMEOUT, Box::pin(queries)).await;
}

/// Returns for each topic whether it has records. Topics for which that is unknown are omitted.
async fn have_records(client: &Client, names: &[&str]) -> HashMap<String, bool> {
    let Ok(topics) = client.named_topics(names).await else { return HashMap::new() };
    let mut filled = HashMap::new();
    // A topic that does not exist has no records, but the errors do not name their topics. Only if all errors
    // say that the topic does not exist can the failed topics be counted as empty. The code below overwrites
    // the entries of the existing topics.
    let mut errors = topics.iter().filter_map(|it| it.as_ref().err());
    if errors.all(|it| it.code() == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) {
        filled.extend(names.iter().map(|name| ((*name).to_owned(), false)));
    }
    filled.extend(topics.iter().flatten().map(|topic| (topic.name.clone(), false)));
    let leaders = leaders(topics.iter().flatten());
    let ranges = ranges(client, &leaders).await;
    for at in leaders.keys() {
        match (ranges.get(at), filled.get_mut(&*at.topic)) {
            (Some(range), Some(has_records)) => *has_records |= !range.is_empty(),
            _ => _ = filled.remove(&*at.topic),
        }
    }
    filled
}
