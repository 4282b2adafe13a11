//! Submits requests to this broker's group coordinators, and turns their results into a handler's [`Reply`].
//!
//! Offset commits have one more step if the cluster is backed up. A restore can set offsets only for the
//! groups that are in the backup, and any other group might skip records. The response to a group's first
//! commit for a topic therefore waits, for a limited time, until the backup has stored it (docs/adr/0044).

use futures::FutureExt;
use ottla_coordinator_manager::{
    CoreRequest, PendingResponse,
    groups::{Groups, OffsetCommitResult},
};

use crate::{coordinators::pending::all, prelude::*};

/// Submits a request to the coordinator of a group.
pub(crate) fn ask<Q: CoreRequest<Groups>>(
    coordinators: &Coordinators,
    group_id: &str,
    request: Q,
) -> Reply<Outcome<Q::Output>> {
    Reply::from(coordinators.submit(group_id, request))
}

/// Like [`ask`], for a request that may create a group or a member. It also tells the coordinator which
/// client is creating that state.
pub(crate) fn ask_as_client<Q: CoreRequest<Groups>>(
    ctx: &RequestContext,
    coordinators: &Coordinators,
    group_id: &str,
    request: Q,
) -> Reply<Outcome<Q::Output>> {
    Reply::from(coordinators.submit_for(Some(&ctx.creator()), group_id, request))
}

/// Returns the outcome of an offset commit. A group's first commit for a topic also waits for the backup.
pub(crate) fn commit_reply(
    coordinators: &Arc<Coordinators>,
    pending: PendingResponse<OffsetCommitResult>,
) -> Reply<Outcome<OffsetCommitResult>> {
    match pending {
        PendingResponse::Now(outcome) => match coordinators.wait_for_backup(&outcome) {
            Some(backup) => Reply::later(backup.map(|()| outcome)),
            None => Reply::Now(outcome),
        },
        later @ PendingResponse::Later(_) => Reply::later(wait_for_commit(coordinators.clone(), later)),
    }
}

/// The async form of [`commit_reply`].
pub(crate) async fn wait_for_commit(
    coordinators: Arc<Coordinators>,
    pending: PendingResponse<OffsetCommitResult>,
) -> Outcome<OffsetCommitResult> {
    let outcome = pending.outcome().await;
    if let Some(backup) = coordinators.wait_for_backup(&outcome) {
        backup.await;
    }
    outcome
}

/// Submits each request to the coordinator of its group. The results are in the order of the requests.
pub(crate) fn ask_all<Q: CoreRequest<Groups>>(
    coordinators: &Coordinators,
    requests: impl Iterator<Item = (Arc<str>, Q)>,
) -> Reply<Vec<Outcome<Q::Output>>> {
    all(requests.map(|(group_id, request)| coordinators.submit(&group_id, request)).collect())
}
