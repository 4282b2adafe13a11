//! Typed, versioned access to the state that Ottla's own features keep in the cluster metadata (ADR 0082).
//!
//! The state is stored as dynamic configs whose keys begin with `ottla.state.`, so that Kafka can still read
//! the metadata. The config APIs neither show nor change these keys. A value consists of a format version, a
//! colon and JSON, such as `1:{"highest":8}`.
//!
//! A feature declares a [`StateKey`], reads with [`StateKey::get`], and prepares a compare-and-set with
//! [`StateKey::write`]. The name of a key decides whether backups contain it, so even a node that does not
//! know the key treats it correctly.

use std::{borrow::Cow, collections::BTreeMap, fmt::Display, marker::PhantomData, ops::Bound, sync::Arc};

use ottla_types::{ApiError, ErrorCode};
use serde::{Serialize, de::DeserializeOwned};

/// The dynamic configs of a topic, or the defaults of all brokers.
type StoredConfigs = BTreeMap<Arc<str>, Arc<str>>;

const PREFIX: &str = "ottla.state.";
/// Prefix of the keys that neither backups nor the audit log may reveal.
const SECRET: &str = "ottla.state.secret.";
/// Prefix of the keys that describe only the running cluster, and would be wrong in a restored one.
pub const LOCAL: &str = "ottla.state.local.";

/// True if this config key holds state instead of a setting.
pub fn is_key(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// True if this config key holds state that is not a secret.
pub fn is_public(name: &str) -> bool {
    is_key(name) && !name.starts_with(SECRET)
}

/// True if this config key holds state that a backup stores and a restore brings back.
pub fn is_backed_up(name: &str) -> bool {
    is_public(name) && !name.starts_with(LOCAL)
}

/// Returns the stored keys that begin with `prefix`, in order.
pub fn keys_with<'a>(stored: &'a StoredConfigs, prefix: &str) -> Vec<&'a str> {
    let following = stored.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
    following.map(|(name, _)| &**name).take_while(|name| name.starts_with(prefix)).collect()
}

/// The error for a stored value that has another format version, or is malformed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this version of Ottla cannot read {0} in the cluster metadata. Run the version that wrote it")]
pub struct UnreadableState(String);

impl From<UnreadableState> for ApiError {
    fn from(error: UnreadableState) -> Self {
        Self::new(ErrorCode::UNSUPPORTED_VERSION, error.to_string())
    }
}

impl From<UnreadableState> for String {
    fn from(error: UnreadableState) -> Self {
        error.to_string()
    }
}

/// The name, format version and value type of a key, or of a family of keys that differ in a suffix.
pub struct StateKey<T> {
    name: Cow<'static, str>,
    version: u32,
    value: PhantomData<fn() -> T>,
}

impl<T: Serialize + DeserializeOwned> StateKey<T> {
    /// Declares a key. Raise `version` with each change of `T` that older nodes must not ignore or drop.
    pub const fn new(name: &'static str, version: u32) -> Self {
        Self { name: Cow::Borrowed(name), version, value: PhantomData }
    }

    /// Returns the member of this family that has the given suffix.
    pub fn at(&self, suffix: impl Display) -> Self {
        Self { name: format!("{}{suffix}", self.name).into(), version: self.version, value: PhantomData }
    }

    /// Returns the config key.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// True if the key has a value, even an unreadable one.
    pub fn is_set(&self, stored: &StoredConfigs) -> bool {
        stored.contains_key(self.name())
    }

