//! Handles a schema registry request from the HTTP listener or from the console.
//!
//! Each node has an in-memory copy of `_schemas`, from which the *core* (`ottla-schemas-core`, which does no
//! I/O) computes either a response or records to append. Most lookups by id are answered at once from the
//! copy as it is (the *fast path*). Other requests go through this loop:
//!
//! 1. Catch up with the topic, and let the core decide. If it returns a response, the request is done.
//! 2. Take the `writer` lock, which serializes this node's changes. If that requires waiting, return to step
//!    1, because the decision is then stale.
//! 3. Write the change. The partition leader rejects it if the log has grown since the decision, and the loop
//!    then starts again.

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;
use ottla_http::Reservation;
use ottla_schemas_core::{Append, Decision, Request, Response};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep, timeout_at},
};
use tracing::warn;

use crate::{Service, TOPIC, authorization::User, follow::LoadedCopy, write::WriteError};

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
    pub(crate) _memory: Option<Reservation>,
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
    pub(crate) async fn answer(&self, user_request: &Arc<UserRequest>) -> Response {
        let UserRequest { request, user, .. } = &**user_request;
        let response = match self.loaded().and_then(|copy| copy.registry.try_fast_path(request, user)) {
            Some(response) => response,
            None => self.answer_slowly(user_request).boxed().await.unwrap_or_else(|refusal| refusal),
        };
        if let Some(denied) = &response.denied {
            user.log_denial(denied);
        }
        response
    }

    /// Decides and writes in a loop, until there is a response or [`RETRY_TIMEOUT`] has passed. The loop
    /// repeats after a conflict, a transient failure, or an append without a response, such as a maintenance
    /// write.
    async fn answer_slowly(&self, user_request: &Arc<UserRequest>) -> Result<Response, Response> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        let mut writer_guard = None;
        let mut own_id = None;
        let mut whole_response = None;
        loop {
            let (copy, decision) = self.decide_when_current(user_request, own_id.as_ref(), deadline).await?;
            let append = match decision {
                // A search has reached the work limit of one decision. The next one resumes it.
                Decision::Respond(response) if response.status == 500 && Instant::now() < deadline => {
                    continue;
                }
                Decision::Respond(response) => return Ok(response),
                Decision::Append(append) => append,
            };
            writer_guard = writer_guard.or_else(|| self.writer.try_lock().ok());
            if writer_guard.is_none() {
                // The change that holds the lock will invalidate this decision, so wait for the lock and
                // decide again.
                drop((copy, append));
                writer_guard = Some(timeout_at(deadline, self.writer.lock()).await.map_err(|_| busy())?);
                continue;
            }
            let mut written = self.prepare(&copy, &append).await;
            if written.is_ok() {
                own_id = append.new_id.clone().or(own_id);
                written = self.write_for(&user_request.user, &copy, &append).await;
            }
            let reason = match written {
                Ok(()) => {
                    whole_response = whole_response.or(append.whole_response);
                    let Some(response) = append.response else { continue };
                    return Ok(whole_response.unwrap_or(response));
                }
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

    /// Stores a user's change, and logs it.
    async fn write_for(&self, user: &User, copy: &LoadedCopy, change: &Append) -> Result<(), WriteError> {
        // Preparatory writes do not complete the user's change, so they get no audit line.
        if change.response.is_none() {
            return self.append(copy, change).await;
        }
        let mut line = AuditLine { user, change, outcome: Some("May have changed the schema registry") };
        let written = self.append(copy, change).await;
        match written {
            Ok(()) => {
                line.outcome = Some("Changed the schema registry");
                self.counts.changes.add(1);
                change.warnings.iter().for_each(|warning| warn!("{}: {warning}", change.audit));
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

    /// Catches up and decides. If catching up fails, a read that the stale copy can satisfy still succeeds.
    /// It never fails because of that copy, since clients do not retry a 404.
    async fn decide_when_current(
        &self,
        user_request: &Arc<UserRequest>,
        own_id: Option<&(String, i32)>,
        deadline: Instant,
    ) -> Result<(LoadedCopy, Decision), Response> {
        let mut may_be_stale = user_request.request.accepts_stale_copy();
        loop {
            let caught_up =
                if may_be_stale { self.catch_up_if_possible().await } else { self.catch_up().await };
            let reason = match caught_up {
                Ok(copy) => return self.decide(copy, user_request, own_id, deadline).await,
                Err(reason) => reason,
            };
            if may_be_stale
                && let Some(copy) = self.loaded()
                && !copy.registry.is_ambiguous(&user_request.request)
            {
                may_be_stale = false;
                let decided = self.decide(copy, user_request, None, deadline).await?;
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
        own_id: Option<&(String, i32)>,
        deadline: Instant,
    ) -> Result<(LoadedCopy, Decision), Response> {
        let threads = if user_request.has_body { &self.parsers } else { &self.readers };
        let permit = timeout_at(deadline, threads.clone().acquire_owned()).await.map_err(|_| busy())?;
        let user_request = user_request.clone();
        let mut reservations = self.reservations();
        reservations.own_id = own_id.cloned();
        let decided = spawn_blocking(move || {
            let _permit = permit;
            let decision = copy.registry.decide(&user_request.request, &user_request.user, &reservations);
            (copy, decision)
        });
        decided.await.map_err(|_| busy())
    }
}
