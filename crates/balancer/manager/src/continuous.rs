//! Runs the continuous balancer inside a broker. While `ottla.balance.enable` is off, it costs only one idle
//! task.

mod logging;

use std::{sync::Arc, time::Duration};

use ottla_balancer_core::{
    ContinuousBalancer, MoveLimits, OutageStarts, Outages, Policy, StepReport, ThrottledReplicas, Traffic,
};
use ottla_client::{Client, ClientOptions, Error, PeerOptions};
use ottla_config::{BalanceConfig, BrokerConfig, Overrides};
use ottla_membership::controller::ActiveController;
use ottla_metadata::ImageCell;
use ottla_service::{Task, Thread, run_while};
use ottla_types::{Clock, ErrorCode, NodeId};
use tokio::{
    runtime::Handle,
    sync::{oneshot, watch},
    time::{sleep, timeout},
};
use tracing::{info, warn};

use crate::{BalancerCounts, BalancerSnapshot, CALL_TIMEOUT, pause_after, requests::send_actions};
use logging::StateLogger;

/// Time between two checks whether this broker must run the balancer. Also the pause after an error.
const RETRY: Duration = Duration::from_secs(1);

/// The components of a broker that the balancer uses.
#[derive(Clone)]
pub struct BalancerContext {
    /// Id of this broker.
    pub node_id: NodeId,
    /// Returns false once the session with the controller has ended, in which case the next broker takes
    /// over.
    pub has_session: Arc<dyn Fn() -> bool + Send + Sync>,
    /// The configuration, with its dynamic values.
    pub configs: watch::Receiver<Arc<BrokerConfig>>,
    /// The metadata that this broker has applied.
    pub image: Arc<ImageCell>,
    /// Used to store the start times of outages.
    pub controller: ActiveController,
    /// Name of the inter-broker listener.
    pub listener: String,
    /// Settings of connections to this listener.
    pub peers: PeerOptions,
    /// The balancer's metrics.
    pub counts: Arc<BalancerCounts>,
    /// Source of time.
    pub clock: Arc<dyn Clock>,
}

/// Starts the task that balances the cluster while `ottla.balance.enable` is on and this broker has the
/// lowest id of all running brokers. When the task stops, the next broker adopts the running moves.
pub fn start(context: BalancerContext) -> Task {
    Task::start("balancer-setting", wait_for_setting(context))
}

/// Runs the balancer on its own thread while it is enabled, because planning or decoding a large response
/// would block an async worker for too long.
async fn wait_for_setting(mut context: BalancerContext) {
    while context.configs.wait_for(|config| config.balance.enable).await.is_ok() {
        let runtime = Handle::current();
        let thread_context = context.clone();
        // The channel carries no message. If this task is dropped, `runs` is closed, which ends the thread.
        // If the thread ends, `ended` resolves.
        let (mut runs, ended) = oneshot::channel::<()>();
        let work = move || {
            runtime.block_on(async {
                tokio::select! { biased; () = runs.closed() => {}, () = run(thread_context) => {} }
            });
        };
        if let Err(error) = Thread::start("ottla-balancer", work) {
            warn!("The balancer cannot start its thread: {error}. Raise the limit of threads");
        }
        let _ = ended.await;
        sleep(RETRY).await;
    }
}

/// Runs until the balancer is disabled and its moves and throttles are gone.
async fn run(context: BalancerContext) {
    let mut configs = context.configs.clone();
    let mut active: Option<ActiveBalancer> = None;
    loop {
        let config = context.configs.borrow().balance.clone();
        let counts = &context.counts;
        counts.enabled.set(config.enable.into());
        // Leftover throttles count as work even if the balancer is disabled, because the broker that had to
        // remove them may have failed first.
        let has_work = config.enable || (active.is_none() && context.has_leftover_throttle());
        match (context.client_options_if_active(), &active) {
            (Some(client), None) if has_work => {
                info!("This broker runs the balancer, because it has the lowest id of all running brokers");
                active = Some(ActiveBalancer::new(Client::new(client)));
            }
            (None, Some(_)) => {
                info!("This broker no longer runs the balancer");
                active = None;
            }
            _ => {}
        }
        counts.active.set(active.is_some().into());
        let pause = match &mut active {
            Some(running) => {
                let policy = policy(&config);
                let pause =
                    run_while(&*context.has_session, Box::pin(running.run_once(&context, &policy))).await;
                // If the session ended in the middle of the step, its requests may or may not have been sent.
                pause.unwrap_or_else(|| {
                    running.balancer.on_request_failed(ErrorCode::REQUEST_TIMED_OUT);
                    Some(Duration::ZERO)
                })
            }
            None => {
                update_metrics(counts, &StepReport::default());
                has_work.then_some(RETRY)
            }
        };
        // `None` means that the balancer is disabled and has nothing left to clean up.
        let Some(pause) = pause else { return };
        tokio::select! {
            _ = timeout(pause, configs.wait_for(|new| new.balance != config)) => {}
            () = wait_until_inactive(&context), if active.is_some() => {}
        }
    }
}

