//! Log lines as Kafka's log4j prints them: `[2026-11-22 19:22:48,123] INFO message (logger)`.
//!
//! Each line goes to standard output as a whole. The logger is the event's target. Events that operators
//! know from Kafka use Kafka's logger (`target: "kafka.server.KafkaRaftServer"`).
//! `OTTLA_LOG_FORMAT=json` selects JSON instead.

mod json;
mod limit;
mod output;

use std::{
    cell::RefCell,
    fmt::{self, Write as _},
    io::{self, IsTerminal as _},
    sync::{Arc, OnceLock},
};

use ottla_config::{LogLevel, LogLevels};
use ottla_raft::AUDIT_LOGGER;
use ottla_router::Loggers;
use ottla_types::Clock;
use time::{OffsetDateTime, UtcOffset};
use tracing::{
    Event, Level, Subscriber,
    field::{Field, Visit},
};
use tracing_subscriber::{
    Layer,
    filter::{LevelFilter, Targets},
    layer::{Context, SubscriberExt as _},
    reload,
    util::SubscriberInitExt as _,
};

use self::output::{Output, Priority};

/// The loggers of this process, set by [`start`].
static CURRENT: OnceLock<Loggers> = OnceLock::new();

/// Returns the loggers of this process, whose levels clients can change (KIP-412).
pub(crate) fn loggers() -> Loggers {
    CURRENT.get().cloned().unwrap_or_default()
}

/// Starts logging for the process. The levels come from `OTTLA_LOG` (`info,ottla_raft=debug`), or from
/// `KAFKA_LOG4J_ROOT_LOGLEVEL` and `KAFKA_LOG4J_LOGGERS`, the variables of Kafka's image. The default is
/// INFO. `main` calls this once, before there are other threads, because it reads the local time zone.
/// The lines go to standard output, unless `to_stderr` is set. An invalid level or `OTTLA_LOG_FORMAT` causes
/// a warning.
///
/// # Errors
/// The output thread cannot be started, so there is no logging at all.
pub fn start(environment: &[(String, String)], clock: Arc<dyn Clock>, to_stderr: bool) -> Result<(), String> {
    let levels = levels(environment);
    let problem = levels.as_ref().err().cloned();
    let levels = levels.unwrap_or_default();
    let is_json = is_json(environment);
    let no_colour = environment.iter().any(|(name, value)| name == "NO_COLOR" && !value.is_empty());
    let offset = UtcOffset::current_local_offset().unwrap_or(UtcOffset::UTC);
    let output = if to_stderr { Output::start(io::stderr()) } else { Output::start(io::stdout()) };
    let output = output.map_err(|error| {
        format!("cannot start the output of log lines: {error}. Check the limits on threads and open files")
    })?;
    let lines = LogLineLayer {
        clock,
        offset,
        colours: io::stdout().is_terminal() && !no_colour,
        is_json: is_json == Ok(true),
        limits: limit::RateLimiter::default(),
        output: Arc::clone(&output),
    };
    let (filter, current) = reload::Layer::new(targets(&levels));
    // Only tests call this twice. The first subscriber stays.
    if tracing_subscriber::registry().with(lines.with_filter(filter)).try_init().is_ok() {
        // This fails only if the subscriber is gone. It stays until the process ends.
        let apply = move |levels: &LogLevels| drop(current.reload(targets(levels)));
        let _ = CURRENT.set(Loggers::new(levels, apply));
        ottla_service::flush_log_with(Box::new(move |timeout| output.flush(timeout)));
    }
    for problem in problem.into_iter().chain(is_json.err()) {
        tracing::warn!("{problem}. The default applies");
    }
    Ok(())
}

/// True if the environment selects JSON as the format.
fn is_json(environment: &[(String, String)]) -> Result<bool, String> {
    let format = environment.iter().find(|(name, _)| name == "OTTLA_LOG_FORMAT");
    let format = format.map_or("", |(_, value)| value.as_str());
    match format.to_ascii_lowercase().as_str() {
        "" | "text" => Ok(false),
        "json" => Ok(true),
        _ => Err(format!("environment variable OTTLA_LOG_FORMAT: '{format}' is not valid. Use text or json")),
    }
}

