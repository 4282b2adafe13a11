//! The definition of a configuration key.

/// The kind of resource that a key configures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// A process: `server.properties` and dynamic values of brokers.
    Broker,
    /// A topic.
    Topic,
    /// A group.
    Group,
    /// A client metrics subscription (KIP-714).
    ClientMetrics,
    /// A quota of a user, a client or an address.
    Quota,
}

/// Kafka's type of a key's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigType {
    /// The key is not in Kafka's definitions. It may belong to a plugin.
    Unknown,
    /// `true` or `false`, in any case.
    Boolean,
    /// Text.
    String,
    /// 32 bits.
    Int,
    /// 16 bits.
    Short,
    /// 64 bits.
    Long,
    /// A double.
    Double,
    /// A comma-separated list of strings.
    List,
    /// The name of a Java class.
    Class,
    /// Secret text.
    Password,
}

impl ConfigType {
    /// Returns the wire value of the type in DescribeConfigs responses (KIP-569).
    pub fn wire(self) -> i8 {
        self as i8
    }

    /// Returns the name of the type in Kafka's messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Unknown => "UNKNOWN",
            Self::Boolean => "BOOLEAN",
            Self::String => "STRING",
            Self::Int => "INT",
            Self::Short => "SHORT",
            Self::Long => "LONG",
            Self::Double => "DOUBLE",
            Self::List => "LIST",
            Self::Class => "CLASS",
            Self::Password => "PASSWORD",
        }
    }

    /// True if values are hidden from clients. Kafka also hides the values of unknown keys, which may be
    /// secrets.
    pub fn is_sensitive(self) -> bool {
        matches!(self, Self::Password | Self::Unknown)
    }
}

/// The value of a key that is not set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultValue {
    /// The key must be set.
    Required,
    /// No value.
    Null,
    /// This value, in Kafka's spelling.
    Value(&'static str),
}

/// The valid values of a key, in addition to its type.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Range {
    /// All.
    Any,
    /// Numbers greater than or equal to this minimum.
    AtLeast(i64),
    /// Numbers from a minimum to a maximum, both included.
    Between(i64, i64),
    /// Numbers as in `Between`, or the third number.
    BetweenOr(i64, i64, i64),
    /// Real numbers from a minimum to a maximum, both included.
    Fraction(f64, f64),
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// One of these words, in upper or lower case.
    OneOfAnyCase(&'static [&'static str]),
    /// A list of some of these words.
    ListOf(&'static [&'static str]),
    /// Text that is not empty.
    NonEmpty,
    /// Any string, but not null.
    NotNull,
    /// `*`, or a list of `partition:broker`.
    ThrottledReplicas,
    /// Start offset of a share group: `latest`, `earliest`, or `by_duration:` and an ISO 8601 duration.
    OffsetReset,
}

/// The importance of a key, according to Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Importance {
    /// Every operator should know the key.
    High,
    /// Some operators should know the key.
    Medium,
    /// Few operators need the key.
    Low,
}

/// Whether and how a value can be changed at runtime (KIP-226).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateMode {
    /// Only with a restart.
    ReadOnly,
    /// While the broker runs, for one broker at a time.
    PerBroker,
    /// While the broker runs, for one broker or for all brokers.
    ClusterWide,
    /// At any time, on the topic, group, subscription or quota.
    Dynamic,
}

/// How this version of Ottla supports a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The value takes effect.
    Implemented,
    /// The value has no effect, because it concerns a part of Kafka that Ottla does not have. The
    /// description says why.
    NoEffect,
    /// Ottla does not implement the setting, and ignoring it could let somebody in or lose data, so only the
    /// default is accepted.
    Unsupported,
}

/// The definition of a configuration key.
#[derive(Debug, PartialEq)]
pub struct Key {
    /// Name, as in Kafka.
    pub name: &'static str,
    /// Kind of resource that the key configures.
    pub scope: Scope,
    /// Broker key that sets the default of a topic key. `None` if only topics have the key.
    pub broker_key: Option<&'static str>,
    /// Type of the value.
    pub kind: ConfigType,
    /// Value if the key is not set.
    pub default: DefaultValue,
    /// Valid values.
    pub range: Range,
    /// Importance.
    pub importance: Importance,
    /// Whether and how the value can be changed at runtime.
    pub update: UpdateMode,
    /// True if DescribeConfigs hides the key unless it was set.
    pub internal: bool,
    /// How this version of Ottla supports the key.
    pub status: Status,
    /// Description in one sentence, for DescribeConfigs and `docs/CONFIG.md`.
    pub doc: &'static str,
}

impl Key {
    /// Returns the default as text. `None` if it is null or the key is required.
    pub fn default_text(&self) -> Option<&'static str> {
        match self.default {
            DefaultValue::Value(text) => Some(text),
            DefaultValue::Required | DefaultValue::Null => None,
        }
    }

    /// True if Kafka 4.4 lacks the key: Ottla's own keys, Confluent's, and those of KIP-1395.
    pub fn is_missing_in_kafka(&self) -> bool {
        self.name.starts_with("ottla.")
            || self.name.starts_with("confluent.")
            || self.name.contains(".release.backoff.")
    }

    /// True if the value may change while the broker runs.
    pub fn is_dynamic(&self) -> bool {
        self.update != UpdateMode::ReadOnly
    }

    /// Describes the valid values for the documentation. Empty if all values are valid.
    pub fn valid_values(&self) -> String {
        match self.range {
            Range::Any | Range::NotNull => String::new(),
            Range::AtLeast(low) => format!("at least {low}"),
            Range::Between(low, high) => format!("{low} to {high}"),
            Range::BetweenOr(low, high, other) => format!("{low} to {high}, or {other}"),
            Range::Fraction(low, high) => format!("{low} to {high}"),
            Range::OneOf(words) => words.join(", "),
            Range::OneOfAnyCase(words) => format!("{} (in upper or lower case)", words.join(", ")),
            Range::ListOf(words) => format!("a list of {}", words.join(", ")),
            Range::NonEmpty => "a text that is not empty".into(),
            Range::ThrottledReplicas => "* or partition:broker, ...".into(),
            Range::OffsetReset => "latest, earliest or by_duration:PnDTnHnMn.nS".into(),
        }
    }
}
