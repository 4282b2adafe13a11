//! Detects failures of the metadata quorum and the metadata fetcher.

use ottla_raft::Status;
use tokio::sync::watch;

/// Waits until the quorum's driver has stopped. Returns the reason.
pub(crate) async fn quorum_error(mut status: watch::Receiver<Status>) -> String {
    let failed = status.wait_for(|status| status.error.is_some()).await;
    let error = failed.ok().and_then(|status| status.error.clone());
    error.unwrap_or_else(|| "the metadata quorum's thread ended".to_owned())
}

/// Waits until the metadata fetcher has stopped on its own. Returns the reason.
pub(crate) async fn metadata_fetcher_failure(mut error: watch::Receiver<Option<String>>) -> String {
    let failed = error.wait_for(Option::is_some).await.map(|error| error.clone());
    failed.ok().flatten().unwrap_or_else(|| "the metadata fetcher's thread ended".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reports_reason_when_the_quorum_ends() {
        let (status, watching) = watch::channel(Status::default());
        status.send_modify(|status| status.error = Some("no disk".to_owned()));
        assert_eq!(quorum_error(watching).await, "no disk");
        let (status, watching) = watch::channel(Status::default());
        drop(status);
        assert_eq!(quorum_error(watching).await, "the metadata quorum's thread ended");
    }
}
