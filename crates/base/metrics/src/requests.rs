//! Request metrics: counts by API and version, error codes in responses, and latencies.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::Duration,
};

use crate::{Counter, Gauge, Histogram, QUANTILES};

/// Number of versions per API that are counted separately. Kafka's highest version is 18.
const VERSIONS: usize = 32;

/// Number of error codes that are counted separately, from -1 on. Kafka's highest code is below 140.
const CODES: usize = 160;

/// Metrics of all APIs, by their names in Kafka.
#[derive(Debug, Default)]
pub struct RequestMetrics(Mutex<BTreeMap<&'static str, Arc<ApiMetrics>>>);

/// Metrics of one API.
#[derive(Debug, Default)]
pub struct ApiMetrics {
    versions: [Counter; VERSIONS],
    /// Requests whose response waits for records, disks or other brokers.
    waiting: Gauge,
    /// Created by the first request, because most APIs are never used.
    times: OnceLock<RequestLatencies>,
    /// Throttle times in milliseconds. Created by the first response that has one.
    throttles: OnceLock<Histogram>,
    /// Error codes in responses, from -1 on. Created by the first response.
    errors: OnceLock<Box<[Counter; CODES]>>,
}

/// Counts a request as waiting for its response until this guard is dropped.
#[derive(Debug)]
pub struct WaitingRequestGuard(Arc<ApiMetrics>);

impl std::ops::Deref for WaitingRequestGuard {
    type Target = ApiMetrics;

    fn deref(&self) -> &ApiMetrics {
        &self.0
    }
}

impl Drop for WaitingRequestGuard {
    fn drop(&mut self) {
        self.0.waiting.add(-1);
    }
}

/// Request latencies in microseconds.
#[derive(Debug, Default)]
pub struct RequestLatencies {
    /// From the arrival of the request to its response.
    pub total: Histogram,
    /// Time spent in the handler.
    pub local: Histogram,
    /// Time spent waiting for other brokers, for the disk, or for records.
    pub remote: Histogram,
}

impl RequestMetrics {
    /// Returns the metrics of an API.
    #[must_use]
    pub fn api(&self, name: &'static str) -> Arc<ApiMetrics> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(name).or_default().clone()
    }

    /// Rotates the histograms of all APIs. See [`Histogram::rotate`].
    pub fn rotate(&self) {
        for (_, api) in self.used() {
            let times = api.times().into_iter().flat_map(|times| [&times.total, &times.local, &times.remote]);
            times.chain(api.throttles.get()).for_each(Histogram::rotate);
        }
    }

    /// Returns the APIs that were used, sorted by name.
    #[must_use]
    pub fn used(&self) -> Vec<(&'static str, Arc<ApiMetrics>)> {
        let apis = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let used = apis.iter().filter(|(_, api)| api.times.get().is_some());
        used.map(|(name, api)| (*name, api.clone())).collect()
    }
}

impl ApiMetrics {
    /// Counts a completed request. `local` is the time spent in the handler, and `remote` the wait after it.
    pub fn record_response(&self, version: i16, local: Duration, remote: Duration) {
        let version = usize::try_from(version).unwrap_or(0).min(VERSIONS - 1);
        self.versions[version].add(1);
        let times = self.times.get_or_init(RequestLatencies::default);
        times.total.record(micros(local + remote));
        times.local.record(micros(local));
        times.remote.record(micros(remote));
    }

    /// Records the throttle time of a response, in milliseconds.
    pub fn record_throttle_time(&self, ms: i32) {
        if ms > 0 || self.throttles.get().is_some() {
            self.throttles.get_or_init(Histogram::default).record(u64::try_from(ms).unwrap_or(0));
        }
    }

    /// Returns the [`QUANTILES`] of the throttle times, in milliseconds.
    #[must_use]
    pub fn throttle_times(&self) -> [u64; QUANTILES.len()] {
        self.throttles.get().and_then(Histogram::quantiles).unwrap_or_default()
    }

    /// Counts the error codes in a response. `visit` calls its argument with each of them. Because they are
    /// nearly always all equal, each run of equal codes is counted with one atomic addition.
    pub fn count_errors(&self, visit: impl FnOnce(&mut dyn FnMut(i16))) {
        let errors = self.errors.get_or_init(|| Box::new(std::array::from_fn(|_| Counter::default())));
        let add = |code: i16, count| {
            let index = usize::try_from(i32::from(code) + 1).unwrap_or(0).min(CODES - 1);
            errors[index].add(count);
        };
        let mut last = 0;
        let mut equal = 0;
        visit(&mut |code| {
            if code != last {
                add(last, equal);
                last = code;
                equal = 0;
            }
            equal += 1;
        });
        add(last, equal);
    }

    /// Returns each error code that has occurred in a response, with its count.
    pub fn errors(&self) -> impl Iterator<Item = (i16, u64)> {
        let counts = self.errors.get().into_iter().flat_map(|errors| errors.iter().map(Counter::get));
        (-1..).zip(counts).filter(|(_, count)| *count > 0)
    }

    /// Counts a request whose response waits.
    #[must_use]
    pub fn wait(self: &Arc<Self>) -> WaitingRequestGuard {
        self.waiting.add(1);
        WaitingRequestGuard(Arc::clone(self))
    }

    /// Returns the number of requests whose response waits.
    #[must_use]
    pub fn waiting(&self) -> i64 {
        self.waiting.get()
    }

    /// Returns the number of requests of each version that was used.
    pub fn versions(&self) -> impl Iterator<Item = (usize, u64)> {
        self.versions.iter().map(Counter::get).enumerate().filter(|(_, count)| *count > 0)
    }

    /// Returns the times, if the API was used.
    #[must_use]
    pub fn times(&self) -> Option<&RequestLatencies> {
        self.times.get()
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_requests_by_api_and_version() {
        let requests = RequestMetrics::default();
        let fetch = requests.api("Fetch");
        let _ = requests.api("Produce");
        fetch.record_response(12, Duration::from_micros(3), Duration::from_micros(7));
        fetch.record_response(12, Duration::from_micros(3), Duration::from_micros(7));
        fetch.record_response(i16::MAX, Duration::ZERO, Duration::MAX);
        let waiting = fetch.wait();
        assert_eq!(fetch.waiting(), 1);
        drop(waiting);
        assert_eq!(fetch.waiting(), 0);
        let used = requests.used();
        assert_eq!(used.iter().map(|(name, _)| *name).collect::<Vec<_>>(), ["Fetch"]);
        assert_eq!(used[0].1.versions().collect::<Vec<_>>(), [(12, 2), (VERSIONS - 1, 1)]);
        let times = fetch.times().expect("times");
        let medians =
            [&times.total, &times.local, &times.remote].map(|times| times.quantiles().expect("values")[0]);
        assert_eq!(medians, [10, 3, 7]);
    }

    #[test]
    fn counts_error_codes_of_responses() {
        let api = ApiMetrics::default();
        assert_eq!(api.errors().count(), 0);
        for codes in [&[0, 0, 3, 0, -1][..], &[3], &[]] {
            api.count_errors(|each| codes.iter().for_each(|code| each(*code)));
        }
        assert_eq!(api.errors().collect::<Vec<_>>(), [(-1, 1), (0, 3), (3, 2)]);
        // Codes of newer versions share the last counter.
        api.count_errors(|each| [i16::MAX, i16::MAX - 1].into_iter().for_each(each));
        assert_eq!(api.errors().last(), Some((CODES as i16 - 2, 2)));
    }
}
