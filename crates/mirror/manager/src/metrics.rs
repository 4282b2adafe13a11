//! The metrics of mirrors. Each broker reports the partitions that it leads.

use ottla_metrics::{Labels, MetricsSource, MetricsWriter};
use ottla_mirror_core::{MirrorProblem, PartitionStatus, Status};
use ottla_types::MirrorState;

use crate::Mirrors;

/// A metric with one value for each topic.
struct TopicMetric {
    name: &'static str,
    help: &'static str,
    is_shown: fn(MirrorState) -> bool,
    /// Adds a partition to the value. `None` makes the value unknown.
    add: fn(f64, &PartitionStatus) -> Option<f64>,
}

const TOPIC_METRICS: [TopicMetric; 4] = [
    TopicMetric {
        name: "ottla_mirror_lag_records",
        help: "Offsets that are not mirrored yet; NaN if that is unknown",
        is_shown: MirrorState::follows_source,
        add: |sum, it| Some(sum + it.lag? as f64),
    },
    TopicMetric {
        name: "ottla_mirror_lag_seconds",
        help: "Time since the mirror topic was last caught up; NaN if that is unknown",
        is_shown: MirrorState::follows_source,
        add: |most, it| Some(most.max(it.lag_ms? as f64 / 1000.0)),
    },
    TopicMetric {
        name: "ottla_mirror_failed_partitions",
        help: "Partitions that are not copied until an operator acts",
        is_shown: MirrorState::follows_source,
        add: |sum, it| Some(sum + f64::from(it.problem.as_ref().is_some_and(MirrorProblem::is_failure))),
    },
    TopicMetric {
        name: "ottla_mirror_left_behind_records",
        help: "Offsets that only the source has after the cutover; NaN if that is unknown",
        is_shown: |state| !state.follows_source(),
        add: |sum, it| Some(sum + it.lag? as f64),
    },
];

impl MetricsSource for Mirrors {
    fn write(&self, text: &mut MetricsWriter) {
        let links = self.links();
        if links.is_empty() {
            return;
        }
        let reports: Vec<Status> = links.iter().map(|link| link.describe()).collect();
        let mirror_labels = |name: &str| Labels::new(&[("mirror", &name)]);
        for metric in &TOPIC_METRICS {
            let mut family = text.gauge(metric.name, metric.help);
            for report in &reports {
                for (name, topic) in
                    report.topics.iter().filter(|(_, topic)| (metric.is_shown)(topic.state()))
                {
                    let mut led = topic.partitions.iter().flatten().peekable();
                    if led.peek().is_some() {
                        let value = led.try_fold(0.0, metric.add).unwrap_or(f64::NAN);
                        family.sample(&mirror_labels(&report.name).with("topic", name), value);
                    }
                }
            }
        }
        let errors =
            reports.iter().map(|it| (&it.name, it.notes.iter().filter(|note| note.is_error).count()));
        let help = "Errors about the source, its topics, groups or ACLs";
        text.gauge("ottla_mirror_errors", help).by("mirror", errors);
        let copied = links.iter().map(|link| (&link.name, link.copied_bytes.get()));
        text.counter("ottla_mirror_copied_bytes_total", "Bytes of the copied batches").by("mirror", copied);
        let skipped = links.iter().map(|link| (&link.name, link.skipped_records.get()));
        let help = "Offsets that the source has deleted before they were copied";
        text.counter("ottla_mirror_skipped_records_total", help).by("mirror", skipped);
    }
}
