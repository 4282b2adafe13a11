//! The settings of one mirror. Their names come from KIP-1279 or from Kafka's clients.

use std::{cell::LazyCell, collections::BTreeMap, ops::RangeInclusive, sync::Arc};

use ottla_config::{Pattern, SaslCredentials, SecurityProtocol, TlsConfig, client_tls_config, closest};

use crate::acls::AclRules;

/// Unparsed values by setting name.
pub type Values = BTreeMap<String, String>;

/// Maximum length of a value in bytes, as for other configs. Longer ones are refused.
const MAX_VALUE: usize = 32_767;

/// All settings except [`TLS_KEYS`], with their defaults.
const KEYS: &[(&str, &str)] = &[
    ("bootstrap.servers", ""),
    ("security.protocol", "PLAINTEXT"),
    ("sasl.mechanism", ""),
    ("sasl.jaas.config", ""),
    ("topics.include", ".*"),
    ("topics.exclude", "__.*"),
    ("topic.properties.exclude", ""),
    ("groups.include", ".*"),
    ("groups.exclude", ""),
    ("acls.include", "*"),
    // With ACLs of these types, the source could lock out this cluster's brokers, or make a user an
    // administrator of this cluster.
    ("acls.exclude", "CLUSTER||USER||DELEGATION_TOKEN"),
    ("replication.factor", "-1"),
    ("remote.storage.enable", "false"),
    ("fetch.max.bytes", "1048576"),
    // The link is idle for a round trip after each response, so the KIP's 10 MiB are too little.
    ("fetch.response.max.bytes", "41943040"),
    ("num.fetchers", "4"),
    ("fetch.wait.max.ms", "1000"),
    ("mirror.replication.throttled.rate", "0"),
    ("refresh.topics.interval.ms", "30000"),
    ("refresh.offsets.interval.ms", "5000"),
];

