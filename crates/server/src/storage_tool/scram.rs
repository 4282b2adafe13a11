//! `--add-scram`: the initial users of a new cluster (KIP-900).

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use ottla_codec::persisted::metadata::UserScramCredentialRecord;
use ottla_config::{PasswordCredentials, SaslMechanism};
use ottla_security_core::sasl::{
    Random,
    scram::{Credential, Hash, MAX_ITERATIONS, MIN_ITERATIONS, random_text},
};
use rand::Rng;

/// Parses a credential, such as `SCRAM-SHA-256=[name=alice,password=secret]`. `iterations`, `salt` and
/// `saltedpassword` are optional.
///
/// # Errors
/// Kafka's message.
pub(super) fn credential(text: &str, rng: &mut dyn Rng) -> Result<UserScramCredentialRecord, String> {
    let text = text.trim();
    let (name, options) = text
        .split_once('=')
        .ok_or_else(|| format!("Failed to find equals sign in SCRAM argument '{text}'"))?;
    let hash = match SaslMechanism::named(name) {
        Some(SaslMechanism::ScramSha256) => Hash::Sha256,
        Some(SaslMechanism::ScramSha512) => Hash::Sha512,
        _ => return Err(format!("The add-scram mechanism {name} is not supported.")),
    };
    let options = options.strip_prefix('[').ok_or("Expected configuration string to start with [")?;
    let options = options.strip_suffix(']').ok_or("Expected configuration string to end with ]")?;
    let mut options = parse(options)?;
    let user = options.remove("name").ok_or("You must supply 'name' to add-scram")?;
    let salt = match options.remove("salt") {
        Some(text) => Some(decode(text).ok_or_else(|| format!("Failed to decode given salt: {text}"))?),
        None => None,
    };
    let iterations = iterations(options.remove("iterations"), name)?;
    let password = (options.remove("password"), options.remove("saltedpassword"));
    if !options.is_empty() {
        let unknown: Vec<&str> = options.into_keys().collect();
        return Err(format!("Unknown SCRAM configurations: {}", unknown.join(", ")));
    }
    let (salted, salt) = match (password, salt) {
        ((Some(password), _), salt) => {
            let salt = salt.unwrap_or_else(|| random_salt(rng));
            (hash.salted_password(password, &salt, iterations), salt)
        }
        ((None, Some(salted)), Some(salt)) => {
            (decode(salted).ok_or_else(|| format!("Failed to decode given saltedPassword: {salted}"))?, salt)
        }
        ((None, Some(_)), None) => {
            return Err("You must supply 'salt' with 'saltedpassword' to add-scram".into());
        }
        ((None, None), _) => {
            return Err("You must supply one of 'password' or 'saltedpassword' to add-scram".into());
        }
    };
    Ok(Credential::new(hash, &salted, &salt, iterations).record(hash, user))
}

/// Returns the credential of a user that Bitnami's environment variables define. The user's mechanism must be
/// a SCRAM mechanism.
pub(crate) fn credential_of(user: &PasswordCredentials, rng: &mut dyn Rng) -> UserScramCredentialRecord {
    let hash = if user.mechanism == SaslMechanism::ScramSha256 { Hash::Sha256 } else { Hash::Sha512 };
    let salt = random_salt(rng);
    Credential::of_password(hash, &user.password.0, &salt, MIN_ITERATIONS).record(hash, &user.username)
}

fn random_salt(rng: &mut dyn Rng) -> Vec<u8> {
    let mut random = Random::default();
    rng.fill_bytes(&mut random);
    random_text(&random).into_bytes()
}

/// Splits `name=value,...`. Quotes around a value are removed.
fn parse(text: &str) -> Result<BTreeMap<&str, &str>, String> {
    let option = |part| {
        let missing = || format!("No equals sign found in SCRAM component: {part}");
        let (name, value) = str::split_once(part, '=').ok_or_else(missing)?;
        let inner = value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        Ok((name, inner.unwrap_or(value)))
    };
    text.split(',').map(option).collect()
}

fn iterations(text: Option<&str>, mechanism: &str) -> Result<i32, String> {
    let Some(text) = text else { return Ok(MIN_ITERATIONS) };
    let number: i32 = text.parse().map_err(|_| format!("Failed to parse iterations count: {text}"))?;
    let limit = |sign: &str, limit: i32| {
        Err(format!(
            "The 'iterations' value must be {sign} {limit} for add-scram using {}",
            mechanism.replace('-', "_")
        ))
    };
    match number {
        ..MIN_ITERATIONS => limit(">=", MIN_ITERATIONS),
        MIN_ITERATIONS..=MAX_ITERATIONS => Ok(number),
        _ => limit("<=", MAX_ITERATIONS),
    }
}

fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(text).ok()
}

#[cfg(test)]
mod tests {
    use rand::{SeedableRng, rngs::StdRng};

    use super::*;

    fn read(text: &str) -> Result<UserScramCredentialRecord, String> {
        credential(text, &mut StdRng::seed_from_u64(1))
    }

    #[test]
    fn creates_credentials_from_passwords() {
        let given =
            read("SCRAM-SHA-512=[name=a,password=\"x=y\",salt=c2FsdA==,iterations=8192]").expect("valid");
        let salted = Hash::Sha512.salted_password("x=y", b"salt", 8192);
        assert_eq!(given, Credential::new(Hash::Sha512, &salted, b"salt", 8192).record(Hash::Sha512, "a"));
        let salted = BASE64_STANDARD.encode(salted);
        let text = format!("SCRAM-SHA-512=[name=a,saltedpassword={salted},salt=c2FsdA==,iterations=8192]");
        assert_eq!(read(&text), Ok(given));
        let random = read("SCRAM-SHA-256=[name=a,password=b]").expect("valid");
        assert_eq!((random.iterations, random.salt.len()), (4096, 25));
    }

    #[test]
    fn refuses_wrong_credentials_with_kafkas_messages() {
        let cases = [
            ("x", "Failed to find equals sign in SCRAM argument 'x'"),
            ("PLAIN=[name=a]", "The add-scram mechanism PLAIN is not supported."),
            ("SCRAM-SHA-256=name=a", "Expected configuration string to start with ["),
            ("SCRAM-SHA-256=[name=a", "Expected configuration string to end with ]"),
            ("SCRAM-SHA-256=[name]", "No equals sign found in SCRAM component: name"),
            ("SCRAM-SHA-256=[password=a]", "You must supply 'name' to add-scram"),
            ("SCRAM-SHA-256=[name=a]", "You must supply one of 'password' or 'saltedpassword' to add-scram"),
            ("SCRAM-SHA-256=[name=a,password=b,x=y]", "Unknown SCRAM configurations: x"),
            (
                "SCRAM-SHA-256=[name=a,password=b,iterations=1]",
                "The 'iterations' value must be >= 4096 for add-scram using SCRAM_SHA_256",
            ),
        ];
        for (text, message) in cases {
            assert_eq!(read(text), Err(message.into()), "{text}");
        }
    }
}
