//! Dynamic log levels (KIP-412).
//!
//! Operators set levels with `kafka-configs` on Kafka's loggers, which are named after Java packages and
//! classes, but Ottla's log lines come from Rust modules. [`LogLevels`] stores the levels under the names
//! that were set, and [`LogLevels::by_module`] translates them for the server's log filter. The table
//! `MODULES` lists for each Rust module the Kafka loggers that do the same work, such as `kafka.network` for
//! `ottla_net`.
//!
//! The level of a Rust module is the first of these that exists:
//!
//! 1. The level that is set on the module's own name, or on a parent module.
//! 2. The level that is set on one of its Kafka loggers, or on a package above them. The longest name wins.
//! 3. The root level.
//!
//! In the last two cases, a level on a single class within those Kafka loggers, such as
//! `kafka.network.Processor`, can make the module more verbose. It cannot make it quieter, because the module
//! also does the work of other classes.

mod names;

use std::collections::{BTreeMap, BTreeSet};

use names::{CLASSES, MODULES, PACKAGES};

/// A log level, ordered from least to most verbose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    /// No log lines.
    Off,
    /// Only fatal errors. As in Kafka, no log line has this level.
    Fatal,
    /// Errors.
    Error,
    /// Warnings.
    Warn,
    /// Information for operators.
    Info,
    /// Details for developers.
    Debug,
    /// Every detail.
    Trace,
    /// The same as `Trace`.
    All,
}

impl LogLevel {
    const ALL: [Self; 8] =
        [Self::Off, Self::Fatal, Self::Error, Self::Warn, Self::Info, Self::Debug, Self::Trace, Self::All];

    /// Returns Kafka's name of the level.
    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "OFF",
            Self::Fatal => "FATAL",
            Self::Error => "ERROR",
            Self::Warn => "WARN",
            Self::Info => "INFO",
            Self::Debug => "DEBUG",
            Self::Trace => "TRACE",
            Self::All => "ALL",
        }
    }

    /// Parses Kafka's name of a level, in upper or lower case.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|level| level.name().eq_ignore_ascii_case(name))
    }
}

/// Name of the root logger, from which all loggers without an explicit level inherit.
pub const ROOT_LOGGER: &str = "root";

/// Maximum number of loggers with an explicit level. Further ones are refused.
const MAX_EXPLICIT_LEVELS: usize = 1000;

/// Levels of all loggers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLevels {
    root: LogLevel,
    /// The levels that were set. Other loggers inherit theirs.
    explicit: BTreeMap<String, LogLevel>,
}

impl Default for LogLevels {
    fn default() -> Self {
        Self::new(LogLevel::Info)
    }
}

impl LogLevels {
    /// Creates levels with the given root level. As in Kafka, requests are only logged once the level of
    /// `kafka.request.logger` is raised explicitly.
    pub fn new(root: LogLevel) -> Self {
        let requests = ("kafka.request.logger".to_owned(), root.min(LogLevel::Warn));
        Self { root, explicit: BTreeMap::from([requests]) }
    }

    /// Sets the level of a logger. `None` lets it inherit the level again.
    pub fn set(&mut self, logger: &str, level: Option<LogLevel>) {
        match level {
            Some(level) if logger == ROOT_LOGGER => self.root = level,
            Some(level) => drop(self.explicit.insert(logger.to_owned(), level)),
            None => drop(self.explicit.remove(logger)),
        }
    }

    /// Returns all loggers with their levels.
    pub fn all(&self) -> BTreeMap<String, LogLevel> {
        let modules = MODULES.iter().flat_map(|(module, kafka_loggers)| kafka_loggers.iter().chain([module]));
        let own = self.explicit.keys().map(String::as_str);
        let names: BTreeSet<&str> = modules.chain(CLASSES).copied().chain(PACKAGES).chain(own).collect();
        let levels = names.into_iter().map(|name| (name.to_owned(), self.level(name)));
        levels.chain([(ROOT_LOGGER.to_owned(), self.root)]).collect()
    }

    /// True if setting a level for all these loggers stays within the limit on explicit levels.
    pub fn can_set_all<'a>(&self, loggers: impl Iterator<Item = &'a str>) -> bool {
        let new =
            loggers.filter(|logger| *logger != ROOT_LOGGER && !self.explicit.contains_key(*logger)).count();
        self.explicit.len() + new <= MAX_EXPLICIT_LEVELS
    }

    /// True if there is a logger with this name.
    pub fn has(&self, logger: &str) -> bool {
        let is_below = |name: &str, dot| logger.strip_prefix(name).is_some_and(|rest| rest.starts_with(dot));
        logger == ROOT_LOGGER
            || self.explicit.contains_key(logger)
            || PACKAGES.iter().any(|package| logger == *package || is_below(package, "."))
            || MODULES.iter().any(|(module, kafka_loggers)| {
                logger == *module || kafka_loggers.contains(&logger) || is_below(module, "::")
            })
    }

    /// Returns the effective level of a logger: its explicit level, or else that of its nearest ancestor.
    pub fn level(&self, logger: &str) -> LogLevel {
        self.inherited(logger).map_or_else(|| self.module_level(logger), |(_, level)| level)
    }

    /// Returns the levels by module path prefix. For a log line, the longest matching prefix applies.
    pub fn by_module(&self) -> BTreeMap<&str, LogLevel> {
        let modules = MODULES.iter().map(|(module, _)| (*module, self.level(module)));
        self.explicit.iter().map(|(name, level)| (name.as_str(), *level)).chain(modules).collect()
    }

    /// Returns the root level, which applies to modules that match no prefix.
    pub fn root(&self) -> LogLevel {
        self.root
    }

    /// Returns the level that a Rust module gets from the Kafka loggers that map to it, or else the root
    /// level. The logger of a single class can make the module more verbose, but not less.
    fn module_level(&self, module: &str) -> LogLevel {
        let known = MODULES.iter().filter(|(known, _)| module.starts_with(known));
        let Some((_, kafka_loggers)) = known.max_by_key(|(known, _)| known.len()) else { return self.root };
        let set = kafka_loggers.iter().filter_map(|kafka| self.inherited(kafka));
        let level =
            set.max_by_key(|(name, level)| (name.len(), *level)).map_or(self.root, |(_, level)| level);
        let classes =
            self.explicit.iter().filter(|(name, _)| loggers_of_owning_module(name) == Some(kafka_loggers));
        classes.map(|(_, level)| *level).fold(level, LogLevel::max)
    }

    /// Returns the nearest logger with an explicit level, which is this one or an ancestor other than the
    /// root.
    fn inherited<'a>(&self, logger: &'a str) -> Option<(&'a str, LogLevel)> {
        let mut name = logger;
        loop {
            if let Some(level) = self.explicit.get(name) {
                return Some((name, *level));
            }
            let end = name.rfind(['.', ':'])?;
            name = name[..end].trim_end_matches(':');
        }
    }
}

