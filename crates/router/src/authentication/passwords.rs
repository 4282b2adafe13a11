//! Checks passwords that arrive over HTTP. It runs both the client side and the server side of a SASL
//! exchange in process, so that the same rules apply as for Kafka clients.

use ottla_config::{PasswordCredentials, SaslListener, SaslMechanism, SaslMechanismConfig, Secret};
use ottla_security_core::{
    Principal,
    sasl::{
        Authentication, Client, Stage,
        scram::{Credential, Hash},
    },
};

use super::Authenticator;

/// A password or token that a listener has accepted.
pub struct AcceptedPassword {
    /// The user.
    pub user: Principal,
    /// Milliseconds after which a client would have to authenticate again, or 0.
    pub lifetime_ms: i64,
    listener: String,
    mechanism: SaslMechanism,
    credentials: CredentialSnapshot,
}

/// The credentials that an authentication was based on. The authentication stays valid only as long as they
/// do.
#[derive(PartialEq)]
enum CredentialSnapshot {
    Token(Secret),
    /// All stored credentials of a user, so that changing the password for one SCRAM hash also invalidates
    /// authentications that used the other.
    Stored {
        plain: Option<Secret>,
        scram: Vec<Credential>,
    },
}

impl Authenticator {
    /// Checks a password with each mechanism of a listener. With an empty name, the password is an OAuth
    /// token. May block.
    #[must_use]
    pub fn check_password(&self, listener: &str, name: &str, password: &str) -> Option<AcceptedPassword> {
        let sasl_config = self.listener_config(listener);
        sasl_config.mechanisms.iter().find_map(|mechanism_config| {
            let mechanism = mechanism_config.mechanism;
            // The credentials are read first, so that a change during the exchange invalidates the result.
            let credentials = match (mechanism, name) {
                (SaslMechanism::OauthBearer, "") => CredentialSnapshot::Token(Secret(password.into())),
                (SaslMechanism::OauthBearer | SaslMechanism::Gssapi, _) | (_, "") => return None,
                _ => self.stored_credentials(mechanism_config, name),
            };
            let (user, lifetime_ms) = self.exchange(&sasl_config, mechanism, name, password)?;
            Some(AcceptedPassword { user, lifetime_ms, listener: listener.into(), mechanism, credentials })
        })
    }

    /// True if the user's credentials are unchanged, or the token is still valid.
    #[must_use]
    pub fn still_accepts(&self, checked: &AcceptedPassword) -> bool {
        let sasl_config = self.listener_config(&checked.listener);
        sasl_config.mechanism(checked.mechanism.name()).is_some_and(|mechanism_config| {
            match &checked.credentials {
                CredentialSnapshot::Token(token) => self
                    .exchange(&sasl_config, checked.mechanism, "", &token.0)
                    .is_some_and(|it| it.0 == checked.user),
                stored => *stored == self.stored_credentials(mechanism_config, checked.user.name()),
            }
        })
    }

    fn stored_credentials(&self, mechanism_config: &SaslMechanismConfig, name: &str) -> CredentialSnapshot {
        let image = self.image.load();
        let of_hash = |hash: Hash| image.security.scram.get(&(name.to_owned(), hash.id()));
        let scram = [Hash::Sha256, Hash::Sha512].into_iter().filter_map(of_hash).map(Credential::from);
        CredentialSnapshot::Stored {
            plain: mechanism_config.users.get(name).cloned(),
            scram: scram.collect(),
        }
    }

    /// Runs both sides of a SASL exchange. Returns the user and the session lifetime in milliseconds.
    fn exchange(
        &self,
        sasl_config: &SaslListener,
        mechanism: SaslMechanism,
        name: &str,
        password: &str,
    ) -> Option<(Principal, i64)> {
        let (mut client, mut token) = match mechanism {
            SaslMechanism::OauthBearer => Client::with_token(password, &Default::default()),
            other => Client::with_password(&PasswordCredentials::new(other, name, password), &self.random()),
        };
        let mut sasl = Authentication::default();
        // 1 is the version of SaslHandshake.
        sasl.handshake(sasl_config, mechanism.name(), 1).ok()?;
        loop {
            let accepted = self.check(&mut sasl, sasl_config, &token).ok()?;
            if sasl.stage() == Stage::Requests {
                // A token may be accepted just after it has expired. Its remaining lifetime is then 0, which
                // the caller would interpret as unlimited.
                let is_expired = sasl.is_expired(self.clock.ticks().plus(1));
                return if is_expired {
                    None
                } else {
                    Some((sasl.principal()?.clone(), accepted.lifetime_ms))
                };
            }
            token = client.answer(&accepted.token).ok()??;
        }
    }
}
