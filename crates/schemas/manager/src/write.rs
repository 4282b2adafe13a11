//! Writes the schema registry's changes to `_schemas`, in a way that never lets a schema id be assigned
//! twice.
//!
//! Any node may write. It decides a change from its in-memory copy of the topic, and then takes these steps,
//! of which 1 and 3 are only needed if the change updates a reservation, as a new id does:
//!
//! 1. It makes sure that object storage has an id *ceiling*, an upper bound on the ids, above which a cluster
//!    that is restored from a backup continues.
//! 2. It checks that the topic's configuration cannot lose records, and that no other registry implementation
//!    is running.
//! 3. It stores the id *reservation*, a summary of the ids in use, in the cluster metadata, so that a later
//!    loss of records from the topic can be detected.
//! 4. It sends the records to the partition leader, which appends them only if its log ends where the copy
//!    does (compare-and-append). Otherwise the result is a conflict, and the caller decides again.
//!
//! The order ensures that both safeguards cover an id before any client can see it.
//!
//! This file also has two background tasks. One renews the *claim*, a lease during which the leader rejects
//! ordinary producers to `_schemas`. The other makes the *maintenance writes* that may be needed after the
//! topic is loaded, for example to skip ids that were lost.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use ottla_codec::messages::{OttlaSchemasRequest, SchemasAction};
use ottla_config::{SchemaRegistryConfig, mirror::TopicMirror, state::StateWrite};
use ottla_metadata::Image;
use ottla_net::blocking::block_in_place;
use ottla_records::BatchBuilder;
use ottla_schemas_core::Append;
use ottla_types::{ErrorCode, OFFSETS_TOPIC, WarnEachMinute};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::{
    Service,
    broker_clients::{Failure, QUICK_TIMEOUT, TopicLeader},
    follow::{LoadedCopy, request_at},
    topic,
};

/// Backoff after a failed maintenance write.
const MAINTENANCE_BACKOFF: Duration = Duration::from_secs(10);
/// Backoff after a conflict of a maintenance write, which usually means that another node has done the same
/// work.
const CONFLICT_PAUSE: Duration = Duration::from_millis(200);
/// The interval at which the claim on the topic is renewed. A claim makes the leader reject other producers,
/// and lasts for 15 seconds.
const CLAIM_PAUSE: Duration = Duration::from_secs(5);

/// Why a change was not acknowledged. Each message includes the remedy.
pub(crate) enum WriteError {
    /// The log has records, or the metadata has an id reservation, that the decision did not take into
    /// account.
    Conflict,
    /// The change is not stored, and a later attempt may succeed.
    Failed(String),
    /// The change is not stored, and only an operator can fix the cause.
    Refused(String),
    /// The change may be stored, now or later.
    Unknown(String),
}

impl Service {
    /// Stores the id ceilings for a change, so that a restore would skip the ids that it reserves. Callers do
    /// not hold the `writer` lock while they wait, so that slow object storage does not delay other changes.
    pub(crate) async fn store_ceilings(&self, append: &Append) -> Result<(), String> {
        match &self.dependencies.store_ceilings {
            Some(store) if !append.reservations.is_empty() => store(&append.reservations).await,
            _ => Ok(()),
        }
    }

    /// Stores the id reservations and records that were decided from `copy`, and waits until they are
    /// committed. The caller must have stored their ceilings and must hold the `writer` lock.
    pub(crate) async fn write(&self, copy: &LoadedCopy, append: &Append) -> Result<(), WriteError> {
        self.check_safety().await?;
        let topic_leader = self.topic_leader();
        // The request carries the copy's end offset and last leader epoch, so that the leader can verify that
        // its log matches the copy. If records were applied while the decision was being made,
        // `copy.position` is not the position on which the decision is based.
        if copy.topic != topic_leader.topic || copy.position.next != append.expected_offset {
            return Err(WriteError::Conflict);
        }
        if !append.reservations.is_empty() {
            self.store_reservations(&append.reservations).await?;
        }
        if !append.records.is_empty() {
            self.append(topic_leader, copy, append).await?;
        }
        append.warnings.iter().for_each(|warning| warn!("{}: {warning}", append.audit));
        Ok(())
    }

    /// Stores the reservations atomically. If they are stored despite an error, the next attempt uses the
    /// reserved id.
    async fn store_reservations(&self, reservations: &[StateWrite]) -> Result<(), WriteError> {
        self.dependencies.controller.write_state(reservations, QUICK_TIMEOUT).await.map_err(|code| match code
        {
            ErrorCode::INVALID_UPDATE_VERSION => WriteError::Conflict,
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED => WriteError::Refused(
                "It is not authorized to reserve ids. Allow ClusterAction on the cluster for the brokers, \
                 and also AlterConfigs if the controllers run Kafka"
                    .into(),
            ),
            code => WriteError::Failed(format!(
                "The controllers have not reserved the new ids ({code}). Check that they have a quorum"
            )),
        })
    }

