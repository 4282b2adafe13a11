//! Validates the JSON Web Tokens (RFC 7519) that identity providers issue.

mod keys;
mod well_formed;

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
pub use keys::{KeySet, KeySets};
use ottla_config::{Claim, TokenValidationConfig};
use ottla_types::Millis;
use serde_json::{Map, Value, json};

use super::exchange::Identity;

/// Strings supplied by a client are truncated to this many characters for the log.
const MAX_LOGGED_CHARS: usize = 100;
/// Maximum remaining lifetime of a token in milliseconds, about 292 years. Longer-lived tokens are rejected,
/// as in Kafka, which holds a session's lifetime as 64-bit nanoseconds. This catches an `exp` that is given
/// in milliseconds instead of seconds, and would never expire.
const MAX_LIFETIME_MS: i64 = i64::MAX / 1_000_000;

/// Reason why a token is refused. Its text is only for the log, because it could help an attacker.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// None of the provider's keys can verify the token. The cached keys may be stale and should be reloaded.
    #[error("{0}")]
    NoKey(String),
    /// The token lacks this required scope.
    #[error("the token lacks the scope {0}")]
    MissingScope(String),
    /// The token is invalid for another reason.
    #[error("{0}")]
    Invalid(String),
}

impl From<String> for TokenError {
    fn from(text: String) -> Self {
        Self::Invalid(text)
    }
}

