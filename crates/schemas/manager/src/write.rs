//! Stores a decided change by compare-and-append, unless that would put ids at risk.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use ottla_codec::messages::{OttlaSchemasRequest, SchemasAction};
use ottla_config::{SchemaRegistryConfig, mirror::TopicMirror, state::Write};
use ottla_metadata::Image;
use ottla_net::blocking::block_in_place;
use ottla_records::BatchBuilder;
use ottla_schemas_core::Append;
use ottla_types::{ErrorCode, OFFSETS_TOPIC, WarnEachMinute};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::{
    Service,
    follow::{LoadedCopy, request_at},
    link::{Failure, Place, QUICK_TIMEOUT},
    topic,
};

/// Pause after a failed write of the upkeep.
const UPKEEP_PAUSE: Duration = Duration::from_secs(10);
/// Pause after a conflict of the upkeep. Usually, another node has done the same work.
const CONFLICT_PAUSE: Duration = Duration::from_millis(200);
/// Pause between two claims of the topic. A claim lasts for 15 seconds.
const CLAIM_PAUSE: Duration = Duration::from_secs(5);

/// The reason why a change is not acknowledged. Each text has the remedy.
pub(crate) enum WriteError {
    /// The log has records, or the metadata has a note, that the decision has not seen.
    Conflict,
    /// The change is not stored, and a later attempt may succeed.
    Failed(String),
    /// The change is not stored, and only an operator can mend the cause.
    Refused(String),
    /// The change may be stored, now or later.
    Unknown(String),
}

impl Service {
    /// Waits until a restore would skip the ids in the notes of a change. Callers wait without the turn of
    /// the `writer`, so that a slow bucket does not delay other changes.
    pub(crate) async fn store_ceilings(&self, append: &Append) -> Result<(), String> {
        match &self.parts.store_ceilings {
            Some(store) if !append.notes.is_empty() => store(&append.notes).await,
            _ => Ok(()),
        }
    }

    /// Stores the notes and records that were decided from `copy`, and waits until they are committed. The
    /// caller has stored their ceilings, and holds the turn of the `writer`.
    pub(crate) async fn write(&self, copy: &LoadedCopy, append: &Append) -> Result<(), WriteError> {
        self.check_safety().await?;
        let place = self.place();
        // Only the position has the leader epoch that belongs to the decision's offset.
        if copy.topic != place.topic || copy.position.next != append.expected_offset {
            return Err(WriteError::Conflict);
        }
        if !append.notes.is_empty() {
            self.store_notes(&append.notes).await?;
        }
        if !append.records.is_empty() {
            self.append(place, copy, append).await?;
        }
        append.warnings.iter().for_each(|warning| warn!("{}: {warning}", append.audit));
        Ok(())
    }

    /// Stores all notes or none. A note that is stored despite an error reserves its id for the next attempt.
    async fn store_notes(&self, notes: &[Write]) -> Result<(), WriteError> {
        self.parts.controller.write_state(notes, QUICK_TIMEOUT).await.map_err(|code| match code {
            ErrorCode::INVALID_UPDATE_VERSION => WriteError::Conflict,
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED => WriteError::Refused(
                "It may not note its ids. Upgrade the controllers, and allow ClusterAction for the brokers"
                    .into(),
            ),
            code => WriteError::Failed(format!(
                "The controllers have not noted the new ids ({code}). Check that they have a quorum"
            )),
        })
    }

    async fn append(&self, place: Place, copy: &LoadedCopy, append: &Append) -> Result<(), WriteError> {
        let mut batch = BatchBuilder::new(0);
        let now = self.parts.clock.wall();
        for record in &append.records {
            batch.append(now.0, Some(&record.key), record.value.as_deref(), &[]);
        }
        let request =
            OttlaSchemasRequest { batch: batch.build(), ..request_at(copy.position, SchemasAction::Append) };
        match self.ask_leader(place, request).await {
            Ok(_) => {
                // Lookups by id do not catch up, but must not find a schema that this node has deleted.
                let _ = self.reach(place, append.expected_offset + append.records.len() as i64).await;
                Ok(())
            }
            Err(Failure { code: Some(ErrorCode::OFFSET_OUT_OF_RANGE), end, reason }) => {
                if end <= append.expected_offset {
                    // The log has lost records, and the copy will be loaded again.
                    return Err(WriteError::Failed(reason));
                }
                self.reach(place, end).await.map_err(WriteError::Failed)?;
                Err(WriteError::Conflict)
            }
            Err(Failure { code: None | Some(ErrorCode::REQUEST_TIMED_OUT), reason, .. }) => {
                Err(WriteError::Unknown(reason))
            }
            Err(Failure {
                code: Some(ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE),
                reason,
                ..
            }) => Err(WriteError::Refused(reason)),
            Err(failure) => Err(WriteError::Failed(failure.reason)),
        }
    }