fn is_audit(event: &Event<'_>) -> bool {
    event.metadata().target() == AUDIT_LOGGER
}

fn priority(event: &Event<'_>) -> Priority {
    match *event.metadata().level() {
        _ if is_audit(event) => Priority::Audit,
        Level::ERROR => Priority::Error,
        Level::WARN => Priority::Warning,
        _ => Priority::Ordinary,
    }
}

/// Returns a filter for log lines.
fn targets(levels: &LogLevels) -> Targets {
    let filter = |level| match level {
        LogLevel::Off | LogLevel::Fatal => LevelFilter::OFF,
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace | LogLevel::All => LevelFilter::TRACE,
    };
    let modules = levels.by_module().into_iter().map(|(module, level)| (module, filter(level)));
    Targets::new().with_default(filter(levels.root())).with_targets(modules)
}

/// Returns the levels that the environment sets.
fn levels(environment: &[(String, String)]) -> Result<LogLevels, String> {
    let variable =
        |name: &str| environment.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str());
    if let Some(text) = variable("OTTLA_LOG").filter(|text| !text.is_empty()) {
        return own_levels(text).ok_or_else(|| {
            format!("environment variable OTTLA_LOG=\"{text}\" is not a list of levels. Write it as info,ottla_raft=debug")
        });
    }
    let named = |name: &str, text: &str| {
        LogLevel::parse(text).ok_or_else(|| {
            format!(
                "environment variable {name}: '{text}' is not a log level. Use TRACE, DEBUG, INFO, WARN, ERROR or OFF"
            )
        })
    };
    const ROOT: &str = "KAFKA_LOG4J_ROOT_LOGLEVEL";
    const LOGGERS: &str = "KAFKA_LOG4J_LOGGERS";
    let mut levels = LogLevels::new(variable(ROOT).map_or(Ok(LogLevel::Info), |text| named(ROOT, text))?);
    let loggers = variable(LOGGERS).unwrap_or_default();
    for entry in loggers.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        let Some((logger, level)) = entry.split_once('=') else {
            return Err(format!("environment variable {LOGGERS}: '{entry}' is not LOGGER=LEVEL"));
        };
        levels.set(logger.trim(), Some(named(LOGGERS, level.trim())?));
    }
    Ok(levels)
}

/// Parses `OTTLA_LOG`. `debug` alone sets all levels. `ottla_raft=debug` alone leaves the others at INFO.
fn own_levels(text: &str) -> Option<LogLevels> {
    let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    let mut roots = entries.clone().filter(|entry| !entry.contains('='));
    let mut levels = LogLevels::new(roots.try_fold(LogLevel::Info, |_, level| LogLevel::parse(level))?);
    for (logger, level) in entries.filter_map(|entry| entry.split_once('=')) {
        levels.set(logger.trim(), Some(LogLevel::parse(level.trim())?));
    }
    Some(levels)
}

/// Prints events in Kafka's format, or as JSON.
struct LogLineLayer {
    clock: Arc<dyn Clock>,
    offset: UtcOffset,
    colours: bool,
    is_json: bool,
    limits: limit::RateLimiter,
    output: Arc<Output>,
}

thread_local! {
    static LINE: RefCell<String> = const { RefCell::new(String::new()) };
}

impl<S: Subscriber> Layer<S> for LogLineLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let logger = limit::applies(event.metadata()).then(|| event.metadata().target());
        if logger.is_some_and(|logger| !self.limits.try_admit(logger, self.clock.monotonic())) {
            return;
        }
        LINE.with(|line| {
            // Formatting a value may log another event. That event is dropped, because the line is in use.
            let Ok(mut line) = line.try_borrow_mut() else { return };
            line.clear();
            let time = self.clock.wall().0;
            let written = match self.is_json {
                true => json::write_line(&mut line, time, event),
                false => write_line(&mut line, time, self.offset, self.colours, event),
            };
            if let Some(logger) = logger {
                self.limits.record_written(logger, line.len());
            }
            if written.is_ok() {
                self.output.write(&line, priority(event));
            }
        });
    }
}

