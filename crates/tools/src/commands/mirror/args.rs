//! The command line of `ottla mirror`. The doc comments are the text of `--help`.

use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use ottla_config::Unit;
use ottla_mirror_core::compare::DifferenceKind;
use ottla_mirror_state::{Patterns, Values};

use crate::{commands::prompt::Consent, mirrors::parse_kind};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Checks the source cluster, creates a mirror, and begins to copy
    #[command(after_help = "Examples:
  ottla mirror create old --source old:9092
  ottla mirror create old --config-file old.properties --config topics.include=orders,payments")]
    Create(Source),
    /// Lists the mirrors
    #[command(alias = "ls", after_help = "Examples:\n  ottla mirror list")]
    List,
    /// Shows the state and lag of each partition, and the groups
    #[command(after_help = "Examples:\n  ottla mirror describe\n  ottla mirror describe old --watch")]
    Describe {
        /// The mirror [default: all]
        name: Option<String>,
        /// Only the topics that match these regular expressions
        #[arg(long, value_name = "PATTERN,...", value_parser = patterns)]
        topics: Option<Patterns>,
        /// Shows only failed partitions
        #[arg(long)]
        failed: bool,
        /// First shows the progress until the mirror has caught up
        #[arg(long)]
        watch: bool,
    },
    /// Replaces all settings of a mirror. Those that are not given return to their defaults
    #[command(after_help = "Examples:\n  ottla mirror alter old --source old:9092 --config num.fetchers=8")]
    Alter {
        #[command(flatten)]
        source: Source,
        #[command(flatten)]
        consent: Consent,
    },
    /// Pauses the copying. The topics stay read-only
    #[command(after_help = "Examples:\n  ottla mirror pause old --topics 'logs.*'")]
    Pause(Selection),
    /// Resumes the copying after a pause
    #[command(after_help = "Examples:\n  ottla mirror resume old")]
    Resume(Selection),
    /// Waits until everything is copied and the source is idle, and then makes the topics writable
    #[command(after_help = "Examples:
  ottla mirror cutover old --dry-run
  ottla mirror cutover old --topics orders --timeout 10min
  ottla mirror cutover main --emergency --yes")]
    Cutover {
        #[command(flatten)]
        selection: Selection,
        /// Does not wait, and works without the source. Records that were not copied yet will be missing
        #[arg(long)]
        emergency: bool,
        /// Goes on despite these differences from the source: topics, records, groups, replicas, acls,
        /// users or compaction
        #[arg(long, value_name = "KIND,...", value_delimiter = ',', value_parser = parse_kind)]
        accept: Vec<DifferenceKind>,
        /// Fails after this time
        #[arg(long, value_name = "DURATION", default_value = "5min", value_parser = seconds)]
        timeout: u32,
        #[command(flatten)]
        consent: Consent,
    },
    /// Turns existing topics into read-only mirror topics, as for a failback
    #[command(mut_arg("topics", |it| it.required(true)))]
    #[command(after_help = "Examples:\n  ottla mirror start standby --topics '.*'")]
    Start {
        #[command(flatten)]
        selection: Selection,
        /// With `acls`, lets the mirror add the ACLs that only the source has
        #[arg(long, value_name = "KIND,...", value_delimiter = ',', value_parser = parse_kind)]
        accept: Vec<DifferenceKind>,
        /// Stops waiting for the comparison with the source after this time
        #[arg(long, value_name = "DURATION", default_value = "5min", value_parser = seconds)]
        timeout: u32,
        #[command(flatten)]
        consent: Consent,
    },
    /// Copies topics anew that differ from the source. Their old logs become stray directories
    #[command(
        after_help = "Examples:\n  ottla mirror recover old --dry-run\n  ottla mirror recover old --topics orders"
    )]
    Recover {
        #[command(flatten)]
        selection: Selection,
        /// Stops waiting for the comparison with the source after this time
        #[arg(long, value_name = "DURATION", default_value = "5min", value_parser = seconds)]
        timeout: u32,
        #[command(flatten)]
        consent: Consent,
    },
    /// Removes a mirror after its cutover. The topics stay
    #[command(alias = "rm", after_help = "Examples:\n  ottla mirror delete old")]
    Delete {
        /// The mirror
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        #[command(flatten)]
        consent: Consent,
    },
}

/// A mirror and its settings.
#[derive(Debug, Args)]
pub struct Source {
    /// The mirror
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// Brokers of the source cluster, separated by commas
    #[arg(long, value_name = "HOST:PORT", required_unless_present = "file")]
    source: Option<String>,
    /// A setting of the mirror, such as topics.include; may be repeated
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = key_and_value)]
    config: Vec<(String, String)>,
    /// File with settings, such as the credentials for the source. The other options override it
    #[arg(long = "config-file", value_name = "FILE")]
    pub(super) file: Option<String>,
}

/// A mirror, or some of its topics.
#[derive(Debug, Args)]
pub struct Selection {
    /// The mirror
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// Only the topics that match these regular expressions
    #[arg(long, value_name = "PATTERN,...", value_parser = patterns)]
    topics: Option<Patterns>,
}

impl Command {
    /// Returns the mirror's name, which is empty for all mirrors, and the selected topics.
    pub(super) fn selection(&self) -> (&str, Option<&Patterns>) {
        match self {
            Self::List => ("", None),
            Self::Describe { name, topics, .. } => (name.as_deref().unwrap_or_default(), topics.as_ref()),
            Self::Create(source) | Self::Alter { source, .. } => (&source.name, None),
            Self::Delete { name, .. } => (name, None),
            Self::Pause(selection)
            | Self::Resume(selection)
            | Self::Cutover { selection, .. }
            | Self::Start { selection, .. }
            | Self::Recover { selection, .. } => (&selection.name, selection.topics.as_ref()),
        }
    }

    pub(super) fn accepted(&self) -> Vec<DifferenceKind> {
        match self {
            Self::Cutover { accept, .. } | Self::Start { accept, .. } => accept.clone(),
            _ => Vec::new(),
        }
    }

    pub(super) fn consent(&self) -> Option<&Consent> {
        match self {
            Self::Alter { consent, .. }
            | Self::Cutover { consent, .. }
            | Self::Start { consent, .. }
            | Self::Recover { consent, .. }
            | Self::Delete { consent, .. } => Some(consent),
            _ => None,
        }
    }
}

impl Source {
    /// Returns the settings that override the file.
    pub(super) fn values(&self) -> Values {
        let servers = self.source.clone().map(|servers| ("bootstrap.servers".to_owned(), servers));
        self.config.iter().cloned().chain(servers).collect()
    }
}

fn patterns(list: &str) -> Result<Patterns, &'static str> {
    Patterns::parse(list).ok_or("expected regular expressions. '.*' matches all topics")
}

fn key_and_value(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(key, value)| (key.into(), value.into())).ok_or("expected KEY=VALUE")
}

fn seconds(text: &str) -> Result<u32, &'static str> {
    let ms = Unit::Time(1).parse(text).ok_or("expected a duration, such as 90s or 10min")?;
    Ok(ms.div_ceil(1000).try_into().unwrap_or(u32::MAX))
}
