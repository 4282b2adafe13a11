//! Compares this node's clock with those of other nodes, and reports unreachable peers (ADR 0049).
//!
//! A wrong wall clock can make retention delete fresh records, so each node periodically requests the time
//! from a few other nodes, its *witnesses*. One such exchange is a *round*. [`ottla_clock::ClockCorrector`]
//! decides which time to trust, and this module sends and handles the requests.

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
use notices::ClockReporter;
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
const MAX_ANSWER_BYTES: usize = 1 << 20;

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
    parts: NetworkContext,
    brokers: Connections<NodeId>,
    controllers: Connections<NodeId>,
}

/// The conditions under which a round began. If they change, the next round starts early.
struct RoundConditions {
    machine: ClockOffset,
    witnesses: Vec<PeerId>,
}

impl RoundConditions {
    fn is_like(&self, other: &Self) -> bool {
        self.machine.agrees(other.machine) && self.witnesses == other.witnesses
    }
}

impl NetworkWatch {
    /// Returns an instance that handles requests, but sends none until it is started.
    pub fn new(parts: NetworkContext) -> Arc<Self> {
        let connections = |options: &PeerOptions| {
            let options = PeerOptions {
                request_timeout: ROUND_TIMEOUT,
                max_response_bytes: MAX_ANSWER_BYTES,
                // Keep this short, because rounds are already spaced out and a broker's startup waits for
                // one.
                backoff: Backoff::from_millis(10, 10),
                // A standby controller may be stopped or removed.
                is_optional: true,
                ..options.clone()
            };
            Connections::new(options, 0)
        };
        let brokers = connections(&parts.brokers);
        let controllers = connections(&parts.controllers);
        Arc::new(Self { parts, brokers, controllers })
    }

    /// Starts the rounds.
    pub fn start(self: Arc<Self>, controller: ActiveController, metrics: Arc<ClockMetrics>) -> Task {
        Task::start("clock", async move {
            let clock = &self.parts.clock;
            let notices = ClockReporter::new(metrics, clock.ticks());
            loop {
                let basis = self.basis(&controller);
                // This round is not urgent, so it waits for all witnesses.
                let round = self.round(&controller, false).await;
                notices.update(clock.corrector(), clock.ticks());
                self.pause(&controller, &basis, &round).await;
            }
        })
    }

    /// Checks the clock now, unless it is confirmed. A broker calls this before it writes any timestamp.
    pub fn check_clock<'a>(&'a self, controller: &'a ActiveController) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if self.parts.clock.corrector().confirmed().is_none() {
                // An urgent round, which ends as soon as a majority agrees.
                self.round(controller, true).await;
            }
        })
    }

    fn basis(&self, controller: &ActiveController) -> RoundConditions {
        let witnesses = self.witnesses(controller).iter().map(|witness| witness.id).collect();
        RoundConditions { machine: self.parts.clock.machine(), witnesses }
    }

    /// Waits until the round after `last` is due.
    async fn pause(&self, controller: &ActiveController, basis: &RoundConditions, last: &ClockRound) {
        let clock = &self.parts.clock;
        // Without other nodes there is no clock to compare with, so wait until one appears in the metadata.
        if last.connectivity == Connectivity::Alone {
            self.parts.image.watch().until(|image| self.knows_others(image)).await;
            return;
        }
        let keeper = clock.corrector();
        let pause_ms = if keeper.is_expiry_paused() && last.connectivity == Connectivity::Isolated {
            0
        } else if keeper.confirmed().is_none() || keeper.is_skewed() || last.silent > 0 {
            RETRY_MS
        } else {
            INTERVAL_MS
        };
        let due = clock.ticks().plus(pause_ms);
        loop {
            sleep(TICK).await;
            clock.observe();
            if clock.ticks() >= due || !basis.is_like(&self.basis(controller)) {
                return;
            }
        }
    }

    /// Queries the witnesses and sets the clock. An urgent round ends as soon as a majority agrees.
    async fn round(&self, controller: &ActiveController, is_urgent: bool) -> ClockRound {
        let clock = &self.parts.clock;
        let witnesses = self.witnesses(controller);
        let connectivity = self.company(controller);
        let mut round = ClockRound { connectivity, readings: Vec::new(), silent: witnesses.len() };
        let deadline = Instant::now() + ROUND_TIMEOUT;
        let mut asked: FuturesUnordered<_> = witnesses.iter().map(|witness| self.ask_time(witness)).collect();
        while let Ok(Some(told)) = timeout_at(deadline, asked.next()).await {
            match told {
                TimeResponse::Time(reading) => round.readings.push(reading),
                TimeResponse::NoTime => {}
                TimeResponse::NoResponse => continue,
            }
            round.silent -= 1;
            round.connectivity = Connectivity::Connected;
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

    /// Returns this node's connectivity, assuming that no other node responds.
    fn company(&self, controller: &ActiveController) -> Connectivity {
        // Only the active controller can be sure that its image has all nodes.
        let quorum = controller.access().quorum.as_ref();
        match quorum.is_some_and(|quorum| quorum.status().borrow().is_active) {
            true if self.knows_others(&self.parts.image.get()) => Connectivity::Connected,
            true => Connectivity::Alone,
            false => Connectivity::Isolated,
        }
    }
}
