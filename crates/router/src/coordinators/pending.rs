//! Turns the outcomes of coordinators into replies.

use futures::FutureExt;
use ottla_coordinator_manager::{Outcome, PendingResponse};

use crate::Reply;

impl<A: Send + 'static> From<PendingResponse<A>> for Reply<Outcome<A>> {
    fn from(pending: PendingResponse<A>) -> Self {
        match pending {
            PendingResponse::Now(outcome) => Self::Now(outcome),
            later @ PendingResponse::Later(_) => Self::later(later.outcome()),
        }
    }
}

/// Returns the outcomes in the order of `pending`.
pub(crate) fn all<A: Send + 'static>(pending: Vec<PendingResponse<A>>) -> Reply<Vec<Outcome<A>>> {
    let mut outcomes = async move {
        let mut outcomes = Vec::with_capacity(pending.len());
        for pending in pending {
            outcomes.push(pending.outcome().await);
        }
        outcomes
    }
    .boxed();
    match (&mut outcomes).now_or_never() {
        Some(outcomes) => Reply::Now(outcomes),
        None => Reply::later(outcomes),
    }
}
