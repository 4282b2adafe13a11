//! The settings of one mirror. Their names come from KIP-1279 or from Kafka's clients.

use std::{cell::LazyCell, collections::BTreeMap, ops::RangeInclusive, sync::Arc};

use ottla_config::{CLIENT_KEYS, ClientKeyKind, ClientSecurity, Pattern, closest, parse_module};

use crate::acls::AclRules;

/// Unparsed values by setting name.
pub type Values = BTreeMap<String, String>;

/// Maximum length of a value in bytes, as for other configs. Longer ones are refused.
const MAX_VALUE: usize = 32_767;

/// Internal topics, and those that the services of vendors keep about their own cluster. The topics of
/// ksqlDB, `_confluent-ksql.*`, hold the state of applications.
const EXCLUDED_TOPICS: &str = "__.*,_redpanda.*,_confluent_balancer.*,\
    _confluent-(command|controlcenter.*|license|link-.*|metadata-auth|monitoring|telemetry.*|tier-state)";

/// All settings except those of [`ClientSecurity`], with their defaults.
const KEYS: &[(&str, &str)] = &[
    ("bootstrap.servers", ""),
    ("topics.include", ".*"),
    ("topics.exclude", EXCLUDED_TOPICS),
    ("topics.positions", ".*[Oo]ffset.*"),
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

/// GSSAPI is missing, because it would use the brokers' own Kerberos keys.
const MECHANISMS: [&str; 5] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER", "AWS_MSK_IAM"];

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
    /// TLS and SASL. A broker must check them with [`ClientSecurity::on_broker`].
    pub security: ClientSecurity,
    topics: [Patterns; 2],
    groups: [Patterns; 2],
    local_configs: Patterns,
    /// Compacted topics with these names may hold the positions of Kafka Connect's source connectors.
    pub position_topics: Patterns,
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
        values.iter().try_for_each(|(key, value)| Self::check_key(key, value))?;
        let reader = Reader(values);
        let rate = reader.number("mirror.replication.throttled.rate", 0..=i64::MAX)?;
        let is_tiered = reader.text("remote.storage.enable").parse();
        Ok(Self {
            servers: reader
                .text("bootstrap.servers")
                .split(',')
                .map(parse_address)
                .collect::<Result<_, _>>()?,
            security: reader.security()?,
            topics: [reader.patterns("topics.include")?, reader.patterns("topics.exclude")?],
            groups: [reader.patterns("groups.include")?, reader.patterns("groups.exclude")?],
            position_topics: reader.patterns("topics.positions")?,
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

    /// True for a setting of clients that has no meaning for a mirror. The tool leaves these out.
    pub fn ignores(key: &str) -> bool {
        ClientKeyKind::of(key) == ClientKeyKind::Unrelated && KEYS.iter().all(|(name, _)| *name != key)
    }

    /// Checks that a setting is known and that its value is not too long.
    ///
    /// # Errors
    /// The mistake, perhaps with a similar name.
    pub fn check_key(key: &str, value: &str) -> Result<(), String> {
        let own = || KEYS.iter().map(|(name, _)| *name);
        let kind = ClientKeyKind::of(key);
        if kind == ClientKeyKind::Security || own().any(|name| name == key) {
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
            return Err(
                "this is not a known setting. Continue a multi-line value with a backslash".to_owned()
            );
        }
        Err(match (kind, closest(key, own().chain(CLIENT_KEYS.split(' ')))) {
            (ClientKeyKind::Unsupported(remedy), _) => format!("a mirror does not support {key}. {remedy}"),
            (_, Some(near)) => format!("a mirror has no setting {key}. Did you mean {near}?"),
            _ => format!("a mirror has no setting {key}. Remove it. docs/mirrors.md lists the settings"),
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

    /// True if records that the source deletes are deleted here, too, and no others.
    pub fn follows_deletions(&self) -> bool {
        self.selects_config("retention.ms")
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
    fn refuse_unless(&self, is_used: bool, word: &str) -> Result<(), String> {
        match self.0.keys().find(|key| key.contains(word)) {
            Some(key) if !is_used => Err(format!("{key} has no effect. Remove it, or set security.protocol")),
            _ => Ok(()),
        }
    }

    fn security(&self) -> Result<ClientSecurity, String> {
        let has_sasl = self.text("security.protocol").to_uppercase().starts_with("SASL_");
        if has_sasl && !MECHANISMS.contains(&self.text("sasl.mechanism")) {
            return Err(format!("set sasl.mechanism to one of {}", MECHANISMS.join(", ")));
        }
        // The parser's own error may quote a part of the password.
        if has_sasl
            && !parse_module(self.text("sasl.jaas.config")).is_ok_and(|it| it.class.ends_with("Module"))
        {
            return Err(
                "set sasl.jaas.config to a login module, as in org.apache.kafka.common.security.scram.\
                        ScramLoginModule required username=\"...\" password=\"...\";"
                    .to_owned(),
            );
        }
        let security = ClientSecurity::read(&|key| self.0.get(key).map(String::as_str))?;
        self.refuse_unless(security.tls.is_some(), "ssl.")?;
        self.refuse_unless(has_sasl, "sasl.").map(|()| security)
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
    fn leaves_out_the_topics_of_vendors_but_not_those_of_applications() {
        let settings = parse(&[]).expect("valid");
        let own =
            ["__amazon_msk_canary", "_confluent-command", "_confluent-monitoring", "_redpanda.audit_log"];
        assert_eq!(own.map(|name| settings.selects_topic(name)), [false; 4]);
        let kept = ["_schemas", "_confluent-ksql-default__command_topic", "heartbeats"];
        assert_eq!(kept.map(|name| settings.selects_topic(name)), [true; 3]);
    }

    #[test]
    fn names_the_remedy_and_no_secret_when_a_key_is_wrong() {
        let sasl = "security.protocol=SASL_PLAINTEXT";
        let iam = "sasl.jaas.config=software.amazon.msk.auth.iam.IAMLoginModule required;";
        let cases: [(&[&str], &str); 14] = [
            (&["topics=a"], "Did you mean topics.include?"),
            (&["topic.include=a"], "Did you mean topics.include?"),
            (&["hush="], "backslash"),
            (&["bootstrap.servers=ann:hush@a:1"], "HOST:PORT"),
            (&["ssl.truststore.password=hush"], "set security.protocol"),
            (&["ottla.ssl.crl.location=/list"], "set security.protocol"),
            (&["ssl.truststore.pasword=hush"], "Did you mean ssl.truststore.password?"),
            (&["ssl.engine.factory.class=Own"], "does not support"),
            (&["sasl.password=hush"], "file for Java"),
            (&["basic.auth.user.info=hush"], "Remove it"),
            (&[sasl, "sasl.mechanism=AWS_MSK_IAM", iam], "SASL_SSL"),
            (&[sasl, "sasl.mechanism=GSSAPI"], "set sasl.mechanism"),
            (&[sasl, "sasl.mechanism=PLAIN", "sasl.jaas.config=hush required;"], "set sasl.jaas.config"),
            (&["groups.include=("], "regular expressions"),
        ];
        for (lines, remedy) in cases {
            let error = parse(lines).err().expect("refused");
            assert!(error.contains(remedy) && !error.contains("hush"), "{error}");
        }
    }
}
