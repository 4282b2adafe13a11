//! Code shared by `kafka-console-consumer` and `kafka-console-share-consumer`.

mod format;
pub(crate) mod options;
mod setup;

use std::time::Duration;

use ottla_types::ErrorCode;
use tokio::{
    signal::unix::{SignalKind, signal},
    time::timeout,
};

pub(crate) use format::{ConsumedRecord, Formatter};
pub(crate) use setup::{Limits, formatter, settings};

use crate::{Console, Exception, Exit, ParsedOptions, Result, console, random::random};

/// Maximum time in milliseconds that a leader waits for records before it responds to a fetch.
pub(crate) const MAX_WAIT: i32 = 500;
/// Maximum size of a fetch response in bytes. The first batch is returned even if it is larger.
pub(crate) const MAX_BYTES: i32 = 50 << 20;
/// Backoff before leaders are looked up again after an error.
pub(crate) const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// Timeout for a request that can be retried later. While it waits for the response, the consumer neither
/// reads records nor sends other requests.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the final commit or acknowledgement, and for leaving the group.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Epoch of a heartbeat that joins the group.
pub(crate) const JOIN: i32 = 0;
/// Epoch of a heartbeat that leaves the group.
pub(crate) const LEAVE: i32 = -1;
/// Shortest time between two regular heartbeats. A shorter interval in a response is raised to this.
const MIN_INTERVAL: Duration = Duration::from_millis(10);
/// Exit codes after Ctrl-C and SIGTERM, as a shell reports them.
const INTERRUPTED: u8 = 130;
const TERMINATED: u8 = 143;

/// Runs a consumer until it ends, or until a signal cancels it. Returns the exit code.
pub(crate) async fn until_signal(read: impl Future<Output = Result<u8, Exit>>) -> Result<u8, Exit> {
    let io = |error: std::io::Error| Exception::new("java.io.IOException", error.to_string());
    let mut interrupt = signal(SignalKind::interrupt()).map_err(io)?;
    let mut terminate = signal(SignalKind::terminate()).map_err(io)?;
    tokio::select! {
        result = read => result,
        _ = interrupt.recv() => Ok(INTERRUPTED),
        _ = terminate.recv() => Ok(TERMINATED),
    }
}

/// Ends the tool with the exit code or the error of its consumer.
pub(crate) fn end(
    result: Result<u8, Exit>,
    options: &ParsedOptions,
    console: &mut Console,
) -> Result<(), Exit> {
    let refuse = |error: Exception| format!("Unknown error when running consumer: \n{}", error.trace());
    let code = result.map_err(|exit| exit.catch(|error| Exit::refused(refuse(error))))?;
    if options.has("enable-systest-events") {
        console.line("shutdown_complete");
    }
    if code == 0 { Ok(()) } else { Err(Exit::code(code)) }
}

/// Prints the error that stops the consumer. Returns the exit code, which is 0 despite the error, as in
/// Kafka's tool.
pub(crate) fn report_fatal_error(error: &Exception) -> u8 {
    report_fatal_trace(&error.trace())
}

fn report_fatal_trace(trace: &str) -> u8 {
    console::error(&format!("ERROR Error processing message, terminating consumer process: \n{trace}"));
    0
}

/// Reports that no record arrived within `--timeout-ms`, as a `TimeoutException` without a message.
/// Returns the exit code.
pub(crate) fn timed_out() -> u8 {
    report_fatal_trace("org.apache.kafka.common.errors.TimeoutException\n")
}

/// Reports that standard output can no longer be written to. Returns the exit code.
pub(crate) fn output_closed() -> u8 {
    console::error("Unable to write to standard out, closing consumer.\n");
    0
}

/// Returns `None` for a retriable error, so that the caller tries again later.
pub(crate) fn none_if_retriable<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.retriable => Ok(None),
        result => result.map(Some),
    }
}

/// Awaits `task` and handles its result like [`none_if_retriable`]. Also returns `None` if the task does not
/// finish within [`REQUEST_TIMEOUT`].
pub(crate) async fn try_with_timeout<T>(task: impl Future<Output = Result<T>>) -> Result<Option<T>> {
    timeout(REQUEST_TIMEOUT, task).await.map_or(Ok(None), none_if_retriable)
}

/// Returns a new member id, which the client chooses itself (KIP-1082). Like those of Java's clients, it is
/// valid Base64 of 16 bytes: 21 random hex digits, which are all Base64 characters, and a final `A`, whose
/// unused low bits are zero.
pub(crate) fn member_id() -> String {
    let mut random = random();
    format!("{:016x}{:05x}A", random(), random() >> 44)
}

/// Returns the time until the next heartbeat, from the milliseconds in a response.
pub(crate) fn heartbeat_interval(millis: i32) -> Duration {
    Duration::from_millis(u64::try_from(millis).unwrap_or(0)).max(MIN_INTERVAL)
}

/// True if this heartbeat error means that the member must rejoin the group.
pub(crate) fn is_fenced(error: &Exception) -> bool {
    [ErrorCode::FENCED_MEMBER_EPOCH, ErrorCode::UNKNOWN_MEMBER_ID].contains(&error.code)
}
