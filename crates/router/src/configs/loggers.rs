//! Reads and changes the levels of this process's loggers (KIP-412).

use std::fmt;

use ottla_codec::messages::{
    describe_configs_response::DescribeConfigsResourceResult,
    incremental_alter_configs_request::AlterableConfig,
};
use ottla_config::{LogLevel, LogLevels, ROOT_LOGGER};
use parking_lot::Mutex;
use tracing::warn;

use crate::prelude::*;

const SET: i8 = 0;
const DELETE: i8 = 1;
/// `DYNAMIC_BROKER_LOGGER_CONFIG`, the source of all levels.
const SOURCE: i8 = 6;
/// Levels that clients can set, in Kafka's order.
const SETTABLE: [LogLevel; 6] =
    [LogLevel::Debug, LogLevel::Error, LogLevel::Fatal, LogLevel::Info, LogLevel::Trace, LogLevel::Warn];

/// The loggers of this process. Changed levels last until the process ends.
#[derive(Clone)]
pub struct Loggers(Arc<Inner>);

struct Inner {
    levels: Mutex<LogLevels>,
    /// Puts new levels into effect.
    apply: Box<dyn Fn(&LogLevels) + Send + Sync>,
}

impl fmt::Debug for Loggers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.levels.lock().fmt(f)
    }
}

impl Default for Loggers {
    /// Returns loggers whose levels have no effect.
    fn default() -> Self {
        Self::new(LogLevels::default(), |_| {})
    }
}

impl Loggers {
    /// Creates the loggers. `apply` is called with changed levels.
    pub fn new(levels: LogLevels, apply: impl Fn(&LogLevels) + Send + Sync + 'static) -> Self {
        Self(Arc::new(Inner { levels: Mutex::new(levels), apply: Box::new(apply) }))
    }

    /// Returns the levels as entries of a DescribeConfigs response.
    pub(crate) fn describe(&self) -> Vec<DescribeConfigsResourceResult> {
        let entry = |(logger, level): (String, LogLevel)| {
            DescribeConfigsResourceResult::default()
                .with_name(StrBytes::from_string(logger))
                .with_value(Some(StrBytes::from_static_str(level.name())))
                .with_config_source(SOURCE)
                .with_documentation(Some(StrBytes::default()))
        };
        self.0.levels.lock().all().into_iter().map(entry).collect()
    }

    /// Changes levels. If one change is refused, nothing changes.
    pub(crate) fn alter(&self, changes: &[AlterableConfig], validate_only: bool) -> Result<(), ApiError> {
        let mut levels = self.0.levels.lock();
        let new_levels = changes
            .iter()
            .map(|change| parse_level_change(&levels, change))
            .collect::<Result<Vec<_>, _>>()?;
        let set = new_levels.iter().filter(|(_, level)| level.is_some());
        if !levels.can_set_all(set.map(|(logger, _)| *logger)) {
            let message = "Too many loggers have their own level. Delete some of them first";
            return Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
        }
        if validate_only {
            return Ok(());
        }
        for (logger, level) in new_levels {
            levels.set(logger, level);
            match level {
                Some(level) => warn!("Updated the log level of {logger} to {}", level.name()),
                None => warn!("Unset the log level of {logger}"),
            }
        }
        (self.0.apply)(&levels);
        Ok(())
    }
}

