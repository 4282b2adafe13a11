//! Connects the Produce path to schema validation (ADR 0077). `ottla-schemas-core` checks the records against
//! this node's in-memory copy of `_schemas`, and this file handles the case that the copy is stale or not
//! loaded.
//!
//! A producer may use a schema that it has just registered on another node, so an unknown schema does not
//! prove that a record is invalid:
//!
//! 1. The Produce handler calls [`Validator::check`], which fails with OPERATION_NOT_ATTEMPTED if a schema is
//!    not in the copy.
//! 2. The handler calls [`Validator::wait`], which catches up with the topic.
//! 3. It calls `check` again with the result. If the wait succeeded, a schema that is still unknown makes the
//!    record invalid. If it failed, the producer gets a retriable error.
//!
//! A topic in `count` mode (`refuses` is false) accepts invalid records and only counts them. Its batches
//! wait for a shorter time and at most once every few seconds, and after a failed wait they are accepted
//! unchecked.
//!
//! A broker that does not serve the registry's API loads a copy when it validates its first batch, and drops
//! it when no topic needs it anymore.

mod topics;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use ottla_config::{SchemaValidation, StateCreator};
use ottla_membership::internal_topic;
use ottla_metrics::Counter;
use ottla_records::validate::Inspector;
use ottla_replica_manager::{AppendResult, ProduceRefusal, Replica};
use ottla_schemas_core::{Freshness, Validation, ValidationResults};
use ottla_types::{ErrorCode, WarnEachMinute};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{info, warn};

use self::topics::Topics;
use crate::{RegistryDependencies, Service, TOPIC};

/// How long a batch waits for the copy to catch up before it gets a retriable error.
const LONG_WAIT: Duration = Duration::from_secs(4);
/// How long a batch waits if its topic is in `count` mode, which accepts invalid records and only counts
/// them. After that, its records count as unchecked.
const SHORT_WAIT: Duration = Duration::from_millis(500);
/// Minimum interval between catch-up attempts for batches. Batches that arrive in between share the next
/// attempt.
const ATTEMPT_PAUSE: Duration = Duration::from_millis(10);
/// The interval at which topics that are no longer validated are removed.
const SWEEP_PAUSE: Duration = Duration::from_secs(2);

const TOO_LARGE: &str =
    "The batch is too large for the check of its schemas. Send smaller batches, or smaller records";

/// Appends a batch, and passes its records to an inspector.
type Append<'a> = dyn Fn(&mut dyn Inspector) -> Result<AppendResult, ProduceRefusal> + 'a;

/// The state of validation on this broker.
#[derive(Default)]
pub(crate) struct ValidatorState {
    topics: Topics,
    /// The time of the next or last attempt to catch up.
    attempt: Mutex<Option<Instant>>,
    /// True if the last wait has failed.
    is_failing: AtomicBool,
    failed_waits: Counter,
    wait_warning: WarnEachMinute,
}

/// Validates batches against schemas, and reports the metrics for that.
pub struct Validator(pub(crate) Arc<Service>);

impl Validator {
    /// Calls `append` with an inspector that enforces the topic's validation rules. `waited` is the result of
    /// [`wait`](Self::wait), if the caller has already waited.
    ///
    /// # Errors
    /// The error from `append`. After OPERATION_NOT_ATTEMPTED, the caller waits once and calls this again.
    pub fn check(
        &self,
        client: &StateCreator<'_>,
        replica: &Replica,
        settings: &SchemaValidation,
        batch_bytes: usize,
        waited: Option<&Result<(), String>>,
        append: &Append<'_>,
    ) -> Result<AppendResult, ProduceRefusal> {
        let Service { validator_state, dependencies, copy, .. } = &*self.0;
        let topic = validator_state.topics.get(replica);
        // A topic in `count` mode does not wait again right after a wait. Until it may, the result of the
        // broker's last wait decides whether the copy is trusted.
        let freshness = match waited {
            Some(Ok(())) => Freshness::Current,
            Some(Err(_)) => Freshness::Unknown,
            None if settings.refuses || topic.may_wait(dependencies.clock.ticks()) => Freshness::MayLag,
            None if validator_state.is_failing.load(Ordering::Relaxed) => Freshness::Unknown,
            None => Freshness::Current,
        };
        let registry = copy.borrow().as_ref().map(|copy| copy.registry.clone());
        let name = &replica.name().topic;
        let mut validation = Validation::new(registry.as_deref(), freshness, name, settings, batch_bytes);
        let mut result = append(&mut validation);
        // Count the findings only if they decided the outcome. A batch that fails for another reason will be
        // retried, and a duplicate of a stored batch succeeds whatever its records contain.
        let has_decided = |results: &&ValidationResults| match &result {
            Ok(_) => !settings.refuses || results.listed.is_empty(),
            Err(refusal) => refusal.code == ErrorCode::INVALID_RECORD,
        };
        if let Some(results) = validation.results().filter(has_decided) {
            topic.count(results);
            if let Some((_, first)) = results.listed.first()
                && topic.warning.warns(dependencies.clock.ticks())
            {
                let effect = if settings.refuses { "refused" } else { "accepted" };
                warn!("The topic {name} has {effect} a batch with invalid records from {client}. {first}");
            }
        } else if let Err(refusal) = &mut result {
            match (refusal.code, waited) {
                (ErrorCode::OPERATION_NOT_ATTEMPTED, _) => topic.record_wait(dependencies.clock.ticks()),
                (ErrorCode::MESSAGE_TOO_LARGE, _) if settings.refuses && validation.is_too_large() => {
                    if topic.warning.warns(dependencies.clock.ticks()) {
                        warn!("The topic {name} has refused a batch from {client}. {TOO_LARGE}");
                    }
                    refusal.message = Some(TOO_LARGE.to_owned());
                }
                (ErrorCode::NOT_ENOUGH_REPLICAS, Some(Err(reason))) => {
                    refusal.message = Some(format!("The broker cannot check the records' schemas. {reason}"));
                }
                _ => {}
            }
        }
        result
    }

