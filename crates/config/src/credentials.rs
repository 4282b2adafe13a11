//! The SASL credentials with which this node, or a command line tool, authenticates to other nodes.

use crate::{
    bearer::{BearerCredentials, LOGIN_HANDLER},
    jaas::{JAAS, LoginModule, Secret, parse_module},
    kerberos::KerberosLogin,
    lookup::Lookup,
    mechanism::{SaslMechanism, known_names},
    msk,
    rule::RuleViolation,
};

/// Credentials for authenticating to other nodes.
#[derive(Clone, Debug, PartialEq)]
pub enum SaslCredentials {
    /// User name and password, for PLAIN and SCRAM.
    Password(PasswordCredentials),
    /// A token of an identity provider, for OAUTHBEARER.
    Bearer(BearerCredentials),
    /// A Kerberos ticket, for GSSAPI.
    Kerberos(KerberosLogin),
}

/// Credentials that consist of a user name and a password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PasswordCredentials {
    /// PLAIN, or one of the SCRAM mechanisms.
    pub mechanism: SaslMechanism,
    /// The user, or the id of a delegation token.
    pub username: String,
    /// The password, or the HMAC of a delegation token.
    pub password: Secret,
    /// True for a delegation token (KIP-48).
    pub is_token: bool,
}

impl PasswordCredentials {
    /// Creates the credentials of a user.
    pub fn new(mechanism: SaslMechanism, username: &str, password: &str) -> Self {
        Self { mechanism, username: username.into(), password: Secret(password.into()), is_token: false }
    }
}

impl SaslCredentials {
    /// Returns the mechanism.
    pub fn mechanism(&self) -> SaslMechanism {
        match self {
            Self::Password(credentials) => credentials.mechanism,
            Self::Bearer(_) => SaslMechanism::OauthBearer,
            Self::Kerberos(_) => SaslMechanism::Gssapi,
        }
    }

    /// Reads the credentials of a client. `get` looks up its properties, chiefly `sasl.mechanism` and
    /// `sasl.jaas.config`.
    ///
    /// # Errors
    /// A message that names the unusable setting and says how to fix it.
    pub fn of_client(get: Lookup<'_>) -> Result<Self, String> {
        if let Some(iam) = msk::credentials(get)? {
            return Ok(Self::Bearer(iam));
        }
        // Vendors still name the package that the handler had before Kafka 3.4.
        let moved = |class: String| class.replace(".oauthbearer.secured.", ".oauthbearer.");
        let get: Lookup<'_> = &|key| if key == LOGIN_HANDLER { get(key).map(moved) } else { get(key) };
        let name = get("sasl.mechanism").unwrap_or("GSSAPI".into());
        let mechanism = SaslMechanism::named(&name).ok_or_else(|| {
            let known = known_names();
            format!("the SASL mechanism {name} is not supported. Set sasl.mechanism to {known}")
        })?;
        let remedy = format!("Set {JAAS} to {} required ...;", mechanism.login_module());
        let text = get(JAAS).ok_or_else(|| {
            format!("Could not find a 'KafkaClient' entry in the JAAS configuration. {remedy}")
        })?;
        let module = parse_module(&text).map_err(|problem| format!("{JAAS}: {problem}. {remedy}"))?;
        // The login modules of PLAIN and SCRAM are interchangeable, as in Java, because both only pass on the
        // user name and the password.
        let fits = |known: &SaslMechanism| {
            known.login_module() == module.class
                && (*known == mechanism || known.has_password() && mechanism.has_password())
        };
        if !SaslMechanism::ALL.iter().any(fits) {
            return Err(format!("the login module {} is not supported. {remedy}", module.class));
        }
        Self::read(mechanism, "sasl.mechanism", &module, get).map_err(|violation| {
            let (first, rest) = violation.remedy.split_at(1);
            format!("{}. {}{rest}", violation.problem, first.to_uppercase())
        })
    }

    /// Reads the credentials for a mechanism. `error_prefix` is the prefix of error messages.
    pub(crate) fn read(
        mechanism: SaslMechanism,
        error_prefix: &str,
        module: &LoginModule,
        get: Lookup<'_>,
    ) -> Result<Self, RuleViolation> {
        Ok(match mechanism {
            SaslMechanism::OauthBearer => Self::Bearer(BearerCredentials::read(error_prefix, module, get)?),
            SaslMechanism::Gssapi => Self::Kerberos(KerberosLogin::read(error_prefix, module, get)?),
            _ => Self::Password(password_credentials(mechanism, error_prefix, module)?),
        })
    }
}

