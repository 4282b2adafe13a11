//! Requests to group coordinators, each tied to the type of its answer.

use std::sync::Arc;

use ottla_coordinator::{
    Coordinators, Outcome, Pending,
    groups::{
        Answer, Command, DescribedGroup, Heartbeat, JoinAnswer, JoinGroup, LeaveAnswer, LeaveGroup,
        OffsetCommit, OffsetCommitAnswer, OffsetDelete, OffsetDeleteAnswer, OffsetFetch, OffsetFetchAnswer,
        SyncAnswer, SyncGroup,
    },
};
use ottla_types::ErrorCode;

use crate::{Reply, coordinators::pending::all};

/// A request to the coordinator of one group.
pub(crate) trait GroupRequest: Sized + 'static {
    type Answer: Send + 'static;

    fn group_id(&self) -> Arc<str>;

    fn command(self) -> Command;

    /// Returns `None` if the answer belongs to another kind of request.
    fn answer(answer: Answer) -> Option<Self::Answer>;
}

/// Describes the group of this id. The answer is `None` if the group does not exist.
pub(crate) struct DescribeGroup(pub(crate) Arc<str>);

/// Deletes the group of this id.
pub(crate) struct DeleteGroup(pub(crate) Arc<str>);

/// Implements [`GroupRequest`]. Each line is `Command(request) => Answer(answer), |it| group id, content of
/// the command;`.
macro_rules! group_requests {
    ($($command:ident($request:ty) => $kind:ident($answer:ty), |$it:ident| $id:expr, $inner:expr;)*) => {$(
        impl GroupRequest for $request {
            type Answer = $answer;

            fn group_id(&self) -> Arc<str> {
                let $it = self;
                $id.clone()
            }

            fn command(self) -> Command {
                let $it = self;
                Command::$command($inner)
            }

            fn answer(answer: Answer) -> Option<$answer> {
                if let Answer::$kind(answer) = answer { Some(answer) } else { None }
            }
        }
    )*};
}

group_requests! {
    JoinGroup(JoinGroup) => Join(JoinAnswer), |it| it.group_id, it;
    SyncGroup(SyncGroup) => Sync(SyncAnswer), |it| it.group_id, it;
    Heartbeat(Heartbeat) => Heartbeat(ErrorCode), |it| it.group_id, it;
    LeaveGroup(LeaveGroup) => Leave(LeaveAnswer), |it| it.group_id, it;
    OffsetCommit(OffsetCommit) => OffsetCommit(OffsetCommitAnswer), |it| it.group_id, it;
    OffsetFetch(OffsetFetch) => OffsetFetch(OffsetFetchAnswer), |it| it.group_id, it;
    DescribeGroup(DescribeGroup) => Describe(Option<DescribedGroup>), |it| it.0, it.0;
    DeleteGroup(DeleteGroup) => Done(ErrorCode), |it| it.0, it.0;
    OffsetDelete(OffsetDelete) => OffsetDelete(OffsetDeleteAnswer), |it| it.group_id, it;
}

fn typed<R: GroupRequest>(outcome: Outcome) -> Outcome<R::Answer> {
    outcome.and_then(|answer| R::answer(answer).ok_or(ErrorCode::UNKNOWN_SERVER_ERROR))
}

fn submit<R: GroupRequest>(coordinators: &Coordinators, request: R) -> Pending {
    coordinators.submit(&request.group_id(), request.command())
}

/// Sends a request to its group's coordinator.
pub(crate) fn ask<R: GroupRequest>(coordinators: &Coordinators, request: R) -> Reply<Outcome<R::Answer>> {
    Reply::from(submit(coordinators, request)).map(typed::<R>)
}

/// Sends several requests, each to its group's coordinator. The answers have the order of the requests.
pub(crate) fn ask_all<R: GroupRequest>(
    coordinators: &Coordinators,
    requests: impl Iterator<Item = R>,
) -> Reply<Vec<Outcome<R::Answer>>> {
    all(requests.map(|request| submit(coordinators, request)).collect())
        .map(|outcomes| outcomes.into_iter().map(typed::<R>).collect())
}
