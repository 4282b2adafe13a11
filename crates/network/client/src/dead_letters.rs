//! Counts the dead letters of a share group (KIP-1191), and resends or discards them (ADR 0066). The command
//! line tool and the console use this module, which sends only Kafka's standard requests.
//!
//! A *dead letter* is a record that a broker writes to a group's dead letter topic when the group has failed
//! to process a record. Its headers name the original topic, partition and offset, and it may contain a copy
//! of the record. To *resend* it is to produce that record to its original partition again.
//!
//! A dead letter is *waiting* until it is resent or discarded, and *handled* after that. Because individual
//! records cannot be deleted from a topic, the handled offsets (the *progress*) are stored as the committed
//! offsets of a dedicated consumer group.
//!
//! [`DeadLetters::open`] fixes the offsets to work on, and the caller then calls `count`, `send` or
//! `discard`. A call of `send` or `discard` is a *run*, and holds a lock that keeps other runs out.

mod letter;
mod lock;
mod offsets;
mod progress;
mod read;
mod send;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

pub use letter::Origin;
use offsets::HandledOffsets;
pub use offsets::Selection;
use ottla_records::RecordView;
use ottla_types::TopicPartition;
use progress::Progress;
pub use read::ReadContext;
use read::{Reader, ScannedRecord};
pub use send::{ResendOutcome, SkipReason};

use crate::{Client, ConfigScope, Error, Resource};

/// Reason why dead letters cannot be read or sent.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the message of each variant shows its meaning")]
pub enum ResendError {
    #[error("group {0} has no dead letter topic. Check its name and errors.deadletterqueue.topic.name")]
    NoTopic(String),
    #[error("group {0} reads no topic that you may describe. Start one of its workers, or check the ACLs")]
    NoTargets(String),
    #[error("{0} does not exist. Check the selection")]
    NoPartition(TopicPartition),
    #[error(
        "cannot store the progress for {0}: too many non-contiguous dead letters are waiting. Resend or \
         discard the oldest ones first"
    )]
    Scattered(TopicPartition),
    #[error(
        "nothing was discarded: an open transaction may hide records of {0}. Wait until it ends, or \
         select earlier offsets"
    )]
    Hidden(TopicPartition),
    #[error(
        "nothing was changed, because another run is processing these dead letters, or has just done so. \
         Try again. If that run crashed, its lock expires after a minute"
    )]
    OtherRun,
    #[error("cannot {action}: {cause}")]
    Failed { action: String, cause: Error },
}

/// Returns a function that adds the failed action to an error.
fn cannot(action: String) -> impl FnOnce(Error) -> ResendError {
    |cause| ResendError::Failed { action, cause }
}

/// Selects the dead letters to work on.
#[derive(Clone, Debug, Default)]
pub struct DeadLetterFilter {
    /// Id of the share group.
    pub group: String,
    /// The dead letter topic, or `None` for the one in the group's configuration.
    pub topic: Option<String>,
    /// The selected offsets of that topic.
    pub only: Selection,
    /// True to include dead letters that were already resent or discarded.
    pub include_handled: bool,
    /// If a dead letter has no copy of its record, true means that the record now at the original offset is
    /// assumed to be the right one.
    pub trusts_offsets: bool,
    /// An earlier value of [`DeadLetters::ends`]. Newer dead letters are left out.
    pub ends: Option<Vec<i64>>,
}

/// Counts of the selected dead letters.
#[derive(Debug, Default)]
pub struct DeadLetterCounts {
    /// Dead letters for each topic of the group.
    pub by_topic: BTreeMap<Arc<str>, usize>,
    /// Dead letters that name another topic, or are too large to read.
    pub not_resendable: usize,
    /// False if counting stopped early, so that there may be more dead letters.
    pub is_complete: bool,
}

impl DeadLetterCounts {
    /// Returns the number of all dead letters.
    pub fn total(&self) -> usize {
        self.by_topic.values().sum::<usize>() + self.not_resendable
    }
}

/// The selected dead letters that existed at the time of [`open`](Self::open). Later ones are excluded,
/// because a record that fails again after being resent would otherwise cause an endless loop.
pub struct DeadLetters<'a> {
    reader: Reader<'a>,
    group: String,
    topic: String,
    /// The topics that records may be resent to. The headers alone cannot be trusted, because anyone who can
    /// write to the dead letter topic can forge them.
    targets: BTreeSet<Arc<str>>,
    ends: Vec<i64>,
    /// The offset ranges of the dead letter topic to work on, in order.
    selected_ranges: Vec<(TopicPartition, Range<i64>)>,
    trusts_offsets: bool,
    progress: Progress<'a>,
}