fn password_credentials(
    mechanism: SaslMechanism,
    error_prefix: &str,
    module: &LoginModule,
) -> Result<PasswordCredentials, RuleViolation> {
    let (Some(username), Some(password)) = (module.option("username"), module.option("password")) else {
        let name = mechanism.name();
        return Err(RuleViolation::new(
            JAAS,
            format!("{error_prefix}: the login module for {name} has no username and password"),
            "add username=\"...\" password=\"...\", with which this process authenticates to other nodes",
        ));
    };
    let is_token = module.option("tokenauth").is_some_and(|flag| flag.eq_ignore_ascii_case("true"));
    Ok(PasswordCredentials { is_token, ..PasswordCredentials::new(mechanism, username, password) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Claim, TokenSource};

    const OAUTH: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required";
    const KERBEROS: &str = "com.sun.security.auth.module.Krb5LoginModule required";
    const HANDLER: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler";

    fn credentials(mechanism: &str, module: &str, more: &[(&str, &str)]) -> Result<SaslCredentials, String> {
        SaslCredentials::of_client(&|key| match key {
            "sasl.mechanism" => Some(mechanism.into()),
            "sasl.jaas.config" => Some(module.into()),
            key => more.iter().find(|(known, _)| *known == key).map(|(_, text)| (*text).to_owned()),
        })
    }

    #[test]
    fn reads_delegation_tokens() {
        let module = "org.apache.kafka.common.security.scram.ScramLoginModule required username=a password=b tokenauth=true;";
        let token = PasswordCredentials {
            is_token: true,
            ..PasswordCredentials::new(SaslMechanism::ScramSha256, "a", "b")
        };
        assert_eq!(credentials("SCRAM-SHA-256", module, &[]), Ok(SaslCredentials::Password(token)));
    }

    #[test]
    fn reads_claims_of_unsigned_tokens() {
        let module = format!(
            "{OAUTH} unsecuredLoginStringClaim_sub=ann unsecuredLoginListClaim_scope=\"|a|b\" \
             unsecuredLoginNumberClaim_n=5 unsecuredLoginExtension_x=y;"
        );
        let Ok(SaslCredentials::Bearer(credentials)) = credentials("OAUTHBEARER", &module, &[]) else {
            panic!("no token")
        };
        let claims = [
            ("n", Claim::Number(5.0)),
            ("scope", Claim::List(vec!["a".into(), "b".into()])),
            ("sub", Claim::Text("ann".into())),
        ];
        let claims = claims.map(|(name, claim)| (name.to_owned(), claim));
        assert_eq!(credentials.source, TokenSource::Unsigned(claims.into(), 3600));
        assert_eq!(credentials.extensions["x"], "y");
    }

    #[test]
    fn reads_the_client_of_an_identity_provider() {
        let module = format!("{OAUTH} clientId=me clientSecret=secret extension_x=y;");
        let keys = [
            ("sasl.login.callback.handler.class", HANDLER),
            ("sasl.oauthbearer.token.endpoint.url", "https://login/token"),
            ("sasl.oauthbearer.scope", "kafka"),
        ];
        let read = credentials("OAUTHBEARER", &module, &keys);
        let Ok(SaslCredentials::Bearer(BearerCredentials {
            source: TokenSource::Provider(provider),
            extensions,
        })) = read
        else {
            panic!("{read:?}")
        };
        assert_eq!((&*provider.client_id, &*provider.client_secret.0), ("me", "secret"));
        assert_eq!((provider.scope.as_deref(), &*extensions["x"]), (Some("kafka"), "y"));
        let error = credentials("OAUTHBEARER", &format!("{OAUTH};"), &keys).expect_err("no client");
        assert!(error.contains("Could not find OAuth configuration"), "{error}");
        let file = credentials("OAUTHBEARER", &module, &[keys[0], (keys[1].0, "file:/token")]);
        assert!(
            matches!(file, Ok(SaslCredentials::Bearer(BearerCredentials { source: TokenSource::File(path), .. })) if path == "/token")
        );
    }

    #[test]
    fn reads_kerberos_options() {
        let module =
            format!("{KERBEROS} useKeyTab=true keyTab=\"/k\" principal=\"kafka/a@B\" serviceName=kafka;");
        let Ok(SaslCredentials::Kerberos(credentials)) = credentials("GSSAPI", &module, &[]) else {
            panic!("no login")
        };
        assert_eq!((credentials.identity.keytab.as_deref(), &*credentials.service), (Some("/k"), "kafka"));
        for (more, problem) in [
            (&[("sasl.kerberos.service.name", "other")][..], "Conflicting serviceName"),
            (&[], "No serviceName defined"),
        ] {
            let module = if more.is_empty() { format!("{KERBEROS};") } else { module.clone() };
            let error = self::credentials("GSSAPI", &module, more).expect_err(problem);
            assert!(error.contains(problem), "{error}");
        }
    }
}
