//! SCRAM credentials of users (KIP-554).

use std::sync::LazyLock;

use ottla_client::{Client, Error, SCRAM_MECHANISMS as MECHANISMS, scram_credential, text};
use ottla_codec::messages::{
    AlterUserScramCredentialsRequest, alter_user_scram_credentials_request::ScramCredentialDeletion,
};
use ottla_security_core::sasl::scram::{Hash, MIN_ITERATIONS};
use ottla_types::ErrorCode;
use regex::Regex;

use super::{entities::Entities, values::Changes};
use crate::{Console, Exception, Result, random::random};

/// Syntax of a credential value. The iteration count is optional.
static VALUE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new("^(?:iterations=(-?[0-9]*),)?password=(.*)$").expect("a valid pattern"));

/// Returns the mechanism with this name.
pub(super) fn mechanism(name: &str) -> Option<Hash> {
    MECHANISMS.iter().find(|(known, _)| *known == name).map(|(_, hash)| *hash)
}

/// Prints the SCRAM mechanisms and iteration counts of users. Prints nothing for client ids and default
/// entities, which have no credentials.
pub(super) async fn describe(client: &Client, entities: &Entities, console: &mut Console) -> Result<()> {
    if entities.kinds.contains(&"clients") || entities.names.iter().any(String::is_empty) {
        return Ok(());
    }
    for user in client.users(&entities.names).await.map_err(Exception::from_future)? {
        if ErrorCode(user.error_code) == ErrorCode::RESOURCE_NOT_FOUND {
            continue;
        }
        Error::check(user.error_code, user.error_message.as_deref()).map_err(Exception::from_future)?;
        let credentials = user.credential_infos.iter().map(|one| {
            let known = MECHANISMS.iter().find(|(_, hash)| hash.id() == one.mechanism);
            let name = known.map_or("UNKNOWN", |(name, _)| name);
            format!("{name}=iterations={}", one.iterations)
        });
        let credentials = credentials.collect::<Vec<_>>().join(", ");
        let name = &*user.user;
        console.line(format_args!("SCRAM credential configs for user-principal '{name}' are {credentials}"));
    }
    Ok(())
}

/// Sets and removes credentials of a user. All keys must be mechanism names. The password is salted and
/// hashed locally, so it is never sent to the cluster.
pub(super) async fn alter(client: &Client, user: &str, changes: &Changes) -> Result<()> {
    let mut random = random();
    let mut upsertions = Vec::new();
    for (name, value) in &changes.added {
        let Some(hash) = mechanism(name) else { continue };
        let (iterations, password) = parse(name, value)?;
        upsertions.push(scram_credential(user, hash, password, iterations, &mut random));
    }
    let deletions = changes.deleted.iter().filter_map(|name| mechanism(name));
    let deletion =
        |hash: Hash| ScramCredentialDeletion::default().with_name(text(user)).with_mechanism(hash.id());
    let request = AlterUserScramCredentialsRequest::default()
        .with_deletions(deletions.map(deletion).collect())
        .with_upsertions(upsertions);
    client.alter_users(request).await.map_err(Exception::from_future)
}

/// Returns the iterations and the password of a value.
fn parse<'a>(name: &str, value: &'a str) -> Result<(i32, &'a str)> {
    let captures = VALUE.captures(value).ok_or_else(|| {
        let name = name.replace('-', "_");
        Exception::illegal_argument(format!("Invalid credential property {name}={value}"))
    })?;
    let iterations = match captures.get(1).map(|number| number.as_str()) {
        None | Some("-1") => MIN_ITERATIONS,
        Some(number) => crate::java::parse_int(number)?,
    };
    if iterations < MIN_ITERATIONS {
        return Err(Exception::illegal_argument(format!(
            "Iterations {iterations} is less than the minimum {MIN_ITERATIONS} required for {name}"
        )));
    }
    Ok((iterations, captures.get(2).map_or("", |password| password.as_str())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_iterations_and_password() {
        let read = |value| parse("SCRAM-SHA-256", value).map_err(|error| error.to_string());
        assert_eq!(read("password=a,b=c"), Ok((4096, "a,b=c")));
        assert_eq!(read("iterations=-1,password="), Ok((4096, "")));
        assert_eq!(read("iterations=8192,password=a"), Ok((8192, "a")));
        assert_eq!(read("password"), Err("Invalid credential property SCRAM_SHA_256=password".into()));
        assert_eq!(read("iterations=,password=a"), Err("For input string: \"\"".into()));
    }
}