impl<'a> DeadLetters<'a> {
    /// Looks up the topic, its offsets and the progress. Changes nothing.
    pub async fn open(context: ReadContext<'a>, filter: DeadLetterFilter) -> Result<Self, ResendError> {
        let DeadLetterFilter { group, topic, only, include_handled, trusts_offsets, ends } = filter;
        let client = context.client;
        let topic = match topic {
            Some(topic) => topic,
            None => configured_topic(client, &group).await?,
        };
        let progress = Progress::read(client, &group, &topic).await?;
        if let Some(index) = only.partitions().find(|index| *index as usize >= progress.partitions.len()) {
            return Err(ResendError::NoPartition(TopicPartition::new(topic.as_str(), index)));
        }
        let share_partitions =
            client.share_partitions(&group).await.map_err(cannot(format!("describe group {group}")))?;
        if share_partitions.is_empty() {
            return Err(ResendError::NoTargets(group));
        }
        let targets =
            share_partitions.into_keys().map(|at| at.topic).filter(|name| **name != *topic).collect();
        let mut selected_ranges = Vec::new();
        let ends =
            ends.unwrap_or_else(|| progress.partitions.values().map(|part| part.offsets.end).collect());
        for ((at, part), end) in progress.partitions.iter().zip(&ends) {
            for selected in only.within(at.partition, part.offsets.start..part.offsets.end.min(*end)) {
                let ranges = if include_handled { vec![selected] } else { part.handled.gaps(selected) };
                selected_ranges.extend(ranges.into_iter().map(|part| (at.clone(), part)));
            }
        }
        Ok(Self {
            reader: Reader::new(context),
            group,
            topic,
            targets,
            ends,
            selected_ranges,
            trusts_offsets,
            progress,
        })
    }

    /// Returns the name of the dead letter topic.
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// Returns the end offset of the selection in each partition.
    pub fn ends(&self) -> &[i64] {
        &self.ends
    }

    /// Counts the dead letters, reading about `max_bytes` of records at most. `each` receives every dead
    /// letter with its partition.
    pub async fn count(
        &mut self,
        max_bytes: usize,
        each: &mut dyn FnMut(i32, &RecordView<'_>, &Origin<'_>),
    ) -> Result<DeadLetterCounts, ResendError> {
        let mut count = DeadLetterCounts::default();
        let mut bytes = 0;
        for (at, mut offsets) in self.selected_ranges.clone() {
            while !offsets.is_empty() && bytes < max_bytes {
                let mut count_record = |scanned: ScannedRecord<'_>| {
                    if bytes >= max_bytes {
                        return false;
                    }
                    bytes += scanned.bytes;
                    match scanned.record.map(|record| (record, Origin::of(&record))) {
                        None => count.not_resendable += 1,
                        Some((record, Some(origin))) if origin.group == self.group => {
                            match self.targets.get(origin.topic) {
                                Some(topic) => *count.by_topic.entry(topic.clone()).or_default() += 1,
                                None => count.not_resendable += 1,
                            }
                            each(at.partition, &record, &origin);
                        }
                        Some(_) => {}
                    }
                    true
                };
                if !self.reader.step(&at, &mut offsets, true, &mut count_record).await? {
                    break;
                }
            }
            if !offsets.is_empty() {
                return Ok(count);
            }
        }
        Ok(DeadLetterCounts { is_complete: true, ..count })
    }

    /// Marks the dead letters as handled without resending them. They stay in their topic.
    pub async fn discard(&mut self) -> Result<(), ResendError> {
        let ends: BTreeMap<_, _> =
            self.selected_ranges.iter().map(|(at, offsets)| (at, offsets.end)).collect();
        for (at, end) in ends {
            // Read the last selected offset with `read_committed`, to check that no open transaction hides
            // records.
            if !self.reader.step(at, &mut (end - 1..end), true, &mut |_| true).await? {
                return Err(ResendError::Hidden(at.clone()));
            }
        }
        for (at, offsets) in &self.selected_ranges {
            self.progress.set(at, self.progress.with(at, offsets.clone())?);
        }
        if self.selected_ranges.is_empty() {
            return Ok(());
        }
        let stored = match self.progress.lock().await {
            Ok(()) => self.progress.store_all().await,
            refused => refused,
        };
        self.progress.unlock().await;
        stored
    }
}

impl Client {
    /// Returns the number of offsets in `topic` that were neither resent nor discarded for a share group. It
    /// reads no records, so dead letters of other groups in the same topic are counted too.
    pub async fn waiting_dead_letters(&self, group: &str, topic: &str) -> Result<i64, ResendError> {
        let partitions = Progress::read(self, group, topic).await?.partitions;
        let gaps = partitions.into_values().flat_map(|part| part.handled.gaps(part.offsets));
        Ok(gaps.map(|gap| gap.end - gap.start).sum())
    }
}

async fn configured_topic(client: &Client, group: &str) -> Result<String, ResendError> {
    let configs = client.configs(&[Resource::new(ConfigScope::Group, group)], false).await;
    let configs = configs.map_err(cannot(format!("read the configuration of group {group}")))?;
    let name = configs.first().and_then(|config| config.value("errors.deadletterqueue.topic.name"));
    name.filter(|name| !name.is_empty()).map(Into::into).ok_or_else(|| ResendError::NoTopic(group.into()))
}
