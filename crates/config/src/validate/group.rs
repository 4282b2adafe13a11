//! Validates group configs.

use super::{check_names, find};
use crate::{
    groups::{STREAMS_ASSIGNORS, assignors, limit_key},
    key::Scope,
    overrides::Overrides,
    settings::Layers,
    value::{Value, has_duplicates},
};

/// Validates the configs of a group. Kafka reports a failure as INVALID_CONFIG.
///
/// # Errors
/// Kafka's message.
pub fn validate_group_overrides(overrides: &Overrides, layers: &Layers) -> Result<(), String> {
    check_names(Scope::Group, overrides)?;
    for (name, text) in overrides {
        let key = find(Scope::Group, name)?;
        let value = Value::parse(key, text).map_err(|error| error.to_string())?;
        if has_duplicates(key, text) {
            return Err(format!("{name} must not contain duplicate tag keys."));
        }
        if let Value::Number(number) = value {
            check_limits(name, number, layers)?;
        }
    }
    for kind in ["consumer", "share", "streams"] {
        let number = |name: &str| match overrides.get(format!("{kind}.{name}").as_str()) {
            Some(text) => text.trim().parse().unwrap_or_default(),
            None => layers.number(&format!("group.{kind}.{name}")),
        };
        if number("session.timeout.ms") <= number("heartbeat.interval.ms") {
            let message =
                format!("{kind}.session.timeout.ms must be greater than {kind}.heartbeat.interval.ms");
            return Err(message);
        }
    }
    let assignors = assignors(layers, STREAMS_ASSIGNORS);
    if let Some(name) = overrides.get("streams.assignor.name").map(|name| name.trim())
        && !assignors.contains(&name)
    {
        return Err(format!(
            "streams.assignor.name '{name}' is not a registered task assignor. Registered assignors are: [{}].",
            assignors.join(", ")
        ));
    }
    if overrides.get("errors.deadletterqueue.topic.name").is_some_and(|name| name.starts_with("__")) {
        return Err("errors.deadletterqueue.topic.name: DLQ topic name must not start with '__'".into());
    }
    Ok(())
}

/// Checks a number against the bounds that the broker sets for all groups. For example,
/// `share.session.timeout.ms` is bounded by `group.share.min.session.timeout.ms` and
/// `group.share.max.session.timeout.ms`.
fn check_limits(name: &str, number: i64, layers: &Layers) -> Result<(), String> {
    let Some((kind, rest)) = name.split_once('.') else { return Ok(()) };
    let limit = |which: &str| layers.maybe_number(limit_key(kind, which, rest)?);
    match (limit("min"), limit("max")) {
        (Some(min), Some(max)) if !(min..=max).contains(&number) => {
            Err(format!("{name} must be in the range {min} to {max} inclusive."))
        }
        (None, Some(max)) if number > max => Err(format!("{name} must be less than or equal to {max}")),
        (Some(min), None) if number < min => Err(format!("{name} must be greater than or equal to {min}")),
        _ => Ok(()),
    }
}
