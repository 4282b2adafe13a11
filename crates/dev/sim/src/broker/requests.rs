//! Outstanding requests. Each completes exactly once: when its response arrives, when it times out, or when
//! its connection breaks.

use ottla_controller_core::{Command, CommandResponse};
use ottla_replica_core::requests::{Proposals, ReplicaDirs};
use ottla_transactions::PendingMarkers;
use ottla_types::Millis;

use super::{Broker, ShardId, writes::UnverifiedWrite};
use crate::{
    env::{Addr, Env},
    message::Message,
};

/// Longest time to wait for a response.
pub(crate) const REQUEST_TIMEOUT_MS: i64 = 500;
/// Backoff before a failed request to a controller is retried, in milliseconds.
pub(super) const RETRY_MS: i64 = 50;

/// An outstanding request.
#[derive(Clone, Copy, Debug)]
pub(super) struct InFlightRequest {
    pub(super) id: u64,
    pub(super) to: Addr,
    pub(super) deadline: Millis,
}

impl InFlightRequest {
    pub(super) fn send(env: &mut Env<'_>, to: Addr, request: impl FnOnce(u64) -> Message) -> Self {
        let id = env.id();
        env.send(to, request(id));
        Self { id, to, deadline: env.now.plus(REQUEST_TIMEOUT_MS) }
    }
}

/// The work that waits for a response.
pub(super) enum ResponseHandler {
    /// A registration or heartbeat, with the time at which it was sent.
    Lifecycle(Millis),
    MetadataFetcher,
    Fetcher,
    Proposals(Proposals),
    Dirs(ReplicaDirs),
    Markers(Vec<PendingMarkers<ShardId>>),
    Write(Box<UnverifiedWrite>),
}

impl Broker {
    pub(super) fn ask_controller(&mut self, env: &mut Env<'_>, command: Command, purpose: ResponseHandler) {
        let asked = InFlightRequest::send(env, self.controller_hint, |id| Message::Command {
            id,
            command: Box::new(command),
        });
        self.requests.push((asked, purpose));
    }

    /// Fails the outstanding requests on a broken connection.
    ///
    /// Markers below `transaction.version` 2 are the exception, because a leader would mistake a delayed
    /// marker for the marker of the next transaction (KIP-1228). The broker therefore retries such a marker
    /// only after the timeout, when the first one can no longer arrive.
    pub(super) fn disconnected(&mut self, now: Millis, from: Addr) {
        for (asked, purpose) in self.requests.iter_mut().filter(|(asked, _)| asked.to == from) {
            if !matches!(purpose, ResponseHandler::Markers(all) if all.iter().any(|it| it.markers.client_version < 2))
            {
                asked.deadline = now;
            }
        }
    }

    /// Completes a request. [`Message::Disconnected`] means that no response arrived.
    pub(super) fn end_request(&mut self, env: &mut Env<'_>, id: u64, response: Message) {
        let Some(at) = self.requests.iter().position(|(asked, _)| asked.id == id) else { return };
        let (asked, purpose) = self.requests.remove(at);
        match purpose {
            ResponseHandler::Lifecycle(sent) => self.lifecycle_answered(env, sent, response),
            ResponseHandler::Fetcher => self.leader_answered(env, asked, response),
            ResponseHandler::MetadataFetcher => self.on_metadata_fetch_response(env, response),
            ResponseHandler::Proposals(proposals) => self.proposals_answered(env, proposals, response),
            ResponseHandler::Dirs(dirs) => self.dirs_answered(env, dirs, response),
            ResponseHandler::Markers(markers) => self.markers_written(env, asked.to, markers, response),
            ResponseHandler::Write(joining) => self.verification_answered(env, *joining, response),
        }
    }

    /// Extracts the controller's response. If there is none, chooses the controller for the next request: the
    /// leader if it is known, or else a random one.
    pub(super) fn controller_response(
        &mut self,
        env: &mut Env<'_>,
        response: Message,
    ) -> Option<CommandResponse> {
        self.controller_hint = match response {
            Message::Answer { answer: Ok(answer), .. } => return Some(*answer),
            Message::Answer { answer: Err(Some(leader)), .. } => leader,
            _ => env.rng.pick(&self.controllers)?,
        };
        None
    }
}