fn write_line(
    line: &mut String,
    wall: i64,
    offset: UtcOffset,
    colours: bool,
    event: &Event<'_>,
) -> fmt::Result {
    write_time(line, wall, offset)?;
    let level = *event.metadata().level();
    match level {
        Level::ERROR if colours => write!(line, " \u{1b}[31m{level}\u{1b}[0m ")?,
        Level::WARN if colours => write!(line, " \u{1b}[33m{level}\u{1b}[0m ")?,
        _ => write!(line, " {level} ")?,
    }
    write_message(line, event);
    limit::truncate(line, event.metadata());
    writeln!(line, " ({})", event.metadata().target())
}

fn write_message(line: &mut String, event: &Event<'_>) {
    event.record(&mut Message { line, started: false, has_fields: !is_audit(event) });
}

/// Writes the time: `[2026-11-22 19:22:48,123]`.
fn write_time(line: &mut String, wall: i64, offset: UtcOffset) -> fmt::Result {
    let nanos = i128::from(wall) * 1_000_000;
    let time = OffsetDateTime::from_unix_timestamp_nanos(nanos)
        .unwrap_or(OffsetDateTime::UNIX_EPOCH)
        .to_offset(offset);
    let (hour, minute, second, milli) = time.to_hms_milli();
    let date = time.date();
    write!(line, "[{date} {hour:02}:{minute:02}:{second:02},{milli:03}]")
}

/// Writes the message first, then the other fields as `name=value`.
struct Message<'a> {
    line: &'a mut String,
    started: bool,
    /// False for the audit log, whose messages repeat their other fields.
    has_fields: bool,
}

impl Message<'_> {
    fn write(&mut self, field: &Field, value: fmt::Arguments<'_>) {
        if !self.has_fields && field.name() != "message" {
            return;
        }
        let separator = if self.started { " " } else { "" };
        self.started = true;
        self.line.push_str(separator);
        let mut safe = OneLine(self.line);
        let written = match field.name() {
            "message" => safe.write_fmt(value),
            name => write!(safe, "{name}={value}"),
        };
        if written.is_err() {
            self.line.push_str("<unprintable>");
        }
    }
}

impl Visit for Message<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.write(field, format_args!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.write(field, format_args!("{value}"));
    }
}

/// Escapes control characters, so that text from clients cannot forge log lines.
struct OneLine<'a>(&'a mut String);

impl fmt::Write for OneLine<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for c in text.chars() {
            if c.is_control() && c != '\t' {
                self.0.extend(c.escape_default());
            } else {
                self.0.push(c);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;

    /// Collects lines instead of printing them.
    struct Collect(Arc<Mutex<Vec<String>>>, bool);

    impl<S: Subscriber> Layer<S> for Collect {
        fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
            let mut line = String::new();
            write_line(&mut line, 1_795_375_368_123, UtcOffset::UTC, self.1, event).unwrap();
            self.0.lock().unwrap().push(line);
        }
    }

