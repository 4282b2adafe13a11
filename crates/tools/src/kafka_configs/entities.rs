//! Parses and validates the entity types and names on the command line.

use crate::{Exception, ParsedOptions, Result};

/// Types that Kafka knows, in the order of its error message.
const KINDS: [&str; 8] =
    ["topics", "clients", "users", "brokers", "ips", "client-metrics", "groups", "broker-loggers"];

/// Types that have a default entity.
const WITH_DEFAULTS: &[&str] = &["users", "clients", "brokers", "ips"];
/// Options that give a type and a name at once.
const NAMED: [(&str, &str); 8] = [
    ("topic", "topics"),
    ("client", "clients"),
    ("user", "users"),
    ("broker", "brokers"),
    ("broker-logger", "broker-loggers"),
    ("ip", "ips"),
    ("client-metrics", "client-metrics"),
    ("group", "groups"),
];

/// Options that select the default entity of a type.
const DEFAULTS: [(&str, &str); 4] = [
    ("client-defaults", "clients"),
    ("user-defaults", "users"),
    ("broker-defaults", "brokers"),
    ("ip-defaults", "ips"),
];

/// The entity types and names on the command line. An empty name stands for the default entity of its type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entities {
    /// The entity types, at least one. Only `users` and `clients` can be combined.
    pub kinds: Vec<&'static str>,
    /// The names, in the same order as the types. There can be fewer names than types.
    pub names: Vec<String>,
}

/// Returns the singular form of an entity type. Like Kafka's tool, it simply drops the last letter, even for
/// `client-metrics`.
pub(super) fn singular(kind: &str) -> &str {
    kind.get(..kind.len() - 1).unwrap_or(kind)
}

impl Entities {
    /// Reads and checks the options for entities and servers.
    pub(super) fn new(options: &ParsedOptions) -> Result<Self> {
        let refuse = |text: String| Err(Exception::illegal_argument(text));
        let mut kinds = options.values("entity-type");
        let shorthand_options = || NAMED.iter().chain(&DEFAULTS).filter(|(option, _)| options.has(option));
        kinds.extend(shorthand_options().map(|(_, kind)| *kind));
        let repeated = (0..kinds.len()).filter(|at| kinds[..*at].contains(&kinds[*at]));
        let duplicates = Vec::from_iter(repeated.map(|at| kinds[at]));
        if !duplicates.is_empty() {
            return refuse(format!("Duplicate entity type(s) specified: {}", duplicates.join(",")));
        }
        if !options.has("bootstrap-server") && !options.has("bootstrap-controller") {
            return refuse("Either --bootstrap-server or --bootstrap-controller must be specified.".into());
        }
        let mut valid_kinds = Vec::new();
        for kind in &kinds {
            let Some(found) = KINDS.iter().find(|one| *one == kind) else {
                let all = KINDS.join(", ");
                return refuse(format!(
                    "Invalid entity type {kind}, the entity type must be one of {all} with a --bootstrap-server or \
                     --bootstrap-controller argument"
                ));
            };
            valid_kinds.push(*found);
        }
        let kinds = valid_kinds;
        if kinds.is_empty() {
            return refuse("At least one entity type must be specified".into());
        }
        if kinds.len() > 1 && !(kinds.len() == 2 && kinds.contains(&"users") && kinds.contains(&"clients")) {
            return refuse("Only 'users' and 'clients' entity types may be specified together".into());
        }
        let has_entity_options =
            ["entity-name", "entity-type", "entity-default"].iter().any(|option| options.has(option));
        if has_entity_options && shorthand_options().next().is_some() {
            return refuse(
                "--entity-{type,name,default} should not be used in conjunction with specific entity flags"
                    .into(),
            );
        }
        if options.has("bootstrap-server") && options.has("bootstrap-controller") {
            return refuse(
                "Only one of --bootstrap-server or --bootstrap-controller can be specified".into(),
            );
        }
        let entities = Self { names: names(options)?, kinds };
        entities.check_names()?;
        let problem = if options.has("describe") {
            entities.describe_problem(options)
        } else {
            entities.alter_problem(options)
        };
        problem.map_or(Ok(entities), refuse)
    }

    fn has_name(&self) -> bool {
        self.names.iter().any(|name| !name.is_empty())
    }

    fn is_any(&self, kinds: &[&str]) -> bool {
        self.kinds.iter().any(|kind| kinds.contains(kind))
    }

    fn check_names(&self) -> Result<()> {
        let kind = self.kinds[0];
        for name in self.names.iter().filter(|name| !name.is_empty()) {
            let expected = match kind {
                "brokers" | "broker-loggers" if name.parse::<i32>().is_err() => "integer broker id",
                "ips" if std::net::ToSocketAddrs::to_socket_addrs(&(name.as_str(), 0)).is_err() => {
                    "IP or resolvable host"
                }
                _ => continue,
            };
            let text = format!("The entity name for {kind} must be a valid {expected}, but it is: {name}");
            return Err(Exception::illegal_argument(text));
        }
        Ok(())
    }

    fn describe_problem(&self, options: &ParsedOptions) -> Option<String> {
        let kinds = self.kinds.join(",");
        if options.has("entity-default") && !self.is_any(WITH_DEFAULTS) {
            return Some(format!("--entity-default must not be specified with --describe of {kinds}"));
        }
        let lacks_name = self.is_any(&["broker-loggers"]) && !self.has_name();
        lacks_name.then(|| format!("An entity name must be specified with --describe of {kinds}"))
    }

    fn alter_problem(&self, options: &ParsedOptions) -> Option<String> {
        let text = if self.is_any(WITH_DEFAULTS) && self.names.is_empty() {
            "An entity-name or default entity must be specified with --alter of users, clients, brokers or ips"
        } else if !self.is_any(WITH_DEFAULTS) && !self.has_name() {
            return Some(format!(
                "An entity name must be specified with --alter of {}",
                self.kinds.join(",")
            ));
        } else {
            match (options.count(&["add-config", "add-config-file"]), options.has("delete-config")) {
                (2, _) => "Only one of --add-config or --add-config-file must be specified",
                (0, false) => {
                    "At least one of --add-config, --add-config-file, or --delete-config must be specified with --alter"
                }
                _ => return None,
            }
        };
        Some(text.into())
    }
}

/// Returns the names: those of `--entity-name` and `--entity-default` in their order, then the others.
fn names(options: &ParsedOptions) -> Result<Vec<String>> {
    let long = options.in_order(&["entity-name", "entity-default"]);
    let mut names: Vec<String> = long.map(|(_, name)| name.unwrap_or_default().to_owned()).collect();
    for (option, _) in NAMED {
        names.extend(options.value(option)?.map(str::to_owned));
    }
    names.extend(DEFAULTS.iter().filter(|(option, _)| options.has(option)).map(|_| String::new()));
    Ok(names)
}
