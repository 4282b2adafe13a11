//! Recognizes the internal topics of Kafka Connect by their record keys.

use std::collections::BTreeSet;

use ottla_records::Batch;

/// Maximum number of names of each kind for one partition. Further ones are ignored.
const MAX_NAMES: usize = 4096;
/// Maximum length of a connector's name in bytes. Longer ones are ignored.
const MAX_NAME_BYTES: usize = 1024;

/// The names of connectors in the keys of one partition.
#[derive(Debug, Default)]
pub(super) struct Connectors {
    /// Names in keys like those of Connect's configs.
    pub(super) configured: BTreeSet<String>,
    /// Names in keys like those of source offsets: a JSON array of connector and source partition.
    pub(super) with_offsets: BTreeSet<String>,
}

impl Connectors {
    /// Records the connector name in the first key of a batch, if it has one.
    pub(super) fn observe(&mut self, batch: &Batch) {
        let Ok(mut records) = batch.records() else { return };
        let key = records.try_next().ok().flatten().and_then(|record| record.key).unwrap_or_default();
        if let Some(name) = key.strip_prefix(b"connector-").or_else(|| key.strip_prefix(b"commit-")) {
            add(&mut self.configured, String::from_utf8_lossy(name).into_owned());
        } else if (key.ends_with(b"}]") || key.ends_with(b",null]"))
            && let Ok((name, _)) = serde_json::from_slice::<(String, serde_json::Value)>(key)
        {
            add(&mut self.with_offsets, name);
        }
    }
}

fn add(names: &mut BTreeSet<String>, name: String) {
    if names.len() < MAX_NAMES && name.len() <= MAX_NAME_BYTES {
        names.insert(name);
    }
}
