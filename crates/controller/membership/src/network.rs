//! Compares this node's clock with those of other nodes, and reports unreachable peers (ADR 0049).
//!
//! A wrong wall clock can make retention delete fresh records, so each node periodically requests the time
//! from a few other nodes, its *witnesses*: the other controllers and, if it is a broker, a few brokers. One
//! such exchange is a *round*. This module sends and handles the requests, which use Ottla's private API
//! OttlaNetwork, and passes the result of each round to [`ottla_clock::ClockCorrector`], which decides which
//! time to trust:
//!
//! - A time is *confirmed* if most of the compared system clocks agree on it. If this machine's clock jumps
//!   away from the confirmed time, the node keeps using the confirmed time.
//! - This machine's clock is *skewed* if it differs from those of the other nodes by more than a tolerance.
//! - After startup, expiry by age is *paused* until another node has reported its time, or the node has found
//!   that there is no other node.
//!
//! The responses also list the peers that a node cannot reach, so that operators can query them with the same
//! API.

mod handler;
mod notices;
mod witnesses;

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use ottla_clock::{ClockOffset, ClockRound, Connectivity, NodeClock};
use ottla_config::BrokerConfig;
use ottla_metadata::ImageCell;
use ottla_net::peer::{Connections, PeerId, PeerOptions};
use ottla_report::Build;
use ottla_service::Task;
use ottla_types::{Backoff, Clock as _, NodeId};
use tokio::time::{Instant, sleep, timeout_at};

use crate::controller::ActiveController;
pub use notices::ClockMetrics;
use witnesses::TimeResponse;

/// Interval between checks of the machine's clock. If the clock has jumped, a round starts immediately.
const TICK: Duration = Duration::from_secs(1);
/// Milliseconds between two rounds while all is well.
const INTERVAL_MS: i64 = 30_000;
/// Milliseconds between two rounds while the clock is unconfirmed or skewed, or a node does not respond.
const RETRY_MS: i64 = 3_000;
/// Timeout of a round. A node that has not responded by then counts as silent.
const ROUND_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum size of a response in bytes. A larger one closes the connection.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// The components of a node that [`NetworkWatch`] needs.
pub struct NetworkContext {
    /// Version and commit of this node.
    pub build: Build,
    /// The configuration at startup.
    pub config: Arc<BrokerConfig>,
    /// The latest metadata image, which the broker may not have applied yet.
    pub image: Arc<ImageCell>,
    /// The clock to set.
    pub clock: Arc<NodeClock>,
    /// Settings for connections to brokers.
    pub brokers: PeerOptions,
    /// Settings for connections to controllers.
    pub controllers: PeerOptions,
}

/// Requests the time from other nodes, and handles their requests.
pub struct NetworkWatch {
    context: NetworkContext,
    brokers: Connections<NodeId>,
    controllers: Connections<NodeId>,
}

/// The conditions under which a round began. If they change, the next round starts early.
struct RoundConditions {
    machine_clock: ClockOffset,
    witnesses: Vec<PeerId>,
}

impl RoundConditions {
    fn matches(&self, other: &Self) -> bool {
        self.machine_clock.agrees(other.machine_clock) && self.witnesses == other.witnesses
    }
}

impl NetworkWatch {
    /// Returns an instance that handles requests, but sends none until it is started.
    pub fn new(context: NetworkContext) -> Arc<Self> {
        let connections = |options: &PeerOptions| {
            let options = PeerOptions {
                request_timeout: ROUND_TIMEOUT,
                max_response_bytes: MAX_RESPONSE_BYTES,
                // Keep this short, because rounds are already spaced out and a broker's startup waits for
                // one.
                backoff: Backoff::from_millis(10, 10),
                // A standby controller may be stopped or removed.
                is_optional: true,
                ..options.clone()
            };
            Connections::new(options, 0)
        };
        let brokers = connections(&context.brokers);
        let controllers = connections(&context.controllers);
        Arc::new(Self { context, brokers, controllers })
    }

