//! Samples this broker's metrics and keeps the last hour of them in memory, so that the console can draw
//! charts, and the diagnosis can see trends, without an external monitoring system.
//!
//! Every [`SAMPLE_SECONDS`], a background task records:
//!
//! - the broker's throughput and request latencies;
//! - the lag of each group that this broker coordinates, and of the share partitions that it leads;
//! - the offsets of those groups, so that the diagnosis can tell a stuck group from a slow one.
//!
//! Each broker knows only its own part of the cluster's lag, and a part can be missing while a leader or
//! coordinator is unavailable. Such a sample would look as if the lag had dropped, so it is marked:
//! `lacks_groups` marks the broker's total, and `History::gaps` marks single groups. `report.rs` reads the
//! history.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use ottla_diagnosis::OffsetTracker;
use ottla_metadata::Image;
use ottla_metrics::{Histogram, QUANTILES, RequestLatencies, TopicCounter};
use ottla_report::{HISTORY_SECONDS, LoadSample, Report, SAMPLE_SECONDS};
use ottla_service::Task;

use crate::{Broker, Exporter, groups::Groups};

/// Maximum number of groups whose lag history is kept.
const MAX_GROUPS: usize = 2000;
/// Maximum length in bytes of a group id for which a history is kept.
const MAX_ID: usize = 255;
/// Number of groups above which only every third sample measures the lag.
const MANY_GROUPS: usize = 100;

/// Samples, oldest first.
#[derive(Default)]
pub(crate) struct History {
    pub(crate) samples: VecDeque<LoadSample>,
    /// Time and lag of each group.
    pub(crate) lags: HashMap<String, VecDeque<(u32, f32)>>,
    /// The times at which a part of a group's lag was unknown.
    pub(crate) gaps: HashMap<String, Vec<u32>>,
    pub(crate) offset_tracker: OffsetTracker,
    is_started: bool,
}

/// Counters at one time.
#[derive(Clone, Copy, Default)]
struct CounterSnapshot {
    at: Duration,
    /// Incoming and outgoing bytes of all topics.
    bytes: [u64; 2],
    /// Answered requests of Produce and Fetch.
    requests: [u64; 2],
}

impl History {
    /// True if this broker's part of a group's lag keeps growing.
    pub(crate) fn grows(&self, group: &str) -> bool {
        self.lags.get(group).is_some_and(ottla_diagnosis::grows)
    }

    /// True if a group leaves new records unread. Samples in which a part of the lag was unknown are ignored.
    pub(crate) fn is_left_unread(&self, group: &str) -> bool {
        let gaps = self.gaps.get(group).map_or(&[][..], Vec::as_slice);
        let points = self.lags.get(group).into_iter().flatten().copied();
        let whole: Vec<_> = points.filter(|(time, _)| gaps.binary_search(time).is_err()).collect();
        ottla_diagnosis::is_left_unread(&whole)
    }

    /// Adds a sample. `lags` has all groups, if they were measured. Those in `partial` may have more lag.
    fn add(&mut self, mut sample: LoadSample, lags: Option<HashMap<String, i64>>, partial: Vec<String>) {
        let is_kept = |time: u32| time < sample.time && sample.time - time < HISTORY_SECONDS;
        if let (None, Some(last)) = (&lags, self.samples.back()) {
            sample.lag = last.lag;
            // This sample repeats the last measured lag. If the number of brokers has changed since then,
            // this broker may have taken over groups that the value does not include.
            sample.lacks_groups = last.lacks_groups || last.brokers != sample.brokers;
        }
        self.samples.retain(|old| is_kept(old.time));
        if let Some(lags) = lags {
            sample.lag = lags.values().map(|lag| *lag as f32).sum();
            self.lags.retain(|id, points| {
                points.retain(|(time, _)| is_kept(*time));
                // A group that has moved to another coordinator may come back, so its history is kept unless
                // the current groups already reach the limit.
                !points.is_empty() && (lags.len() < MAX_GROUPS || lags.contains_key(id))
            });
            for (id, lag) in lags {
                if id.len() <= MAX_ID && (self.lags.len() < MAX_GROUPS || self.lags.contains_key(&id)) {
                    self.lags.entry(id).or_default().push_back((sample.time, lag as f32));
                }
            }
        }
        self.gaps.retain(|id, times| {
            times.retain(|time| is_kept(*time));
            !times.is_empty() && self.lags.contains_key(id)
        });
        for id in partial.into_iter().filter(|id| self.lags.contains_key(id)) {
            self.gaps.entry(id).or_default().push(sample.time);
        }
        self.samples.push_back(sample);
    }
}

impl Exporter {
    /// Starts sampling, unless it is already running. Has no effect on a node without the broker role.
    pub fn start_history(self: &Arc<Self>) {
        if !std::mem::replace(&mut self.history.lock().is_started, true) {
            Task::start("metrics-history", self.clone().keep_history()).detach();
        }
    }

    /// Takes a sample every [`SAMPLE_SECONDS`], for as long as the process runs.
    async fn keep_history(self: Arc<Self>) {
        let Some(broker) = self.broker.get() else { return };
        let interval = i64::from(SAMPLE_SECONDS) * 1000;
        let mut before = self.counts(broker);
        loop {
            // Sample at multiples of the interval, so that the samples of all brokers can be added up. The
            // extra 100 ms prevent a second sample for the same time if the timer fires early.
            let wall = self.node.clock.wall().0;
            let next = (wall + 100).div_euclid(interval) * interval + interval;
            tokio::time::sleep(Duration::from_millis((next - wall).unsigned_abs())).await;
            let time = u32::try_from(next / 1000).unwrap_or(0);
            let now = self.counts(broker);
            let mut sample = self.sample(time, &std::mem::replace(&mut before, now), &now);
            sample.brokers = broker.replicas.image().alive_brokers().count();
            let is_due = self.history.lock().lags.len() <= MANY_GROUPS || time % (3 * SAMPLE_SECONDS) == 0;
            let measured = if is_due { Some(self.lags(broker, &mut sample).await) } else { None };
            let (lags, partial) = measured.unzip();
            self.history.lock().add(sample, lags, partial.unwrap_or_default());
        }
    }

