//! The task `config-docs`, which generates docs/CONFIG.md from the table of settings.

use std::{fmt::Write as _, path::Path};

use anyhow::{Context, Result, bail};
use ottla_config::{DefaultValue, Key, Scope, Status, UpdateMode, table};

/// Writes the page. With `check`, only compares it.
///
/// # Errors
/// Returns an error if the page cannot be written, or if `check` finds it out of date.
pub fn run(page: &Path, check: bool) -> Result<()> {
    let text = render();
    if !check {
        std::fs::create_dir_all(page.parent().context("the page has a directory")?)?;
        return std::fs::write(page, text).with_context(|| format!("cannot write {}", page.display()));
    }
    let found = std::fs::read_to_string(page).with_context(|| format!("cannot read {}", page.display()))?;
    if found != text {
        bail!("{} is out of date: run cargo run -p ottla-xtask -- config-docs", page.display());
    }
    Ok(())
}

const HEAD: &str = "\
# Configuration

<!-- Generated from crates/config by `cargo run -p ottla-xtask -- config-docs`; do not edit. -->

Ottla has the same settings, types, defaults and valid values as Apache Kafka 4.4, and adds a few of its own,
which begin with `ottla.`. The `release.backoff` settings come from KIP-1395. DescribeConfigs lists them and
`ottla.share.*` only if they are set.

A value can come from several sources. Later sources in this list take precedence:

1. the default
2. `server.properties`, the file named on the command line
3. environment variables: `KAFKA_LOG_DIRS` sets `log.dirs` (`_` becomes `.`, `__` becomes `_`, `___` becomes
   `-`)
4. `--override key=value`
5. dynamic configs, set with `kafka-configs.sh` on all brokers, one broker or a topic

Without a file, Ottla starts a single-node cluster: clients connect to port 9092, the controller listens on
loopback, and the data is in `./data`. `ottla --check-config server.properties` checks a file and explains its
errors.

The **Effect** column says whether Ottla implements a setting:

- *yes*: the setting works as in Kafka.
- *needless*: the setting tunes a part of Kafka that Ottla does not have. The **Meaning** column explains why.
- *refused*: ignoring the setting would be unsafe, so Ottla accepts only the default, or Kafka's own Java
  class.

Settings without an effect are still validated, stored and shown. A warning at startup lists them, except for
*needless* ones that have their default value.

The **Change** column says whether a setting can be changed in a running cluster:

- *at start*: only with a restart.
- *broker*: on one broker.
- *cluster*: on one broker, or on all at once.
- *any time*: on a topic, group or other resource.

Dynamic configs take effect immediately. As in Kafka, these rules apply to brokers:

- A listener keeps its address until the next restart. Listeners that are added to `listeners` open
  immediately, and removed ones are closed together with their connections.
- TLS keys and certificates can only be changed per listener, for example with
  `listener.name.internal.ssl.keystore.location`.
- A single change may at most double or halve the size of a thread pool.

A broker applies its dynamic configs during startup. If one of them is unusable at that time, the broker logs
the reason and uses the value from `server.properties`.
";

/// Returns the whole page.
#[must_use]
pub fn render() -> String {
    let mut page = String::from(HEAD);
    let counts = |scope: Scope| {
        (listed(scope).filter(|key| key.status == Status::Implemented).count(), listed(scope).count())
    };
    for (scope, title) in [
        (Scope::Broker, "Broker"),
        (Scope::Topic, "Topic"),
        (Scope::Group, "Group"),
        (Scope::ClientMetrics, "Client metrics"),
        (Scope::Quota, "Quotas"),
    ] {
        let (done, all) = counts(scope);
        write!(page, "\n## {title}\n\n{done} of {all} settings have an effect.\n\n")
            .expect("strings take everything");
        page.push_str("| Key | Type | Default | Valid values | Change | Effect | Meaning |\n");
        page.push_str("|---|---|---|---|---|---|---|\n");
        listed(scope).for_each(|key| row(&mut page, key));
    }
    page
}

/// Returns the settings that the page lists. Kafka's internal settings are left out.
fn listed(scope: Scope) -> impl Iterator<Item = &'static Key> {
    table::of(scope).filter(|key| !key.internal || key.is_missing_in_kafka())
}

fn row(page: &mut String, key: &Key) {
    let default = match key.default {
        DefaultValue::Required => "(required)".to_owned(),
        DefaultValue::Null => "(none)".to_owned(),
        DefaultValue::Value("") => "(empty)".to_owned(),
        DefaultValue::Value(text) => format!("`{text}`"),
    };
    let change = match key.update {
        UpdateMode::ReadOnly => "at start",
        UpdateMode::PerBroker => "broker",
        UpdateMode::ClusterWide => "cluster",
        UpdateMode::Dynamic => "any time",
    };
    let effect = match key.status {
        Status::Implemented => "yes",
        Status::NoEffect => "needless",
        Status::Unsupported => "refused",
    };
    let name = key.name;
    let kind = key.kind.name().to_lowercase();
    let valid = key.valid_values();
    writeln!(page, "| `{name}` | {kind} | {default} | {valid} | {change} | {effect} | {} |", key.doc)
        .expect("strings take everything");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_is_up_to_date() {
        run(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/CONFIG.md"), true).unwrap();
    }

    #[test]
    fn rows_do_not_break_the_table() {
        let page = render();
        let rows = page.lines().filter(|line| line.starts_with("| `"));
        assert!(rows.clone().count() > 400);
        rows.for_each(|row| assert_eq!(row.matches(" | ").count(), 6, "{row}"));
    }
}
