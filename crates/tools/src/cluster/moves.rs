//! Carries out a plan, and shows the progress.

mod meter;

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use ottla_balance::{Broker, Cluster, End, Goals, Limits, Mover, Plan, Progress, Reason, Traffic, plan};
use ottla_balancer::{Survey, act, rest_after};
use ottla_client::{Client, Error, Failure as _, Kind, Resource};
use ottla_types::{Clock, ErrorCode, NodeId, SystemClock};

use super::{args::Options, jobs::check_drains, signals::Signals};
use meter::Meter;

/// Number of steps in a row that the cluster may refuse. A survey that is out of date causes a refusal, too.
const MAX_REFUSALS: usize = 40;
/// Number of plans in a row that may end without a finished move.
const MAX_IDLE_PLANS: usize = 5;
/// Number of further plans after plans that were carried out. New topics could keep a command busy for ever.
const MAX_FOLLOW_UPS: usize = 3;

/// Surveys a cluster again and again, and so learns its traffic.
pub(super) struct Watch<'a> {
    pub client: &'a Client,
    traffic: Traffic,
    clock: SystemClock,
}

impl<'a> Watch<'a> {
    pub(super) fn new(client: &'a Client) -> Self {
        Self { client, traffic: Traffic::default(), clock: SystemClock::new() }
    }

    pub(super) async fn survey(&mut self) -> Result<Survey, Error> {
        let mut survey = Survey::take(self.client).await?;
        self.traffic.estimate(&mut survey.cluster, self.clock.ticks());
        Ok(survey)
    }
}

/// The end of a run without an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The goals are reached, after so many moves.
    Done(usize),
    /// A signal has ended the run. No move and no throttle is left.
    Interrupted,
}

/// The moves of one command.
pub(super) struct Run<'a> {
    watch: Watch<'a>,
    goals: Goals,
    limits: Limits,
    mover: Mover,
    meter: Meter,
    /// The error that ends the run, as soon as its moves are cancelled.
    fault: Option<anyhow::Error>,
    /// Further plans that may follow a plan that was carried out.
    follow_ups: usize,
    /// Finished moves when the last plan began, and the plans since this number has changed.
    idle: (usize, usize),
    /// Steps that have only waited for a cordon.
    unconfirmed: usize,
}

impl<'a> Run<'a> {
    pub(super) fn new(watch: Watch<'a>, goals: Goals, options: &Options) -> Self {
        let limits =
            Limits { throttle: options.throttle.0, moves_per_broker: options.moves_per_broker.into() };
        let (mover, meter) = (Mover::default(), Meter::new());
        Self {
            watch,
            goals,
            limits,
            mover,
            meter,
            fault: None,
            follow_ups: MAX_FOLLOW_UPS,
            idle: (0, 0),
            unconfirmed: 0,
        }
    }

    /// Carries out the plan, and further ones if the cluster changes meanwhile. Waits while the cluster is
    /// unhealthy or does not answer.
    ///
    /// # Errors
    /// The cluster refuses a request, another tool cancels a move, or a broker cannot be drained any more.
    pub(super) async fn carry_out(mut self, plan: &Plan, signals: &mut Signals) -> Result<Outcome> {
        self.begin(plan);
        let (mut refusals, mut stops) = (0, false);
        loop {
            if signals.has_arrived() && !std::mem::replace(&mut stops, true) {
                self.meter.note("Cancelling the running moves. Press Ctrl-C again to leave them running.");
                self.mover.stop();
            }
            let begin = self.watch.clock.ticks();
            match self.step(stops).await.map_err(Error::retriable_if_temporary) {
                Ok((cluster, progress)) => {
                    if let Some(outcome) = self.review(&cluster, &progress)? {
                        return Ok(outcome);
                    }
                    refusals = 0;
                }
                Err(error) if is_final(&error) || (!error.is_retriable() && refusals >= MAX_REFUSALS) => {
                    if let Some(first) = self.fault.replace(error.into()) {
                        return Err(first);
                    }
                    self.mover.stop();
                }
                Err(error) => {
                    refusals += usize::from(!error.is_retriable());
                    self.meter.pause(Some(&error));
                }
            }
            let took = Duration::from_millis((self.watch.clock.ticks().0 - begin.0).unsigned_abs());
            signals.sleep(rest_after(took)).await;
        }
    }