    /// Starts the rounds.
    pub fn start(self: Arc<Self>, controller: ActiveController, metrics: Arc<ClockMetrics>) -> Task {
        Task::start("clock", async move {
            let clock = &self.context.clock;
            let started = clock.ticks();
            loop {
                let conditions = self.round_conditions(&controller);
                // This round is not urgent, so it waits for all witnesses.
                let round = self.run_round(&controller, false).await;
                metrics.update(clock.corrector(), clock.ticks().since(started));
                self.wait_for_next_round(&controller, &conditions, &round).await;
            }
        })
    }

    /// Checks the clock now, unless it is confirmed. A broker calls this before it writes any timestamp.
    pub fn check_clock<'a>(&'a self, controller: &'a ActiveController) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if self.context.clock.corrector().confirmed().is_none() {
                // An urgent round, which ends as soon as a majority agrees.
                self.run_round(controller, true).await;
            }
        })
    }

    fn round_conditions(&self, controller: &ActiveController) -> RoundConditions {
        let witnesses = self.witnesses(controller).iter().map(|witness| witness.id).collect();
        RoundConditions { machine_clock: self.context.clock.machine(), witnesses }
    }

    /// Waits until the round after `last_round` is due.
    async fn wait_for_next_round(
        &self,
        controller: &ActiveController,
        conditions: &RoundConditions,
        last_round: &ClockRound,
    ) {
        let clock = &self.context.clock;
        // Without other nodes there is no clock to compare with, so wait until one appears in the metadata.
        if last_round.connectivity == Connectivity::Alone {
            self.context.image.watch().until(|image| self.knows_others(image)).await;
            return;
        }
        let corrector = clock.corrector();
        // Retry on the next tick while no node responds and nothing can expire until one does.
        let pause_ms = if corrector.is_expiry_paused() && last_round.connectivity == Connectivity::Isolated {
            0
        } else if corrector.confirmed().is_none() || corrector.is_skewed() || last_round.silent > 0 {
            RETRY_MS
        } else {
            INTERVAL_MS
        };
        let due = clock.ticks().plus(pause_ms);
        loop {
            sleep(TICK).await;
            // Let the corrector record whether the system clock is behind.
            clock.observe();
            if clock.ticks() >= due || !conditions.matches(&self.round_conditions(controller)) {
                return;
            }
        }
    }

    /// Queries the witnesses and sets the clock. An urgent round ends as soon as a majority agrees.
    async fn run_round(&self, controller: &ActiveController, is_urgent: bool) -> ClockRound {
        let clock = &self.context.clock;
        let witnesses = self.witnesses(controller);
        let connectivity = self.assumed_connectivity(controller);
        let mut round = ClockRound { connectivity, readings: Vec::new(), silent: witnesses.len() };
        let deadline = Instant::now() + ROUND_TIMEOUT;
        let mut requests: FuturesUnordered<_> =
            witnesses.iter().map(|witness| self.ask_time(witness)).collect();
        while let Ok(Some(response)) = timeout_at(deadline, requests.next()).await {
            match response {
                TimeResponse::Time(reading) => round.readings.push(reading),
                TimeResponse::NoTime => {}
                TimeResponse::NoResponse => continue,
            }
            round.silent -= 1;
            round.connectivity = Connectivity::Connected;
            // Set the clock as soon as a majority agrees, without waiting for slow witnesses.
            if round.majority(clock.machine()).is_some() {
                clock.decide(&round);
                if is_urgent {
                    break;
                }
            }
        }
        clock.decide(&round);
        round
    }

    /// Returns the connectivity to record for a round in which no other node responds. The active controller
    /// counts as connected even then, unless it has no other node to ask.
    fn assumed_connectivity(&self, controller: &ActiveController) -> Connectivity {
        // Only the active controller can be sure that its image has all nodes.
        let quorum = controller.access().quorum.as_ref();
        match quorum.is_some_and(|quorum| quorum.status().borrow().is_active) {
            true if self.knows_others(&self.context.image.get()) => Connectivity::Connected,
            true => Connectivity::Alone,
            false => Connectivity::Isolated,
        }
    }
}