const TLS_KEYS: &[&str] = &[
    "ssl.cipher.suites",
    "ssl.enabled.protocols",
    "ssl.endpoint.identification.algorithm",
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// Prefixes of topic configs that are never mirrored, because they depend on a cluster's brokers and bucket.
const LOCAL_CONFIG_PREFIXES: &[&str] =
    &["follower.", "leader.", "local.", "min.insync.", "remote.", "unclean."];

/// A list of names and regular expressions.
#[derive(Clone, Debug)]
pub struct Patterns(Option<Pattern>);

impl Patterns {
    /// Parses a comma-separated list. Returns `None` if it is malformed or longer than 4 kB.
    pub fn parse(list: &str) -> Option<Self> {
        let items: Vec<&str> = list.split(',').map(str::trim).filter(|item| !item.is_empty()).collect();
        Some(Self(if items.is_empty() { None } else { Some(Pattern::new(&items.join("|"))?) }))
    }

    /// True if an item matches the whole name.
    pub fn matches(&self, name: &str) -> bool {
        self.0.as_ref().is_some_and(|pattern| pattern.matches(name))
    }
}

/// Validated settings. The type has no `Debug`, because it holds secrets.
pub struct Settings {
    /// Hosts and ports of the source.
    pub servers: Vec<(Arc<str>, u16)>,
    /// `None` without TLS.
    pub tls: Option<TlsConfig>,
    /// `None` without SASL.
    pub auth: Option<SaslCredentials>,
    topics: [Patterns; 2],
    groups: [Patterns; 2],
    local_configs: Patterns,
    /// The ACLs to copy.
    pub acls: AclRules,
    /// Replication factor of new mirror topics; -1 for this cluster's default.
    pub replication_factor: i16,
    /// True if new mirror topics use tiered storage, unless they are compacted.
    pub is_tiered: bool,
    /// Maximum bytes of one partition in a response, unless it has a backlog.
    pub partition_bytes: usize,
    /// Maximum total bytes of the responses in flight from one source broker.
    pub response_bytes: usize,
    /// Maximum number of connections to one source broker, whose send buffer limits the throughput of each.
    pub fetchers: u64,
    /// Maximum time that the source waits for new records in a fetch, in milliseconds.
    pub wait_ms: i32,
    /// Bytes that each broker copies per second. `None` for no limit.
    pub rate: Option<usize>,
    /// Interval in milliseconds for synchronizing topics, configs and ACLs.
    pub topics_ms: i64,
    /// Interval in milliseconds for synchronizing the groups' offsets.
    pub offsets_ms: i64,
}

impl Settings {
    /// Parses and validates the values.
    ///
    /// # Errors
    /// Describes the first invalid setting and how to fix it. The message contains no secrets.
    pub fn parse(values: &Values) -> Result<Self, String> {
        values.iter().try_for_each(|(key, value)| check_key(key, value))?;
        let reader = Reader(values);
        let protocol = SecurityProtocol::parse(reader.text("security.protocol"))
            .ok_or("security.protocol must be PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")?;
        let has_tls = matches!(protocol, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl);
        reader.refuse_unless(has_tls, "ssl.")?;
        reader.refuse_unless(protocol.sasl(), "sasl.")?;
        let rate = reader.number("mirror.replication.throttled.rate", 0..=i64::MAX)?;
        let is_tiered = reader.text("remote.storage.enable").parse();
        Ok(Self {
            servers: reader
                .text("bootstrap.servers")
                .split(',')
                .map(parse_address)
                .collect::<Result<_, _>>()?,
            tls: has_tls.then(|| client_tls_config(&|key| values.get(key).map(String::as_str))),
            auth: protocol.sasl().then(|| reader.auth()).transpose()?,
            topics: [reader.patterns("topics.include")?, reader.patterns("topics.exclude")?],
            groups: [reader.patterns("groups.include")?, reader.patterns("groups.exclude")?],
            local_configs: reader.patterns("topic.properties.exclude")?,
            acls: AclRules::parse(reader.text("acls.include"), reader.text("acls.exclude"))?,
            replication_factor: reader.number("replication.factor", -1..=i16::MAX.into())? as i16,
            is_tiered: is_tiered.map_err(|_| "remote.storage.enable must be true or false")?,
            partition_bytes: reader.number("fetch.max.bytes", 1..=1 << 26)? as usize,
            response_bytes: reader.number("fetch.response.max.bytes", 1..=1 << 26)? as usize,
            fetchers: reader.number("num.fetchers", 1..=64)? as u64,
            wait_ms: reader.number("fetch.wait.max.ms", 10..=5_000)? as i32,
            rate: (rate > 0).then_some(rate as usize),
            topics_ms: reader.number("refresh.topics.interval.ms", 100..=3_600_000)?,
            offsets_ms: reader.number("refresh.offsets.interval.ms", 100..=3_600_000)?,
        })
    }

    /// True if this source topic is mirrored. Topics that hold the brokers' internal state never are.
    pub fn selects_topic(&self, name: &str) -> bool {
        let [include, exclude] = &self.topics;
        include.matches(name) && !exclude.matches(name) && !ottla_types::is_protected_topic(name)
    }

    /// True if the offsets of this group are copied.
    pub fn selects_group(&self, id: &str) -> bool {
        let [include, exclude] = &self.groups;
        include.matches(id) && !exclude.matches(id)
    }

    /// True if this topic config is mirrored from the source.
    pub fn selects_config(&self, key: &str) -> bool {
        !is_local(key) && !self.local_configs.matches(key)
    }

    /// True if records that the source deletes are deleted here, too.
    pub fn follows_deletions(&self) -> bool {
        !self.local_configs.matches("retention.ms") && !self.local_configs.matches("retention.bytes")
    }
}

/// Returns the first of these topic configs that a mirror with the settings `values` takes from the source.
pub fn first_mirrored_config<'a>(values: &Values, keys: &[&'a str]) -> Option<&'a str> {
    let excluded = LazyCell::new(|| Patterns::parse(values.get("topic.properties.exclude")?));
    keys.iter().copied().find(|key| !is_local(key) && !excluded.as_ref().is_some_and(|it| it.matches(key)))
}

fn is_local(key: &str) -> bool {
    LOCAL_CONFIG_PREFIXES.iter().any(|start| key.starts_with(start))
}

/// Checks that a setting is known and that its value is not too long. The error may suggest a similar name.
fn check_key(key: &str, value: &str) -> Result<(), String> {
    let known = || KEYS.iter().map(|(name, _)| *name).chain(TLS_KEYS.iter().copied());
    if known().any(|name| name == key) {
        let fits = value.len() <= MAX_VALUE;
        return if fits { Ok(()) } else { Err(format!("{key} is longer than {MAX_VALUE} bytes")) };
    }
    // MirrorMaker has settings with these names.
    if ["topics", "groups"].contains(&key) {
        return Err(format!("a mirror has no setting {key}. Did you mean {key}.include?"));
    }
    // A stray line of a multi-line password or private key is also parsed as a setting, and must not be
    // quoted in the error.
    let is_name = key.contains('.') && key.bytes().all(|byte| byte == b'.' || byte.is_ascii_lowercase());
    if !is_name || key.len() > 100 {
        return Err("a line is not a known setting. Continue a multi-line value with a backslash".to_owned());
    }
    Err(match closest(key, known()) {
        Some(near) => format!("a mirror has no setting {key}. Did you mean {near}?"),
        None => format!("a mirror has no setting {key}. Remove it. docs/mirrors.md lists the settings"),
    })
}

