//! Counts the running services of this process.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tracing::debug;

/// Service names never contain text supplied by a client, so the map stays small.
static COUNTS: Mutex<BTreeMap<String, usize>> = Mutex::new(BTreeMap::new());

/// Returns the current number of tasks or threads for each service that this process has ever started.
pub fn running() -> BTreeMap<String, usize> {
    COUNTS.lock().clone()
}

/// Counts one task or thread until it is dropped.
pub(crate) struct ServiceCountGuard(String);

impl ServiceCountGuard {
    pub(crate) fn new(name: &str) -> Self {
        debug!("Service {name} starts");
        *COUNTS.lock().entry(name.to_owned()).or_default() += 1;
        Self(name.to_owned())
    }
}

impl Drop for ServiceCountGuard {
    fn drop(&mut self) {
        debug!("Service {} has ended", self.0);
        *COUNTS.lock().get_mut(&self.0).expect("names are never removed") -= 1;
    }
}
