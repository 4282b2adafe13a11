//! Submits requests to group coordinators.

use std::sync::Arc;

use futures::FutureExt;
use ottla_coordinator_manager::{
    Ask, Coordinators, Outcome, Pending,
    groups::{Groups, OffsetCommitAnswer},
};

use crate::{Reply, RequestContext, coordinators::pending::all};

/// Submits a request to the coordinator of a group.
pub(crate) fn ask<Q: Ask<Groups>>(
    coordinators: &Coordinators,
    group_id: &str,
    question: Q,
) -> Reply<Outcome<Q::Answer>> {
    Reply::from(coordinators.submit(group_id, question))
}

/// Like [`ask`], for a request that may create a group or a member, and therefore identifies its client.
pub(crate) fn ask_for<Q: Ask<Groups>>(
    ctx: &RequestContext,
    coordinators: &Coordinators,
    group_id: &str,
    question: Q,
) -> Reply<Outcome<Q::Answer>> {
    Reply::from(coordinators.submit_for(Some(&ctx.creator()), group_id, question))
}

/// Returns the outcome of an offset commit. A group's first commit for a topic also waits for the backup.
pub(crate) fn committed(
    coordinators: &Arc<Coordinators>,
    pending: Pending<OffsetCommitAnswer>,
) -> Reply<Outcome<OffsetCommitAnswer>> {
    match pending {
        Pending::Now(outcome) => match coordinators.backup_of(&outcome) {
            Some(backup) => Reply::later(backup.map(|()| outcome)),
            None => Reply::Now(outcome),
        },
        later @ Pending::Later(_) => Reply::later(wait_for_commit(coordinators.clone(), later)),
    }
}

/// The async form of [`committed`].
pub(crate) async fn wait_for_commit(
    coordinators: Arc<Coordinators>,
    pending: Pending<OffsetCommitAnswer>,
) -> Outcome<OffsetCommitAnswer> {
    let outcome = pending.outcome().await;
    if let Some(backup) = coordinators.backup_of(&outcome) {
        backup.await;
    }
    outcome
}

/// Submits each request to the coordinator of its group. The results are in the order of the requests.
pub(crate) fn ask_all<Q: Ask<Groups>>(
    coordinators: &Coordinators,
    questions: impl Iterator<Item = (Arc<str>, Q)>,
) -> Reply<Vec<Outcome<Q::Answer>>> {
    all(questions.map(|(group_id, question)| coordinators.submit(&group_id, question)).collect())
}
