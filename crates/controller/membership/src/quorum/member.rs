//! A controller's interface to its own member of the metadata quorum.

use std::borrow::Cow;

use futures::{FutureExt, future::BoxFuture};
use ottla_controller_core::{Command, CommandResponse, Controller};
use ottla_raft::{
    DriverContext, Handle, MAX_BATCH_BYTES, Message, Options, PeerInfo, QuorumView, RaftError,
    RejectedSender, RunningDriver, Status, SubmitError, VoterChange,
};
use ottla_state_machine::CoreRequest;
use ottla_types::{ApiError, ErrorCode, Millis, NodeId, Offset};
use tokio::sync::watch;
use uuid::Uuid;

/// Calls [`ottla_raft::start`] for the controller. This wrapper makes raft's generic code compile in this
/// crate instead of the server crate, which is rebuilt after every edit.
pub fn start_member(
    options: Options,
    context: DriverContext<Controller>,
) -> Result<RunningDriver<Controller>, RaftError> {
    ottla_raft::start(options, context)
}

/// The metadata quorum, to which this node belongs as a controller.
pub trait Quorum: Send + Sync + 'static {
    /// Submits a command to the controller. Commands keep the order of the calls.
    fn submit(&self, command: Command) -> BoxFuture<'static, Result<CommandResponse, SubmitError>>;

    /// Returns leader and epoch. The receiver also wakes whenever records were committed.
    fn status(&self) -> watch::Receiver<Status>;

    /// Returns the voters and observers with their progress. Only the leader has complete data.
    fn view(&self) -> QuorumView;

    /// Requests a snapshot of the committed state. A busy quorum may ignore the request.
    fn request_snapshot(&self);

    /// Records that an observer fetched from `offset` at `now` (wall clock). The observer has every record
    /// before `offset`.
    fn record_observer_fetch(&self, replica: NodeId, directory: Uuid, offset: Offset, now: Millis);

    /// Records that an observer requested the metadata log at `now` (monotonic clock), even unsuccessfully.
    fn record_observer_request(&self, replica: NodeId, now: Millis);

    /// Returns the id of this node's metadata directory.
    fn directory_id(&self) -> Uuid;

    /// Changes the voters.
    fn change_voters(&self, change: VoterChange) -> BoxFuture<'static, Result<(), ApiError>>;

    /// Passes messages of another controller to raft. `sender_raft_id` is the raft id that the sender claims.
    ///
    /// # Errors
    /// If that raft id belongs to another controller.
    fn deliver(
        &self,
        connection: u64,
        sender: PeerInfo,
        sender_raft_id: u64,
        messages: Vec<Message>,
    ) -> Result<(), RejectedSender>;
}

impl Quorum for Handle<Controller> {
    fn request_snapshot(&self) {
        let _ = self.request_snapshot();
    }

    fn deliver(
        &self,
        connection: u64,
        sender: PeerInfo,
        sender_raft_id: u64,
        messages: Vec<Message>,
    ) -> Result<(), RejectedSender> {
        Self::deliver(self, connection, sender, sender_raft_id, messages)
    }

    fn submit(&self, command: Command) -> BoxFuture<'static, Result<CommandResponse, SubmitError>> {
        Self::submit(self, command).boxed()
    }

    fn status(&self) -> watch::Receiver<Status> {
        Self::status(self)
    }

    fn record_observer_request(&self, replica: NodeId, now: Millis) {
        Self::record_observer_request(self, replica, now);
    }

    fn directory_id(&self) -> Uuid {
        Self::directory_id(self)
    }

    fn view(&self) -> QuorumView {
        Self::quorum(self)
    }

    fn record_observer_fetch(&self, replica: NodeId, directory: Uuid, offset: Offset, now: Millis) {
        Self::record_observer_fetch(self, replica, directory, offset, now);
    }

    fn change_voters(&self, change: VoterChange) -> BoxFuture<'static, Result<(), ApiError>> {
        Self::change_voters(self, change).boxed()
    }
}

/// Submits a request to this node's controller. Requests are executed in the order of the calls, even if the
/// caller drops the future.
///
/// # Errors
/// The command was not executed. The code is `NOT_CONTROLLER` if this controller is not active.
pub fn submit<Q: CoreRequest<Controller>>(
    quorum: &dyn Quorum,
    request: Q,
) -> impl Future<Output = Result<Q::Output, ApiError>> + Send + use<Q> {
    quorum.submit(request.command()).map(|response| -> Result<Q::Output, ApiError> {
        Q::answer(response.map_err(refusal)?).ok_or_else(|| ErrorCode::UNKNOWN_SERVER_ERROR.into())
    })
}

/// Returns the error for the sender of a command that was not executed.
fn refusal(error: SubmitError) -> ApiError {
    let leader = match error {
        SubmitError::Busy => return ErrorCode::REQUEST_TIMED_OUT.into(),
        // Kafka answers with this code, too.
        SubmitError::TooLarge { bytes } => {
            let message = format!(
                "The total record(s) size of {bytes} exceeds the maximum allowed batch size of {MAX_BATCH_BYTES}"
            );
            return ApiError::new(ErrorCode::RECORD_LIST_TOO_LARGE, message);
        }
        SubmitError::Invalid => return ErrorCode::UNKNOWN_SERVER_ERROR.into(),
        SubmitError::NotLeader { leader } => leader,
        SubmitError::Lost | SubmitError::Stopped => None,
    };
    let message = match leader {
        Some(leader) => format!("The active controller appears to be node {leader}.").into(),
        None => Cow::Borrowed("No controller appears to be active."),
    };
    ApiError::new(ErrorCode::NOT_CONTROLLER, message)
}
