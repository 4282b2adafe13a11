//! A consumer that fetches from assigned partitions and follows leader changes.

use std::{collections::BTreeMap, mem::take, time::Duration};

use futures::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, LocalBoxFuture},
    stream::FuturesUnordered,
};
use ottla_types::{ErrorCode, NodeId, TopicId, TopicPartition};
use tokio::time::{sleep, timeout};

use crate::{
    Client, Error, FetchOptions, FetchedRecord, OffsetSpec, Position, fetch::FetchResult, read_records,
};

/// Wait before leaders are looked up again after an error.
const PAUSE: Duration = Duration::from_millis(100);
/// Timeout of each lookup in [`Consumer::recover`], so that the caller regains control, for example to send a
/// heartbeat.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of one request, for [`Consumer::consume`].
pub struct LeaderFetchResult(NodeId, FetchResult);

impl LeaderFetchResult {
    /// True if the leader has withheld the records because of a quota.
    pub fn is_throttled(&self) -> bool {
        self.1.as_ref().is_ok_and(Vec::is_empty)
    }
}

/// Tracks the position in each partition and sends the fetches, with at most one in flight per leader.
pub struct Consumer<'a> {
    /// The ids of topics by their names. A topic without an entry is still read after it has been recreated.
    pub topic_ids: BTreeMap<String, TopicId>,
    client: &'a Client,
    options: FetchOptions,
    reset: Option<OffsetSpec>,
    positions: BTreeMap<TopicPartition, i64>,
    leaders: BTreeMap<NodeId, Vec<TopicPartition>>,
    in_flight: FuturesUnordered<BoxFuture<'a, LeaderFetchResult>>,
    /// The leaders that have a fetch in flight.
    busy: Vec<NodeId>,
    /// True if a leader has moved or did not answer.
    needs_leaders: bool,
    /// Partitions whose position is out of range.
    out_of_range: Vec<TopicPartition>,
}

impl<'a> Consumer<'a> {
    /// Creates a consumer without partitions. `reset` is the policy for missing or out-of-range offsets, like
    /// `auto.offset.reset`.
    pub fn new(client: &'a Client, options: FetchOptions, reset: Option<OffsetSpec>) -> Self {
        Self {
            topic_ids: BTreeMap::new(),
            client,
            options,
            reset,
            positions: BTreeMap::new(),
            leaders: BTreeMap::new(),
            in_flight: FuturesUnordered::new(),
            busy: Vec::new(),
            needs_leaders: false,
            out_of_range: Vec::new(),
        }
    }

    /// Returns the next offset of each partition.
    pub fn positions(&self) -> &BTreeMap<TopicPartition, i64> {
        &self.positions
    }

    /// Stops reading all partitions.
    pub fn clear(&mut self) {
        *self = Self::new(self.client, self.options, self.reset);
    }

    /// Begins to read partitions at these offsets. Fails if their leaders are not found in time.
    pub async fn add(&mut self, offsets: BTreeMap<TopicPartition, i64>) -> Result<(), Error> {
        self.positions.extend(offsets);
        self.find_leaders().await
    }

    /// Stops reading the partitions whose position `is_done` accepts.
    pub fn remove_if(&mut self, is_done: &dyn Fn(&TopicPartition, i64) -> bool) {
        self.positions.retain(|at, position| !is_done(at, *position));
        self.leaders.retain(|_, partitions| {
            partitions.retain(|at| self.positions.contains_key(at));
            !partitions.is_empty()
        });
    }

    /// Seeks back to records that were consumed but could not be processed.
    pub fn rewind(&mut self, first: Vec<(TopicPartition, i64)>) {
        self.positions.extend(first);
    }

    /// Returns the offsets for partitions without a valid one. Fails if there is no reset policy.
    pub async fn reset(&self, partitions: &[TopicPartition]) -> Result<BTreeMap<TopicPartition, i64>, Error> {
        match self.reset {
            _ if partitions.is_empty() => Ok(BTreeMap::new()),
            Some(spec) => self.client.offsets(partitions, spec).await,
            None => Err(Error::NoOffset { partitions: partitions.to_vec() }),
        }
    }

