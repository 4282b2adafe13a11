//! Turns the outcomes of coordinators into replies.

use futures::FutureExt;
use ottla_coordinator_manager::{Outcome, Pending};

use crate::Reply;

impl<A: Send + 'static> From<Pending<A>> for Reply<Outcome<A>> {
    fn from(pending: Pending<A>) -> Self {
        match pending {
            Pending::Now(outcome) => Self::Now(outcome),
            later @ Pending::Later(_) => Self::later(later.outcome()),
        }
    }
}

/// Returns the outcomes in the order of `pending`.
pub(crate) fn all<A: Send + 'static>(pending: Vec<Pending<A>>) -> Reply<Vec<Outcome<A>>> {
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
