//! Binds the configured listeners, and derives their socket and connection limits from the configuration.

mod changes;

use std::{collections::HashMap, net::IpAddr, str::FromStr, sync::Arc, time::Duration};

use anyhow::{Result, ensure};
pub(crate) use changes::{ListenerContext, OpenListeners, check};
use ottla_config::{
    BrokerConfig, ConnectionLimits as ConfiguredLimits, Layers, Listener as Configured, MemoryPool,
    SecurityProtocol,
};
use ottla_metadata::{Image, ImageCell};
use ottla_net::{AcceptRates, Admission, BoundListener, ConnectionLimits, Limits, Listener};
use ottla_security_core::quotas::Window;
use ottla_service::Task;
use tokio::sync::watch;
use tracing::{error, info, warn};

use crate::{memory, open_files, schema_registry, security::Security};

/// Kafka's default of `socket.send.buffer.bytes` and `socket.receive.buffer.bytes`.
const DEFAULT_BUFFER: i32 = 102_400;

/// The bound listeners of this process.
pub(crate) struct BoundListeners {
    /// Listeners of the broker.
    pub(crate) broker: Vec<BoundListener>,
    /// Listeners of the controller.
    pub(crate) controller: Vec<BoundListener>,
}

/// Binds all listeners. `fixed` is the static configuration, without dynamic configs.
///
/// As in Kafka, controller listeners always use their static addresses. If a dynamically configured address
/// of a broker listener cannot be bound, this logs the reason and falls back to the static address, or skips
/// the listener if it has none.
pub(crate) async fn bind(
    config: &BrokerConfig,
    fixed: &BrokerConfig,
    security: &Security,
) -> Result<BoundListeners> {
    let limits = limits(config);
    let mut all = BoundListeners { broker: Vec::new(), controller: Vec::new() };
    for configured in fixed.listeners.listeners.iter().filter(|listener| listener.is_controller) {
        all.controller.push(bind_one(configured, security, &limits).await?);
    }
    for configured in config.listeners.listeners.iter().filter(|listener| !listener.is_controller) {
        let mut fixed = fixed.listeners.listeners.iter();
        let fixed = fixed.find(|known| known.endpoint.name == configured.endpoint.name);
        let bound = match bind_one(configured, security, &limits).await {
            Err(problem) if fixed != Some(configured) => {
                error!(
                    "The dynamic value of listeners has no effect on {}: {problem:#}",
                    configured.endpoint
                );
                let Some(fixed) = fixed else { continue };
                bind_one(fixed, security, &limits).await
            }
            bound => bound,
        };
        all.broker.push(bound?);
    }
    Ok(all)
}

/// Binds a listener.
async fn bind_one(configured: &Configured, security: &Security, limits: &Limits) -> Result<BoundListener> {
    let name = configured.endpoint.name.as_str();
    let protocol = configured.protocol;
    let tls = security.tls(name);
    let is_plain = matches!(protocol, SecurityProtocol::Plaintext | SecurityProtocol::SaslPlaintext);
    ensure!(is_plain || tls.is_some(), "listener {name} has no usable certificate");
    let listener = Listener {
        name: name.into(),
        protocol,
        host: configured.endpoint.host.clone(),
        port: configured.endpoint.port,
        tls,
    };
    Ok(ottla_net::bind(&listener, limits).await?)
}

/// Returns the limits for a frame, a connection, and all connections together.
pub(crate) fn limits(config: &BrokerConfig) -> Limits {
    let defaults = Limits::default();
    let sockets = &config.sockets;
    let send_buffer = buffer_size(sockets.send_buffer_bytes);
    let receive_buffer = buffer_size(sockets.receive_buffer_bytes);
    // If the operator has set either size, even to -1, the buffer limits from the memory budget do not apply.
    let is_default = [sockets.send_buffer_bytes, sockets.receive_buffer_bytes] == [DEFAULT_BUFFER; 2];
    let idle = u64::try_from(config.connections.connections_max_idle_ms);
    Limits {
        request_max_bytes: usize::try_from(sockets.request_max_bytes).unwrap_or(defaults.request_max_bytes),
        queued_max_bytes: config.memory.of(MemoryPool::Requests),
        unsent_max_bytes: config.memory.of(MemoryPool::Responses) / 2,
        // A negative value means no limit. A hundred years have the same effect.
        idle: idle.map_or(Duration::from_secs(100 * 365 * 86_400), Duration::from_millis),
        send_buffer,
        receive_buffer,
        socket_buffer_limits: if is_default { memory::socket_buffer_limits(&config.memory) } else { None },
        backlog: backlog(sockets.listen_backlog_size),
        // Without a controlled shutdown, the leaders move during this wait. A Fetch would then name the new
        // leader, and a Java consumer that is closing would leave the partition out of its last commit.
        drain: if config.controlled_shutdown_enable { defaults.drain } else { Duration::ZERO },
        ..defaults
    }
}