    /// Sends the records to the leader, which appends them only if its log ends where `copy` does.
    async fn append(
        &self,
        topic_leader: TopicLeader,
        copy: &LoadedCopy,
        append: &Append,
    ) -> Result<(), WriteError> {
        let mut batch = BatchBuilder::new(0);
        let now = self.dependencies.clock.wall();
        for record in &append.records {
            batch.append(now.0, Some(&record.key), record.value.as_deref(), &[]);
        }
        let request =
            OttlaSchemasRequest { batch: batch.build(), ..request_at(copy.position, SchemasAction::Append) };
        match self.send_to_leader(topic_leader, request).await {
            Ok(_) => {
                // Wait for the local copy to apply the change, because lookups by id do not catch up and must
                // not return a schema that this node has just deleted.
                let _ = self
                    .wait_for_offset(topic_leader, append.expected_offset + append.records.len() as i64)
                    .await;
                Ok(())
            }
            Err(Failure { code: Some(ErrorCode::OFFSET_OUT_OF_RANGE), end, reason }) => {
                if end <= append.expected_offset {
                    // The log has lost records, and the copy will be loaded again.
                    return Err(WriteError::Failed(reason));
                }
                self.wait_for_offset(topic_leader, end).await.map_err(WriteError::Failed)?;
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

    /// Checks that the topic's settings are safe and that no other registry implementation is running,
    /// because it would not see our new ids in time.
    async fn check_safety(&self) -> Result<(), WriteError> {
        const GROUP: &str = SchemaRegistryConfig::GROUP;
        let image = self.dependencies.image.get();
        if let Some(problem) = topic::unsafe_config_message(&image, &self.dependencies.replicas.config()) {
            return Err(WriteError::Refused(problem));
        }
        if image.topic(OFFSETS_TOPIC).is_none() {
            return Ok(());
        }
        let unknown = |reason: &str| {
            WriteError::Failed(format!("Cannot check the group {GROUP} for another registry. {reason}"))
        };
        let (_, coordinator) = image
            .coordinator_of(OFFSETS_TOPIC, GROUP)
            .ok_or_else(|| unknown("Its partition of __consumer_offsets has no leader. Start all brokers"))?;
        let request = SchemasAction::CheckGroup.request();
        match self.send_to_broker(coordinator, request).await {
            Ok(_) => Ok(()),
            Err(failure) if failure.code == Some(ErrorCode::NON_EMPTY_GROUP) => {
                Err(WriteError::Refused(format!(
                    "The group {GROUP} has members, so another registry is running. Stop all its instances"
                )))
            }
            Err(failure) => Err(unknown(&failure.reason)),
        }
    }

    /// Runs the background work that protects ids: the claim on the topic, and the maintenance writes. Never
    /// returns.
    pub(crate) async fn run_maintenance(self: Arc<Self>) {
        tokio::join!(self.claim_topic(), self.write_maintenance_unless_mirrored());
    }

    /// Runs the maintenance writes, except while `_schemas` is a read-only mirror topic. They restart after
    /// the cutover, because the mirror has brought in the ids of another registry.
    async fn write_maintenance_unless_mirrored(&self) {
        let is_read_only = |image: &Image| {
            let mirror = TopicMirror::of(image.topic_config(SchemaRegistryConfig::TOPIC));
            mirror.is_some_and(|mirror| mirror.state.is_read_only())
        };
        let mut images = self.dependencies.image.watch();
        loop {
            images.until(|image| !is_read_only(image)).await;
            tokio::select! {
                () = Box::pin(self.write_maintenance()) => return,
                _ = images.until(is_read_only) => {}
            }
        }
    }

    /// Periodically tells the topic's leader to reject other producers, because that broker may not run a
    /// registry itself.
    async fn claim_topic(&self) {
        loop {
            let topic_leader = self.topic_leader();
            // An append at the offset -1, without a batch, only makes the claim.
            let claim = SchemasAction::Append.request().with_offset(-1);
            // Errors are ignored, because the reads already report an unresponsive leader.
            let _ = self.send_to_leader(topic_leader, claim).await;
            let _ = timeout(CLAIM_PAUSE, self.wait_for_leader_change(topic_leader)).await;
        }
    }

    /// After each load of the topic, writes the maintenance records and reservations that the core requests.
    async fn write_maintenance(&self) {
        let mut copies = self.copy.subscribe();
        // The registry that needs no more maintenance. Each load of the topic creates a new one.
        let mut finished = Weak::new();
        let ceiling_warning = WarnEachMinute::default();
        loop {
            let is_new = |copy: &LoadedCopy| Arc::as_ptr(&copy.registry) != finished.as_ptr();
            let waited = copies.wait_for(|copy| copy.as_ref().is_some_and(is_new)).await.map(|it| it.clone());
            let Ok(Some(copy)) = waited else { return };
            let reservations = self.dependencies.image.get().configs.broker_default().clone();
            let Some(append) = block_in_place(|| copy.registry.next_maintenance(&reservations)) else {
                finished = Arc::downgrade(&copy.registry);
                continue;
            };
            if let Err(why) = self.store_ceilings(&append).await {
                if ceiling_warning.warns(self.dependencies.clock.ticks()) {
                    warn!("The schema registry cannot reserve ids, so it may not detect lost ones: {why}");
                }
                drop(copy);
                sleep(MAINTENANCE_BACKOFF).await;
                continue;
            }
            let writer_guard = self.writer.lock().await;
            let written = self.write(&copy, &append).await;
            drop((writer_guard, copy));
            match written {
                Ok(()) => info!("Schema registry maintenance: {}", append.audit),
                Err(WriteError::Conflict) => sleep(CONFLICT_PAUSE).await,
                Err(_) => sleep(MAINTENANCE_BACKOFF).await,
            }
        }
    }
}
