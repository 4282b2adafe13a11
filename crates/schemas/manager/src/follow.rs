//! Loads this node's copy of `_schemas`, and applies each new record to it.

use std::{sync::Arc, time::Duration};

use ottla_codec::messages::{OttlaSchemasRequest, OttlaSchemasResponse, SchemasAction};
use ottla_net::blocking::block_in_place_if;
use ottla_records::{BatchError, batches};
use ottla_schemas_core::{Registry, State};
use ottla_types::{ErrorCode, LeaderEpoch, Offset, TopicId, WarnEachMinute};
use tokio::time::sleep;
use tracing::{error, info, warn};

use crate::{Service, TOPIC, link::Place, topic};

/// Pause after the first failed read. It grows with each failure.
const PAUSE: Duration = Duration::from_millis(50);
/// Number of failed reads in a row that causes a log line. Fewer failures are usual after an election.
const MANY_FAILURES: u32 = 20;
/// Bytes of batches above which decoding leaves the worker.
const LONG_DECODING: usize = 4 << 10;

/// A copy that was read to the topic's end at least once.
#[derive(Clone)]
pub(crate) struct LoadedCopy {
    pub(crate) registry: Arc<Registry>,
    pub(crate) topic: TopicId,
    /// The end of the applied batches. The registry is ahead of it while it applies a response.
    pub(crate) position: Position,
}

/// The end of some records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) next: Offset,
    /// Leader epoch of the record before `next`, or -1. The leader finds truncations with it.
    pub(crate) epoch: LeaderEpoch,
}

impl Position {
    const START: Self = Self { next: 0, epoch: -1 };

    pub(crate) fn request(self, action: SchemasAction) -> OttlaSchemasRequest {
        action.request().with_offset(self.next).with_last_epoch(self.epoch)
    }
}

impl Service {
    pub(crate) fn loaded(&self) -> Option<LoadedCopy> {
        self.copy.borrow().clone()
    }

    /// Keeps the copy current. Never returns.
    pub(crate) async fn follow(self: Arc<Self>) {
        let trouble = WarnEachMinute::default();
        let mut failures = 0;
        loop {
            let place = self.place();
            let result = match self.loaded() {
                Some(copy) if copy.topic == place.topic => self.read_more(place, copy).await,
                Some(_) => {
                    error!("{TOPIC} was deleted, so its schemas are lost. Register them again");
                    self.copy.send_replace(None);
                    Ok(())
                }
                None => self.load(place).await,
            };
            let Err(reason) = result else {
                failures = 0;
                if trouble.ends() {
                    info!("The schema registry reads {TOPIC} again");
                }
                ottla_service::yield_now().await;
                continue;
            };
            failures = MANY_FAILURES.min(failures + 1);
            if failures == MANY_FAILURES && trouble.warns(self.parts.clock.ticks()) {
                warn!("The schema registry cannot read {TOPIC}. {reason}");
            }
            tokio::select! {
                () = sleep(PAUSE * failures) => {}
                () = self.moved_from(place) => {}
            }
        }
    }

    /// Reads the whole topic. A load is never continued after a failure, because compaction may remove the
    /// tombstones of its first records meanwhile.
    async fn load(&self, place: Place) -> Result<(), String> {
        let ask = async |request| self.ask_leader(place, request).await.map_err(|failure| failure.reason);
        let mut state = State::default();
        let mut position = Position::START;
        let mut end = ask(position.request(SchemasAction::FindEnd)).await?.end;
        while position.next < end {
            let response = ask(position.request(SchemasAction::Read)).await?;
            let read = Read::check(&response, position)?;
            read.for_each(&mut |offset, time, key, value| state.apply(offset, time, key, value))?;
            position = read.end;
            end = response.end;
            ottla_service::yield_now().await;
        }
        state.advance_to(position.next);
        self.report_load(&state);
        let registry = Arc::new(Registry::new(self.settings.clone(), state));
        self.copy.send_replace(Some(LoadedCopy { registry, topic: place.topic, position }));
        Ok(())
    }

    fn report_load(&self, state: &State) {
        let stats = state.stats();
        info!("The schema registry has loaded {} versions of {} subjects", stats.versions, stats.subjects);
        if stats.skipped_records > 0 {
            warn!(
                "The schema registry skips {} unknown or unreadable records of {TOPIC}",
                stats.skipped_records
            );
        }
        if let Some(danger) = topic::danger(&self.parts.image.get(), &self.parts.replicas.config()) {
            warn!("The schema registry refuses changes. {danger}");
        }
    }