    fn counts(&self, broker: &Broker) -> CounterSnapshot {
        let (_, traffic) = broker.replicas.traffic();
        let answered = |name| self.node.metrics.requests.api(name).versions().map(|(_, count)| count).sum();
        CounterSnapshot {
            at: self.node.clock.monotonic(),
            bytes: [TopicCounter::BytesIn, TopicCounter::BytesOut].map(|counter| traffic.get(counter)),
            requests: ["Produce", "Fetch"].map(answered),
        }
    }

    /// Computes the throughput between two snapshots, and the 99th percentile of Produce and Fetch latency.
    /// For Fetch, only the time in the handler counts, not the wait for records.
    fn sample(&self, time: u32, before: &CounterSnapshot, now: &CounterSnapshot) -> LoadSample {
        let seconds = now.at.saturating_sub(before.at).as_secs_f32().max(0.001);
        let [bytes_in, bytes_out] =
            [0, 1].map(|at| now.bytes[at].saturating_sub(before.bytes[at]) as f32 / seconds);
        let p99_ms = |at: usize, name, of: fn(&RequestLatencies) -> &Histogram| {
            let p99_index = QUANTILES.iter().position(|(name, _)| *name == "0.99")?;
            let micros = of(self.node.metrics.requests.api(name).times()?).quantiles()?[p99_index];
            (now.requests[at] > before.requests[at]).then_some(micros as f32 / 1000.0)
        };
        let produce_ms = p99_ms(0, "Produce", |it| &it.total);
        let fetch_ms = p99_ms(1, "Fetch", |it| &it.local);
        LoadSample { time, bytes_in, bytes_out, produce_ms, fetch_ms, ..LoadSample::default() }
    }

    /// Tracks the committed offsets of groups and the start offsets of share partitions, so that the
    /// diagnosis can tell whether they move.
    fn record_offsets(&self, groups: &Groups, report: &Report) {
        let now = self.node.clock.monotonic();
        let tracker = &mut self.history.lock().offset_tracker;
        tracker.expire(now);
        groups.record_offsets(tracker, now);
        for it in report.queues.iter().filter(|it| it.load_error.is_none()) {
            tracker.record((&it.group, &it.topic, it.partition), it.start, it.lag > 0, now);
        }
    }

    /// Returns the lag of this broker's groups, including its share of the lag of share groups, and the
    /// groups whose lag is partly unknown. Records in `sample` whether some groups are missing.
    async fn lags(&self, broker: &Broker, sample: &mut LoadSample) -> (HashMap<String, i64>, Vec<String>) {
        let mut report = Report::default();
        let lacks_share_partitions = broker.deliveries.may_lack_queues();
        let mut described = self.add_groups(&mut report, broker, None).await;
        described.skip_markers(broker).await;
        self.record_offsets(&described, &report);
        sample.lacks_groups = report.lacks_groups || has_offline_partition(&broker.replicas.image());
        let partial = described.with_unknown_lag();
        sample.lacks_groups |= !partial.is_empty();
        sample.lacks_groups |=
            lacks_share_partitions || report.queues.iter().any(|it| it.load_error.is_some());
        let groups = described.lags().into_iter().filter(|group| !group.topics.is_empty());
        let groups = groups.map(|group| (group.id, group.topics.iter().map(|(_, lag)| lag).sum()));
        let mut lags: HashMap<String, i64> = groups.collect();
        report.queues.into_iter().for_each(|it| *lags.entry(it.group).or_default() += it.lag);
        (lags, partial)
    }
}

/// True if the loss of a broker has taken a partition offline. No broker knows the lag that depends on it.
fn has_offline_partition(image: &Image) -> bool {
    image.brokers.values().any(|broker| broker.fenced)
        && image.topics.iter().any(|topic| topic.iter().any(|(_, partition)| !partition.has_leader()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(history: &mut History, time: u32, lags: Option<&[(&str, i64)]>) {
        let lags = lags.map(|lags| lags.iter().map(|(id, lag)| ((*id).to_owned(), *lag)).collect());
        history.add(LoadSample { time, ..LoadSample::default() }, lags, Vec::new());
    }

    #[test]
    fn keeps_only_the_last_hour() {
        let mut history = History::default();
        add(&mut history, 10, Some(&[("old", 1), ("both", 2)]));
        add(&mut history, 20, None);
        assert_eq!(history.samples.iter().map(|it| it.lag).collect::<Vec<_>>(), [3.0, 3.0]);
        add(&mut history, 3610, Some(&[("both", 5)]));
        assert_eq!(history.samples.iter().map(|it| it.time).collect::<Vec<_>>(), [20, 3610]);
        assert_eq!(history.lags, HashMap::from([("both".to_owned(), VecDeque::from([(3610, 5.0)]))]));
        add(&mut history, 30, None);
        assert_eq!(history.samples.len(), 2, "a clock that goes back drops later samples");
    }

    #[test]
    fn limits_the_number_of_groups() {
        let mut history = History::default();
        history.add(
            LoadSample::default(),
            Some((0..2 * MAX_GROUPS).map(|id| (id.to_string(), 1)).collect()),
            Vec::new(),
        );
        assert_eq!((history.lags.len(), history.samples[0].lag), (MAX_GROUPS, 2.0 * MAX_GROUPS as f32));
    }
}
