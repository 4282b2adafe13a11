//! Checks that a signed token is well-formed. Kafka rejects malformed tokens even if their signature is
//! valid.

use std::collections::BTreeSet;

use ottla_config::TokenValidationConfig;
use serde_json::{Map, Value};

use super::TokenError;

/// Checks the types of the claims that Kafka reads. A claim that is `null` counts as absent.
pub(super) fn check_claims(
    claims: &Map<String, Value>,
    config: &TokenValidationConfig,
) -> Result<(), TokenError> {
    let demand = |name: &str, kind: &str, fits: fn(&Value) -> bool| match claims.get(name) {
        Some(value) if !value.is_null() && !fits(value) => Err(format!("the claim {name} is not {kind}")),
        _ => Ok(()),
    };
    for name in ["iss", "sub", "jti"] {
        demand(name, "a string", Value::is_string)?;
    }
    for name in ["exp", "nbf", "iat"] {
        demand(name, "a number", Value::is_number)?;
    }
    if !config.audiences.is_empty() {
        demand("aud", "a string or a list of strings", is_audience)?;
    }
    Ok(demand(&config.scope_claim, "made of distinct, non-empty strings", is_scope)?)
}

fn is_audience(value: &Value) -> bool {
    value.is_string() || value.as_array().is_some_and(|all| all.iter().all(Value::is_string))
}

fn is_scope(value: &Value) -> bool {
    let scopes = match value {
        Value::String(_) => std::slice::from_ref(value),
        Value::Array(all) => all.as_slice(),
        // Kafka treats any other type as an empty scope.
        _ => return true,
    };
    let mut seen = BTreeSet::new();
    scopes.iter().all(|scope| scope.as_str().map(trim).is_some_and(|one| !one.is_empty() && seen.insert(one)))
}

/// Removes spaces and ASCII's control characters at both ends, as Java's `trim` does.
pub(super) fn trim(text: &str) -> &str {
    text.trim_matches(|c| c <= ' ')
}

/// True if an object in `json` has a duplicate member name. `parsed` is the result of parsing `json`.
///
/// The parser keeps only one member per name, whereas the text has exactly one colon outside of strings for
/// every member. A duplicate therefore makes the two counts differ.
pub(super) fn repeats_name(json: &[u8], parsed: &Map<String, Value>) -> bool {
    let mut colons = 0;
    let mut is_in_string = false;
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            b':' if !is_in_string => colons += 1,
            _ => {}
        }
    }
    colons != parsed.len() + parsed.values().map(members).sum::<usize>()
}

/// Counts the members of all objects in a value. The parser limits the depth to 128.
fn members(value: &Value) -> usize {
    match value {
        Value::Object(all) => all.len() + all.values().map(members).sum::<usize>(),
        Value::Array(all) => all.iter().map(members).sum(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_name_when_an_object_repeats_it() {
        for (json, expected) in [
            (r#"{"a":1,"b":{"a":[{"a":1},{"a":2}]}}"#, false),
            (r#"{"a:":"\":","b":"\\","c":":"}"#, false),
            (r#"{"a":1,"a":1}"#, true),
            (r#"{"a":"\\","\u0061":2}"#, true),
            (r#"{"a":[{"b":1,"b":2}]}"#, true),
        ] {
            let parsed = serde_json::from_str(json).expect("valid");
            assert_eq!(repeats_name(json.as_bytes(), &parsed), expected, "{json}");
        }
    }
}