/// Returns the limits of the controller listeners. The maximum request size must fit Raft's batches, even
/// with a small memory budget.
pub(crate) fn controller_limits(config: &BrokerConfig) -> Limits {
    let limits = limits(config);
    let needed = config.sockets.configured_request_max_bytes.min(2 * ottla_raft::MAX_BATCH_BYTES);
    let drain = Limits::default().drain;
    Limits { request_max_bytes: limits.request_max_bytes.max(needed), drain, ..limits }
}

/// Returns the size of a socket buffer, or `None` to let the kernel tune it for each connection. Autotuning
/// is faster than a fixed size, so it also replaces Kafka's default of 100 KiB.
fn buffer_size(configured: i32) -> Option<usize> {
    usize::try_from(configured).ok().filter(|bytes| *bytes != DEFAULT_BUFFER as usize)
}

/// Returns the listen backlog. Kafka's default of 50 is replaced by the kernel's maximum, because when all
/// clients of a cluster reconnect at once, 50 slots fill within a millisecond, and the clients that do not
/// fit retry only after a second.
fn backlog(configured: i32) -> u32 {
    // The kernel limits this value to `net.core.somaxconn`.
    if configured == 50 { u16::MAX.into() } else { configured.unsigned_abs() }
}

/// Limits the connections of this process according to `max.connection*` and the per-IP quotas, and keeps the
/// limits up to date when those change.
pub(crate) struct ConnectionLimiter {
    pub(crate) admission: Arc<Admission>,
    _update_task: Task,
}

impl ConnectionLimiter {
    /// Applies the limits of the current configuration and follows its changes. `of_controller` selects the
    /// controller listeners instead of the broker's.
    pub(crate) async fn follow(
        mut configs: watch::Receiver<Arc<BrokerConfig>>,
        image: &Arc<ImageCell>,
        of_controller: bool,
    ) -> Self {
        let config = configs.borrow_and_update().clone();
        let mut images = image.watch();
        let read = move |config: &BrokerConfig, image: &Image| {
            let own = config.listeners.listeners.iter().filter(|known| known.is_controller == of_controller);
            let names: Vec<Arc<str>> = own.map(|known| known.endpoint.name.as_str().into()).collect();
            let inter_broker = if names.len() > 1 { config.listeners.inter_broker.as_deref() } else { None };
            let total = Some(config.connections.max_connection_creation_rate);
            DynamicLimits {
                limits: config.connections.clone(),
                process_max: process_max(config, of_controller),
                by_listener: per_listener_values(&config.layers, &names, "max.connections"),
                rates: AcceptRates {
                    total: total.filter(|rate| *rate != i32::MAX).map(f64::from),
                    per_listener: per_listener_values(&config.layers, &names, "max.connection.creation.rate"),
                    window: Window::new(config.quotas.samples, config.quotas.sample_seconds),
                    ..per_ip_rates(image)
                },
                exempt: names.into_iter().find(|name| inter_broker == Some(&**name)),
            }
        };
        let limits = async move |configured: &DynamicLimits| ConnectionLimits {
            exempt: configured.exempt.clone(),
            per_listener: configured.by_listener.clone(),
            rates: configured.rates.clone(),
            ..connection_limits(&configured.limits, configured.process_max).await
        };
        let first = images.get();
        let mut configured = read(&config, &first);
        let admission = Admission::new(limits(&configured).await);
        let update_task = Task::start("connection-limits", {
            let admission = admission.clone();
            async move {
                let mut quotas = first.security.quotas.clone();
                loop {
                    let image = tokio::select! {
                        Ok(()) = configs.changed() => images.get(),
                        image = images.changed() => {
                            if Arc::ptr_eq(&quotas, &image.security.quotas) {
                                continue;
                            }
                            image
                        }
                    };
                    quotas = image.security.quotas.clone();
                    let latest = read(&configs.borrow_and_update(), &image);
                    if latest != configured {
                        info!("Changed the connection limits to {latest:?}");
                        admission.set_limits(limits(&latest).await);
                        configured = latest;
                    }
                }
            }
        });
        Self { admission, _update_task: update_task }
    }
}