    /// Returns the suffixes of the stored members of this family.
    pub fn suffixes<'a>(&self, stored: &'a StoredConfigs) -> Vec<&'a str> {
        keys_with(stored, &self.name).into_iter().map(|name| &name[self.name.len()..]).collect()
    }

    /// Returns the value, or `None` if the key is not set.
    ///
    /// # Errors
    /// The stored value is unreadable.
    pub fn get(&self, stored: &StoredConfigs) -> Result<Option<T>, UnreadableState> {
        let decode = |text: &str| {
            let (_, json) =
                text.split_once(':').filter(|(version, _)| version.parse() == Ok(self.version))?;
            serde_json::from_str(json).ok()
        };
        let text = stored.get(self.name());
        text.map(|text| decode(text).ok_or_else(|| UnreadableState(self.name.to_string()))).transpose()
    }

    /// Returns the suffix and value of each member of this family.
    ///
    /// # Errors
    /// One of the values is unreadable.
    pub fn all<'a>(&self, stored: &'a StoredConfigs) -> Result<Vec<(&'a str, T)>, UnreadableState> {
        let mut members = Vec::new();
        for suffix in self.suffixes(stored) {
            members.extend(self.at(suffix).get(stored)?.map(|value| (suffix, value)));
        }
        Ok(members)
    }

    /// Prepares a write that takes effect only if the key still has the value in `stored`. `None` deletes it.
    ///
    /// # Errors
    /// The stored value is unreadable, so it must not be overwritten.
    pub fn write(&self, stored: &StoredConfigs, value: Option<&T>) -> Result<StateWrite, UnreadableState> {
        debug_assert!(is_key(&self.name));
        self.get(stored)?;
        let json = value.map(|value| serde_json::to_string(value).expect("state has a JSON form"));
        // Escape `$`, because Kafka would treat `${...}` as the placeholder of a config provider.
        let value = json.map(|json| format!("{}:{}", self.version, json.replace('$', "\\u0024")).into());
        Ok(StateWrite { key: self.name().into(), expected: stored.get(self.name()).cloned(), value })
    }

    /// Prepares the writes that delete all members of this family.
    ///
    /// # Errors
    /// One of the values is unreadable.
    pub fn clear(&self, stored: &StoredConfigs) -> Result<Vec<StateWrite>, UnreadableState> {
        self.suffixes(stored).into_iter().map(|suffix| self.at(suffix).write(stored, None)).collect()
    }
}

/// A compare-and-set of one key. `None` stands for a key without a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateWrite {
    /// The config key.
    pub key: Arc<str>,
    /// The text that the writer has read.
    pub expected: Option<Arc<str>>,
    /// The new text.
    pub value: Option<Arc<str>>,
}

impl StateWrite {
    /// Applies the write to a local copy of the configs, without checking the expected value.
    pub fn apply(&self, stored: &mut StoredConfigs) {
        match &self.value {
            Some(value) => stored.insert(self.key.clone(), value.clone()),
            None => stored.remove(&self.key),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: StateKey<String> = StateKey::new("ottla.state.names.", 2);

    fn stored(pairs: &[(&str, &str)]) -> StoredConfigs {
        pairs.iter().map(|(name, text)| ((*name).into(), (*text).into())).collect()
    }

    #[test]
    fn reads_a_value_back_when_it_looks_like_a_variable() {
        let key = NAMES.at("a");
        let mut values = stored(&[("ottla.state.names.a", r#"2:"old""#)]);
        let write = key.write(&values, Some(&"${x}".to_owned())).expect("readable");
        assert_eq!(write.expected.as_deref(), Some(r#"2:"old""#));
        assert_eq!(write.value.as_deref(), Some(r#"2:"\u0024{x}""#));
        write.apply(&mut values);
        assert_eq!(key.get(&values), Ok(Some("${x}".to_owned())));
    }

    #[test]
    fn neither_reads_nor_replaces_a_value_of_another_format() {
        let key = NAMES.at("a");
        for text in [r#"3:"newer""#, r#""no version""#, "2:7", ""] {
            let values = stored(&[("ottla.state.names.a", text)]);
            assert!(key.is_set(&values) && key.get(&values).is_err() && NAMES.all(&values).is_err());
            assert!(key.write(&values, Some(&String::new())).is_err() && NAMES.clear(&values).is_err());
        }
    }

    #[test]
    fn clears_only_the_members_of_a_family() {
        let others = [("ottla.state.name", "9:"), ("ottla.state.other", "9:")];
        let mut values = stored(&others);
        values.extend(stored(&[("ottla.state.names.a", r#"2:"x""#), ("ottla.state.names.b", r#"2:"y""#)]));
        assert_eq!(NAMES.all(&values), Ok(vec![("a", "x".to_owned()), ("b", "y".to_owned())]));
        NAMES.clear(&values).expect("readable").iter().for_each(|write| write.apply(&mut values));
        assert_eq!(values, stored(&others));
    }

    #[test]
    fn backs_up_neither_secret_nor_local_state() {
        let names = ["ottla.state.a", "ottla.state.local.a", "ottla.state.secret.a", "of.a.plugin"];
        assert_eq!(names.map(is_public), [true, true, false, false]);
        assert_eq!(names.map(is_backed_up), [true, false, false, false]);
    }
}
