//! OAUTHBEARER (RFC 7628): the client sends a token issued by an identity provider.

use std::collections::BTreeMap;

use ottla_config::TokenValidationConfig;

use super::{
    exchange::{Refusal, SaslContext, Step},
    jwt::{self, TokenError},
};

/// Separates the parts of a message. As a message by itself, it acknowledges the server's error response.
const SEPARATOR: char = '\u{1}';

/// An exchange in progress.
#[derive(Debug, Default)]
pub(super) struct Server {
    /// The error response, if a token was rejected. Once the client acknowledges it, the exchange fails.
    refused: Option<String>,
}

impl Server {
    /// Processes a message from the client.
    pub(super) fn step(
        &mut self,
        message: &[u8],
        config: &TokenValidationConfig,
        sasl_context: &SaslContext<'_>,
    ) -> Result<Step, Refusal> {
        if let Some(error_response) = &self.refused {
            // Kafka accepts another token here, which lets a client try any number of tokens without the
            // delay that follows a failed authentication.
            return Err(match message == [SEPARATOR as u8] {
                true => Refusal::Public(error_response.clone()),
                false => Refusal::LogOnly("the client did not acknowledge its token's rejection".into()),
            });
        }
        let malformed = || Refusal::LogOnly("Invalid OAUTHBEARER client first message".into());
        let (authorization_id, token) = parse(message).ok_or_else(malformed)?;
        match jwt::check(token, config, sasl_context.keys, sasl_context.wall) {
            Ok(identity) => {
                let user = identity.principal.name();
                if !authorization_id.is_empty() && authorization_id != user {
                    return Err(Refusal::Public(format!(
                        "Authentication failed: Client requested an authorization id ({}) that is different from the \
                         token's principal name ({})",
                        authorization_id.escape_debug(),
                        user.escape_debug()
                    )));
                }
                Ok(Step::Done(Vec::new(), identity))
            }
            Err(error) => {
                let error_response = match error {
                    TokenError::MissingScope(_) => {
                        let scope = config.required_scopes.join(" ");
                        format!(r#"{{"status":"insufficient_scope", "scope":"{scope}"}}"#)
                    }
                    TokenError::NoKey(_) | TokenError::Invalid(_) => {
                        r#"{"status":"invalid_token"}"#.to_owned()
                    }
                };
                self.refused = Some(error_response.clone());
                // Report the problem now, because some clients close the connection instead of acknowledging
                // it.
                Ok(Step::Refused(error_response.into(), error))
            }
        }
    }
}

/// Returns the first message of a client.
pub(super) fn message(token: &str, extensions: &BTreeMap<String, String>) -> Vec<u8> {
    let extensions: String =
        extensions.iter().map(|(name, value)| format!("{name}={value}{SEPARATOR}")).collect();
    format!("n,,{SEPARATOR}auth=Bearer {token}{SEPARATOR}{extensions}{SEPARATOR}").into_bytes()
}

/// Returns the message that acknowledges the server's error response.
pub(super) fn confirmation() -> Vec<u8> {
    vec![SEPARATOR as u8]
}

/// Parses `n,a=ID,^Aauth=Bearer TOKEN^ANAME=VALUE^A^A`. Returns the id, which may be empty, and the token.
fn parse(message: &[u8]) -> Option<(&str, &str)> {
    let (authorization, rest) = str::from_utf8(message).ok()?.strip_prefix("n,")?.split_once(',')?;
    let authorization_id = match authorization {
        "" => "",
        named => named.strip_prefix("a=").filter(|id| !id.is_empty() && id.is_ascii())?,
    };
    let pairs = rest.strip_prefix(SEPARATOR)?.strip_suffix(SEPARATOR)?;
    let mut token = None;
    for pair in pairs.split_terminator(SEPARATOR) {
        let (name, value) = pair.split_once('=')?;
        let is_value = |byte| matches!(byte, b' '..=b'~' | b'\t' | b'\r' | b'\n');
        if !is_name(name) || value.is_empty() || !value.bytes().all(is_value) {
            return None;
        }
        if name == "auth" {
            token = Some(bearer_token(value)?);
        }
    }
    Some((authorization_id, token?))
}

fn is_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphabetic())
}

