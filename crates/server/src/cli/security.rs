//! Checks the security settings before the node starts.

use std::sync::Arc;

use ottla_config::{LoadedConfig, SaslCredentials, environment};
use ottla_sasl_providers::kerberos;
use ottla_security_core::KerberosNameRules;
use ottla_storage::MetaProperties;
use ottla_types::Clock;

use crate::{log_dirs::absolute, security::Security};

/// Checks whether keys, certificates and the Kerberos library can be used. Call this before the process
/// starts threads.
///
/// `is_start` is true if the node is about to start. In that case the certificates are checked only if the
/// node has no data yet, because otherwise dynamic configs may replace unusable ones. Startup checks those
/// later.
///
/// # Errors
/// The first setting or file that cannot be used, with the remedy.
pub fn check_security(
    loaded: &LoadedConfig,
    environment: &[(String, String)],
    clock: &Arc<dyn Clock>,
    is_start: bool,
) -> Result<(), String> {
    let config = &loaded.broker;
    let has_data = || matches!(MetaProperties::read(&absolute(&config.dirs.metadata_log_dir)), Ok(Some(_)));
    if !is_start || !has_data() {
        Security::new(config, config, clock).map_err(|problem| problem.to_string())?;
    }
    if let Some(path) = environment::kerberos_config(environment) {
        kerberos::use_config_file(path)?;
    }
    let to_brokers = if config.is_broker { &config.sasl.to_brokers } else { &None };
    let mut has_kerberos = to_brokers
        .iter()
        .chain(&config.sasl.to_controllers)
        .any(|credentials| matches!(**credentials, SaslCredentials::Kerberos(_)));
    for (name, listener) in &config.sasl.listeners {
        for rules in listener.mechanisms.iter().filter_map(|rules| rules.kerberos.as_ref()) {
            has_kerberos = true;
            KerberosNameRules::parse(&rules.local_rules).map_err(|why| {
                format!("listener {name}: {why}. Correct sasl.kerberos.principal.to.local.rules")
            })?;
        }
    }
    if has_kerberos {
        kerberos::library()?;
    }
    Ok(())
}
