//! Compares this node's clock with those of others, and tells operators who cannot reach whom (ADR 0049).
//!
//! [`ottla_clock::Keeper`] has the rules for the clock. This module asks the questions and answers them.

mod answer;
mod notices;
mod witnesses;

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use ottla_clock::{Company, NodeClock, Origin, Round};
use ottla_config::BrokerConfig;
use ottla_metadata::ImageCell;
use ottla_net::peer::{Connections, PeerId, PeerOptions};
use ottla_report::Build;
use ottla_service::Task;
use ottla_types::{Backoff, Clock as _, NodeId};
use tokio::time::{Instant, sleep, timeout_at};

use crate::controller::ActiveController;
pub use notices::ClockMetrics;
use notices::Notices;
use witnesses::Told;

/// Time between two looks at the machine's clock. A step starts a round at once.
const TICK: Duration = Duration::from_secs(1);
/// Milliseconds between two rounds while all is well.
const INTERVAL_MS: i64 = 30_000;
/// Milliseconds between two rounds while a clock is in doubt, or a node is silent.
const RETRY_MS: i64 = 3_000;
/// Longest wait for the answers of a round. Afterwards, a node counts as silent.
const ROUND_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum size of an answer in bytes. A longer one closes the connection.
const MAX_ANSWER_BYTES: usize = 1 << 20;

/// The parts of a node that [`NetworkWatch`] needs.
pub struct NetworkParts {
    /// Version and commit of this node.
    pub build: Build,
    /// The configuration at the start.
    pub config: Arc<BrokerConfig>,
    /// The latest metadata image, also before the broker applies it.
    pub image: Arc<ImageCell>,
    /// The clock to set.
    pub clock: Arc<NodeClock>,
    /// Settings for connections to brokers.
    pub brokers: PeerOptions,
    /// Settings for connections to controllers.
    pub controllers: PeerOptions,
}

/// Asks other nodes for their clocks, and answers their questions.
pub struct NetworkWatch {
    parts: NetworkParts,
    brokers: Connections<NodeId>,
    controllers: Connections<NodeId>,
}

/// The facts that a round began with. If they change, the next round is due.
struct Basis {
    machine: Origin,
    witnesses: Vec<PeerId>,
}

impl Basis {
    fn is_like(&self, other: &Self) -> bool {
        self.machine.agrees(other.machine) && self.witnesses == other.witnesses
    }
}

impl NetworkWatch {
    /// Returns a watch that answers questions, and asks none yet.
    pub fn new(parts: NetworkParts) -> Arc<Self> {
        let connections = |options: &PeerOptions| {
            let options = PeerOptions {
                request_timeout: ROUND_TIMEOUT,
                max_response_bytes: MAX_ANSWER_BYTES,
                // Rounds have their own pauses, and a broker's start waits for one.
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
            let notices = Notices::new(metrics, clock.ticks());
            loop {
                let basis = self.basis(&controller);
                let round = self.round(&controller, false).await;
                notices.update(clock.keeper(), clock.ticks());
                self.pause(&controller, &basis, &round).await;
            }
        })
    }

    /// Checks the clock now, unless it is confirmed. A broker calls this before it writes any timestamp.
    pub fn check_clock<'a>(&'a self, controller: &'a ActiveController) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if self.parts.clock.keeper().confirmed().is_none() {
                self.round(controller, true).await;
            }
        })
    }

    fn basis(&self, controller: &ActiveController) -> Basis {
        let witnesses = self.witnesses(controller).iter().map(|witness| witness.id).collect();
        Basis { machine: self.parts.clock.machine(), witnesses }
    }

    /// Waits until the round after `last` is due.
    async fn pause(&self, controller: &ActiveController, basis: &Basis, last: &Round) {
        let clock = &self.parts.clock;
        if last.company == Company::Alone {
            self.parts.image.watch().until(|image| self.knows_others(image)).await;
            return;
        }
        let keeper = clock.keeper();
        let pause_ms = if keeper.is_paused() && last.company == Company::CutOff {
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

    /// Asks the witnesses, and sets the clock. An urgent round ends as soon as a majority agrees.
    async fn round(&self, controller: &ActiveController, is_urgent: bool) -> Round {
        let clock = &self.parts.clock;
        let witnesses = self.witnesses(controller);
        let company = self.company(controller);
        let mut round = Round { company, readings: Vec::new(), silent: witnesses.len() };
        let deadline = Instant::now() + ROUND_TIMEOUT;
        let mut asked: FuturesUnordered<_> = witnesses.iter().map(|witness| self.ask_time(witness)).collect();
        while let Ok(Some(told)) = timeout_at(deadline, asked.next()).await {
            match told {
                Told::Time(reading) => round.readings.push(reading),
                Told::NoTime => {}
                Told::Nothing => continue,
            }
            round.silent -= 1;
            round.company = Company::Working;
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

    /// Returns the place of this node, unless another node answers.
    fn company(&self, controller: &ActiveController) -> Company {
        // Only the active controller can be sure that its image has all nodes.
        let quorum = controller.access().quorum.as_ref();
        match quorum.is_some_and(|quorum| quorum.status().borrow().is_active) {
            true if self.knows_others(&self.parts.image.get()) => Company::Working,
            true => Company::Alone,
            false => Company::CutOff,
        }
    }
}