/// Waits until the session has ended, or a broker with a lower id is running.
async fn wait_until_inactive(context: &BalancerContext) {
    while context.client_options_if_active().is_some() {
        sleep(RETRY).await;
    }
}

impl BalancerContext {
    /// Stores the start times of outages in the cluster metadata. `defaults` is the cluster-wide broker
    /// config.
    async fn store_outages(&self, defaults: &Overrides, starts: &OutageStarts) -> Result<(), String> {
        let write = Outages::write(defaults, starts)?;
        self.controller.write_state(&[write], CALL_TIMEOUT).await.map_err(|code| code.to_string())
    }

    /// True if a topic has a throttle of the balancer.
    fn has_leftover_throttle(&self) -> bool {
        let image = self.image.get();
        let mut lists = image.configs.iter().filter_map(|(_, values)| values.get(ThrottledReplicas::KEYS[1]));
        lists.any(|list| ottla_balancer_core::is_own_list(list))
    }

    /// Returns the settings of the balancer's client, if this broker must run the balancer.
    fn client_options_if_active(&self) -> Option<ClientOptions> {
        if !(self.has_session)() {
            return None;
        }
        let image = self.image.get();
        let lowest = image.brokers.values().find(|broker| broker.is_active());
        let own = lowest.filter(|broker| broker.id == self.node_id)?.listener(&self.listener)?;
        let client_id = "ottla-balancer".into();
        Some(ClientOptions {
            bootstrap: vec![(own.host.clone(), own.port)],
            controllers: false,
            peers: PeerOptions { client_id, max_response_bytes: i32::MAX as usize, ..self.peers.clone() },
            timeout: CALL_TIMEOUT,
            notice: None,
        })
    }
}

fn policy(config: &BalanceConfig) -> Policy {
    let throttle = u64::try_from(config.throttle).ok();
    Policy {
        enabled: config.enable,
        interval_ms: config.interval_ms,
        broker_timeout_ms: config.broker_timeout_ms,
        disk_limit_percent: u8::try_from(config.disk_limit_percent).unwrap_or(100),
        keeps_racks: !config.allow_fewer_racks,
        limits: MoveLimits { throttle, moves_per_broker: config.moves_per_broker as usize },
    }
}

/// The balancer on the broker that runs it.
struct ActiveBalancer {
    client: Client,
    balancer: ContinuousBalancer,
    traffic: Traffic,
    logger: StateLogger,
    /// Number of finished moves that have already been added to the metric.
    counted: usize,
}

impl ActiveBalancer {
    fn new(client: Client) -> Self {
        let (balancer, traffic, logger) = Default::default();
        Self { client, balancer, traffic, logger, counted: 0 }
    }

    /// Runs one step, and updates the metrics and the log. Returns the time until the next step, or `None` if
    /// none is needed.
    async fn run_once(&mut self, context: &BalancerContext, policy: &Policy) -> Option<Duration> {
        let interval = Duration::from_millis(policy.interval_ms.unsigned_abs());
        let begin = context.clock.ticks();
        let outcome = self.step(context, policy).await;
        let busy_delay =
            pause_after(Duration::from_millis((context.clock.ticks().0 - begin.0).unsigned_abs()));
        match outcome {
            Ok(report) => {
                update_metrics(&context.counts, &report);
                self.logger.on_step_succeeded();
                let pause = if report.is_busy { busy_delay } else { interval.max(busy_delay) };
                (policy.enabled || report.progress.end.is_none()).then_some(pause)
            }
            Err(error) => {
                context.counts.stuck.set(1);
                self.logger.on_step_failed(&error);
                Some(busy_delay.max(RETRY))
            }
        }
    }

    /// Takes a cluster snapshot, passes it to the core, and sends the requests that the core returns.
    async fn step(&mut self, context: &BalancerContext, policy: &Policy) -> Result<StepReport, Error> {
        let mut cluster = BalancerSnapshot::take(&self.client).await?.cluster;
        let now = context.clock.ticks();
        self.traffic.estimate(&mut cluster, now);
        let defaults = context.image.get().configs.broker_default().clone();
        let report =
            self.balancer.step(&cluster, policy, &Outages::read(&defaults, context.clock.wall()), now);
        drop(cluster);
        self.logger.report(&report);
        let counted = std::mem::replace(&mut self.counted, report.progress.finished);
        context.counts.moves.add(self.counted.saturating_sub(counted) as u64);
        let sent = send_actions(&self.client, &report.actions)
            .await
            .inspect_err(|error| self.balancer.on_request_failed(error.code()));
        if let Some(starts) = &report.outages {
            self.logger.on_outage_write(context.store_outages(&defaults, starts).await);
        }
        sent.map(|()| report)
    }
}

fn update_metrics(counts: &BalancerCounts, StepReport { progress, problems, .. }: &StepReport) {
    counts.moves_left.set(progress.moves_left.try_into().unwrap_or(i64::MAX));
    counts.bytes_left.set(progress.bytes_left.try_into().unwrap_or(i64::MAX));
    counts.stuck.set((!problems.is_empty() || (progress.pause.is_some() && progress.moves_left > 0)).into());
}