fn bearer_token(value: &str) -> Option<&str> {
    let (scheme, token) = value.split_once(' ')?;
    let token = token.trim_start_matches(' ');
    let is_token = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    let is_valid = scheme.eq_ignore_ascii_case("bearer") && !token.is_empty() && token.bytes().all(is_token);
    is_valid.then_some(token)
}

#[cfg(test)]
mod tests {
    use ottla_config::{Claim, JwksSource, Location};
    use ottla_metadata::Image;
    use ottla_types::Millis;

    use super::*;

    /// Some clients close the connection without acknowledging the error.
    #[test]
    fn reports_a_missing_key_before_the_client_confirms() {
        let url = "file:///keys".into();
        let location = Location::File("/keys".into());
        let source = JwksSource {
            url,
            location,
            tls: Default::default(),
            refresh_ms: 1,
            backoff: ottla_types::Backoff::from_millis(1, 1),
        };
        let config = TokenValidationConfig { keys: Some(source), ..TokenValidationConfig::default() };
        let image = Image::new();
        let sasl_context = SaslContext::of(&image);
        let token = jwt::unsigned_token(&BTreeMap::new(), Millis(0), 60);
        let mut server = Server::default();
        let refused = server.step(&message(&token, &BTreeMap::new()), &config, &sasl_context);
        assert!(matches!(refused, Ok(Step::Refused(_, TokenError::NoKey(_)))), "{refused:?}");
        let error_response = r#"{"status":"invalid_token"}"#;
        assert_eq!(
            server.step(&confirmation(), &config, &sasl_context),
            Err(Refusal::Public(error_response.into()))
        );
    }

    #[test]
    fn fails_when_another_token_follows_a_refused_one() {
        let config = TokenValidationConfig { user_claim: "sub".into(), ..TokenValidationConfig::default() };
        let image = Image::new();
        let claims = BTreeMap::from([("sub".to_owned(), Claim::Text("ann".into()))]);
        let send = |server: &mut Server, seconds| {
            let token = jwt::unsigned_token(&claims, Millis(0), seconds);
            server.step(&message(&token, &BTreeMap::new()), &config, &SaslContext::of(&image))
        };
        assert!(matches!(send(&mut Server::default(), 60), Ok(Step::Done(..))));
        for seconds in [60, -60] {
            let mut server = Server::default();
            assert!(matches!(send(&mut server, -60), Ok(Step::Refused(..))));
            assert!(matches!(send(&mut server, seconds), Err(Refusal::LogOnly(_))));
        }
    }

    #[test]
    fn parses_messages_of_clients() {
        let cases = [
            ("n,,|auth=Bearer a.b.||", Some(("", "a.b."))),
            ("n,a=ann,|auth=bearer a.b.c|x=1||", Some(("ann", "a.b.c"))),
            ("n,,|x=1|auth=Bearer  a||", Some(("", "a"))),
            ("n,,|auth=Basic a||", None),
            ("n,,|auth=Bearer ||", None),
            ("n,,|x=1||", None),
            ("n,,|auth=Bearer a|x||", None),
            ("n,,|auth=Bearer a|1=x||", None),
            ("n,,|auth=Bearer a b||", None),
            ("y,,|auth=Bearer a||", None),
            ("n,,auth=Bearer a", None),
        ];
        for (message, parsed) in cases {
            assert_eq!(parse(message.replace('|', "\u{1}").as_bytes()), parsed, "{message}");
        }
        let extensions = BTreeMap::from([("x".to_owned(), "1".to_owned())]);
        let message = message("a.b.c", &extensions);
        assert_eq!(String::from_utf8_lossy(&message).replace('\u{1}', "|"), "n,,|auth=Bearer a.b.c|x=1||");
        assert_eq!(parse(&message), Some(("", "a.b.c")));
    }
}