impl From<&str> for TokenError {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

/// Checks a token. Returns the user and the time at which the token expires.
pub(super) fn check(
    token: &str,
    config: &TokenValidationConfig,
    keys: &KeySets,
    wall: Millis,
) -> Result<Identity, TokenError> {
    let mut parts = token.split('.');
    let (Some(header), Some(claims), Some(signature), None) =
        (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return Err("the token does not have three parts".into());
    };
    let signed = &token[..header.len() + 1 + claims.len()];
    let is_signed = config.keys.is_some();
    let header = parse_object(header, is_signed)?;
    let claims = parse_object(claims, is_signed)?;
    match &config.keys {
        Some(source) => {
            check_signature(&header, signed, signature, keys.get(&source.url).map(|set| &**set))?;
            well_formed::check_claims(&claims, config)?;
            check_origin(&claims, config)?;
        }
        None if signature.is_empty() && text(&header, "alg") == Some("none") => {}
        None => return Err("the token is signed, but this listener has no keys to verify it".into()),
    }
    let expires = check_time(&claims, config, wall)?;
    check_scope(&claims, config)?;
    // Kafka trims the user name only in signed tokens.
    let user =
        text(&claims, &config.user_claim).map(|user| if is_signed { well_formed::trim(user) } else { user });
    let user = user.filter(|user| !user.trim().is_empty());
    let user = user.ok_or_else(|| format!("the token has no claim {}", config.user_claim))?;
    Ok(Identity { expires: Some(expires), ..Identity::user(user) })
}

/// Verifies the signature over `signed`, the encoded header and claims. `keys` is `None` if the identity
/// provider's keys have not been loaded.
fn check_signature(
    header: &Map<String, Value>,
    signed: &str,
    signature: &str,
    keys: Option<&KeySet>,
) -> Result<(), TokenError> {
    if header.contains_key("crit") {
        return Err("the token has critical extensions (the header crit), which are not supported".into());
    }
    let content = text(header, "cty").unwrap_or_default();
    if ["jwt", "application/jwt"].iter().any(|nested| content.eq_ignore_ascii_case(nested)) {
        return Err("the header cty announces a nested token, which is not supported".into());
    }
    let algorithm = text(header, "alg").unwrap_or_default();
    let id = text(header, "kid");
    let signature = BASE64_URL_SAFE_NO_PAD.decode(signature).map_err(|_| "the signature is malformed")?;
    keys.unwrap_or(&KeySet::default()).verify(algorithm, id, signed.as_bytes(), &signature)
}

/// Truncates a string supplied by a client or a provider for the log.
fn truncate_for_log(text: &str) -> String {
    text.chars().take(MAX_LOGGED_CHARS).collect()
}

/// Checks the issuer and the audience, if expected values are configured.
fn check_origin(claims: &Map<String, Value>, config: &TokenValidationConfig) -> Result<(), TokenError> {
    if let Some(issuer) = &config.issuer
        && text(claims, "iss") != Some(issuer.as_str())
    {
        return Err(format!("the issuer of the token is not {issuer}").into());
    }
    let audiences = list(claims, "aud");
    if !config.audiences.is_empty()
        && !audiences.iter().any(|one| config.audiences.iter().any(|own| own == one))
    {
        return Err(format!("the token is for {audiences:?}, and not for {:?}", config.audiences).into());
    }
    Ok(())
}

/// Validates the time claims, and returns the time at which the token expires.
fn check_time(
    claims: &Map<String, Value>,
    config: &TokenValidationConfig,
    wall: Millis,
) -> Result<Millis, TokenError> {
    let time = |name: &str| {
        claims.get(name).and_then(Value::as_f64).map(|seconds| Millis((seconds * 1000.0) as i64))
    };
    let is_signed = config.keys.is_some();
    let issued = time("iat");
    let expires = time("exp").ok_or("the token has no claim exp")?;
    if wall.plus(-config.clock_skew_ms) >= expires {
        return Err("the token has expired".into());
    }
    if expires > wall.plus(MAX_LIFETIME_MS) {
        return Err("the token expires in more than 292 years. Its claim exp must be in seconds".into());
    }
    if is_signed {
        let issued = issued.ok_or("the token has no claim iat")?;
        if issued < Millis(0) {
            return Err("the claim iat is negative".into());
        }
        if issued > expires || time("nbf").is_some_and(|from| from > expires) {
            return Err("the claim exp is before iat or nbf".into());
        }
    }
    // As in Kafka, an `iat` in the future invalidates only unsigned tokens.
    let valid_from = if is_signed { time("nbf") } else { time("nbf").max(issued) };
    if valid_from.is_some_and(|from| from > wall.plus(config.clock_skew_ms)) {
        return Err("the token is not valid yet".into());
    }
    Ok(expires)
}

fn check_scope(claims: &Map<String, Value>, config: &TokenValidationConfig) -> Result<(), TokenError> {
    let scopes = list(claims, &config.scope_claim);
    let has =
        |required: &&String| scopes.iter().any(|scope| scope.split_whitespace().any(|one| one == *required));
    match config.required_scopes.iter().find(|required| !has(required)) {
        Some(missing) => Err(TokenError::MissingScope(missing.clone())),
        None => Ok(()),
    }
}

/// Creates an unsigned token, which is only for tests.
pub fn unsigned_token(claims: &BTreeMap<String, Claim>, wall: Millis, seconds: i64) -> String {
    let issued = wall.0 as f64 / 1000.0;
    let mut all = Map::from_iter([
        ("iat".to_owned(), json!(issued)),
        ("exp".to_owned(), json!(issued + seconds as f64)),
    ]);
    all.extend(claims.iter().map(|(name, claim)| {
        let value = match claim {
            Claim::Text(text) => json!(text),
            Claim::Number(number) => json!(number),
            Claim::List(items) => json!(items),
        };
        (name.clone(), value)
    }));
    let part = |json: Value| BASE64_URL_SAFE_NO_PAD.encode(json.to_string());
    format!("{}.{}.", part(json!({ "alg": "none" })), part(Value::Object(all)))
}

/// Returns the expiration time that a token claims, without verifying the token. `None` if it is malformed.
pub fn expiry(token: &str) -> Option<Millis> {
    // Parse it like an unsigned token, which tolerates duplicate names.
    let claims = parse_object(token.split('.').nth(1)?, false).ok()?;
    claims.get("exp")?.as_f64().map(|seconds| Millis((seconds * 1000.0) as i64))
}

/// Returns the token in the response of a token endpoint (RFC 6749, section 5.1).
///
/// # Errors
/// A message for the log.
pub fn token_in_response(text: &[u8]) -> Result<String, String> {
    let response: Value =
        serde_json::from_slice(text).map_err(|e| format!("the response is not JSON: {e}"))?;
    let token = ["access_token", "id_token"].iter().find_map(|name| response[*name].as_str());
    token.map(str::to_owned).ok_or_else(|| "the response has no access_token".into())
}

/// Parses the header or the claims. Like Kafka, this rejects duplicate member names only in signed tokens.
fn parse_object(part: &str, is_signed: bool) -> Result<Map<String, Value>, TokenError> {
    let malformed = "a part of the token is malformed";
    let json = BASE64_URL_SAFE_NO_PAD.decode(part.trim_end_matches('=')).map_err(|_| malformed)?;
    let object = serde_json::from_slice(&json).map_err(|_| malformed)?;
    if is_signed && well_formed::repeats_name(&json, &object) {
        return Err("the token has a claim or header twice".into());
    }
    Ok(object)
}

fn text<'a>(object: &'a Map<String, Value>, name: &str) -> Option<&'a str> {
    object.get(name)?.as_str()
}

