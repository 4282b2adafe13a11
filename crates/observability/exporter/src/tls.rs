//! Metrics of the listeners' certificate revocation lists.

use ottla_metrics::{MetricsWriter, RevocationState};
use ottla_types::Clock;

pub(crate) fn write(text: &mut MetricsWriter, lists: &RevocationState, clock: &dyn Clock) {
    let remaining = match lists.expiry.get() {
        0 => "+Inf".to_owned(),
        expiry => (expiry - clock.wall().0 / 1000).to_string(),
    };
    text.gauge("ottla_ssl_crl_remaining_seconds", "Time until the first revocation list expires")
        .value(remaining);
    text.gauge("ottla_ssl_crl_unusable", "Listeners that cannot use their files with revocation lists")
        .value(lists.unusable.get());
}
