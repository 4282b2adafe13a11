//! PLAIN (RFC 4616): the client sends user name and password.

use std::collections::BTreeMap;

use ottla_config::Secret;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use super::exchange::{Identity, Refusal, Step};

/// Returns the only message of a client: authorization id (empty), user name and password.
pub(super) fn message(username: &str, password: &str) -> Vec<u8> {
    format!("\0{username}\0{password}").into_bytes()
}

/// Verifies the client's message, with the same error messages as Kafka.
pub(super) fn check(message: &[u8], users: &BTreeMap<String, Secret>) -> Result<Step, Refusal> {
    let text = String::from_utf8_lossy(message);
    let parts: Vec<&str> = text.splitn(4, '\0').collect();
    let [authorization_id, username, password] = parts[..] else {
        let count = parts.len();
        return Err(Refusal::Public(format!("Invalid SASL/PLAIN response: expected 3 tokens, got {count}")));
    };
    let failed = |why: &str| Refusal::Public(format!("Authentication failed: {why}"));
    if username.is_empty() {
        return Err(failed("username not specified"));
    }
    if password.is_empty() {
        return Err(failed("password not specified"));
    }
    if !is_password(users.get(username), password) {
        return Err(failed("Invalid username or password"));
    }
    if !authorization_id.is_empty() && authorization_id != username {
        return Err(failed("Client requested an authorization id that is different from username"));
    }
    Ok(Step::Done(Vec::new(), Identity::user(username)))
}

/// Compares passwords in constant time, so that timing reveals neither where they differ nor whether the user
/// exists.
fn is_password(expected: Option<&Secret>, password: &str) -> bool {
    let given = Sha256::digest(password);
    let known = Sha256::digest(expected.map_or("", |secret| &secret.0));
    bool::from(given.ct_eq(&known)) && expected.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(message: &str) -> Result<Step, Refusal> {
        let users = [("ann", "secret"), ("none", "")].map(|(name, text)| (name.into(), Secret(text.into())));
        check(message.as_bytes(), &BTreeMap::from(users))
    }

    #[test]
    fn accepts_only_the_right_password() {
        for message in ["\0ann\0secret", "ann\0ann\0secret"] {
            assert_eq!(answer(message), Ok(Step::Done(Vec::new(), Identity::user("ann"))));
        }
        let cases = [
            ("\0ann\0wrong", "Authentication failed: Invalid username or password"),
            ("\0eve\0secret", "Authentication failed: Invalid username or password"),
            ("\0none\0", "Authentication failed: password not specified"),
            ("\0\0secret", "Authentication failed: username not specified"),
            (
                "eve\0ann\0secret",
                "Authentication failed: Client requested an authorization id that is different from username",
            ),
            ("ann", "Invalid SASL/PLAIN response: expected 3 tokens, got 1"),
            ("\0a\0b\0c\0d", "Invalid SASL/PLAIN response: expected 3 tokens, got 4"),
        ];
        for (message, text) in cases {
            assert_eq!(answer(message), Err(Refusal::Public(text.into())), "{message:?}");
        }
    }
}
