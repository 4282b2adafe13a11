//! Reads the settings of a mirror from a file, which may be the client properties that a vendor hands out.

use std::collections::BTreeMap;

use anyhow::{Result, anyhow};
use ottla_mirror_state::{Settings, Values};

use crate::client;

/// Returns the valid settings from `file` and `overrides`, and the keys of the file that a mirror ignores.
/// Their values never leave this process, because they can be secrets, such as the registry's password.
///
/// # Errors
/// The first mistake, with its line if it is in the file.
pub(super) fn read(file: Option<&str>, overrides: Values) -> Result<(Values, Vec<String>)> {
    let name = file.unwrap_or_default();
    let properties = file.map(client::Settings::properties).transpose();
    let mut properties =
        properties.map_err(|_| anyhow!("cannot read the properties in {name}"))?.unwrap_or_default();
    properties.retain(|it| !overrides.contains_key(&it.key));
    let ignored = properties.extract_if(.., |it| Settings::ignores(&it.key)).map(|it| it.key).collect();
    for it in &properties {
        Settings::check_key(&it.key, &it.value)
            .map_err(|text| anyhow!("{name}, line {}: {text}", it.line))?;
    }
    let lines: BTreeMap<&str, usize> = properties.iter().map(|it| (it.key.as_str(), it.line)).collect();
    let values = properties.iter().map(|it| (it.key.clone(), it.value.clone())).chain(overrides).collect();
    // An error names the wrong setting before any other.
    Settings::parse(&values).map_err(|text| {
        match text.split([' ', ':']).find_map(|word| lines.get(word)) {
            Some(line) => anyhow!("{name}, line {line}: {text}"),
            None => anyhow!(text),
        }
    })?;
    Ok((values, ignored))
}
