//! In-memory fakes of the log and of the share coordinator, for the delivery tests.

use std::{collections::BTreeMap, ops::Range};

use ottla_share_core::delivery::{Acquisition, BatchKeys, OfferedBatch, SharePartition};
use ottla_share_state::{RecordState, StateBatch, StateWrite, StoredState, UNKNOWN_START};
use ottla_types::Offset;

/// A batch of the log.
#[derive(Clone, Debug)]
pub(crate) struct Batch {
    pub(crate) offsets: Range<Offset>,
    pub(crate) is_aborted: bool,
    /// The key of each record.
    pub(crate) keys: Vec<Option<u64>>,
}

#[derive(Debug, Default)]
pub(crate) struct Log {
    pub(crate) batches: Vec<Batch>,
    pub(crate) start: Offset,
    pub(crate) end: Offset,
}

impl Log {
    pub(crate) fn append(&mut self, keys: Vec<Option<u64>>, is_aborted: bool) {
        let offsets = self.end..self.end + keys.len() as i64;
        self.end = offsets.end;
        self.batches.push(Batch { offsets, is_aborted, keys });
    }

    /// Offers batches to a fetch, as a driver does. Returns those that the member gets, at most `most`.
    pub(crate) fn serve(
        &self,
        core: &mut SharePartition,
        fetch: &mut Acquisition,
        most: usize,
    ) -> Vec<Range<Offset>> {
        let mut sent = Vec::new();
        while sent.len() < most
            && let Some(wanted) = core.next_batch_request(fetch)
            && let Some(batch) = self.batches.iter().find(|batch| batch.offsets.end > wanted.from)
        {
            let keys = wanted.keys_of(&batch.offsets).map(|offsets| {
                let all = batch.offsets.clone().zip(&batch.keys);
                let hashes =
                    all.filter(|(at, _)| offsets.contains(at)).filter_map(|(at, key)| Some((at, (*key)?)));
                BatchKeys { hashes: hashes.collect(), offsets }
            });
            let offered = OfferedBatch { offsets: batch.offsets.clone(), is_hidden: batch.is_aborted, keys };
            if core.offer(fetch, wanted, &offered) {
                sent.push(offered.offsets);
            }
        }
        sent
    }
}

/// The stored state, by offset.
#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) start: Offset,
    /// The delivery count and the state. The higher pair wins, as at the share coordinator.
    pub(crate) records: BTreeMap<Offset, (i16, RecordState)>,
}

impl Default for Store {
    fn default() -> Self {
        Self { start: UNKNOWN_START, records: BTreeMap::new() }
    }
}

impl Store {
    pub(crate) fn write(&mut self, write: &StateWrite) {
        self.merge(write.start, &write.batches);
    }

    pub(crate) fn merge(&mut self, start: Offset, batches: &[StateBatch]) {
        for batch in batches {
            let new = (batch.delivery_count, batch.state);
            for offset in batch.offsets.clone() {
                self.records.entry(offset).and_modify(|old| *old = new.max(*old)).or_insert(new);
            }
        }
        self.start = self.start.max(start);
        self.records = self.records.split_off(&self.start);
    }

    pub(crate) fn read(&self) -> StoredState {
        let mut batches: Vec<StateBatch> = Vec::new();
        for (&offset, &(delivery_count, state)) in &self.records {
            match batches.last_mut() {
                Some(last)
                    if (last.offsets.end, last.delivery_count, last.state)
                        == (offset, delivery_count, state) =>
                {
                    last.offsets.end += 1;
                }
                _ => batches.push(StateBatch { offsets: offset..offset + 1, state, delivery_count }),
            }
        }
        StoredState { state_epoch: 1, start: self.start, batches }
    }
}