/// Returns the strings of a claim that is either a string or an array.
fn list<'a>(object: &'a Map<String, Value>, name: &str) -> Vec<&'a str> {
    match object.get(name) {
        Some(Value::String(one)) => vec![one],
        Some(Value::Array(all)) => all.iter().filter_map(Value::as_str).collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_config::{JwksSource, Location};
    use proptest::prelude::*;
    use ring::{
        hmac,
        rand::SystemRandom,
        signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair},
    };

    use super::*;

    const URL: &str = "file:///keys";
    const GOOD: &str = r#"{"sub":"ann","iss":"me","aud":["x","kafka"],"iat":1,"exp":100}"#;

    fn part(json: &str) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(json)
    }

    /// An identity provider with one key.
    struct Provider {
        random: SystemRandom,
        pair: EcdsaKeyPair,
    }

    impl Provider {
        fn new() -> Self {
            let random = SystemRandom::new();
            let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
            let key = EcdsaKeyPair::generate_pkcs8(algorithm, &random).expect("a key");
            let pair = EcdsaKeyPair::from_pkcs8(algorithm, key.as_ref(), &random).expect("a valid key");
            Self { random, pair }
        }

        /// Returns the key set. `more` contains additional JSON fields of the key, such as its id.
        fn keys(&self, more: &str) -> KeySets {
            let point = self.pair.public_key().as_ref();
            let x = &point[1..33];
            let y = &point[33..];
            let x = BASE64_URL_SAFE_NO_PAD.encode(x);
            let y = BASE64_URL_SAFE_NO_PAD.encode(y);
            let text = format!(
                r#"{{"keys":[{{"kty":"oct"}},{{"kty":"EC","crv":"P-256",{more}"use":"sig","x":"{x}","y":"{y}"}}]}}"#
            );
            let set = KeySet::parse(text.as_bytes()).expect("valid");
            KeySets::from([(URL.to_owned(), Arc::new(set))])
        }

        fn sign(&self, header: &str, claims: &str) -> String {
            let signed = format!("{}.{}", part(header), part(claims));
            let signature = self.pair.sign(&self.random, signed.as_bytes()).expect("signs");
            format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature))
        }
    }

    const HEADER: &str = r#"{"alg":"ES256","kid":"k"}"#;
    const ID: &str = r#""kid":"k","#;

    fn rules() -> TokenValidationConfig {
        let source = JwksSource {
            url: URL.into(),
            location: Location::File("/keys".into()),
            tls: Default::default(),
            refresh_ms: 1,
            backoff: ottla_types::Backoff::from_millis(1, 1),
        };
        TokenValidationConfig {
            keys: Some(source),
            audiences: vec!["kafka".into()],
            issuer: Some("me".into()),
            clock_skew_ms: 1000,
            user_claim: "sub".into(),
            scope_claim: "scope".into(),
            ..TokenValidationConfig::default()
        }
    }

    #[test]
    fn accepts_only_valid_claims() {
        let provider = Provider::new();
        let keys = provider.keys(ID);
        let result =
            |claims: &str, wall| check(&provider.sign(HEADER, claims), &rules(), &keys, Millis(wall));
        let identity = result(GOOD, 50_000).expect("valid");
        assert_eq!((identity.principal.as_str(), identity.expires), ("User:ann", Some(Millis(100_000))));
        assert!(result(GOOD, 100_999).is_ok(), "clocks may differ by a second");
        let cases = [
            (GOOD.to_owned(), 101_000, "the token has expired"),
            (GOOD.replace("\"me\"", "\"you\""), 50_000, "the issuer of the token is not me"),
            (GOOD.replace("\"iss\"", "\"is\""), 50_000, "the issuer of the token is not me"),
            (GOOD.replace("kafka", "y"), 50_000, "the token is for"),
            (GOOD.replace("\"aud\"", "\"au\""), 50_000, "the token is for"),
            (GOOD.replace("\"iat\":1,", ""), 50_000, "the token has no claim iat"),
            (GOOD.replace("\"exp\"", "\"ex\""), 50_000, "the token has no claim exp"),
            (GOOD.replace("\"exp\"", "\"nbf\":99,\"exp\""), 50_000, "the token is not valid yet"),
            (GOOD.replace("ann", " "), 50_000, "the token has no claim sub"),
        ];
        for (claims, wall, problem) in cases {
            let refused = result(&claims, wall).expect_err(problem);
            assert!(refused.to_string().contains(problem), "{claims}: {refused:?}");
        }
    }

    #[test]
    fn refuses_signed_token_when_it_is_malformed() {
        let provider = Provider::new();
        let keys = provider.keys(ID);
        let result = |header: &str, claims: &str| {
            check(&provider.sign(header, claims), &rules(), &keys, Millis(100_000))
                .map_err(|error| error.to_string())
        };
        let with = |more: &str| GOOD.replace('}', &format!(",{more}}}"));
        for more in [r#""nbf":null"#, r#""scope":["a","b"]"#, r#""scope":"a a""#, r#""scope":1"#] {
            assert!(result(HEADER, &with(more)).is_ok(), "{more}");
        }
        let cases = [
            (with(r#""nbf":"999""#), "nbf is not a number"),
            (with(r#""nbf":101"#), "exp is before"),
            (with(r#""jti":1"#), "jti is not a string"),
            (with(r#""sub":"admin""#), "twice"),
            (with(r#""scope":" ""#), "the claim scope"),
            (with(r#""scope":["a","a "]"#), "the claim scope"),
            (with(r#""scope":["a",1]"#), "the claim scope"),
            (GOOD.replace("\"x\"", "1"), "the claim aud"),
            (GOOD.replace(":100", ":1800000000000"), "must be in seconds"),
            (GOOD.replace(":1,", ":-1,"), "iat is negative"),
            (GOOD.replace(":1,", ":101,"), "exp is before"),
        ];
        for (claims, cause) in cases {
            let refused = result(HEADER, &claims).expect_err(cause);
            assert!(refused.contains(cause), "{claims}: {refused}");
        }
        for header in [r#"{"alg":"ES256","cty":"JWT"}"#, r#"{"alg":"none","alg":"ES256"}"#] {
            assert!(result(header, GOOD).is_err(), "{header}");
        }
    }

    #[test]
    fn trims_user_when_the_token_is_signed() {
        let provider = Provider::new();
        let token = provider.sign(HEADER, &GOOD.replace("ann", " a n\\t"));
        let identity = check(&token, &rules(), &provider.keys(ID), Millis(0)).expect("valid");
        assert_eq!(identity.principal.as_str(), "User:a n");
    }

    #[test]
    fn accepts_only_signatures_of_the_provider() {
        let provider = Provider::new();
        let other = Provider::new();
        let keys = provider.keys(ID);
        let unsigned = format!("{}.{}.", part(r#"{"alg":"none"}"#), part(GOOD));
        let error = |token: &str| {
            check(token, &rules(), &keys, Millis(0)).err().map(|error| matches!(error, TokenError::NoKey(_)))
        };
        let token = provider.sign(HEADER, GOOD);
        assert_eq!(error(&token), None);
        assert_eq!(error(&other.sign(HEADER, GOOD)), Some(false));
        assert_eq!(error(&unsigned), Some(true));
        assert_eq!(error(&token[..token.len() - 4]), Some(false));
        assert_eq!(error(&format!("{token}.")), Some(false));
        assert_eq!(error(&provider.sign(r#"{"alg":"ES256","kid":"k","crit":["b64"]}"#, GOOD)), Some(false));
        // The provider may have a new key.
        assert_eq!(error(&provider.sign(r#"{"alg":"ES256","kid":"new"}"#, GOOD)), Some(true));
        assert!(check(&token, &rules(), &KeySets::default(), Millis(0)).is_err());
        // Without keys, only unsigned tokens are valid.
        let open = TokenValidationConfig { keys: None, ..rules() };
        assert!(check(&unsigned, &open, &keys, Millis(50_000)).is_ok());
        assert!(check(&token, &open, &keys, Millis(50_000)).is_err());
    }

    #[test]
    fn needs_no_key_id_in_tokens_but_in_keys() {
        let provider = Provider::new();
        let result =
            |header, key| check(&provider.sign(header, GOOD), &rules(), &provider.keys(key), Millis(0));
        assert!(result(r#"{"alg":"ES256"}"#, ID).is_ok());
        assert!(result(r#"{"alg":"ES256"}"#, "").is_ok());
        assert!(result(HEADER, "").is_err(), "the token names a key that does not exist");
        assert!(result(HEADER, r#""kid":"k","alg":"ES384","#).is_err(), "the key is for another algorithm");
    }

    /// An attacker knows the public key, and uses it as the secret of an HMAC.
    #[test]
    fn refuses_public_keys_as_secrets() {
        let provider = Provider::new();
        let keys = provider.keys(ID);
        for secret in [provider.pair.public_key().as_ref(), &provider.pair.public_key().as_ref()[1..]] {
            let signed = format!("{}.{}", part(r#"{"alg":"HS256","kid":"k"}"#), part(GOOD));
            let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), signed.as_bytes());
            let token = format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(tag));
            assert!(check(&token, &rules(), &keys, Millis(0)).is_err());
        }
    }

    #[test]
    fn creates_unsigned_tokens_that_it_accepts() {
        let claims =
            [("sub", Claim::Text("ann".into())), ("scope", Claim::List(vec!["a".into(), "b".into()]))];
        let claims = claims.map(|(name, claim)| (name.to_owned(), claim)).into();
        let token = unsigned_token(&claims, Millis(5000), 10);
        let scope_claim = "scope".to_owned();
        let user_claim = "sub".to_owned();
        let wants = |scope: &str| TokenValidationConfig {
            required_scopes: vec![scope.into()],
            scope_claim: scope_claim.clone(),
            user_claim: user_claim.clone(),
            ..TokenValidationConfig::default()
        };
        let identity = check(&token, &wants("b"), &KeySets::default(), Millis(5000)).expect("valid");
        assert_eq!((identity.expires, expiry(&token)), (Some(Millis(15_000)), Some(Millis(15_000))));
        let refused =
            check(&token, &wants("c"), &KeySets::default(), Millis(5000)).expect_err("no such scope");
        assert_eq!(refused, TokenError::MissingScope("c".to_owned()));
        assert!(check(&token, &wants("b"), &KeySets::default(), Millis(4000)).is_err(), "from the future");
    }

    #[test]
    fn finds_the_token_in_a_response() {
        assert_eq!(token_in_response(br#"{"access_token":"a.b.c","id_token":"x"}"#).as_deref(), Ok("a.b.c"));
        assert_eq!(token_in_response(br#"{"id_token":"x"}"#).as_deref(), Ok("x"));
        assert!(token_in_response(br#"["access_token"]"#).is_err());
        assert!(token_in_response(b"<html>").is_err());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(256))]

        #[test]
        fn refuses_changed_tokens(at in 0_usize..400, to in "[A-Za-z0-9_-]") {
            let provider = Provider::new();
            let token = provider.sign(HEADER, GOOD);
            let at = at % token.len();
            let mut changed = token.clone();
            changed.replace_range(at..=at, &to);
            let keys = provider.keys(ID);
            // The last character of a part has unused bits, but the decoder rejects changes to those too.
            prop_assert_eq!(check(&changed, &rules(), &keys, Millis(0)).is_ok(), changed == token);
        }

        #[test]
        fn reads_any_json_without_a_panic(header in "[{}\\[\\]\":a-c0-9,.-]{0,20}", claims in "[ -~]{0,30}") {
            let token = format!("{}.{}.", part(&header), part(&claims));
            let _ = check(&token, &rules(), &KeySets::default(), Millis(0));
            let _ = (KeySet::parse(claims.as_bytes()), expiry(&token));
        }
    }
}
