//! The untyped values of a node's configuration, and the layers of static and dynamic configs that override
//! each other.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    credentials::PasswordCredentials,
    fields::FromValue,
    jaas::LoginContexts,
    jvm::JvmProperties,
    key::Scope,
    memory_limit::MemoryLimit,
    origin::Origin,
    outdated,
    overrides::{BrokerResource, Overrides},
    placeholders::{FindSecret, PlaceholderError, Providers, Sources, dynamic::Secrets},
    synonyms, table,
    value::{Value, default_of},
};

/// A value as it was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// The text.
    pub text: String,
    /// The place where the value was set.
    pub origin: Origin,
}

/// The static configuration that a process was started with, including unknown keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    by_name: BTreeMap<String, Setting>,
    logins: LoginContexts,
    pub(crate) initial_scram_users: Vec<PasswordCredentials>,
    pub(crate) providers: Arc<Providers>,
    pub(crate) jvm: JvmProperties,
    pub(crate) memory: MemoryLimit,
}

impl Settings {
    /// Sets a key and replaces its previous value.
    pub fn set(&mut self, name: impl Into<String>, text: impl Into<String>, origin: Origin) {
        self.by_name.insert(name.into(), Setting { text: text.into(), origin });
    }

    /// Sets a key to a default of Ottla's own, unless it has a value.
    pub(crate) fn set_default(&mut self, name: &str, text: &str) {
        if self.get(name).is_none() {
            self.set(name, text, Origin::ZeroConfig);
        }
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.by_name.remove(name);
    }

    /// Sets the login contexts of the JAAS file, `java.security.auth.login.config`.
    pub fn set_logins(&mut self, logins: LoginContexts) {
        self.logins = logins;
    }

    /// Returns the login contexts of the JAAS file. Empty if there is no file.
    pub fn logins(&self) -> &LoginContexts {
        &self.logins
    }

    /// Returns the initial SCRAM users of a new cluster, which come from Bitnami's variables.
    pub fn initial_scram_users(&self) -> &[PasswordCredentials] {
        &self.initial_scram_users
    }

    /// Returns the value and origin of a key, if it was set.
    pub fn get(&self, name: &str) -> Option<&Setting> {
        self.by_name.get(name)
    }

    /// Returns the text of a key, if it was set.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.by_name.get(name).map(|setting| setting.text.as_str())
    }

    /// Returns all keys that were set, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Setting)> {
        self.by_name.iter().map(|(name, setting)| (name.as_str(), setting))
    }

    /// Replaces the placeholders of all configured providers. As in Kafka, other placeholders remain literal
    /// text. The providers are kept to resolve dynamic configs later.
    pub(crate) fn fill_placeholders(
        &mut self,
        sources: Sources,
        find: FindSecret<'_>,
    ) -> Vec<PlaceholderError> {
        let (providers, mut problems) = Providers::read(&|key| self.text(key), sources);
        for (key, setting) in &mut self.by_name {
            match providers.fill(key, &setting.text, find) {
                Ok(Some(text)) => setting.text = text,
                Ok(None) => {}
                Err(problem) => problems.push((key.clone(), problem)),
            }
        }
        self.providers = Arc::new(providers);
        problems
    }
}

/// The layers of a broker's configuration, from lowest to highest precedence: defaults, the static
/// configuration, cluster-wide dynamic configs, and dynamic configs of this broker.
///
/// Read a value with `layers.number("log.segment.bytes")`. The methods panic for keys that [`table`] lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layers {
    /// The static configuration that the process was started with.
    pub static_config: Arc<Settings>,
    /// Cluster-wide dynamic configs. Kafka stores them on the broker resource with the empty name.
    pub cluster: Overrides,
    /// Dynamic configs of this broker.
    pub broker: Overrides,
    /// The text that is in effect for each key that some layer sets. It contains no defaults.
    effective: BTreeMap<String, String>,
    /// Values that are derived from the memory budget. They override all layers.
    pub(crate) derived: BTreeMap<&'static str, i64>,
    /// The resolved placeholders of dynamic configs. Empty unless
    /// [`crate::BrokerConfig::with_dynamic_configs`] has resolved them.
    pub(crate) secrets: Secrets,
}

