//! The client properties for IAM access control of Amazon MSK, as AWS's library for Java defines them.

use std::collections::BTreeMap;

use crate::{
    BearerCredentials, SaslMechanism, Secret, TokenSource,
    bearer::LOGIN_HANDLER,
    jaas::{JAAS, parse_module},
    lookup::Lookup,
};

pub(crate) const CLIENT_HANDLER: &str = "sasl.client.callback.handler.class";

/// AWS's own SASL mechanism. A listener that has it also accepts the same signature with OAUTHBEARER.
const MECHANISM: &str = "AWS_MSK_IAM";
const MODULE: &str = "software.amazon.msk.auth.iam.IAMLoginModule";
const HANDLERS: [&str; 2] = [
    "software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler",
    "software.amazon.msk.auth.iam.IAMClientCallbackHandler",
];
/// The options of the login module that do not affect who authenticates.
const HARMLESS_OPTIONS: [&str; 3] = ["awsDebugCreds", "awsMaxBackOffTimeMs", "awsMaxRetries"];

/// The credentials and the region that AWS's variables, files and metadata services give to this process.
#[derive(Debug)]
pub struct AwsIdentity {
    /// The access key id.
    pub key_id: String,
    /// The secret access key.
    pub secret_key: Secret,
    /// The session token of temporary credentials.
    pub session_token: Option<Secret>,
    /// `AWS_REGION` or `AWS_DEFAULT_REGION`.
    pub region: Option<String>,
}

/// Returns the credentials if the properties select IAM.
///
/// # Errors
/// They ask for another identity than that of the default credential chain.
pub(crate) fn credentials(get: Lookup<'_>) -> Result<Option<BearerCredentials>, String> {
    let module = match get("sasl.mechanism").as_deref() {
        Some(MECHANISM) => MODULE,
        Some("OAUTHBEARER") if get(LOGIN_HANDLER).as_deref() == Some(HANDLERS[0]) => {
            SaslMechanism::OauthBearer.login_module()
        }
        _ => return Ok(None),
    };
    let is_custom = |key: &&str| get(key).is_some_and(|class| !HANDLERS.contains(&class.as_str()));
    if let Some(key) = [LOGIN_HANDLER, CLIENT_HANDLER].into_iter().find(is_custom) {
        return Err(format!("{key} names a class that is not supported. Use the one from AWS's library"));
    }
    let parsed = get(JAAS).and_then(|text| parse_module(&text).ok()).filter(|it| it.class == module);
    let parsed = parsed.ok_or_else(|| format!("set {JAAS} to {module} required;"))?;
    if let Some(option) = parsed.options.keys().find(|name| !HARMLESS_OPTIONS.contains(&name.as_str())) {
        return Err(format!(
            "{JAAS} has the option {option}, which is not supported. Remove it, and give the process its \
             identity through AWS_PROFILE, other AWS_* variables, or the role of its machine or pod"
        ));
    }
    Ok(Some(BearerCredentials { source: TokenSource::MskIam, extensions: BTreeMap::new() }))
}
