//! The `sasl.oauthbearer.*` settings (KIP-255, KIP-768): how a listener validates the tokens of clients, and
//! how this node obtains its own token.

use std::{collections::BTreeMap, time::Duration};

use ottla_types::{Backoff, Millis};

use crate::{
    KeyStoreConfig, TlsConfig,
    jaas::{LoginModule, Secret},
    location::{HttpUrl, Location},
    lookup::Lookup,
    rule::{RuleViolation, custom_class_violation},
};

pub(crate) const SERVER_HANDLER: &str = "sasl.server.callback.handler.class";
pub(crate) const LOGIN_HANDLER: &str = "sasl.login.callback.handler.class";
const VALIDATOR: &str = "sasl.oauthbearer.jwt.validator.class";
const RETRIEVER: &str = "sasl.oauthbearer.jwt.retriever.class";
pub(crate) const KEYS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
pub(crate) const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
const AUDIENCE: &str = "sasl.oauthbearer.expected.audience";
const ISSUER: &str = "sasl.oauthbearer.expected.issuer";

/// Java package of Kafka's OAuth classes. If no callback handler class is set, Kafka uses unsigned tokens,
/// which are meant for tests.
const PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer.";

/// Settings with which a listener validates the tokens of clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TokenValidationConfig {
    /// Source of the keys that verify token signatures. `None` if tokens must be unsigned, which is only
    /// meant for tests.
    pub keys: Option<JwksSource>,
    /// A token must be for one of these audiences. Empty if any audience is accepted.
    pub audiences: Vec<String>,
    /// Issuer of the tokens. `None` if any issuer is accepted.
    pub issuer: Option<String>,
    /// Tolerated clock skew in milliseconds.
    pub clock_skew_ms: i64,
    /// Name of the claim that holds the user name.
    pub user_claim: String,
    /// Name of the claim that holds the scopes.
    pub scope_claim: String,
    /// Scopes that a token must have.
    pub required_scopes: Vec<String>,
}

/// An identity provider's JSON Web Key Set (JWKS), which holds the keys that verify its tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JwksSource {
    /// The URL as configured. Sources with the same URL have the same keys.
    pub url: String,
    /// The parsed URL.
    pub location: Location,
    /// TLS settings for `https`.
    pub tls: TlsConfig,
    /// Interval in milliseconds at which the key set is reloaded.
    pub refresh_ms: i64,
    /// Backoff after a failed attempt.
    pub backoff: Backoff,
}

/// Settings for authenticating to another node with an OAuth token.
#[derive(Clone, Debug, PartialEq)]
pub struct BearerCredentials {
    /// Source of the token.
    pub source: TokenSource,
    /// SASL extensions that are sent along with the token (KIP-342).
    pub extensions: BTreeMap<String, String>,
}

/// Source of this node's token.
#[derive(Clone, Debug, PartialEq)]
pub enum TokenSource {
    /// The node creates an unsigned token with these claims and this lifetime in seconds.
    Unsigned(BTreeMap<String, Claim>, i64),
    /// The token is read from this file, which another program keeps up to date.
    File(String),
    /// An identity provider issues tokens in exchange for client credentials.
    Provider(Box<TokenProvider>),
    /// The process signs a token for Amazon MSK with its AWS credentials.
    MskIam,
}

/// Value of a claim in an unsigned token.
#[derive(Clone, Debug, PartialEq)]
pub enum Claim {
    /// A string.
    Text(String),
    /// A number.
    Number(f64),
    /// A list of strings.
    List(Vec<String>),
}

/// Settings for requesting a token with OAuth's client credentials grant (RFC 6749, section 4.4).
#[derive(Clone, Debug, PartialEq)]
pub struct TokenProvider {
    /// Address of the token endpoint.
    pub address: HttpUrl,
    /// TLS settings for `https`.
    pub tls: TlsConfig,
    /// Id of this client.
    pub client_id: String,
    /// Secret of this client.
    pub client_secret: Secret,
    /// Scope of the token.
    pub scope: Option<String>,
    /// True if the client id and secret are URL-encoded before they are sent, as RFC 6749 requires.
    pub encodes_client: bool,
    /// When the token is refreshed.
    pub refresh: TokenRefresh,
    /// Timeouts of the request.
    pub timeouts: HttpTimeouts,
    /// Backoff after a failed request: `sasl.login.retry.backoff.*`.
    pub backoff: Backoff,
}

/// Timeouts of a request to an identity provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HttpTimeouts {
    /// Timeout for connecting, including the TLS handshake.
    pub connect: Duration,
    /// Timeout from the established connection to the last byte of the response.
    pub read: Duration,
}

