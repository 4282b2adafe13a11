//! The `sasl.kerberos.*` settings (GSSAPI): the keytab of this node, and the rules that map principals to
//! user names.

use crate::{jaas::LoginModule, lookup::Lookup, rule::RuleViolation};

const SERVICE: &str = "sasl.kerberos.service.name";
const RULES: &str = "sasl.kerberos.principal.to.local.rules";

/// The Kerberos principal of a process, and the keytab with its keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KerberosIdentity {
    /// Path of the keytab. `None` for the system's default, and for tickets from `kinit`.
    pub keytab: Option<String>,
    /// Principal, such as `kafka/host@REALM`. `None` for any in the keytab.
    pub principal: Option<String>,
}

/// Settings with which a listener authenticates Kerberos clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KerberosServerConfig {
    /// The principal for which clients need tickets.
    pub identity: KerberosIdentity,
    /// `sasl.kerberos.principal.to.local.rules`: rules that turn principals into user names.
    pub local_rules: Vec<String>,
}

/// Settings for authenticating to another node with a Kerberos ticket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KerberosLogin {
    /// The principal of this process.
    pub identity: KerberosIdentity,
    /// The service name, which is the first component of the principals of other nodes, such as `kafka`.
    pub service: String,
}

impl KerberosIdentity {
    fn read(module: &LoginModule) -> Self {
        let is_true = |name: &str| module.option(name).is_some_and(|flag| flag.eq_ignore_ascii_case("true"));
        let text = |name: &str| module.option(name).filter(|text| !text.is_empty()).map(str::to_owned);
        // Java's module ignores the keytab without `useKeyTab`.
        let keytab = if is_true("useKeyTab") { text("keyTab") } else { None };
        Self { keytab, principal: text("principal") }
    }
}

impl KerberosServerConfig {
    /// Reads the settings of a listener.
    pub(crate) fn read(module: &LoginModule, get: Lookup<'_>) -> Self {
        let rules = get(RULES).unwrap_or("DEFAULT".into());
        let rules = rules.split(',').map(str::trim).filter(|rule| !rule.is_empty()).map(str::to_owned);
        Self { identity: KerberosIdentity::read(module), local_rules: rules.collect() }
    }
}

impl KerberosLogin {
    /// Reads the Kerberos credentials of this node or of a command line tool. `error_prefix` is the prefix of
    /// error messages.
    pub(crate) fn read(
        error_prefix: &str,
        module: &LoginModule,
        get: Lookup<'_>,
    ) -> Result<Self, RuleViolation> {
        let key = get(SERVICE);
        let option = module.option("serviceName").map(str::to_owned);
        if let (Some(key), Some(option)) = (&key, &option)
            && key != option
        {
            let problem = format!(
                "{error_prefix}: Conflicting serviceName values found in JAAS and Kafka configs value in JAAS file {option}, \
                 value in Kafka config {key}"
            );
            return Err(RuleViolation::new(SERVICE, problem, "remove one of them"));
        }
        let service = key.or(option).ok_or_else(|| {
            let problem = format!("{error_prefix}: No serviceName defined in either JAAS or Kafka config");
            RuleViolation::new(SERVICE, problem, format!("set {SERVICE}=kafka"))
        })?;
        Ok(Self { identity: KerberosIdentity::read(module), service })
    }
}