/// Returns the Kafka loggers of the Rust module that does the work of the given Kafka class.
fn loggers_of_owning_module(class: &str) -> Option<&'static &'static [&'static str]> {
    let is_in = |package: &str| class.strip_prefix(package).is_some_and(|rest| rest.starts_with('.'));
    let known = MODULES
        .iter()
        .flat_map(|(_, kafka_loggers)| kafka_loggers.iter().map(move |kafka| (*kafka, kafka_loggers)));
    let found = known.filter(|(kafka, _)| *kafka == class || is_in(kafka));
    found.max_by_key(|(kafka, _)| kafka.len()).map(|(_, kafka_loggers)| kafka_loggers)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(levels: &[(&str, LogLevel)]) -> LogLevels {
        let mut all = LogLevels::default();
        levels.iter().for_each(|(logger, level)| all.set(logger, Some(*level)));
        all
    }

    #[test]
    fn inherits_levels_of_loggers_above() {
        let mut levels =
            set(&[("org.apache.kafka", LogLevel::Warn), ("org.apache.kafka.raft", LogLevel::Debug)]);
        let raft = "org.apache.kafka.raft.KafkaRaftClient";
        assert_eq!(levels.level(raft), LogLevel::Debug);
        levels.set("org.apache.kafka.raft", None);
        assert_eq!(levels.level(raft), LogLevel::Warn);
        levels.set("org.apache.kafka", None);
        assert_eq!(levels.level(raft), LogLevel::Info);
        levels.set(ROOT_LOGGER, Some(LogLevel::Error));
        assert_eq!((levels.level(raft), levels.root()), (LogLevel::Error, LogLevel::Error));
    }

    #[test]
    fn applies_kafkas_loggers_to_modules_with_the_same_work() {
        let levels = set(&[
            ("org.apache.kafka", LogLevel::Warn),
            ("org.apache.kafka.storage.internals.log.LogCleaner", LogLevel::Debug),
            ("kafka", LogLevel::Error),
            ("ottla_raft::core", LogLevel::Trace),
        ]);
        let by_module = levels.by_module();
        assert_eq!(by_module["ottla_storage"], LogLevel::Warn);
        assert_eq!(by_module["ottla_replica_manager::maintenance::cleaner"], LogLevel::Debug);
        assert_eq!(by_module["ottla_router"], LogLevel::Error);
        assert_eq!(by_module["ottla_raft::core"], LogLevel::Trace);
        assert_eq!(by_module["ottla_raft"], LogLevel::Warn);
        assert_eq!(by_module["kafka.authorizer.logger"], LogLevel::Error);
        // The logger of a class can make its module more verbose, but not less.
        let levels =
            set(&[("kafka.network.Processor", LogLevel::Debug), ("kafka.log.LogManager", LogLevel::Error)]);
        assert_eq!(levels.by_module()["ottla_net"], LogLevel::Debug);
        assert_eq!(levels.by_module()["ottla_storage"], LogLevel::Info);
    }

    #[test]
    fn knows_kafkas_loggers_and_all_modules() {
        let levels = LogLevels::default();
        for name in ["root", "kafka.request.logger", "ottla_net", "ottla_net::peer::link"] {
            assert!(levels.has(name), "{name}");
        }
        assert!(levels.has("org.apache.kafka.raft.LeaderState") && levels.has("kafka"));
        assert!(
            !levels.has("ottla")
                && !levels.has("no.such.Class")
                && !levels.has("")
                && !levels.has("kafkaesque")
        );
        let all = levels.all();
        assert_eq!((all["root"], all["kafka.request.logger"]), (LogLevel::Info, LogLevel::Warn));
        assert!(all.values().filter(|level| **level != LogLevel::Info).count() == 1);
    }

    #[test]
    fn parses_levels_in_upper_and_lower_case() {
        for level in LogLevel::ALL {
            assert_eq!(LogLevel::parse(&level.name().to_lowercase()), Some(level));
        }
        assert_eq!(LogLevel::parse("LOUD"), None);
    }

    #[test]
    fn raises_a_module_when_a_listed_class_is_set() {
        for class in CLASSES {
            let mut levels = LogLevels::default();
            assert!(levels.all().contains_key(*class), "{class}");
            levels.set(class, Some(LogLevel::Debug));
            assert!(MODULES.iter().any(|(module, _)| levels.level(module) == LogLevel::Debug), "{class}");
        }
    }
}
