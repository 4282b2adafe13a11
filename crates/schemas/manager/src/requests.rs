//! Handles a schema registry request from the HTTP listener or from the console.
//!
//! Each node has an in-memory copy of `_schemas`, from which the *core* (`ottla-schemas-core`, which does no
//! I/O) computes either a response or records to append. Most lookups by id are answered at once from the
//! copy as it is (the *fast path*). Other requests go through this loop:
//!
//! 1. Catch up with the topic, and let the core decide. If it returns a response, the request is done.
//! 2. For a new schema id, make sure that object storage has a *ceiling* above it, so that a cluster that is
//!    restored from a backup does not reuse the id.
//! 3. Take the `writer` lock, which serializes this node's changes. If that requires waiting, return to step
//!    1, because the decision is then stale.
//! 4. If the cluster metadata shows that an id was *reserved* but its record is not in the topic, wait
//!    briefly for that record, because another node may be about to append it.
//! 5. Write the change. The partition leader rejects it if the log has grown since the decision, and the loop
//!    then starts again.

use std::{pin::pin, sync::Arc, time::Duration};

use futures::FutureExt as _;
use ottla_schemas_core::{Append, CatchUp, Decision, Request, Response};
use tokio::{
    sync::{MutexGuard, OwnedSemaphorePermit},
    task::spawn_blocking,
    time::{Instant, sleep, timeout_at},
};
use tracing::warn;

use crate::{
    Service, TOPIC, authorization::User, broker_clients::QUICK_TIMEOUT, follow::LoadedCopy, write::WriteError,
};

/// How long a request is retried before it fails with status 503. Most leader elections take less time.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause after a failed attempt.
const PAUSE: Duration = Duration::from_millis(100);

/// A request with its sender.
pub(crate) struct UserRequest {
    pub(crate) request: Request,
    pub(crate) user: User,
    pub(crate) has_body: bool,
    /// The memory reservation for the body.
    pub(crate) _memory: Option<OwnedSemaphorePermit>,
}

/// Writes the audit log line on drop, so that a change is audited even if its connection closes during the
/// write.
struct AuditLine<'a> {
    user: &'a User,
    change: &'a Append,
    /// `None` if the change is certainly not stored.
    outcome: Option<&'static str>,
}

impl Drop for AuditLine<'_> {
    fn drop(&mut self) {
        if let Some(outcome) = self.outcome {
            self.user.audit(outcome, self.change);
        }
    }
}

/// Returns the response for a request that may succeed later.
pub(crate) fn unavailable(reason: &str) -> Response {
    Response::error(503, 50003, &format!("{reason}."))
}

fn busy() -> Response {
    unavailable("The schema registry is too busy. Repeat the request")
}

impl Service {
    /// Returns the response to a request.
    pub(crate) async fn answer(&self, user_request: UserRequest) -> Response {
        let user_request = Arc::new(user_request);
        let response = match self
            .loaded()
            .and_then(|copy| copy.registry.try_fast_path(&user_request.request, &user_request.user))
        {
            Some(response) => response,
            None => self.answer_slowly(&user_request).boxed().await.unwrap_or_else(|refusal| refusal),
        };
        if let Some(denied) = &response.denied {
            user_request.user.log_denial(user_request.request.name(), denied);
        }
        response
    }

