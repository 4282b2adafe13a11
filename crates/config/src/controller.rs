//! Settings of the active controller. None of them changes while the process runs.

use crate::{fields::fields, jaas::Secret, reader::ConfigReader};

fields! {
    /// Periodic work and quotas of the active controller.
    ControllerConfig(from: ConfigReader<'_>) {
        auto_leader_rebalance: bool = "auto.leader.rebalance.enable";
        imbalance_check_interval_seconds: i64 = "leader.imbalance.check.interval.seconds";
        unclean_election_interval_ms: i64 = "unclean.leader.election.interval.ms";
        unclean_recovery_timeout_ms: i64 = "ottla.unclean.recovery.timeout.ms";
        quota_samples: usize = "controller.quota.window.num";
        quota_sample_seconds: i32 = "controller.quota.window.size.seconds";
        /// `metadata.max.idle.interval.ms`. `None` if the controller writes no no-op records.
        max_idle_interval_ms: Option<i64> = {
            from.number_if_set("metadata.max.idle.interval.ms").filter(|ms| *ms > 0)
        };
    }
}

fields! {
    /// `delegation.token.*` (KIP-48).
    DelegationTokenConfig(from: ConfigReader<'_>) {
        /// `delegation.token.secret.key`. `None` if delegation tokens are disabled.
        secret: Option<Secret> = { read_secret(from) };
        max_lifetime_ms: i64 = "delegation.token.max.lifetime.ms";
        expiry_time_ms: i64 = "delegation.token.expiry.time.ms";
        expiry_check_interval_ms: i64 = "delegation.token.expiry.check.interval.ms";
    }
}

impl DelegationTokenConfig {
    /// Returns the secret key, or `None` if delegation tokens are disabled.
    pub fn secret_text(&self) -> Option<&str> {
        self.secret.as_ref().map(|secret| secret.0.as_str())
    }
}

/// Reads the secret key from the static configuration, because dynamic configs cannot set it.
fn read_secret(from: &ConfigReader<'_>) -> Option<Secret> {
    let text = from.layers.static_config.text("delegation.token.secret.key");
    text.filter(|text| !text.is_empty()).map(|text| Secret(text.to_owned()))
}
