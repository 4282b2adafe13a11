//! Counts connections by the software of their clients (KIP-511).

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

/// Maximum length in bytes of a software name or version. Longer ones are truncated.
const MAX_NAME: usize = 100;

/// Software of a client, as the client names it in ApiVersions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientSoftware {
    /// Name, for example `librdkafka`.
    pub name: Arc<str>,
    /// Version, for example `2.5.0`.
    pub version: Arc<str>,
}

/// Number of open connections by listener and software.
#[derive(Debug, Default)]
pub struct SoftwareCounts(Mutex<BTreeMap<(Arc<str>, ClientSoftware), usize>>);

/// Counts an open connection under its client's software until this guard is dropped.
#[derive(Debug)]
pub struct ClientSoftwareGuard {
    counts: Arc<SoftwareCounts>,
    key: (Arc<str>, ClientSoftware),
}

impl SoftwareCounts {
    /// Counts a connection of a listener.
    #[must_use]
    pub fn count(self: &Arc<Self>, listener: &Arc<str>, name: &str, version: &str) -> ClientSoftwareGuard {
        let software = ClientSoftware { name: short(name).into(), version: short(version).into() };
        let key = (Arc::clone(listener), software);
        *self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(key.clone()).or_default() += 1;
        ClientSoftwareGuard { counts: Arc::clone(self), key }
    }

    /// Returns listener, software and number of connections.
    #[must_use]
    pub fn connections(&self) -> Vec<((Arc<str>, ClientSoftware), usize)> {
        let counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        counts.iter().map(|(key, count)| (key.clone(), *count)).collect()
    }
}

impl ClientSoftwareGuard {
    /// Returns the software.
    #[must_use]
    pub fn software(&self) -> &ClientSoftware {
        &self.key.1
    }
}

impl Drop for ClientSoftwareGuard {
    fn drop(&mut self) {
        let mut counts = self.counts.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = counts.get_mut(&self.key) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.key);
            }
        }
    }
}

fn short(name: &str) -> &str {
    &name[..name.floor_char_boundary(MAX_NAME)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_open_connections_by_software() {
        let counts = Arc::new(SoftwareCounts::default());
        let listener = "PLAINTEXT".into();
        let first = counts.count(&listener, "librdkafka", "2.5.0");
        let second = counts.count(&listener, "librdkafka", "2.5.0");
        let other = counts.count(&listener, &"x".repeat(1000), "1");
        assert_eq!(other.software().name.len(), MAX_NAME);
        assert_eq!(counts.connections().iter().map(|(_, count)| *count).collect::<Vec<_>>(), [2, 1]);
        drop((first, second));
        assert_eq!(counts.connections().len(), 1);
    }
}