impl Default for HttpTimeouts {
    fn default() -> Self {
        Self { connect: Duration::from_secs(10), read: Duration::from_secs(10) }
    }
}

/// `sasl.login.refresh.*`: when this node refreshes its token (KIP-255).
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct TokenRefresh {
    /// Fraction of a token's lifetime after which it is refreshed.
    pub factor: f64,
    /// Maximum random jitter that is added to `factor`.
    pub jitter: f64,
    /// Minimum time in milliseconds for which a token is used.
    pub min_period_ms: i64,
    /// Minimum time in milliseconds between the refresh of a token and its expiry.
    pub buffer_ms: i64,
}

impl TokenRefresh {
    /// Returns the delay in milliseconds until a token with a lifetime of `lifetime_ms` is refreshed.
    /// `random` is a random number that determines the jitter.
    pub fn after_ms(&self, lifetime_ms: i64, random: u64) -> i64 {
        let share = self.factor + self.jitter * (random as f64 / u64::MAX as f64);
        let delay_ms = (lifetime_ms as f64 * share.clamp(0.0, 1.0)) as i64;
        let latest = lifetime_ms - self.buffer_ms;
        // As in Kafka, both minimums are ignored if the lifetime is too short to satisfy both.
        if self.min_period_ms > latest { delay_ms } else { delay_ms.clamp(self.min_period_ms, latest) }
    }

    /// Reads the settings. The defaults are repeated here because the client properties of command line tools
    /// do not get them from the table of settings.
    fn read(get: Lookup<'_>) -> Self {
        let number = |name: &str, default: f64| {
            let text = get(&format!("sasl.login.refresh.{name}"));
            text.and_then(|text| text.parse::<f64>().ok()).unwrap_or(default).max(0.0)
        };
        Self {
            factor: number("window.factor", 0.8),
            jitter: number("window.jitter", 0.05),
            min_period_ms: (number("min.period.seconds", 60.0) * 1000.0) as i64,
            buffer_ms: (number("buffer.seconds", 300.0) * 1000.0) as i64,
        }
    }
}

impl TokenValidationConfig {
    /// Reads the token validation settings of a listener. `error_prefix` is the prefix of error messages.
    pub(crate) fn read(
        error_prefix: &str,
        module: &LoginModule,
        get: Lookup<'_>,
    ) -> Result<Self, RuleViolation> {
        let unsigned = "internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler";
        let handler = class(get, SERVER_HANDLER, &["OAuthBearerValidatorCallbackHandler", unsigned])?;
        if handler.is_none_or(|name| name == unsigned) {
            return Ok(Self::unsigned(module));
        }
        class(get, VALIDATOR, &["DefaultJwtValidator", "BrokerJwtValidator"])?;
        let missing = |key: &'static str, purpose: &str| {
            let problem = format!(
                "{error_prefix}: The OAuth validator for the broker requires \"{key}\" to be configured so that {purpose}, but \
                 it was not set"
            );
            RuleViolation::new(key, problem, format!("set {key}, as \"OAuth\" in docs/sasl.md shows"))
        };
        let url = get(KEYS_URL).ok_or_else(|| missing(KEYS_URL, "JWT signatures can be verified"))?;
        let allows = |name: &str| {
            get(&format!("sasl.oauthbearer.allow.unverified.{name}")).is_some_and(|flag| flag == "true")
        };
        let audiences: Vec<String> = list(get(AUDIENCE).unwrap_or_default());
        if audiences.is_empty() && !allows("audience") {
            return Err(missing(AUDIENCE, "the token's audience (\"aud\") claim can be verified"));
        }
        let issuer = get(ISSUER);
        if issuer.is_none() && !allows("issuer") {
            return Err(missing(ISSUER, "the token's issuer (\"iss\") claim can be verified"));
        }
        let number = |key: &str| get(key).and_then(|text| text.parse::<i64>().ok()).unwrap_or(0);
        let source = JwksSource {
            location: locate(KEYS_URL, error_prefix, &url)?,
            url,
            tls: provider_tls(module),
            refresh_ms: number("sasl.oauthbearer.jwks.endpoint.refresh.ms"),
            // A shorter backoff would flood the identity provider.
            backoff: Backoff::from_millis(
                number("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms").max(100),
                number("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms").max(100),
            ),
        };
        Ok(Self {
            keys: Some(source),
            audiences,
            issuer,
            clock_skew_ms: number("sasl.oauthbearer.clock.skew.seconds").saturating_mul(1000),
            user_claim: get("sasl.oauthbearer.sub.claim.name").unwrap_or("sub".into()),
            scope_claim: get("sasl.oauthbearer.scope.claim.name").unwrap_or("scope".into()),
            required_scopes: Vec::new(),
        })
    }

    /// Reads the settings for unsigned tokens, which are options of the login module.
    fn unsigned(module: &LoginModule) -> Self {
        let option = |name: &str, default: &str| {
            module.option(&format!("unsecuredValidator{name}")).unwrap_or(default).to_owned()
        };
        Self {
            clock_skew_ms: option("AllowableClockSkewMs", "0").parse().unwrap_or(0),
            user_claim: option("PrincipalClaimName", "sub"),
            scope_claim: option("ScopeClaimName", "scope"),
            required_scopes: option("RequiredScope", "").split_whitespace().map(str::to_owned).collect(),
            ..Self::default()
        }
    }
}