/// Limits that can change while the process runs.
#[derive(Debug, PartialEq)]
struct DynamicLimits {
    limits: ConfiguredLimits,
    /// Number of connections that the memory and the file descriptors allow.
    process_max: usize,
    by_listener: HashMap<Arc<str>, usize>,
    rates: AcceptRates,
    /// See [`ConnectionLimits::exempt`].
    exempt: Option<Arc<str>>,
}

/// Returns the per-listener values of a setting, which have the prefix `listener.name.NAME.`.
fn per_listener_values<T: FromStr>(
    layers: &Layers,
    listeners: &[Arc<str>],
    key: &str,
) -> HashMap<Arc<str>, T> {
    let limit = |name: &Arc<str>| {
        let text = layers.explicit_text(&format!("listener.name.{}.{key}", name.to_lowercase()))?;
        Some((Arc::clone(name), text.trim().parse().ok()?))
    };
    listeners.iter().filter_map(limit).collect()
}

/// Returns the per-IP connection rate quotas (KIP-612).
fn per_ip_rates(image: &Image) -> AcceptRates {
    let mut rates = AcceptRates::default();
    for ((entity, key), quota) in image.security.quotas.iter() {
        match entity.as_slice() {
            [(kind, name)] if kind == "ip" && key == "connection_creation_rate" => {
                match name.as_ref().map(|name| name.parse::<IpAddr>()) {
                    None => rates.per_ip = Some(quota.value),
                    Some(Ok(ip)) => drop(rates.per_ip_overrides.insert(ip.to_canonical(), quota.value)),
                    Some(Err(_)) => {}
                }
            }
            _ => {}
        }
    }
    rates
}

/// Returns the number of connections that fits the memory, and leaves enough file descriptors for the logs
/// and for the schema registry.
fn process_max(config: &BrokerConfig, of_controller: bool) -> usize {
    let mut files = open_files::for_connections().unwrap_or(usize::MAX);
    if config.schema_registry.is_on() && !of_controller {
        files = schema_registry::files_left(config.memory.total.bytes, files);
    }
    files.min(memory::max_connections(&config.memory))
}

/// Converts the configured limits.
async fn connection_limits(configured: &ConfiguredLimits, process_max: usize) -> ConnectionLimits {
    let limit = |n: i32| if n == i32::MAX { None } else { usize::try_from(n).ok() };
    let mut limits = ConnectionLimits {
        process_max: Some(process_max),
        total: limit(configured.max_connections),
        per_ip: limit(configured.max_connections_per_ip),
        ..ConnectionLimits::default()
    };
    for (host, limit) in &configured.max_connections_per_ip_overrides {
        let addresses: Vec<IpAddr> = match host.parse() {
            Ok(address) => vec![address],
            Err(_) => match tokio::net::lookup_host((host.as_str(), 0)).await {
                Ok(found) => found.map(|address| address.ip()).collect(),
                Err(e) => {
                    warn!(
                        "max.connections.per.ip.overrides: cannot resolve {host}, so its limit is ignored: {e}"
                    );
                    continue;
                }
            },
        };
        for address in addresses {
            limits.per_ip_overrides.insert(address.to_canonical(), usize::try_from(*limit).unwrap_or(0));
        }
    }
    limits
}

#[cfg(test)]
mod tests {
    use ottla_codec::persisted::metadata::ClientQuotaRecord;
    use ottla_metadata::Security;

    use super::*;

    #[tokio::test]
    async fn applies_a_quota_that_changes_during_the_start() {
        let image = Arc::new(ImageCell::new(Arc::new(Image::new())));
        let configs = watch::Sender::new(Arc::new(BrokerConfig::default()));
        let connections = ConnectionLimiter::follow(configs.subscribe(), &image, false).await;
        // The task that follows the images has not run yet.
        let key = (vec![("ip".to_owned(), None)], "connection_creation_rate".to_owned());
        let quotas = Arc::new([(key, ClientQuotaRecord::default().with_value(7.0))].into());
        let security = Arc::new(Security { quotas, ..Security::default() });
        image.publish(Arc::new(Image { security, ..Image::new() }));
        while !format!("{:?}", connections.admission).contains("per_ip: Some(7.0)") {
            tokio::task::yield_now().await;
        }
    }
}