impl Layers {
    /// Merges the layers. Unlike [`new`](Self::new), it does not add the values that the memory budget sets.
    pub(crate) fn merge(static_config: Arc<Settings>, cluster: Overrides, broker: Overrides) -> Self {
        let cluster = outdated::usable_by_broker(cluster, BrokerResource::Default);
        let broker = outdated::usable_by_broker(broker, BrokerResource::One);
        let mut effective: BTreeMap<String, String> =
            static_config.iter().map(|(name, setting)| (name.to_owned(), setting.text.clone())).collect();
        for (name, text) in cluster.iter().chain(&broker) {
            // As in Kafka, a dynamic config also hides its lower-precedence synonyms. A listener-prefixed
            // config is the exception, because other listeners still need the unprefixed value.
            if table::listener_base(name).is_none() {
                for synonym in synonyms::of_broker_key(name) {
                    effective.remove(synonym);
                }
            }
            effective.insert(name.to_string(), text.to_string());
        }
        Self {
            static_config,
            cluster,
            broker,
            effective,
            derived: BTreeMap::new(),
            secrets: Secrets::default(),
        }
    }

    /// True if these stored dynamic configs would produce the same layers. Ottla's state keys and unusable
    /// values make no difference.
    pub(crate) fn has_same_dynamic_configs(&self, cluster: &Overrides, broker: &Overrides) -> bool {
        let is_same = |own: &Overrides, values: &Overrides, resource| {
            own == values || *own == outdated::usable_by_broker(values.clone(), resource)
        };
        is_same(&self.cluster, cluster, BrokerResource::Default)
            && is_same(&self.broker, broker, BrokerResource::One)
    }

    /// Returns one message for each dynamic config whose placeholders cannot be resolved.
    pub fn placeholder_errors(&self) -> &[String] {
        &self.secrets.problems
    }

    /// Returns the names of all keys that any layer sets.
    pub(crate) fn explicit_names(&self) -> impl Iterator<Item = &str> {
        self.effective.keys().map(String::as_str)
    }

    /// Returns the text that is in effect, if any layer sets the key.
    pub fn explicit_text(&self, name: &str) -> Option<&str> {
        self.effective.get(name).map(String::as_str)
    }

    /// Returns the value of a broker key that is in effect. `None` if it is null.
    pub fn value(&self, name: &str) -> Option<Value> {
        let key = table::find(Scope::Broker, name).expect("a broker key");
        let set = self.explicit_text(name).and_then(|text| Value::parse(key, text).ok());
        self.derived_value(name).or(set).or_else(|| default_of(key))
    }

    /// Returns the value of a key that the memory budget has changed.
    pub(crate) fn derived_value(&self, name: &str) -> Option<Value> {
        self.derived.get(name).copied().map(Value::Number)
    }

    /// Returns the value of a numeric setting that has a default.
    pub fn number(&self, name: &str) -> i64 {
        self.maybe_number(name).expect("the key has a numeric default")
    }

    /// Returns the value of a numeric setting that may be null.
    pub fn maybe_number(&self, name: &str) -> Option<i64> {
        match self.value(name) {
            Some(Value::Number(number)) => Some(number),
            _ => None,
        }
    }

    /// Returns the value of an INT or SHORT with a default.
    pub fn int(&self, name: &str) -> i32 {
        i32::try_from(self.number(name)).expect("the key is an INT or SHORT")
    }

    /// Returns the value of a BOOLEAN. Null is false.
    pub fn flag(&self, name: &str) -> bool {
        self.value(name) == Some(Value::Boolean(true))
    }

    /// Returns the value of a string setting that may be null.
    pub fn text(&self, name: &str) -> Option<String> {
        match self.value(name) {
            Some(Value::Text(text)) => Some(text),
            _ => None,
        }
    }

    /// Returns the items of a LIST. Null is the empty list.
    pub fn list(&self, name: &str) -> Vec<String> {
        Vec::from_value(self.value(name))
    }

    /// Returns `log.dirs`, or `log.dir` if `log.dirs` is not set.
    pub(crate) fn log_dirs(&self) -> Vec<String> {
        let key = if self.explicit_text("log.dirs").is_some() { "log.dirs" } else { "log.dir" };
        self.list(key)
    }
}