    fn find_leaders(&mut self) -> LocalBoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let partitions: Vec<TopicPartition> = self.positions.keys().cloned().collect();
            self.leaders = self.client.retry(async |_| self.client.leaders(&partitions).await).await?;
            Ok(())
        })
    }

    /// Sends a fetch to each leader that has none in flight, and returns the next response. This method is
    /// cancel safe.
    pub async fn next_response(&mut self) -> LeaderFetchResult {
        for (&id, partitions) in &self.leaders {
            if !self.busy.contains(&id) {
                let from = partitions.iter().map(|at| Position {
                    topic_id: self.topic_ids.get(&*at.topic).copied(),
                    ..Position::new(at.clone(), self.positions[at])
                });
                let fetch = self.client.fetch(id, from.collect(), self.options);
                self.in_flight.push(fetch.map(move |result| LeaderFetchResult(id, result)).boxed());
                self.busy.push(id);
            }
        }
        match self.in_flight.next().await {
            Some(fetched) => fetched,
            // There are no partitions, for example because the group has more members than partitions.
            None => std::future::pending().await,
        }
    }

    /// Passes the records of a response to `each` until it returns false, in which case the partition's
    /// position stays at that record. Call [`recover`](Self::recover) afterwards.
    ///
    /// # Errors
    /// A batch is corrupt, or the response has an error that is not retriable.
    pub fn consume(
        &mut self,
        LeaderFetchResult(leader, result): LeaderFetchResult,
        each: &mut dyn FnMut(&TopicPartition, FetchedRecord<'_>) -> bool,
    ) -> Result<(), Error> {
        self.busy.retain(|busy| *busy != leader);
        for (at, data) in result.or_else(|error| self.on_fetch_error(error).map(|()| Vec::new()))? {
            let Some(position) = self.positions.get_mut(&at) else { continue };
            match ErrorCode(data.error_code) {
                ErrorCode::NONE => {
                    let mut offsets = *position..i64::MAX;
                    let batches = data.records.unwrap_or_default();
                    let aborted = data.aborted_transactions.unwrap_or_default();
                    let hides_aborted = self.options.read_committed;
                    let limit = ottla_records::DEFAULT_RECORD_LIMIT;
                    let read =
                        read_records(batches, &aborted, hides_aborted, limit, &mut offsets, &mut |one| {
                            each(&at, one)
                        });
                    *position = offsets.start;
                    if !read.map_err(|reason| Error::Corrupt { at, reason })? {
                        break;
                    }
                }
                ErrorCode::OFFSET_OUT_OF_RANGE => self.out_of_range.push(at),
                code => self.on_fetch_error(Error::from_code(code, None).retriable_if_temporary())?,
            }
        }
        Ok(())
    }

    /// Schedules a new lookup of the leaders. Returns the error only if it is not retriable.
    fn on_fetch_error(&mut self, error: Error) -> Result<(), Error> {
        self.needs_leaders = true;
        if error.is_retriable() { Ok(()) } else { Err(error) }
    }

    /// Resets out-of-range positions and looks up leaders again, if the last response made that necessary.
    /// `on_reset` receives each old and new position.
    ///
    /// # Errors
    /// An error that is not retriable. Retriable errors are ignored, because the next fetch then fails again
    /// and triggers another recovery.
    pub fn recover(
        &mut self,
        on_reset: fn(&TopicPartition, i64, i64),
    ) -> LocalBoxFuture<'_, Result<(), Error>> {
        let out_of_range = take(&mut self.out_of_range);
        Box::pin(async move {
            if self.needs_leaders {
                sleep(PAUSE).await;
            }
            for (at, offset) in attempt(self.reset(&out_of_range)).await? {
                if let Some(old_offset) = self.positions.insert(at.clone(), offset) {
                    on_reset(&at, old_offset, offset);
                }
            }
            if take(&mut self.needs_leaders) { attempt(self.find_leaders()).await } else { Ok(()) }
        })
    }
}

/// Runs a lookup for [`Consumer::recover`]. Returns an empty result after a timeout or a retriable error.
async fn attempt<T: Default>(lookup: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    match timeout(RECOVERY_TIMEOUT, lookup).await {
        Ok(Ok(found)) => Ok(found),
        Ok(Err(error)) if !error.is_retriable() => Err(error),
        _ => Ok(T::default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn goes_on_when_no_broker_answers() {
        // Connections to port 1 are refused. The timeout allows one attempt.
        let client = crate::tests::client(vec![("127.0.0.1".into(), 1)], Duration::ZERO);
        let partitions = vec![TopicPartition::new("t", 0)];
        let no_policy = Err(Error::NoOffset { partitions: partitions.clone() });
        for (reset, expected) in [(Some(OffsetSpec::EARLIEST), Ok(())), (None, no_policy)] {
            let mut consumer = Consumer::new(&client, FetchOptions::default(), reset);
            consumer.needs_leaders = true;
            consumer.out_of_range.clone_from(&partitions);
            assert_eq!(consumer.recover(|_, _, _| {}).await, expected);
            assert_eq!(consumer.needs_leaders, expected.is_err(), "only a fatal error skips the lookup");
            assert_eq!(consumer.recover(|_, _, _| {}).await, Ok(()), "only the leaders are missing");
        }
    }
}
