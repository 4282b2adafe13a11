//! Loads this node's in-memory copy of `_schemas`, from which the schema registry answers requests, and keeps
//! it up to date.
//!
//! `internal_topic::follow` drives the [`Subscriber`] implemented here: it calls `assign` when the topic or
//! its leader changes, and `advance` in a loop. The first `advance` reads the whole topic from the leader,
//! and later ones wait for new records. The topic is loaded again if it was deleted, if its log no longer
//! matches the copy, or if compaction has removed records that the copy has not read yet.

use std::sync::Arc;

use ottla_codec::messages::{OttlaSchemasRequest, SchemasAction};
use ottla_config::{mirror::is_mirror_topic, schema_ids};
use ottla_membership::internal_topic::{ReadPosition, Subscriber, VerifiedBatches};
use ottla_records::batches;
use ottla_schemas_core::{Registry, State};
use ottla_types::{ErrorCode, NO_LEADER, NodeId, TopicId};
use tokio::task::spawn_blocking;
use tracing::{error, info, warn};

use crate::{Service, TOPIC, broker_clients::TopicLeader, topic};

/// Registering lost schemas again is no remedy, because they would get new ids.
const LOSS_REMEDY: &str = "Import them with their old ids, which records and running producers still use";

/// A copy of `_schemas` that has been read to the end of the topic at least once.
#[derive(Clone)]
pub(crate) struct LoadedCopy {
    pub(crate) registry: Arc<Registry>,
    pub(crate) topic: TopicId,
    /// The end of the applied batches. `registry` is ahead of this while a response is being applied.
    pub(crate) position: ReadPosition,
}

/// Builds a request to the leader on behalf of a copy that ends at `position`.
pub(crate) fn request_at(position: ReadPosition, action: SchemasAction) -> OttlaSchemasRequest {
    action.request().with_offset(position.next).with_last_epoch(position.epoch)
}

impl Subscriber for Service {
    const TOPIC: &str = TOPIC;
    const FEATURE: &str = "The schema registry";

    type Source = TopicLeader;

    fn assign(&self, topic: TopicId, leaders: &[NodeId]) -> Vec<TopicLeader> {
        if self.loaded().is_some_and(|copy| copy.topic != topic) {
            // Logging an error waits for the output, so discard the copy first.
            self.copy.send_replace(None);
            if !self.is_mirrored() {
                error!("{TOPIC} was deleted, so its schemas are lost. {LOSS_REMEDY}");
            }
        }
        let topic_leader = TopicLeader { topic, leader: leaders.first().copied().unwrap_or(NO_LEADER) };
        self.clients.topic_leader.send_replace(topic_leader);
        vec![topic_leader]
    }

    async fn advance(&self, topic_leader: &TopicLeader) -> Result<(), String> {
        match self.loaded() {
            Some(copy) => self.read_more(*topic_leader, copy).await,
            None => self.load(*topic_leader).await,
        }
    }
}

impl Service {
    pub(crate) fn loaded(&self) -> Option<LoadedCopy> {
        self.copy.borrow().clone()
    }

    /// True if a mirror copies the topic, and so brings back the schemas after it was replaced.
    fn is_mirrored(&self) -> bool {
        is_mirror_topic(self.dependencies.image.get().topic_config(TOPIC))
    }

