//! Reads Secrets from the Kubernetes API for Strimzi's config provider, with the pod's service account
//! (ADR 0093).

use std::fs;

use anyhow::{Context as _, Error, Result};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use ottla_config::{HttpUrl, KubernetesSecret, client_tls_config};
use ottla_sasl_providers::http;
use serde_json::Value;

/// The directory in which Kubernetes mounts the token, the CA certificate and the namespace of a pod.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// Reads the Secret `[NAMESPACE/]NAME`. Blocks, so do not call it within a runtime.
pub(super) fn read_secret(environment: &[(String, String)], name: &str) -> KubernetesSecret {
    let failed = |error: Error| format!("cannot read the Kubernetes Secret {name}: {error:#}");
    let secret = fetch(environment, name).map_err(failed)?;
    let data = secret["data"].as_object().into_iter().flatten();
    let decode = |value: &Value| String::from_utf8(BASE64_STANDARD.decode(value.as_str()?).ok()?).ok();
    // Binary values, such as PKCS12 stores, cannot be part of a setting.
    Ok(data.filter_map(|(key, value)| Some((key.clone(), decode(value)?))).collect())
}

fn fetch(environment: &[(String, String)], name: &str) -> Result<Value> {
    let variable = |name: &str| {
        let found = environment.iter().find(|(key, _)| key == name).map(|(_, value)| value.clone());
        found.with_context(|| format!("{name} is not set, so this process is not in a pod"))
    };
    let file = |name: &str| {
        fs::read_to_string(format!("{ACCOUNT}/{name}")).with_context(|| format!("{ACCOUNT}/{name}"))
    };
    let host = variable("KUBERNETES_SERVICE_HOST")?;
    let port = variable("KUBERNETES_SERVICE_PORT")?.parse().context("KUBERNETES_SERVICE_PORT")?;
    let own_namespace = file("namespace")?;
    let (namespace, name) = name.split_once('/').unwrap_or((own_namespace.trim(), name));
    let path = format!("/api/v1/namespaces/{namespace}/secrets/{name}");
    let url = http::url(&HttpUrl { is_encrypted: true, host, port, path });
    let ca = file("ca.crt")?;
    let tls = client_tls_config(&|key| match key {
        "ssl.truststore.type" => Some("PEM"),
        "ssl.truststore.certificates" => Some(ca.as_str()),
        _ => None,
    });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let body = runtime.block_on(http::get_with_token(&url, tls, file("token")?.trim()));
    Ok(serde_json::from_slice(&body.map_err(Error::msg)?)?)
}
