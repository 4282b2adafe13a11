//! The typed configuration of the continuous balancer.

use crate::{fields::fields, reader::ConfigReader};

fields! {
    /// `ottla.balance.*`.
    BalanceConfig(from: ConfigReader<'_>) {
        enable: bool = "ottla.balance.enable";
        allow_fewer_racks: bool = "ottla.balance.allow.fewer.racks";
        interval_ms: i64 = "ottla.balance.interval.ms";
        broker_timeout_ms: i64 = "ottla.balance.broker.timeout.ms";
        disk_limit_percent: u32 = "ottla.balance.disk.limit.percent";
        moves_per_broker: u32 = "ottla.balance.moves.per.broker";
        /// Bytes per second; -1 for no limit.
        throttle: i64 = "ottla.balance.throttle.bytes.per.second";
    }
}
