//! Terminates the process after a fatal error or a panic. The next startup recovers the logs as after a
//! crash.

use std::{backtrace::Backtrace, panic, process, sync::OnceLock, thread, time::Duration};

use tokio::runtime::Runtime;
use tracing::{error, info};

use crate::task::NAME;

/// Maximum time for logging a panic. The process then aborts regardless, because its output may be blocked.
const LOG_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum wait for the runtime's threads after the node has stopped. The process then exits regardless.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum wait for queued log lines after a failure. It is short, because other threads keep running in the
/// meantime.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Waits until the queued log lines are written, at most for the given time.
type Flush = Box<dyn Fn(Duration) + Send + Sync>;

static FLUSH: OnceLock<Flush> = OnceLock::new();

/// Sets the function behind [`flush_log`]. Only the first call has an effect.
pub fn flush_log_with(flush: Flush) {
    let _ = FLUSH.set(flush);
}

/// Waits until the queued log lines are written, at most for `timeout`. Call it before the process ends.
pub fn flush_log(timeout: Duration) {
    if let Some(flush) = FLUSH.get() {
        flush(timeout);
    }
}

/// Logs the reason and exits with code 1, as Kafka does. A clean shutdown could hang on a failed disk.
pub fn halt(why: &str) -> ! {
    error!("{why}");
    flush_log(FLUSH_TIMEOUT);
    process::exit(1)
}

/// Makes every later panic abort the process with SIGABRT. The stack is not unwound, so locks that protect
/// half-updated state are never released to other threads.
pub fn abort_on_panic() {
    let print_to_stderr = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        // This thread aborts the process if logging blocks. Even if it cannot start, logging is worth trying.
        let _ = thread::Builder::new().spawn(|| {
            thread::sleep(LOG_TIMEOUT);
            process::abort()
        });
        // The logger may be off, or may itself have panicked.
        print_to_stderr(panic);
        let thread = thread::current();
        let name = NAME.try_with(|name| *name).ok().or(thread.name()).unwrap_or("A thread");
        let problem = panic.to_string().replace('\n', " ");
        error!("{name} {problem}. Aborting. Restart the node, and report this bug with the following lines");
        for line in Backtrace::force_capture().to_string().lines() {
            error!("{line}");
        }
        flush_log(FLUSH_TIMEOUT);
        process::abort()
    }));
}

/// Drops all tasks before the process exits, because they must not use RocksDB while its static destructors
/// run.
///
/// When the runtime shuts down, Tokio panics in every thread that still waits for a timer. This function
/// replaces the panic hook, so that such a thread is parked until the process exits.
pub fn shut_down(runtime: Runtime) {
    let caller = thread::current().id();
    panic::set_hook(Box::new(move |panic| {
        info!("A thread was interrupted by the exit: {}", panic.to_string().replace('\n', " "));
        // A release build aborts as soon as this hook returns.
        while thread::current().id() != caller {
            thread::park();
        }
    }));
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
}
