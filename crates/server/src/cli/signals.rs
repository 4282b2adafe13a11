//! Signals that stop the process: SIGTERM, SIGINT, and SIGHUP as in Kafka. SIGHUP is ignored if it was
//! ignored when the process started (`nohup`).

use std::{future::Future, io, time::Duration};

use ottla_service::{Task, halt};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::oneshot,
    time::Instant,
};
use tracing::info;

/// Time after the first signal during which further signals are ignored, because one Ctrl-C may arrive twice:
/// from the terminal, and from a script that forwards it.
const DUPLICATE_SIGNAL_WINDOW: Duration = Duration::from_millis(500);

/// Returns a future that completes at the first signal. A second SIGTERM or SIGINT ends the process
/// immediately, in case the clean shutdown hangs.
///
/// # Errors
/// The operating system does not allow signal handlers.
pub fn shutdown_signal() -> io::Result<impl Future<Output = ()>> {
    let mut signals = Signals::listen()?;
    let (sender, receiver) = oneshot::channel();
    Task::start("signals", async move {
        let name = signals.next().await;
        info!(target: "org.apache.kafka.common.utils.LoggingSignalHandler", "Terminating process due to signal {name}");
        let first = Instant::now();
        // The receiver is gone if startup has failed in the meantime.
        let _ = sender.send(());
        loop {
            let name = signals.next().await;
            // SIGHUP only means that the terminal was closed, so it does not count as a second signal.
            if name != HANGUP && first.elapsed() >= DUPLICATE_SIGNAL_WINDOW {
                halt(&format!(
                    "Ending at once due to another signal {name}. The shutdown is incomplete, so the \
                     next startup recovers the logs"
                ));
            }
        }
    }).detach();
    Ok(async {
        // An error means that the task has ended. No signal would be noticed without it, so the process has
        // to shut down in that case too.
        let _ = receiver.await;
    })
}

const HANGUP: &str = "SIGHUP";

struct Signals {
    term: Signal,
    int: Signal,
    /// `None` if the process ignores SIGHUP.
    hup: Option<Signal>,
}

impl Signals {
    fn listen() -> io::Result<Self> {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let hup = if ignores_hangup(&status) { None } else { Some(signal(SignalKind::hangup())?) };
        Ok(Self { term: signal(SignalKind::terminate())?, int: signal(SignalKind::interrupt())?, hup })
    }

    async fn next(&mut self) -> &'static str {
        let hup = async {
            match &mut self.hup {
                Some(hup) => hup.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = self.term.recv() => "SIGTERM",
            _ = self.int.recv() => "SIGINT",
            _ = hup => HANGUP,
        }
    }
}

/// True if the process with this `/proc/<pid>/status` ignores SIGHUP, which is signal 1.
fn ignores_hangup(status: &str) -> bool {
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).is_some_and(|mask| mask & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::ignores_hangup;

    #[test]
    fn reads_the_mask_of_ignored_signals() {
        let status = |mask: &str| format!("Name:\tottla\nSigBlk:\t0000000000000001\nSigIgn:\t{mask}\n");
        assert!(ignores_hangup(&status("0000000000001001")));
        assert!(!ignores_hangup(&status("0000000000001000")));
        assert!(!ignores_hangup("") && !ignores_hangup(&status("?")));
    }
}
