//! Share groups (KIP-932) that Kafka has left in the log. They are not served, but keep their ids.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;

use crate::Record;

/// Record types in the order in which Kafka's loader wants their tombstones: current assignments, targets,
/// target epoch, members, state of partitions, epoch.
const REMOVAL_ORDER: [u8; 6] = [14, 13, 12, 10, 15, 11];

/// The records of a share group.
#[derive(Clone, Debug)]
pub(crate) struct ShareGroup {
    id: Arc<str>,
    values: BTreeMap<Bytes, Bytes>,
}

impl ShareGroup {
    pub(crate) fn new(id: Arc<str>) -> Self {
        Self { id, values: BTreeMap::new() }
    }

    pub(crate) fn apply(&mut self, key: Bytes, value: Option<Bytes>) {
        match value {
            Some(value) => self.values.insert(key, value),
            None => self.values.remove(&key),
        };
    }

    pub(crate) fn has_records(&self) -> bool {
        !self.values.is_empty()
    }

    pub(crate) fn records(&self) -> Vec<Record> {
        self.values.iter().map(|(key, value)| self.record(key, Some(value))).collect()
    }

    pub(crate) fn tombstones(&self) -> Vec<Record> {
        let mut keys: Vec<&Bytes> = self.values.keys().collect();
        keys.sort_by_key(|key| REMOVAL_ORDER.iter().position(|kind| Some(kind) == key.get(1)));
        keys.into_iter().map(|key| self.record(key, None)).collect()
    }

    fn record(&self, key: &Bytes, value: Option<&Bytes>) -> Record {
        Record::Share { group: self.id.clone(), key: key.clone(), value: value.cloned() }
    }
}