    /// Waits for new records, and applies them. Drops a copy that the log does not continue.
    async fn read_more(&self, place: Place, copy: LoadedCopy) -> Result<(), String> {
        let response = match self.ask_leader(place, copy.position.request(SchemasAction::Read)).await {
            Err(failure) if failure.code == Some(ErrorCode::OFFSET_OUT_OF_RANGE) => {
                error!("{TOPIC} has lost records, so the schema registry loads it again");
                self.copy.send_replace(None);
                return Err(failure.reason);
            }
            answer => answer.map_err(|failure| failure.reason)?,
        };
        let read = Read::check(&response, copy.position)?;
        if read.has_gap {
            info!("Compaction has removed unread records of {TOPIC}, so the schema registry loads it again");
            // The old copy is only out of date, so it serves lookups until then.
            return self.load(place).await;
        }
        if read.end != copy.position {
            read.for_each(&mut |offset, time, key, value| copy.registry.apply(offset, time, key, value))?;
            copy.registry.advance_to(read.end.next);
            self.copy.send_replace(Some(LoadedCopy { position: read.end, ..copy }));
        }
        Ok(())
    }
}

/// Receives offset, timestamp, key and value of a record.
type Apply<'a> = dyn FnMut(i64, i64, Option<&[u8]>, Option<&[u8]>) + 'a;

/// The batches of a response, with right checksums.
struct Read {
    batches: Vec<ottla_records::Batch>,
    end: Position,
    /// True if offsets are missing. One of them may have been a tombstone.
    has_gap: bool,
}

impl Read {
    fn check(response: &OttlaSchemasResponse, from: Position) -> Result<Self, String> {
        let mut read = Self { batches: Vec::new(), end: from, has_gap: false };
        for batch in batches(response.batches.clone()) {
            let batch = batch.and_then(|it| it.verify_crc().map(|()| it));
            let batch = batch.map_err(|error| damaged(read.end.next, &error))?;
            let header = &batch.header;
            read.has_gap |=
                header.base_offset > read.end.next || header.records_count <= header.last_offset_delta;
            read.end = Position { next: header.next_offset(), epoch: header.partition_leader_epoch };
            read.batches.push(batch);
        }
        if response.next > read.end.next {
            read.has_gap = true;
            read.end = Position { next: response.next, epoch: -1 };
        }
        Ok(read)
    }

    /// Applies the records. An unreadable batch is never skipped, because its ids would be given out again.
    fn for_each(&self, apply: &mut Apply<'_>) -> Result<(), String> {
        let bytes: usize = self.batches.iter().map(|batch| batch.bytes.len()).sum();
        block_in_place_if(bytes > LONG_DECODING, || {
            for batch in self.batches.iter().filter(|batch| !batch.header.is_control()) {
                let fault = |error| damaged(batch.header.base_offset, &error);
                let mut records = batch.records().map_err(fault)?;
                while let Some(record) = records.try_next().map_err(fault)? {
                    apply(record.offset, record.timestamp, record.key, record.value);
                }
            }
            Ok(())
        })
    }
}

fn damaged(offset: Offset, error: &BatchError) -> String {
    format!("The topic is damaged at offset {offset} ({error}). Check the disk of its leader")
}

#[cfg(test)]
mod tests {
    use ottla_records::BatchBuilder;

    use super::*;

    /// Returns a response with one batch of the leader epoch 4, which has records at these offsets.
    fn response(offsets: &[Offset], next: Offset) -> OttlaSchemasResponse {
        let mut batch = BatchBuilder::new(offsets[0]).leader_epoch(4);
        offsets.iter().for_each(|offset| batch.append_at(*offset, 0, Some(b"key"), None, &[]));
        OttlaSchemasResponse { next, batches: batch.build(), ..Default::default() }
    }

    fn check(offsets: &[Offset], next: Offset) -> (bool, Position) {
        let read =
            Read::check(&response(offsets, next), Position { next: 10, epoch: 3 }).expect("not damaged");
        (read.has_gap, read.end)
    }

    #[test]
    fn finds_a_gap_when_any_offset_is_missing() {
        assert_eq!(check(&[10, 11, 12], 13), (false, Position { next: 13, epoch: 4 }));
        assert_eq!(check(&[11, 12], 13), (true, Position { next: 13, epoch: 4 }));
        assert_eq!(check(&[10, 12], 13), (true, Position { next: 13, epoch: 4 }));
        assert_eq!(check(&[10, 11], 13), (true, Position { next: 13, epoch: -1 }));
    }

    #[test]
    fn refuses_a_batch_when_its_checksum_is_wrong() {
        let mut bytes = response(&[0], 1).batches.to_vec();
        *bytes.last_mut().expect("not empty") ^= 1;
        let damaged = OttlaSchemasResponse { next: 1, batches: bytes.into(), ..Default::default() };
        assert!(Read::check(&damaged, Position::START).is_err());
    }
}