fn parse_address(text: &str) -> Result<(Arc<str>, u16), String> {
    let parse = |text: &str| {
        let (host, port) = text.split_once("://").map_or(text, |(_, rest)| rest).rsplit_once(':')?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let port = port.parse().ok()?;
        (!host.is_empty() && !host.contains('@')).then(|| (host.into(), port))
    };
    parse(text.trim()).ok_or_else(|| "set bootstrap.servers to the source's HOST:PORT,...".to_owned())
}

/// Reads single settings from the values, and falls back on the defaults in [`KEYS`].
struct Reader<'a>(&'a Values);

impl Reader<'_> {
    fn text(&self, key: &str) -> &str {
        let default = || KEYS.iter().find(|(name, _)| *name == key).map_or("", |(_, default)| default);
        self.0.get(key).map_or_else(default, |value| value.trim())
    }

    fn number(&self, key: &str, range: RangeInclusive<i64>) -> Result<i64, String> {
        let number = self.text(key).parse().ok().filter(|number| range.contains(number));
        number.ok_or_else(|| format!("{key} must be a number from {} to {}", range.start(), range.end()))
    }

    fn patterns(&self, key: &str) -> Result<Patterns, String> {
        Patterns::parse(self.text(key)).ok_or_else(|| {
            format!("{key} must be a list of regular expressions like orders.*, of at most 4,000 bytes")
        })
    }

    /// Rejects security settings that have no effect, because they would give a false sense of protection.
    fn refuse_unless(&self, is_used: bool, prefix: &str) -> Result<(), String> {
        match self.0.keys().find(|key| key.starts_with(prefix)) {
            Some(key) if !is_used => Err(format!("{key} has no effect. Remove it, or set security.protocol")),
            _ => Ok(()),
        }
    }

    fn auth(&self) -> Result<SaslCredentials, String> {
        // With the other mechanisms, a client could make the broker send out the contents of files and URLs
        // of the client's choice.
        if !["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"].contains(&self.text("sasl.mechanism")) {
            return Err("set sasl.mechanism to PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512".to_owned());
        }
        // The parser's own error may quote a part of the password.
        SaslCredentials::of_client(&|key| self.0.get(key).map(|value| value.trim().to_owned())).map_err(
            |_| {
                "set sasl.jaas.config to org.apache.kafka.common.security.scram.ScramLoginModule required \
             username=\"...\" password=\"...\";"
                    .to_owned()
            },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(lines: &[&str]) -> Result<Settings, String> {
        let pairs = ["bootstrap.servers=a:1"].iter().chain(lines).filter_map(|line| line.split_once('='));
        Settings::parse(&pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
    }

    #[test]
    fn selects_no_state_of_brokers_when_all_topics_match() {
        let settings = parse(&["topics.exclude=a, b.*"]).expect("valid");
        let names = ["a", "ab", "bc", "__x", "__consumer_offsets", "__transaction_state"];
        assert_eq!(names.map(|name| settings.selects_topic(name)), [false, true, false, true, false, false]);
    }

    #[test]
    fn names_the_remedy_and_no_secret_when_a_key_is_wrong() {
        let sasl = "security.protocol=SASL_PLAINTEXT";
        let cases: [(&[&str], &str); 8] = [
            (&["topics=a"], "Did you mean topics.include?"),
            (&["topic.include=a"], "Did you mean topics.include?"),
            (&["hush="], "backslash"),
            (&["bootstrap.servers=ann:hush@a:1"], "HOST:PORT"),
            (&["ssl.truststore.password=hush"], "set security.protocol"),
            (&[sasl, "sasl.mechanism=OAUTHBEARER"], "set sasl.mechanism"),
            (&[sasl, "sasl.mechanism=PLAIN", "sasl.jaas.config=hush required;"], "set sasl.jaas.config"),
            (&["groups.include=("], "regular expressions"),
        ];
        for (lines, remedy) in cases {
            let error = parse(lines).err().expect("refused");
            assert!(error.contains(remedy) && !error.contains("hush"), "{error}");
        }
    }
}
