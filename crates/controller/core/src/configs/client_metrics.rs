//! Rules for client metrics subscriptions (KIP-714).

use std::ops::RangeInclusive;

use ottla_config::{ClientCondition, Scope, Value, table};

use crate::prelude::*;

/// Valid values of `interval.ms`.
const INTERVAL_MS: RangeInclusive<i64> = 100..=3_600_000;
/// Maximum number of patterns in the subscriptions of one request. Further subscriptions are refused.
const MAX_PATTERNS: usize = 24;

/// Checks the values of a subscription. `compiled` counts the patterns of the whole request.
pub(super) fn check(values: &ConfigValues, compiled: &mut usize) -> Result<(), ApiError> {
    let find = |name: &str| table::find(Scope::ClientMetrics, name);
    if let Some(name) = values.keys().find(|name| find(name).is_none()) {
        return Err(invalid_request(format!("Unknown client metrics configuration: {name}")));
    }
    for (name, text) in values {
        let value = find(name).map(|key| Value::parse(key, text)).transpose();
        match value.map_err(|error| invalid_config(error.to_string()))? {
            Some(Value::Number(number)) if !INTERVAL_MS.contains(&number) => {
                return Err(invalid_request(format!(
                    "Invalid value {number} for interval.ms, interval must be between 100 and 3600000 (1 hour)"
                )));
            }
            Some(Value::List(patterns)) if **name == *"match" => {
                if *compiled + patterns.len() > MAX_PATTERNS {
                    let why = format!(
                        "The changed subscriptions must not have more than {MAX_PATTERNS} patterns in total."
                    );
                    return Err(ApiError::new(ErrorCode::POLICY_VIOLATION, why));
                }
                *compiled += patterns.len();
                if let Some(pattern) =
                    patterns.iter().find(|pattern| ClientCondition::parse(pattern).is_none())
                {
                    return Err(invalid_config(format!("Illegal client matching pattern: {pattern}")));
                }
            }
            _ => {}
        }
    }
    Ok(())
}