    /// Checks the topic's settings, and that no other registry runs. That one would not see our ids in time.
    async fn check_safety(&self) -> Result<(), WriteError> {
        const GROUP: &str = SchemaRegistryConfig::GROUP;
        let image = self.parts.image.get();
        if let Some(danger) = topic::danger(&image, &self.parts.replicas.config()) {
            return Err(WriteError::Refused(danger));
        }
        if image.topic(OFFSETS_TOPIC).is_none() {
            return Ok(());
        }
        let unknown = |reason: &str| {
            WriteError::Failed(format!("The members of the group {GROUP} are unknown. {reason}"))
        };
        let (_, coordinator) = image
            .coordinator_of(OFFSETS_TOPIC, GROUP)
            .ok_or_else(|| unknown("Its partition of __consumer_offsets has no leader. Start all brokers"))?;
        let request = SchemasAction::CheckGroup.request();
        match self.ask(coordinator, request).await {
            Ok(_) => Ok(()),
            Err(failure) if failure.code == Some(ErrorCode::NON_EMPTY_GROUP) => {
                Err(WriteError::Refused(format!(
                    "The group {GROUP} has members, so another registry is running. Stop all its instances"
                )))
            }
            Err(failure) => Err(unknown(&failure.reason)),
        }
    }

    /// Protects the ids between the changes of users. Never returns.
    pub(crate) async fn keep_up(self: Arc<Self>) {
        tokio::join!(self.claim_topic(), self.write_upkeep_unless_mirrored());
    }

    /// Begins the upkeep anew after the switch of a mirror, which has brought the ids of another registry.
    async fn write_upkeep_unless_mirrored(&self) {
        let is_read_only = |image: &Image| {
            let mirror = TopicMirror::of(image.topic_config(SchemaRegistryConfig::TOPIC));
            mirror.is_some_and(|mirror| mirror.state.is_read_only())
        };
        let mut images = self.parts.image.watch();
        loop {
            images.until(|image| !is_read_only(image)).await;
            tokio::select! {
                () = Box::pin(self.write_upkeep()) => return,
                _ = images.until(is_read_only) => {}
            }
        }
    }

    /// Tells the topic's leader to refuse other producers. It may have no registry of its own.
    async fn claim_topic(&self) {
        loop {
            let place = self.place();
            let claim = SchemasAction::Append.request().with_offset(-1);
            // The reads report a leader that does not answer.
            let _ = self.ask_leader(place, claim).await;
            let _ = timeout(CLAIM_PAUSE, self.moved_from(place)).await;
        }
    }

    /// After each load, writes the records and notes that the core needs for itself.
    async fn write_upkeep(&self) {
        let mut copies = self.copy.subscribe();
        let mut finished = Weak::new();
        let trouble = WarnEachMinute::default();
        loop {
            let is_new = |copy: &LoadedCopy| Arc::as_ptr(&copy.registry) != finished.as_ptr();
            let waited = copies.wait_for(|copy| copy.as_ref().is_some_and(is_new)).await.map(|it| it.clone());
            let Ok(Some(copy)) = waited else { return };
            let notes = self.parts.image.get().configs.broker_default().clone();
            let Some(append) = block_in_place(|| copy.registry.upkeep(&notes)) else {
                finished = Arc::downgrade(&copy.registry);
                continue;
            };
            if let Err(why) = self.store_ceilings(&append).await {
                if trouble.warns(self.parts.clock.ticks()) {
                    warn!("The schema registry cannot note its ids, so it might not notice a loss: {why}");
                }
                drop(copy);
                sleep(UPKEEP_PAUSE).await;
                continue;
            }
            let turn = self.writer.lock().await;
            let written = self.write(&copy, &append).await;
            drop((turn, copy));
            match written {
                Ok(()) => info!("Upkeep of the schema registry: {}", append.audit),
                Err(WriteError::Conflict) => sleep(CONFLICT_PAUSE).await,
                Err(_) => sleep(UPKEEP_PAUSE).await,
            }
        }
    }
}
