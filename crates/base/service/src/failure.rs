//! Ends the process after a fatal error or a panic. The next start recovers the logs as after a crash.

use std::{backtrace::Backtrace, panic, process, sync::OnceLock, thread, time::Duration};

use tokio::runtime::Runtime;
use tracing::{error, info};

use crate::task::NAME;

/// Longest time for logging a panic. Afterwards the process ends anyway, because its output may be blocked.
const LOG_TIMEOUT: Duration = Duration::from_secs(3);
/// Longest wait for the runtime's threads after the node has stopped. Afterwards the process ends anyway.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest wait for queued log lines after a failure. Other threads work meanwhile, so it is short.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Waits until the queued log lines are written, at most for the given time.
type Flush = Box<dyn Fn(Duration) + Send + Sync>;

static FLUSH: OnceLock<Flush> = OnceLock::new();

/// Sets the function behind [`flush_log`]. Only the first call has an effect.
pub fn flush_log_with(flush: Flush) {
    let _ = FLUSH.set(flush);
}

/// Waits until the queued log lines are written, at most for `patience`. Call it before the process ends.
pub fn flush_log(patience: Duration) {
    if let Some(flush) = FLUSH.get() {
        flush(patience);
    }
}

/// Logs the reason and exits with code 1, as Kafka does. An orderly stop could hang on a failed disk.
pub fn halt(why: &str) -> ! {
    error!("{why}");
    flush_log(FLUSH_TIMEOUT);
    process::exit(1)
}

/// Makes every later panic end the process with SIGABRT. Nothing unwinds, so the locks of half-changed state
/// stay locked.
pub fn abort_on_panic() {
    let print_to_stderr = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        // The log lines are worth an attempt even if this thread cannot start.
        let _ = thread::Builder::new().spawn(|| {
            thread::sleep(LOG_TIMEOUT);
            process::abort()
        });
        // The logger may be off, or may itself have panicked.
        print_to_stderr(panic);
        let thread = thread::current();
        let name = NAME.try_with(|name| *name).ok().or(thread.name()).unwrap_or("A thread");
        let problem = panic.to_string().replace('\n', " ");
        error!(
            "{name} {problem}. The node ends now. Restart it, and report this bug with the following lines"
        );
        for line in Backtrace::force_capture().to_string().lines() {
            error!("{line}");
        }
        flush_log(FLUSH_TIMEOUT);
        process::abort()
    }));
}

/// Drops all tasks before the process exits. They must not use RocksDB while its static destructors run.
///
/// tokio panics in each thread that still waits for a timer. Such a thread now sleeps until the exit.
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
