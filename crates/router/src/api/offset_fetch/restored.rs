//! Keeps the consumers of a restored cluster from resetting to the end of a log (docs/adr/0044).
//!
//! A restored position never lies before the log start. After the group's next commit, Kafka's rules apply.

use std::{collections::BTreeSet, sync::Arc};

use ottla_config::restored;
use ottla_coordinator_manager::{
    Outcome,
    groups::{FetchedPartition, OffsetFetchAnswer},
};
use ottla_metadata::Image;
use ottla_types::{ErrorCode, Millis, TopicPartitionId};

use crate::{
    Reply,
    topics::log_ends::{Ends, LogEnds, Side},
};

type Outcomes = Vec<Outcome<OffsetFetchAnswer>>;

/// Chooses the positions that must not lie before the log start.
pub(super) struct Restored {
    image: Arc<Image>,
    at: Millis,
    includes_unknown: bool,
}

impl Restored {
    /// Returns `None` unless a restore has made the cluster. `now` is the wall clock.
    pub(super) fn of(image: &Arc<Image>, now: Millis) -> Option<Self> {
        let defaults = image.configs.broker_default();
        let at = Millis(restored::AT.get(defaults).ok()??);
        let includes_unknown = restored::starts_unknown_groups_early(defaults, now);
        Some(Self { image: image.clone(), at, includes_unknown })
    }

    /// Raises the positions in a reply to the log starts, for which it asks the leaders.
    pub(super) fn raise(self, reply: Reply<Outcomes>, logs: Arc<LogEnds>) -> Reply<Outcomes> {
        Reply::later(async move {
            let mut outcomes = match reply {
                Reply::Now(outcomes) => outcomes,
                Reply::Later { answer, .. } => answer.await,
                Reply::None | Reply::NoneLater(_) | Reply::Close(_) => Vec::new(),
            };
            let mut partitions = BTreeSet::new();
            for answer in outcomes.iter_mut().flatten() {
                partitions.extend(self.chosen(answer).into_iter().map(|(id, _)| id));
            }
            let starts = logs.of(&self.image, partitions, Side::Start).await;
            for answer in outcomes.iter_mut().flatten() {
                self.raise_to(&starts, answer);
            }
            outcomes
        })
    }

    fn raise_to(&self, starts: &Ends, answer: &mut OffsetFetchAnswer) {
        let mut error = answer.error;
        for (id, found) in self.chosen(answer) {
            match starts.get(&id) {
                Some(Ok(start)) if *start > found.offset => {
                    found.offset = *start;
                    found.leader_epoch = -1;
                }
                // No retry helps if the brokers' principal may not describe the topic.
                Some(Ok(_) | Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED)) => {}
                // All clients ask again after this error.
                Some(Err(_)) | None => error = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            }
        }
        answer.error = error;
    }

    fn chosen<'a>(
        &self,
        answer: &'a mut OffsetFetchAnswer,
    ) -> Vec<(TopicPartitionId, &'a mut FetchedPartition)> {
        let mut chosen = Vec::new();
        for fetched in &mut answer.topics {
            let Some(topic) = self.image.topic(&fetched.name) else { continue };
            for found in &mut fetched.partitions {
                let applies = found.committed_ms.map_or(self.includes_unknown, |ms| ms == self.at.0);
                if applies && found.error == ErrorCode::NONE && topic.partition(found.partition).is_some() {
                    chosen.push((TopicPartitionId { topic: topic.id, partition: found.partition }, found));
                }
            }
        }
        chosen
    }
}