impl BearerCredentials {
    /// Reads the settings with which this node or a command line tool obtains its token.
    pub(crate) fn read(
        error_prefix: &str,
        module: &LoginModule,
        get: Lookup<'_>,
    ) -> Result<Self, RuleViolation> {
        let extensions = |prefix: &str| {
            let extension = |(name, value): (&String, &Secret)| {
                Some((name.strip_prefix(prefix)?.into(), value.0.clone()))
            };
            module.options.iter().filter_map(extension).collect()
        };
        if class(get, LOGIN_HANDLER, &["OAuthBearerLoginCallbackHandler"])?.is_none() {
            return Ok(Self {
                source: TokenSource::unsigned(error_prefix, module)?,
                extensions: extensions("unsecuredLoginExtension_"),
            });
        }
        let retrievers = ["DefaultJwtRetriever", "ClientCredentialsJwtRetriever", "FileJwtRetriever"];
        class(get, RETRIEVER, &retrievers)?;
        let url = get(TOKEN_URL).ok_or_else(|| {
            let problem =
                format!("{error_prefix}: The OAuth configuration option {TOKEN_URL} value is required");
            RuleViolation::new(
                TOKEN_URL,
                problem,
                "set the URL of the provider's token endpoint, or of a file with a token",
            )
        })?;
        let source = match locate(TOKEN_URL, error_prefix, &url)? {
            Location::File(path) => TokenSource::File(path),
            Location::Web(address) => {
                TokenSource::Provider(Box::new(TokenProvider::read(error_prefix, module, get, address)?))
            }
        };
        Ok(Self { source, extensions: extensions("extension_") })
    }
}

impl TokenSource {
    /// Reads the claims of an unsigned token, such as `unsecuredLoginStringClaim_sub="admin"`.
    fn unsigned(error_prefix: &str, module: &LoginModule) -> Result<Self, RuleViolation> {
        let claim = |(name, value): (&String, &Secret)| {
            let (kind, name) = name.strip_prefix("unsecuredLogin")?.split_once("Claim_")?;
            let value = &value.0;
            let claim = match kind {
                "String" => Claim::Text(value.clone()),
                "Number" => Claim::Number(value.trim().parse().ok()?),
                "List" => {
                    // The first character of the value is the separator.
                    let separator = value.chars().next()?;
                    Claim::List(value[separator.len_utf8()..].split(separator).map(str::to_owned).collect())
                }
                _ => return None,
            };
            Some((name.to_owned(), claim))
        };
        let claims: BTreeMap<String, Claim> = module.options.iter().filter_map(claim).collect();
        let user = module.option("unsecuredLoginPrincipalClaimName").unwrap_or("sub");
        if !claims.contains_key(user) {
            let problem = format!("{error_prefix}: the login module for OAUTHBEARER names no user");
            let remedy = format!(
                "add unsecuredLoginStringClaim_{user}=\"...\" for an unsigned token, or set {LOGIN_HANDLER} to \
                 {PACKAGE}OAuthBearerLoginCallbackHandler"
            );
            return Err(RuleViolation::new("sasl.jaas.config", problem, remedy));
        }
        let seconds = module.option("unsecuredLoginLifetimeSeconds").and_then(|text| text.parse().ok());
        Ok(Self::Unsigned(claims, seconds.unwrap_or(3600)))
    }
}

