//! Detects failures of the metadata quorum and the metadata feed, and ends the process.

use ottla_raft::Status;
use tokio::sync::watch;
use tracing::error;

/// Waits until the quorum's driver has stopped. Returns the reason.
pub(crate) async fn quorum_fault(mut status: watch::Receiver<Status>) -> String {
    let failed = status.wait_for(|status| status.fault.is_some()).await;
    let fault = failed.ok().and_then(|status| status.fault.clone());
    // If the thread panics, the channel closes and the status has no fault.
    fault.unwrap_or_else(|| "the metadata quorum's thread ended".to_owned())
}

/// Waits until the metadata feed has stopped by itself. Returns the reason.
pub(crate) async fn feed_fault(mut fault: watch::Receiver<Option<String>>) -> String {
    let failed = fault.wait_for(Option::is_some).await.map(|fault| fault.clone());
    failed.ok().flatten().unwrap_or_else(|| "the metadata feed's thread ended".to_owned())
}

/// Ends the process at once, as Kafka does. An orderly stop could wait for a failed disk for ever. The next
/// start recovers the log dirs as after a crash.
pub(crate) fn halt(why: &str) -> ! {
    error!("{why}");
    std::process::exit(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reports_faults_and_panics_of_the_quorum() {
        let (status, watching) = watch::channel(Status::default());
        status.send_modify(|status| status.fault = Some("no disk".to_owned()));
        assert_eq!(quorum_fault(watching).await, "no disk");
        let (status, watching) = watch::channel(Status::default());
        drop(status);
        assert_eq!(quorum_fault(watching).await, "the metadata quorum's thread ended");
    }
}