    /// Decides and writes in a loop, until there is a response or [`RETRY_TIMEOUT`] has passed. The loop
    /// repeats after a conflict, a transient failure, or an append without a response, such as a maintenance
    /// write.
    async fn answer_slowly(&self, user_request: &Arc<UserRequest>) -> Result<Response, Response> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        let mut writer_guard = None;
        let mut awaited = None;
        loop {
            let (copy, decision) = self.decide_when_current(user_request, deadline).await?;
            let append = match decision {
                Decision::Respond(response) => return Ok(response),
                Decision::Append(append) => append,
            };
            self.await_ceilings(&append, &mut writer_guard, deadline).await?;
            writer_guard = writer_guard.or_else(|| self.writer.try_lock().ok());
            if writer_guard.is_none() {
                // The change that holds the lock will invalidate this decision, so wait for the lock and
                // decide again.
                drop((copy, append));
                writer_guard = Some(timeout_at(deadline, self.writer.lock()).await.map_err(|_| busy())?);
                continue;
            }
            let written = if self.wait_for_reserved_record(&append, &mut awaited).await {
                Err(WriteError::Conflict)
            } else {
                self.write_for(&user_request.user, &copy, &append).await
            };
            let reason = match written {
                Ok(()) => match append.response {
                    Some(response) => return Ok(response),
                    None => continue,
                },
                Err(WriteError::Conflict) => {
                    format!("Concurrent changes to {TOPIC} caused a conflict. Repeat the request")
                }
                Err(WriteError::Failed(reason)) => {
                    sleep(PAUSE).await;
                    reason
                }
                Err(WriteError::Refused(reason)) => return Err(self.refuse(&reason)),
                Err(WriteError::Unknown(reason)) => {
                    let advice = "The change may or may not be stored. Repeat the request";
                    return Err(unavailable(&format!("{advice}. {reason}")));
                }
            };
            if Instant::now() >= deadline {
                return Err(unavailable(&reason));
            }
        }
    }

    /// Stores the [id ceilings](crate::StoreCeilings) for a change, which tell a restore how many ids to
    /// skip. If that has to wait for object storage, the writer lock (`writer_guard`) is released.
    async fn await_ceilings(
        &self,
        append: &Append,
        writer_guard: &mut Option<MutexGuard<'_, ()>>,
        deadline: Instant,
    ) -> Result<(), Response> {
        let mut stores = pin!(self.store_ceilings(append));
        let stored = match stores.as_mut().now_or_never() {
            Some(stored) => Ok(stored),
            None => {
                *writer_guard = None;
                timeout_at(deadline, stores).await
            }
        };
        let why = match stored {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(why)) => why,
            Err(_) => "the bucket does not respond, or its owner is not confirmed yet. Check the log".into(),
        };
        Err(unavailable(&format!(
            "The change is not stored. An id is not backed up, so a restore could reuse it. Repeat the \
             request until it succeeds. Reason: {why}"
        )))
    }

    /// Gives another node time to append the record for an id that it has reserved. Returns true if the log
    /// has grown in the meantime.
    ///
    /// `awaited` keeps the id and its deadline across attempts, so that changes in other contexts do not
    /// extend the wait.
    async fn wait_for_reserved_record(&self, append: &Append, awaited: &mut Option<(i32, Instant)>) -> bool {
        let Some(id) = append.awaited_id else { return false };
        awaited.take_if(|(other, _)| *other != id);
        let (_, end) = *awaited.get_or_insert((id, Instant::now() + QUICK_TIMEOUT));
        matches!(
            timeout_at(end, self.wait_for_offset(self.topic_leader(), append.expected_offset + 1)).await,
            Ok(Ok(()))
        )
    }

    /// Stores a user's change, and logs it.
    async fn write_for(&self, user: &User, copy: &LoadedCopy, change: &Append) -> Result<(), WriteError> {
        // Preparatory writes and refusals do not complete the user's change, so they get no audit line.
        if change.response.is_none() || change.records.is_empty() {
            return self.write(copy, change).await;
        }
        let mut line = AuditLine { user, change, outcome: Some("May have changed the schema registry") };
        let written = self.write(copy, change).await;
        match written {
            Ok(()) => {
                line.outcome = Some("Changed the schema registry");
                self.counts.changes.add(1);
            }
            Err(WriteError::Unknown(_)) => {}
            Err(_) => line.outcome = None,
        }
        written
    }

    fn refuse(&self, reason: &str) -> Response {
        self.counts.refused_changes.add(1);
        let message = format!("The schema registry refuses changes. {reason}");
        if self.warnings.admits(reason, self.dependencies.clock.ticks()) {
            warn!("{message}");
        }
        Response::error(422, 42205, &format!("{message}."))
    }

    /// Catches up and decides. If catching up fails, a lookup that the stale copy can satisfy still succeeds.
    async fn decide_when_current(
        &self,
        user_request: &Arc<UserRequest>,
        deadline: Instant,
    ) -> Result<(LoadedCopy, Decision), Response> {
        let mut may_be_stale = user_request.request.catch_up() == CatchUp::IfPossible;
        loop {
            let reason = match self.catch_up().await {
                Ok(copy) => return self.decide(copy, user_request, deadline).await,
                Err(reason) => reason,
            };
            if may_be_stale && let Some(copy) = self.loaded() {
                may_be_stale = false;
                let decided = self.decide(copy, user_request, deadline).await?;
                if matches!(&decided.1, Decision::Respond(response) if response.status == 200) {
                    return Ok(decided);
                }
            }
            if Instant::now() + PAUSE >= deadline {
                return Err(unavailable(&reason));
            }
            sleep(PAUSE).await;
        }
    }

    /// Lets the core decide on a blocking thread.
    async fn decide(
        &self,
        copy: LoadedCopy,
        user_request: &Arc<UserRequest>,
        deadline: Instant,
    ) -> Result<(LoadedCopy, Decision), Response> {
        let threads = if user_request.has_body { &self.parsers } else { &self.readers };
        let permit = timeout_at(deadline, threads.clone().acquire_owned()).await.map_err(|_| busy())?;
        let user_request = user_request.clone();
        let reservations = self.dependencies.image.get().configs.broker_default().clone();
        let decided = spawn_blocking(move || {
            let _permit = permit;
            let decision = copy.registry.decide(&user_request.request, &user_request.user, &reservations);
            (copy, decision)
        });
        decided.await.map_err(|_| busy())
    }
}