impl TokenProvider {
    fn read(
        error_prefix: &str,
        module: &LoginModule,
        get: Lookup<'_>,
        address: HttpUrl,
    ) -> Result<Self, RuleViolation> {
        let either = |key: &'static str, option: &str| {
            let text = get(key).or_else(|| module.option(option).map(str::to_owned));
            text.ok_or_else(|| {
                let problem = format!(
                    "{error_prefix}: Could not find OAuth configuration for {key} or OAuth JAAS configuration for {option}"
                );
                RuleViolation::new(key, problem, format!("set {key}. Ottla has no client assertions"))
            })
        };
        let time =
            |name: &str| get(&format!("sasl.login.{name}.ms"))?.parse().ok().map(Duration::from_millis);
        // In Kafka, 0 means no timeout. Ottla uses the default instead, because a provider that hangs would
        // otherwise block all authentication.
        let timeout = |name: &str, default| time(name).filter(|limit| !limit.is_zero()).unwrap_or(default);
        let default = HttpTimeouts::default();
        Ok(Self {
            address,
            tls: provider_tls(module),
            client_id: either("sasl.oauthbearer.client.credentials.client.id", "clientId")?,
            client_secret: Secret(either(
                "sasl.oauthbearer.client.credentials.client.secret",
                "clientSecret",
            )?),
            scope: either("sasl.oauthbearer.scope", "scope").ok(),
            encodes_client: get("sasl.oauthbearer.header.urlencode").is_some_and(|flag| flag == "true"),
            refresh: TokenRefresh::read(get),
            timeouts: HttpTimeouts {
                connect: timeout("connect.timeout", default.connect),
                read: timeout("read.timeout", default.read),
            },
            // The defaults are repeated here for command line tools, whose client properties have none.
            backoff: Backoff::from_millis(
                time("retry.backoff").map_or(100, |first| Millis::from(first).0),
                time("retry.backoff.max").map_or(10_000, |max| Millis::from(max).0),
            ),
        })
    }
}

/// Returns the entry of `supported` that the setting `key` names, or `None` if it is not set. The entries are
/// relative to Kafka's OAuth package. Any other class is refused, even one with the same name in another
/// package.
fn class<'a>(
    get: Lookup<'_>,
    key: &'static str,
    supported: &[&'a str],
) -> Result<Option<&'a str>, RuleViolation> {
    let Some(name) = get(key) else { return Ok(None) };
    match supported.iter().find(|known| name.strip_prefix(PACKAGE) == Some(known)) {
        Some(known) => Ok(Some(known)),
        None => Err(custom_class_violation(key, &name, format!("set {key} to {PACKAGE}{}", supported[0]))),
    }
}

/// Parses `url`, the value of the setting `key`. The error hides any password in the URL.
fn locate(key: &'static str, error_prefix: &str, url: &str) -> Result<Location, RuleViolation> {
    Location::parse(url).map_err(|mistake| {
        let url = Location::without_password(url);
        let problem = format!(
            "{error_prefix}: The OAuth configuration option {key} contains a URL ({url}) that {mistake}"
        );
        RuleViolation::new(key, problem, "write it as https://login.example.com/keys")
    })
}

fn list(text: String) -> Vec<String> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

/// Returns the TLS settings for requests to an identity provider. As in Kafka, they are options of the login
/// module.
fn provider_tls(module: &LoginModule) -> TlsConfig {
    let text = |key: &str| module.option(key).filter(|text| !text.is_empty()).map(str::to_owned);
    let raw_text = |key: &str| module.option(key).map(str::to_owned);
    TlsConfig {
        key_store: KeyStoreConfig::of_keys(raw_text),
        key: text("ssl.keystore.key"),
        key_password: text("ssl.key.password"),
        trust_store: KeyStoreConfig::of_trust(raw_text),
        protocols: vec!["TLSv1.2".into(), "TLSv1.3".into()],
        checks_host_names: module.option("ssl.endpoint.identification.algorithm") != Some(""),
        ..TlsConfig::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds after which a token is refreshed, given these values of `sasl.login.refresh.*`.
    fn after(settings: &[(&str, &str)], lifetime: i64, random: u64) -> i64 {
        let get = |key: &str| {
            let name = key.strip_prefix("sasl.login.refresh.")?;
            settings.iter().find(|(known, _)| *known == name).map(|(_, text)| (*text).to_owned())
        };
        TokenRefresh::read(&get).after_ms(lifetime * 1000, random) / 1000
    }

    #[test]
    fn replaces_a_token_within_the_window() {
        assert_eq!((after(&[], 3600, 0), after(&[], 3600, u64::MAX)), (2880, 3060));
        assert_eq!(after(&[("window.factor", "0.5"), ("window.jitter", "0.25")], 3600, u64::MAX), 2700);
        assert_eq!(after(&[], 1000, 0), 700, "five minutes remain");
        assert_eq!(after(&[("buffer.seconds", "400")], 1000, 0), 600);
        assert_eq!(after(&[("min.period.seconds", "3000")], 3600, 0), 3000);
        assert_eq!(after(&[], 300, 0), 240, "the lifetime is too short for both minimums");
        assert_eq!(after(&[("window.factor", "7")], 300, 0), 300, "never after the expiry");
        assert_eq!(after(&[], 0, 0), 0);
    }
}
