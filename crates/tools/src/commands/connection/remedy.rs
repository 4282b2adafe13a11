//! Advice for the errors of the client, which knows nothing about the command line.

use ottla_client::Error;
use ottla_types::ErrorCode;

use super::{Connection, SERVERS, protocol};

const MAY_TAKE_EFFECT: &str = "A change can still take effect, so check the result before you repeat it";

impl Connection {
    /// Appends the remedy to an error of the client.
    pub(in crate::commands) fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        let Some(cause) = error.downcast_ref() else { return error };
        let warning = may_take_effect(cause).then(|| MAY_TAKE_EFFECT.to_owned());
        let remedies = self.remedy(cause).into_iter().chain(warning);
        remedies.fold(error, |error, remedy| anyhow::anyhow!("{error:#}. {remedy}"))
    }

    /// Returns what the user can do about an error, beyond what its message says.
    fn remedy(&self, error: &Error) -> Option<String> {
        let profile = self.profile.as_ref().map(|name| format!("The settings come from the profile {name}"));
        let remedy = match error {
            Error::Unreachable { address, .. } if self.is_advertised(address) => {
                "The cluster has advertised this address. If it is wrong, correct advertised.listeners"
            }
            Error::Unreachable { reason, .. } if reason.contains("refused") && self.is_default_address => {
                "`ottla dev` starts a local broker, and --bootstrap-server or a profile selects another cluster"
            }
            Error::Unreachable { reason, .. }
                if reason.contains("refused") || reason.contains("timed out") =>
            {
                return profile;
            }
            Error::Unreachable { .. } | Error::Malformed { .. } | Error::Handshake { .. } => {
                let is_closed =
                    matches!(error, Error::Unreachable { reason, .. } if reason.contains("closed"));
                match protocol(&self.settings) {
                    (false, false) => "If the listener needs TLS or SASL, add --tls or --user",
                    (false, true) => "If the listener needs TLS, add --tls",
                    (true, false) if is_closed => "If the listener needs SASL, add --user",
                    (true, _) => {
                        "If the listener has no TLS, leave out --tls. For a private CA, add --tls-ca"
                    }
                }
            }
            Error::Authentication { .. } => "--user, OTTLA_PASSWORD and --sasl-mechanism set them",
            _ => return remedy_for(error.code()).map(Into::into),
        };
        Some(profile.map_or(remedy.into(), |profile| format!("{remedy}. {profile}")))
    }

    /// True if an address is not one of the bootstrap servers.
    fn is_advertised(&self, address: &str) -> bool {
        !self.settings.get(SERVERS).unwrap_or_default().replace(['[', ']'], "").contains(address)
    }
}

/// True if a request has got no answer in time, unless it is the one with which each command begins.
fn may_take_effect(error: &Error) -> bool {
    match error {
        Error::Unreachable { call, .. } => call != "describeCluster",
        Error::UnknownNode { .. } => false,
        _ => error.code() == ErrorCode::REQUEST_TIMED_OUT,
    }
}

fn remedy_for(code: ErrorCode) -> Option<&'static str> {
    match code {
        ErrorCode::NON_EMPTY_GROUP | ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC => {
            Some("Stop the group's members first")
        }
        ErrorCode::LEADER_NOT_AVAILABLE | ErrorCode::REQUEST_TIMED_OUT => {
            Some("`ottla cluster status` shows which nodes are down")
        }
        ErrorCode::MISMATCHED_ENDPOINT_TYPE => Some("Use the port of a broker instead of the controller's"),
        ErrorCode::INVALID_REPLICATION_FACTOR => Some("Lower --replication-factor, or add brokers"),
        ErrorCode::INVALID_CONFIG => Some("`ottla topic describe TOPIC --all-configs` shows valid settings"),
        ErrorCode::SECURITY_DISABLED => Some("Set authorizer.class.name on all nodes to use ACLs"),
        ErrorCode::TOPIC_ALREADY_EXISTS => Some("Choose another name, or add --if-not-exists"),
        _ => None,
    }
}
