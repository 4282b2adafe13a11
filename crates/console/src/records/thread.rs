//! The record thread, on which the console does all its reading of records (ADR 0066).
//!
//! Using a single thread ensures that only one batch is decompressed at a time, and only one CPU is used.

use crate::request::{PageError, Request, Result};

fn no_thread() -> PageError {
    PageError::busy("This node cannot start a thread for reading records. Check its limit for threads.")
}

impl Request {
    /// Runs `work` on the record thread. Dropping this future cancels it.
    pub(crate) async fn with_records<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(&Self) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let request = self.this.upgrade().expect("the server shares each request");
        self.shared.record_thread.run(async move || work(&request).await).await.ok_or_else(no_thread)?
    }
}