    /// Reads the whole topic into a new copy. After a failure, the load starts from the beginning, because in
    /// the meantime compaction may remove the tombstones for records that were already read.
    async fn load(&self, topic_leader: TopicLeader) -> Result<(), String> {
        let ask = async |request| {
            self.send_to_leader(topic_leader, request).await.map_err(|failure| failure.reason)
        };
        let reached = schema_ids::reached_offset(self.dependencies.image.get().configs.broker_default());
        let mut state = State::default();
        let mut position = ReadPosition::default();
        let mut end = ask(request_at(position, SchemasAction::FindEnd)).await?.end;
        while position.next < end {
            let response = ask(request_at(position, SchemasAction::Read)).await?;
            let read = VerifiedBatches::verify(batches(response.batches), position, response.next)?;
            // An unreadable batch is never skipped, because its ids would be assigned again.
            read.for_each(position.next, |_, record| {
                record.map(|it| state.apply(it.offset, it.timestamp, it.key, it.value))
            })?;
            position = read.end;
            end = response.end;
            ottla_service::yield_now().await;
        }
        if end < reached && !self.is_mirrored() {
            warn!("{TOPIC} has lost schemas: it ends at offset {end}, not {reached}. {LOSS_REMEDY}");
        }
        state.advance_to(position.next);
        self.report_load(&state);
        let registry = Arc::new(Registry::new(self.settings.clone(), state));
        self.copy.send_replace(Some(LoadedCopy { registry, topic: topic_leader.topic, position }));
        Ok(())
    }

    fn report_load(&self, state: &State) {
        let stats = state.stats();
        info!("The schema registry has loaded {} versions of {} subjects", stats.versions, stats.subjects);
        if stats.skipped_records > 0 {
            warn!(
                "The schema registry skips {} unknown or unreadable records of {TOPIC}",
                stats.skipped_records
            );
        }
        if let Some(problem) =
            topic::unsafe_config_message(&self.dependencies.image.get(), &self.dependencies.replicas.config())
        {
            warn!("The schema registry refuses changes. {problem}");
        }
    }

    /// After a takeover, parses all versions and warns if any fail, as those of another registry can. Each
    /// version waits for a thread like a request does, so that requests are served in between.
    pub(crate) async fn report_unparsable(self: Arc<Self>) {
        drop(self.copy.subscribe().wait_for(Option::is_some).await);
        // Reservations show that Ottla has served this topic before. The work grows with the whole history,
        // so it is not repeated at each startup.
        if schema_ids::is_used(self.dependencies.image.get().configs.broker_default()) {
            return;
        }
        let mut count = 0;
        let mut first = None;
        for (subject, number) in self.loaded().map(|copy| copy.registry.all_versions()).unwrap_or_default() {
            let _permit = self.parsers.acquire().await;
            let Some(LoadedCopy { registry, .. }) = self.loaded() else { return };
            let failure = spawn_blocking(move || {
                let reason = registry.parse_error(&subject, number)?;
                Some(format!("The first is version {number} of subject {subject:?}: {:?}", reason.0))
            });
            if let Ok(Some(failure)) = failure.await {
                count += 1;
                first.get_or_insert(failure);
            }
        }
        if let Some(first) = first {
            warn!("The schema registry cannot parse {count} of its versions, and only serves them. {first}");
        }
    }

    /// Waits for new records and applies them. Discards the copy if the leader's log no longer continues it.
    async fn read_more(&self, topic_leader: TopicLeader, copy: LoadedCopy) -> Result<(), String> {
        let response =
            match self.send_to_leader(topic_leader, request_at(copy.position, SchemasAction::Read)).await {
                Err(failure) if failure.code == Some(ErrorCode::OFFSET_OUT_OF_RANGE) => {
                    self.copy.send_replace(None);
                    error!("{TOPIC} has lost records, so the schema registry loads it again");
                    return Err(failure.reason);
                }
                result => result.map_err(|failure| failure.reason)?,
            };
        let read = VerifiedBatches::verify(batches(response.batches), copy.position, response.next)?;
        // One of the missing records may have been a tombstone.
        if read.has_gap {
            info!("Compaction has removed unread records of {TOPIC}, so the schema registry loads it again");
            // The old copy is stale but otherwise correct, so it keeps serving lookups during the reload.
            return self.load(topic_leader).await;
        }
        if read.end != copy.position {
            read.for_each(copy.position.next, |_, record| {
                record.map(|it| copy.registry.apply(it.offset, it.timestamp, it.key, it.value))
            })?;
            copy.registry.advance_to(read.end.next);
            self.copy.send_replace(Some(LoadedCopy { position: read.end, ..copy }));
        }
        Ok(())
    }
}
