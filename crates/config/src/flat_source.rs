//! Flat configuration sources for the `figment` crate, in which `a` and `a.b` are independent keys and values
//! remain strings.
//!
//! Figment's own providers nest keys at their dots and guess types. If both `log.dir` and
//! `log.dir.failure.timeout.ms` are set, they lose the value of `log.dir`.

use std::collections::BTreeMap;

use figment::{
    Error, Figment, Metadata, Profile, Provider,
    value::{Dict, Map, Value},
};

use crate::settings::Settings;

impl Provider for Settings {
    fn metadata(&self) -> Metadata {
        Metadata::named("settings")
    }

    fn data(&self) -> Result<Map<Profile, Dict>, Error> {
        let values = self.iter().map(|(key, setting)| (key.to_owned(), Value::from(setting.text.clone())));
        Ok(Map::from([(Profile::Default, values.collect())]))
    }
}

/// Merges sources. Later ones override earlier ones.
pub(crate) fn merge(sources: &[Settings]) -> Settings {
    let figment = sources.iter().fold(Figment::new(), |figment, source| figment.merge(source));
    let merged: BTreeMap<String, String> = figment.extract().expect("every source is a flat table of texts");
    let mut settings = Settings::default();
    for (key, text) in merged {
        let last = sources.iter().rev().find_map(|source| source.get(&key)).expect("a source has the key");
        settings.set(key, text, last.origin.clone());
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Origin;

    #[test]
    fn keeps_dotted_keys_apart_when_merging() {
        let mut file = Settings::default();
        let place = |line| Origin::File { path: "f".into(), line };
        file.set("log.dir", "/d", place(1));
        file.set("log.dir.failure.timeout.ms", "1", place(2));
        let mut arguments = Settings::default();
        arguments.set("log.dir", "/e", Origin::Argument);
        let merged = merge(&[file, arguments]);
        assert_eq!(merged.text("log.dir"), Some("/e"));
        assert_eq!(merged.get("log.dir").map(|setting| &setting.origin), Some(&Origin::Argument));
        let timeout = merged.get("log.dir.failure.timeout.ms").unwrap();
        assert_eq!((timeout.text.as_str(), &timeout.origin), ("1", &place(2)));
    }
}
