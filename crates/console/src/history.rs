//! Combines the brokers' load samples into the cluster-wide series that the console's charts show.
//!
//! Every 10 seconds, at times on which all brokers agree, each broker records a [`LoadSample`] of its
//! traffic, latency and lag. It keeps these for an hour, but loses them when it stops, so the console keeps
//! the samples that it has seen. A sum that lacks a broker's sample would look like a drop in load, which is
//! why [`History::coverage`] tells the charts at which times the samples are complete.

use std::collections::BTreeMap;

use ottla_report::{HISTORY_SECONDS, LoadSample, SAMPLE_SECONDS};
use ottla_types::{CollectTree as _, NodeId};

/// The samples of the last hour, by their time and their broker.
#[derive(Default)]
pub(crate) struct History(BTreeMap<u32, BTreeMap<NodeId, LoadSample>>);

impl History {
    /// Adds the samples of a broker, and drops old ones. `now` is in seconds since 1970.
    pub(crate) fn add(&mut self, broker: NodeId, samples: &[LoadSample], now: u32) {
        let kept = now.saturating_sub(HISTORY_SECONDS)..=now;
        self.0.retain(|time, _| kept.contains(time));
        for sample in samples.iter().filter(|sample| kept.contains(&sample.time)) {
            self.0.entry(sample.time).or_default().insert(broker, *sample);
        }
    }

    /// Returns one value for each sample time, combining the brokers' values with `join`.
    pub(crate) fn series(
        &self,
        value: fn(&LoadSample) -> Option<f32>,
        join: fn(f32, f32) -> f32,
    ) -> BTreeMap<u32, f32> {
        let joined = |samples: &BTreeMap<_, _>| samples.values().filter_map(value).reduce(join);
        self.0.iter().filter_map(|(time, samples)| Some((*time, joined(samples)?))).collect_tree()
    }

    /// Returns for each sample time whether it is complete: every broker that was running then has a sample
    /// for which `is_usable` is true. Each sample records how many brokers were unfenced at its time.
    pub(crate) fn coverage(&self, now: u32, is_usable: fn(&LoadSample) -> bool) -> BTreeMap<u32, bool> {
        let is_complete = |samples: &BTreeMap<NodeId, LoadSample>| {
            samples.values().all(|sample| is_usable(sample) && sample.brokers <= samples.len())
        };
        let all = self.0.iter().map(|(time, samples)| (*time, is_complete(samples)));
        // An incomplete time within the last interval is left out instead of being shown as a gap, because
        // some brokers may still be taking that sample.
        all.filter(|(time, is_complete)| *is_complete || now.saturating_sub(*time) >= SAMPLE_SECONDS)
            .collect_tree()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(time: u32, brokers: usize) -> LoadSample {
        LoadSample { time, brokers, lag: 1.0, ..LoadSample::default() }
    }

    #[test]
    fn keeps_the_past_when_a_broker_restarts() {
        let mut history = History::default();
        history.add(2, &[sample(10, 2)], 15);
        history.add(1, &[sample(10, 2), sample(20, 2), sample(30, 1), sample(40, 2), sample(50, 2)], 51);
        history.add(2, &[sample(40, 2)], 51);
        let lags = history.series(|it| Some(it.lag), |one, other| one + other);
        assert_eq!(Vec::from_iter(lags.into_values()), [2.0, 1.0, 1.0, 2.0, 1.0]);
        let coverage = history.coverage(51, |_| true);
        assert_eq!(Vec::from_iter(coverage), [(10, true), (20, false), (30, true), (40, true)]);
    }

    #[test]
    fn drops_samples_when_they_are_outside_the_hour() {
        let mut history = History::default();
        history.add(1, &[sample(10, 1), sample(20, 1)], 20);
        history.add(1, &[sample(9000, 1)], 3615);
        assert_eq!(Vec::from_iter(history.0.into_keys()), [20]);
    }
}