    fn begin(&mut self, plan: &Plan) {
        // A disk looks as full as before, until the broker has deleted the files of the moved replicas.
        if plan.moves.iter().any(|one| one.reason == Reason::Disk) {
            self.follow_ups = 0;
        }
        self.mover.begin(plan.moves.clone());
    }

    async fn step(&mut self, stops: bool) -> Result<(Cluster, Progress), Error> {
        let cluster = self.watch.survey().await?.cluster;
        if !stops && self.fault.is_none() {
            self.cordon(&cluster).await?;
        }
        let (actions, progress) =
            self.mover.step(&cluster, &self.goals, self.limits, self.watch.clock.ticks());
        act(self.watch.client, &actions).await.inspect_err(|_| self.mover.failed())?;
        Ok((cluster, progress))
    }

    /// Returns the leaving brokers that still accept replicas.
    fn uncordoned(&self, cluster: &Cluster) -> impl Iterator<Item = NodeId> {
        let accepts = |broker: &&Broker| broker.dirs.iter().any(|dir| !dir.cordoned && !dir.offline);
        self.goals.leaving.iter().filter_map(|id| cluster.broker(*id)).filter(accepts).map(|broker| broker.id)
    }

    /// Cordons the leaving brokers. One that is down gets its cordon when it returns.
    async fn cordon(&self, cluster: &Cluster) -> Result<(), Error> {
        for id in self.uncordoned(cluster) {
            let cordon = [("cordoned.log.dirs".to_owned(), Some("*".to_owned()))];
            self.watch.client.alter_configs(&Resource::new(Kind::Broker, id.to_string()), &cordon).await?;
        }
        Ok(())
    }

    /// Shows the progress. After the end of a plan, returns the outcome or begins another plan.
    fn review(&mut self, cluster: &Cluster, progress: &Progress) -> Result<Option<Outcome>> {
        self.meter.show(progress, self.watch.clock.ticks());
        let is_drained = self.goals.leaving.iter().all(|id| cluster.replicas_on(*id) == 0);
        let done = Ok(Some(Outcome::Done(progress.finished)));
        match progress.end {
            Some(End::Stopped) => return self.fault.take().map_or(Ok(Some(Outcome::Interrupted)), Err),
            Some(End::Cancelled) => bail!("another tool has cancelled a move. Run the same command to go on"),
            // A topic may be created between a survey and the cordon.
            Some(_) if self.uncordoned(cluster).next().is_some() => {
                self.unconfirmed += 1;
                ensure!(
                    self.unconfirmed <= MAX_REFUSALS,
                    "a broker ignores cordoned.log.dirs. Update the broker"
                );
                return Ok(None);
            }
            Some(End::Done) if self.goals.only_leaving && is_drained => return done,
            Some(End::Done) if is_drained && self.follow_ups == 0 => return done,
            _ => self.meter.pause(progress.pause.as_ref()),
        }
        let (Some(end), None) = (progress.end, &progress.pause) else { return Ok(None) };
        // Sizes and traffic always change. Only the plan that the user has seen moves replicas for them.
        self.goals.pinned =
            cluster.partitions().map(|(topic, partition)| (topic.id, partition.index)).collect();
        let next = plan(cluster, &self.goals);
        check_drains(&next, &self.goals)?;
        if next.moves.is_empty() && is_drained {
            return done;
        }
        self.follow_ups = self.follow_ups.saturating_sub(usize::from(end == End::Done));
        self.idle = (progress.finished, if self.idle.0 == progress.finished { self.idle.1 + 1 } else { 0 });
        ensure!(self.idle.1 <= MAX_IDLE_PLANS, "no planned move can begin. Check ottla cluster status");
        self.meter.note(&format!("The cluster has changed. Moves of the new plan: {}.", next.moves.len()));
        self.begin(&next);
        Ok(None)
    }
}

/// True if another attempt cannot succeed.
fn is_final(error: &Error) -> bool {
    const FINAL: &[ErrorCode] = &[
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        ErrorCode::TOPIC_AUTHORIZATION_FAILED,
        ErrorCode::POLICY_VIOLATION,
        ErrorCode::SASL_AUTHENTICATION_FAILED,
        ErrorCode::UNSUPPORTED_VERSION,
    ];
    FINAL.contains(&error.code())
}