    fn lines(levels: &LogLevels, colours: bool, log: impl FnOnce()) -> Vec<String> {
        let lines = Arc::new(Mutex::new(Vec::new()));
        let layer = Collect(Arc::clone(&lines), colours).with_filter(targets(levels));
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), log);
        let lines = lines.lock().unwrap();
        lines.clone()
    }

    fn environment(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn prints_lines_like_kafka() {
        let printed = lines(&levels(&[]).unwrap(), false, || {
            tracing::info!(target: "kafka.server.KafkaRaftServer", "[KafkaRaftServer nodeId=1] Kafka Server started");
            tracing::warn!(target: "a", topic = "t\nforged", partitions = 3, "odd \u{1b}[0m");
            tracing::debug!("not shown");
        });
        assert_eq!(
            printed,
            [
                "[2026-11-22 19:22:48,123] INFO [KafkaRaftServer nodeId=1] Kafka Server started \
                 (kafka.server.KafkaRaftServer)\n",
                "[2026-11-22 19:22:48,123] WARN odd \\u{1b}[0m topic=t\\nforged partitions=3 (a)\n",
            ]
        );
        let coloured = lines(&levels(&[]).unwrap(), true, || tracing::error!(target: "a", "x"));
        assert_eq!(coloured, ["[2026-11-22 19:22:48,123] \u{1b}[31mERROR\u{1b}[0m x (a)\n"]);
    }

    #[test]
    fn omits_fields_when_an_audit_line_is_text() {
        let printed = lines(&levels(&[]).unwrap(), false, || {
            tracing::info!(target: AUDIT_LOGGER, count = 1, "Fenced broker 4");
        });
        assert_eq!(printed, ["[2026-11-22 19:22:48,123] INFO Fenced broker 4 (ottla.audit)\n"]);
        assert!(LogLevels::default().has(AUDIT_LOGGER));
    }

    #[test]
    fn refuses_a_format_when_it_is_unknown() {
        let read = |text: &str| is_json(&environment(&[("OTTLA_LOG_FORMAT", text)]));
        assert_eq!([is_json(&[]), read("text"), read("JSON")], [Ok(false), Ok(false), Ok(true)]);
        assert!(read("xml").unwrap_err().ends_with("Use text or json"));
    }

    #[test]
    fn prints_local_times() {
        let time = |wall, offset| {
            let mut line = String::new();
            write_time(&mut line, wall, offset).unwrap();
            line
        };
        assert_eq!(time(0, UtcOffset::UTC), "[1970-01-01 00:00:00,000]");
        assert_eq!(time(7, UtcOffset::from_hms(2, 0, 0).unwrap()), "[1970-01-01 02:00:00,007]");
        assert_eq!(time(i64::MAX, UtcOffset::UTC), "[1970-01-01 00:00:00,000]");
    }

    #[test]
    fn reads_levels_from_the_environment() {
        let shown = |pairs: &[(&str, &str)]| {
            lines(&levels(&environment(pairs)).unwrap(), false, || {
                tracing::info!(target: "kafka.x", "one");
                tracing::debug!(target: "kafka.x.Y", "two");
                tracing::debug!(target: "other", "three");
            })
            .len()
        };
        assert_eq!(shown(&[]), 1);
        assert_eq!(shown(&[("OTTLA_LOG", "debug")]), 3);
        assert_eq!(shown(&[("OTTLA_LOG", "kafka.x=debug")]), 2);
        assert_eq!(shown(&[("OTTLA_LOG", "off"), ("KAFKA_LOG4J_ROOT_LOGLEVEL", "DEBUG")]), 0);
        assert_eq!(shown(&[("KAFKA_LOG4J_ROOT_LOGLEVEL", "DEBUG")]), 3);
        assert_eq!(shown(&[("KAFKA_LOG4J_LOGGERS", "kafka.x=DEBUG, other=OFF")]), 2);
        assert_eq!(shown(&[("KAFKA_LOG4J_LOGGERS", "kafka=FATAL, kafka.x.Y=DEBUG")]), 1);
        for (name, text) in [
            ("OTTLA_LOG", "x=y=z"),
            ("OTTLA_LOG", "x=loud"),
            ("OTTLA_LOG", "verbose"),
            ("OTTLA_LOG", "info,ottla_raft"),
            ("KAFKA_LOG4J_ROOT_LOGLEVEL", "loud"),
            ("KAFKA_LOG4J_LOGGERS", "a"),
            ("KAFKA_LOG4J_LOGGERS", "a=loud"),
        ] {
            let problem = levels(&environment(&[(name, text)])).expect_err(text);
            assert!(problem.starts_with(&format!("environment variable {name}")), "{problem}");
        }
    }
}
