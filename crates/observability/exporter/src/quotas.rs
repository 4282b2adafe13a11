//! Metrics of client quota usage and throttle time.
//!
//! Kafka has these values only for clients that a quota of the same kind may apply to.

use std::sync::Arc;

use ottla_metrics::{Labels, MetricsWriter};
use ottla_security_core::quotas::{QuotaGroup, QuotaType, Quotas, Usage};
use ottla_types::Millis;

pub(crate) fn write(text: &mut MetricsWriter, quotas: &Quotas, now: Millis) {
    if quotas.generation() == 0 {
        return;
    }
    let help = "Time that requests without quotas take, such as those of followers, in percent of one thread";
    text.gauge("kafka_server_request_exempt_request_time", help).value(quotas.exempt().rate(now));
    let mut used: Vec<(QuotaType, Labels, Arc<Usage>)> = Vec::new();
    for kind in QuotaType::ALL {
        let mut groups = quotas.used(kind, now);
        groups.sort_by(|(a, _), (b, _)| (&a.user, &a.client_id).cmp(&(&b.user, &b.client_id)));
        used.extend(groups.into_iter().map(|(group, usage)| (kind, labels(kind, &group), usage)));
    }
    let rates = |of_requests: bool| {
        let used = used.iter().filter(move |(kind, ..)| (*kind == QuotaType::Request) == of_requests);
        used.map(|(_, labels, usage)| (labels, usage.rate(now)))
    };
    text.gauge("kafka_server_quota_byte_rate", "Bytes per second of clients with quotas")
        .samples(rates(false));
    let help = "Time that requests of clients with quotas take, in percent of one thread";
    text.gauge("kafka_server_quota_request_time", help).samples(rates(true));
    let help = "Average milliseconds that clients had to wait because of their quotas";
    text.gauge("kafka_server_quota_throttle_time", help)
        .samples(used.iter().map(|(_, labels, usage)| (labels, usage.average_throttle_ms(now))));
}

/// Returns the labels of a quota group. As in Kafka's MBeans, an empty user or client id is omitted.
fn labels(kind: QuotaType, group: &QuotaGroup) -> Labels {
    let mut labels = Labels::new(&[("resource", &format_args!("{kind:?}"))]);
    for (name, value) in [("user", &group.user), ("clientId", &group.client_id)] {
        if !value.is_empty() {
            labels = labels.with(name, value);
        }
    }
    labels
}
