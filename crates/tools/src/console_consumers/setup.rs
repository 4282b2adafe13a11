//! Builds the limits, client settings and formatter from the options that both console consumers share.

use std::{collections::BTreeSet, time::Duration};

use super::Formatter;
use crate::{Console, Exit, ParsedOptions, Result, Settings};

/// The conditions under which a consumer exits. `None` means no limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Number of records to print.
    pub records: Option<u64>,
    /// Maximum time to wait for the next record.
    pub idle_timeout: Option<Duration>,
}

impl Limits {
    /// Reads `--max-messages` and `--timeout-ms`. A negative number means no limit.
    pub(crate) fn of(options: &ParsedOptions) -> Result<Self> {
        let limit = |option| options.number::<i64>(option).map(|number| u64::try_from(number?).ok());
        Ok(Self {
            records: limit("max-messages")?,
            idle_timeout: limit("timeout-ms")?.map(Duration::from_millis),
        })
    }
}

/// Returns the settings of the consumer. Later sources override earlier ones. `old_config` is the tool's
/// deprecated name of `--command-config`.
pub(crate) fn settings(
    options: &ParsedOptions,
    old_config: &str,
    console: &mut Console,
) -> Result<Settings, Exit> {
    options.reject_both("--consumer-property", "--command-property")?;
    options.reject_both(&format!("--{old_config}"), "--command-config")?;
    warn_if_deprecated(options, console, "consumer-property", "command-property");
    warn_if_deprecated(options, console, old_config, "command-config");
    let mut settings = Settings::load(options.value("command-config")?.or(options.value(old_config)?))?;
    let mut extra = Settings::default();
    extra.set_all(&options.values("command-property"));
    extra.set_all(&options.values("consumer-property"));
    let group = options.value("group")?;
    let groups: BTreeSet<&str> =
        [group, settings.get("group.id"), extra.get("group.id")].into_iter().flatten().collect();
    if groups.len() > 1 {
        let groups: Vec<String> = groups.iter().map(|group| format!("'{group}'")).collect();
        return Err(options.usage(format_args!(
            "The group ids provided in different places (directly using '--group', via '--consumer-property', or via \
             '--{old_config}') do not match. Detected group ids: {}",
            groups.join(", ")
        )));
    }
    settings.extend(extra);
    if let Some(group) = group {
        settings.set("group.id", group);
    }
    Ok(settings.with_servers(options.value("bootstrap-server")?.unwrap_or_default()))
}

/// Returns the formatter that the options describe.
pub(crate) fn formatter(options: &ParsedOptions, console: &mut Console) -> Result<Formatter, Exit> {
    const DEFAULT: &str = "org.apache.kafka.tools.consumer.DefaultMessageFormatter";
    if let Some(class) = options
        .value("formatter")?
        .filter(|class| ![DEFAULT, "kafka.tools.DefaultMessageFormatter"].contains(class))
    {
        return Err(options.usage(format_args!("{class} is only in Kafka's own kafka-console-consumer.sh")));
    }
    options.reject_both("--property", "--formatter-property")?;
    warn_if_deprecated(options, console, "property", "formatter-property");
    let mut settings = Settings::load(options.value("formatter-config")?)?;
    for (option, key) in
        [("key-deserializer", "key.deserializer"), ("value-deserializer", "value.deserializer")]
    {
        if let Some(class) = options.value(option)?.filter(|class| !class.is_empty()) {
            settings.set(key, class);
        }
    }
    settings.set_all(&options.values("formatter-property"));
    settings.set_all(&options.values("property"));
    Ok(Formatter::new(&settings))
}

fn warn_if_deprecated(options: &ParsedOptions, console: &mut Console, old: &str, new: &str) {
    if options.has(old) {
        console.line(format_args!(
            "Option --{old} is deprecated and will be removed in a future version. Use --{new} instead."
        ));
    }
}