/// Returns the logger and its new level. `None` lets the logger inherit its level again.
fn parse_level_change<'a>(
    levels: &LogLevels,
    change: &'a AlterableConfig,
) -> Result<(&'a str, Option<LogLevel>), ApiError> {
    let logger = change.name.as_str();
    let refuse = |code, message: String| Err(ApiError::new(code, message));
    if matches!(change.config_operation, SET | DELETE) && !levels.has(logger) {
        return refuse(ErrorCode::INVALID_CONFIG, format!("Logger {logger} does not exist!"));
    }
    match change.config_operation {
        SET => {
            let text = change.value.as_deref().unwrap_or_default();
            // Kafka accepts the names in upper case only.
            let Some(level) = SETTABLE.into_iter().find(|level| level.name() == text) else {
                let message = format!(
                    "Cannot set the log level of {logger} to {text} as it is not a supported log level. Valid log \
                     levels are {}",
                    SETTABLE.map(LogLevel::name).join(", ")
                );
                return refuse(ErrorCode::INVALID_CONFIG, message);
            };
            Ok((logger, Some(level)))
        }
        DELETE => {
            if logger == ROOT_LOGGER {
                let message = "Removing the log level of the root logger is not allowed";
                return refuse(ErrorCode::INVALID_REQUEST, message.into());
            }
            Ok((logger, None))
        }
        other => {
            let operation = match other {
                2 => "APPEND operation".to_owned(),
                3 => "SUBTRACT operation".to_owned(),
                other => format!("Unknown operation type {other}"),
            };
            let message = format!("{operation} is not allowed for the BROKER_LOGGER resource");
            refuse(ErrorCode::INVALID_REQUEST, message)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    fn change(operation: i8, logger: &'static str, level: Option<&'static str>) -> AlterableConfig {
        AlterableConfig::default()
            .with_name(logger.into())
            .with_config_operation(operation)
            .with_value(level.map(Into::into))
    }

    fn level(loggers: &Loggers, name: &str) -> String {
        let found = loggers.describe().into_iter().find(|entry| *entry.name == *name).expect("it exists");
        found.value.expect("a level").to_string()
    }

    #[test]
    fn changes_nothing_when_one_change_is_refused() {
        let applied = Arc::new(AtomicUsize::new(0));
        let counter = applied.clone();
        let loggers = Loggers::new(LogLevels::default(), move |_| {
            counter.fetch_add(1, Ordering::Relaxed);
        });
        let good = change(SET, "ottla_net", Some("DEBUG"));
        let bad = change(SET, "no.such", Some("DEBUG"));
        let refused = loggers.alter(&[good.clone(), bad], false).expect_err("an unknown logger");
        assert_eq!(refused, ApiError::new(ErrorCode::INVALID_CONFIG, "Logger no.such does not exist!"));
        loggers.alter(std::slice::from_ref(&good), true).expect("valid");
        assert_eq!((level(&loggers, "ottla_net").as_str(), applied.load(Ordering::Relaxed)), ("INFO", 0));
        loggers.alter(&[good], false).expect("valid");
        assert_eq!((level(&loggers, "ottla_net").as_str(), applied.load(Ordering::Relaxed)), ("DEBUG", 1));
        loggers.alter(&[change(DELETE, "ottla_net", None)], false).expect("valid");
        assert_eq!(level(&loggers, "ottla_net"), "INFO");
    }

    #[test]
    fn limits_the_number_of_own_levels() {
        let loggers = Loggers::default();
        let set = |from: usize, to: usize| {
            let names = (from..to).map(|number| StrBytes::from_string(format!("kafka.Class{number}")));
            let changes: Vec<_> = names.map(|name| change(SET, "", Some("INFO")).with_name(name)).collect();
            loggers.alter(&changes, false)
        };
        assert!(set(0, 5000).is_err());
        set(0, 999).expect("there is room");
        set(0, 999).expect("these have levels already");
        assert!(set(999, 1000).is_err());
    }

    #[test]
    fn refuses_changes_with_kafkas_messages() {
        let loggers = Loggers::default();
        for (change, code, message) in [
            (
                change(SET, "root", Some("debug")),
                ErrorCode::INVALID_CONFIG,
                "Cannot set the log level of root to debug as it is not a supported log level. Valid log levels are \
                 DEBUG, ERROR, FATAL, INFO, TRACE, WARN",
            ),
            (
                change(DELETE, "root", None),
                ErrorCode::INVALID_REQUEST,
                "Removing the log level of the root logger is not allowed",
            ),
            (
                change(2, "root", Some("DEBUG")),
                ErrorCode::INVALID_REQUEST,
                "APPEND operation is not allowed for the BROKER_LOGGER resource",
            ),
        ] {
            assert_eq!(loggers.alter(&[change], false), Err(ApiError::new(code, message)));
        }
    }
}
