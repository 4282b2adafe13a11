//! The one thread that looks into records (ADR 0066).
//!
//! So one batch is decompressed at a time, on one processor.

use crate::request::{PageError, Request, Result};

fn no_thread() -> PageError {
    PageError::busy("This node cannot start a thread for reading records. Check its limit for threads.")
}

impl Request {
    /// Runs work on the thread for records. The work ends when this future is dropped.
    pub(crate) async fn with_records<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(&Self) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let request = self.this.upgrade().expect("the server shares each request");
        self.shared.record_thread.run(async move || work(&request).await).await.ok_or_else(no_thread)?
    }
}
