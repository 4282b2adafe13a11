//! Validates the configs of tiered topics, with the same error messages as Kafka (KIP-405, KIP-950,
//! KIP-1241).

use crate::{
    overrides::Overrides,
    remote::REMOTE_STORAGE_SYSTEM_ENABLE,
    rule::RuleViolation,
    settings::Layers,
    topic::{Retention, TopicValues},
};

/// Validates the configs of a topic if they enable tiering.
pub(super) fn check(overrides: &Overrides, layers: &Layers) -> Result<(), String> {
    let values = TopicValues { overrides, layers };
    if !values.wants_tiering() {
        return Ok(());
    }
    if !layers.flag(REMOTE_STORAGE_SYSTEM_ENABLE) {
        return Err("Tiered Storage functionality is disabled in the broker. \
                    Topic cannot be configured with remote log storage."
            .into());
    }
    if values.has_policy("compact") {
        return Err("Remote log storage only supports topics with cleanup.policy=delete or \
                    cleanup.policy being an empty list."
            .into());
    }
    let both = [values.retention("bytes"), values.retention("ms")];
    both.iter().try_for_each(|retention| check_local(retention, ""))?;
    both.iter().try_for_each(|retention| check_lag(retention, ""))?;
    match both.iter().find(|retention| retention.effective_local() != retention.total) {
        Some(Retention { unit, .. }) if values.get::<bool>("remote.log.copy.disable") => Err(format!(
            "When `remote.log.copy.disable` is set to true, the `local.retention.{unit}` and \
             `retention.{unit}` must be set to the identical value because there will be no more logs \
             copied to the remote storage."
        )),
        _ => Ok(()),
    }
}

/// Refuses to turn tiering off, unless the new values allow the deletion of the remote records.
pub(super) fn check_change(before: &Overrides, after: &Overrides, layers: &Layers) -> Result<(), String> {
    let [before, after] = [before, after].map(|overrides| TopicValues { overrides, layers });
    if before.wants_tiering() && !after.wants_tiering() && !after.get::<bool>("remote.log.delete.on.disable")
    {
        return Err("It is invalid to disable remote storage without deleting remote data. \
                    If you want to keep the remote data and turn to read only, please set \
                    `remote.storage.enable=true,remote.log.copy.disable=true`. \
                    If you want to disable remote storage and delete all remote data, please set \
                    `remote.storage.enable=false,remote.log.delete.on.disable=true`."
            .into());
    }
    Ok(())
}

/// Validates the broker's topic defaults after a dynamic change. Kafka does this even if tiered storage is
/// disabled.
pub(crate) fn check_changed_defaults(layers: &Layers) -> Result<(), String> {
    let values = TopicValues { overrides: &Overrides::new(), layers };
    ["ms", "bytes"].into_iter().try_for_each(|unit| {
        let retention = values.retention(unit);
        check_local(&retention, "log.").and_then(|()| check_lag(&retention, "log."))
    })
}

/// Returns the constraints that the broker's topic defaults violate, for the validation at startup.
pub(crate) fn violations_in_defaults(layers: &Layers) -> Vec<RuleViolation> {
    let values = TopicValues { overrides: &Overrides::new(), layers };
    let rule = |(unit, key): (&'static str, &'static str)| {
        let problem = check_local(&values.retention(unit), "log.").err()?;
        Some(RuleViolation::new(key, problem, "lower it, or write -2 for the same as the total retention"))
    };
    let keys = [("bytes", "log.local.retention.bytes"), ("ms", "log.local.retention.ms")];
    if layers.flag(REMOTE_STORAGE_SYSTEM_ENABLE) {
        keys.into_iter().filter_map(rule).collect()
    } else {
        Vec::new()
    }
}

/// Checks that local retention does not exceed total retention. `prefix` is the prefix of the setting names
/// in the error message.
fn check_local(retention: &Retention, prefix: &str) -> Result<(), String> {
    let Retention { unit, total, local, .. } = *retention;
    let problem = if total >= 0 && local == -1 {
        format!("Value must not be -1 as {prefix}retention.{unit} value is set as {total}.")
    } else if total >= 0 && local > total {
        format!("Value must not be more than {prefix}retention.{unit} property value: {total}")
    } else {
        return Ok(());
    };
    Err(format!("Invalid value {local} for configuration {prefix}local.retention.{unit}: {problem}"))
}

/// Checks that a segment is due for upload no later than local retention would delete it.
fn check_lag(retention: &Retention, prefix: &str) -> Result<(), String> {
    let unit = retention.unit;
    let lag = retention.copy_lag;
    let local = retention.effective_local();
    if (0..lag).contains(&local) {
        return Err(format!(
            "Invalid value {lag} for configuration {prefix}remote.copy.lag.{unit}: \
             Value must not exceed {prefix}local.retention.{unit} (effective value: {local})"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Origin, Settings, validate_topic_change};

    fn overrides(text: &str) -> Overrides {
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        pairs.map(|(key, value)| (key.into(), value.into())).collect()
    }

    fn change(before: &str, after: &str) -> Result<(), String> {
        let mut settings = Settings::default();
        settings.set(REMOTE_STORAGE_SYSTEM_ENABLE, "true", Origin::Argument);
        validate_topic_change(&overrides(before), &overrides(after), &Layers::static_only(settings))
    }

    #[test]
    fn refuses_values_of_a_tiered_topic_as_kafka() {
        for (values, message) in [
            ("cleanup.policy=delete,compact", "Remote log storage only supports topics with cleanup.policy="),
            (
                "local.retention.ms=-1",
                "Invalid value -1 for configuration local.retention.ms: \
                 Value must not be -1 as retention.ms value is set as 604800000.",
            ),
            (
                "retention.bytes=5 local.retention.bytes=6 local.retention.ms=-1",
                "Invalid value 6 for configuration local.retention.bytes: \
                 Value must not be more than retention.bytes property value: 5",
            ),
            (
                "retention.ms=5 remote.copy.lag.ms=6",
                "Invalid value 6 for configuration remote.copy.lag.ms: \
                 Value must not exceed local.retention.ms (effective value: 5)",
            ),
            ("local.retention.bytes=0 remote.copy.lag.bytes=1", "Invalid value 1 for configuration remote."),
            (
                "remote.log.copy.disable=true local.retention.ms=5",
                "When `remote.log.copy.disable` is set to true, the `local.retention.ms` and `retention.ms`",
            ),
        ] {
            let refused = change("", &format!("remote.storage.enable=true {values}")).expect_err(values);
            assert!(refused.starts_with(message), "{refused}");
            assert_eq!(change("", values), Ok(()), "the rule is only for tiered topics");
        }
    }

    #[test]
    fn accepts_values_when_they_are_at_their_limits() {
        for values in [
            "cleanup.policy=",
            "retention.ms=5 local.retention.ms=5 remote.copy.lag.ms=5 remote.log.copy.disable=true",
            "retention.ms=-1 local.retention.ms=-1 remote.copy.lag.ms=9 local.retention.bytes=7",
            "remote.log.copy.disable=true",
        ] {
            assert_eq!(change("", &format!("remote.storage.enable=true {values}")), Ok(()), "{values}");
        }
    }

    #[test]
    fn turns_tiering_off_only_when_deletion_is_allowed() {
        let tiered = "remote.storage.enable=true";
        for after in ["", "remote.storage.enable=false"] {
            assert!(change(tiered, after).is_err_and(|why| why.starts_with("It is invalid to disable")));
            assert_eq!(change(tiered, &format!("{after} remote.log.delete.on.disable=true")), Ok(()));
        }
        assert_eq!(change(tiered, tiered), Ok(()));
    }
}
