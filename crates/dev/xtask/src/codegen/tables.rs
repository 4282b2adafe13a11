//! Generates the table of APIs.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use anyhow::{Context, Result, ensure};

use super::names::{Versions, screaming};
use super::schema::Message;

/// Returns constants for the keys, and a static named `table` whose documentation begins with `about`.
pub(crate) fn apis(
    table: &str,
    about: &str,
    requests: &BTreeMap<i16, &Message>,
    responses: &BTreeMap<i16, &Message>,
) -> Result<String> {
    let mut keys = String::from("use crate::api::Api;\n\n");
    let mut rows = format!("/// {about}, by ascending key.\npub static {table}: &[Api] = &[\n");
    for (key, request) in requests {
        let response = responses.get(key).with_context(|| format!("no response of key {key}"))?;
        let name = request.name.strip_suffix("Request").context("the name does not end in Request")?;
        ensure!(
            first(request.flexible) == first(response.flexible),
            "the request and the response of {name} become flexible in different versions"
        );
        let constant = screaming(name);
        writeln!(keys, "/// The key of {name}.\npub const {constant}: i16 = {key};")?;
        let Versions { from, to } = request.versions;
        writeln!(
            rows,
            "Api {{ key: {constant}, name: \"{name}\", min: {from}, max: {to}, \
             broker: {}, controller: {}, flexible: {} }},",
            request.listeners.iter().any(|listener| listener == "broker"),
            request.listeners.iter().any(|listener| listener == "controller"),
            first(request.flexible),
        )?;
    }
    Ok(format!("{keys}\n{rows}];\n"))
}

/// Returns an index from the keys of Kafka's APIs to their rows.
pub(crate) fn index(requests: &BTreeMap<i16, &Message>) -> String {
    let last = requests.keys().last().copied().unwrap_or(-1);
    let places: Vec<_> =
        (0..=last).map(|key| requests.keys().position(|k| *k == key).unwrap_or(255)).collect();
    format!(
        "\n/// Key to place in [`APIS`]; 255 where no API has the key any more.\n\
         pub(crate) static INDEX: &[u8] = &{places:?};\n"
    )
}

/// Returns a line `key => request type, response type;` for each API, as `for_each_api!` passes them on.
pub(crate) fn macro_rows(requests: &BTreeMap<i16, &Message>) -> Result<String> {
    let mut rows = String::new();
    for (key, request) in requests {
        let name = request.name.strip_suffix("Request").context("the name does not end in Request")?;
        writeln!(rows, "{key} => {name}Request, {name}Response;")?;
    }
    Ok(rows)
}

/// Returns the first version of a range as Rust code, or [`i16::MAX`] if the range is empty.
pub(crate) fn first(versions: Versions) -> String {
    if versions.is_empty() { "i16::MAX".to_owned() } else { versions.from.to_string() }
}