    /// Waits until the copy has all schemas that were registered before this call. The timeout is longer if
    /// the topic `refuses` invalid records.
    ///
    /// # Errors
    /// The reason why the copy may lack schemas, with the remedy.
    pub fn wait(&self, refuses: bool) -> BoxFuture<'static, Result<(), String>> {
        let service = self.0.clone();
        async move {
            let limit = if refuses { LONG_WAIT } else { SHORT_WAIT };
            let result = timeout(limit, service.catch_up_throttled()).await.unwrap_or_else(|_| {
                Err(format!("It has not read {TOPIC} in time. Check the leader of that topic"))
            });
            let validator_state = &service.validator_state;
            validator_state.is_failing.store(result.is_err(), Ordering::Relaxed);
            if let Err(reason) = &result {
                validator_state.failed_waits.add(1);
                if validator_state.wait_warning.warns(service.dependencies.clock.ticks()) {
                    warn!("This broker cannot check records against new schemas. {reason}");
                }
            }
            result
        }
        .boxed()
    }
}

impl Service {
    /// Catches up with `_schemas`, starting at most one attempt per [`ATTEMPT_PAUSE`].
    async fn catch_up_throttled(&self) -> Result<(), String> {
        if self.dependencies.image.get().topic(TOPIC).is_none() {
            return Err(format!(
                "The topic {TOPIC} is missing. Set ottla.schema.registry.address on a broker"
            ));
        }
        let now = Instant::now();
        let start_at = {
            let mut attempt = self.validator_state.attempt.lock();
            let start_at = next_attempt(*attempt, now);
            *attempt.insert(start_at)
        };
        if start_at > now {
            sleep_until(start_at).await;
        }
        self.catch_up().await.map(drop)
    }

    /// Removes topics that are no longer validated. Unless the node always keeps a copy (`has_copy`), also
    /// follows `_schemas` for as long as any topic is validated.
    pub(crate) async fn run_validation_support(self: Arc<Self>, has_copy: bool) {
        loop {
            self.validator_state.topics.wait_for_first_topic().await;
            if has_copy {
                self.sweep().await;
                continue;
            }
            info!("This broker reads {TOPIC}, because it checks the records of a topic");
            let RegistryDependencies { image, clock, .. } = &self.dependencies;
            let follow = internal_topic::follow(&self, image, clock, self.sweep());
            // `run_rounds` serves the calls of `catch_up` by asking the leader of `_schemas` for its end
            // offset. It learns the leader from `follow`, which is therefore polled first.
            tokio::select! {
                biased;
                () = follow.boxed() => {}
                () = self.clone().run_rounds().boxed() => {}
            }
            self.clients.close().await;
            let copy = self.copy.send_replace(None);
            ottla_service::block_in_place(|| drop(copy));
            info!("This broker has dropped its copy of {TOPIC}, because it checks no topic");
        }
    }

    /// Completes when no validated topic is left.
    async fn sweep(&self) {
        while self.validator_state.topics.retain_checked(&self.dependencies.replicas) {
            sleep(SWEEP_PAUSE).await;
        }
    }
}

/// Returns when a batch may start to catch up, given the time `last` that was assigned to the previous batch.
fn next_attempt(last: Option<Instant>, now: Instant) -> Instant {
    match last {
        Some(last) if last > now => last,
        Some(last) => now.max(last + ATTEMPT_PAUSE),
        None => now,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_attempts_when_batches_come_in_a_flood() {
        let start = Instant::now();
        let mut last = None;
        let start_at = |ms| {
            let start_at = next_attempt(last, start + Duration::from_millis(ms));
            last = Some(start_at);
            start_at - start
        };
        let turns = [0, 1, 2, 9, 11, 12, 50].map(start_at);
        assert_eq!(turns.map(|start_at| start_at.as_millis()), [0, 10, 10, 10, 20, 20, 50]);
    }
}
