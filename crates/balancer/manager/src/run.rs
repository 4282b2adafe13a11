//! Carries out a balancer plan for an operator, who watches it on the command line or in the console.
//!
//! A *run* executes one command: a rebalance, a drain of the brokers in `Goals::leaving`, or a change of a
//! topic's replication factor (`Goals::factor`). The cluster keeps changing meanwhile, so the plan that the
//! operator has approved may not be enough. [`PlanRun::carry_out`] therefore repeats these steps:
//!
//! 1. It takes a snapshot of the cluster, and cordons the leaving brokers so that they get no new replicas.
//! 2. It passes the snapshot to the [`Mover`], which tracks the plan's moves, and sends the admin requests
//!    that the mover returns.
//! 3. It shows the progress. If the plan has ended, it either finishes or makes another plan.
//!
//! While the cluster is unhealthy, the mover *pauses* and starts only *urgent* moves, which replace
//! permanently failed replicas or lower the replication factor. If the operator interrupts the run or a fatal
//! error occurs, the loop continues until the mover has cancelled its moves and removed their throttles.

use std::time::Duration;

use ottla_balancer_core::{
    Broker, Cluster, Goals, MoveLimits, Mover, Plan, PlanEnd, Problem, Progress, Reason, Traffic, plan,
};
use ottla_client::{Client, ConfigScope, Error, Resource};
use ottla_types::{Clock, ErrorCode, Millis, NodeId};

use crate::{
    BalancerSnapshot,
    check::{check_goals, has_urgent_move, is_reached},
    pause_after, send_actions,
};

/// Maximum number of consecutive steps that the cluster may reject. Some rejections are expected, because a
/// stale snapshot causes them too.
const MAX_REFUSALS: usize = 40;
/// Maximum number of consecutive plans that may end without a finished move.
const MAX_IDLE_PLANS: usize = 5;
/// Maximum number of follow-up plans after a plan was carried out. Without a limit, new topics could keep a
/// command busy forever.
const MAX_FOLLOW_UPS: usize = 3;

/// The user interface of the operator who has started a run.
pub trait Operator {
    /// Shows a line.
    fn note(&mut self, text: &str);
    /// Shows the reason why moves are paused, or that they are not.
    fn pause(&mut self, reason: Option<String>);
    /// Shows the progress.
    fn show(&mut self, progress: &Progress, now: Millis);
    /// True if the run must cancel its moves, and end.
    fn should_stop(&mut self) -> bool;
    /// Waits for this time. A request to stop may end the wait early.
    fn wait(&mut self, time: Duration) -> impl Future<Output = ()>;
}

/// The reason why a run has failed.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The cluster refuses a request.
    #[error(transparent)]
    Cluster(#[from] Error),
    /// The goals cannot be reached. The message includes the remedy.
    #[error("{0}")]
    Impossible(String),
}

pub(crate) fn impossible<T>(why: impl Into<String>) -> Result<T, RunError> {
    Err(RunError::Impossible(why.into()))
}

/// Takes repeated snapshots of a cluster, and estimates the traffic from their differences.
pub struct ClusterWatcher<'a> {
    /// The client of all requests.
    pub client: &'a Client,
    traffic: Traffic,
    clock: &'a dyn Clock,
}

impl<'a> ClusterWatcher<'a> {
    /// Begins without knowledge of the traffic.
    pub fn new(client: &'a Client, clock: &'a dyn Clock) -> Self {
        Self { client, traffic: Traffic::default(), clock }
    }

    /// Takes a snapshot, with the traffic estimated from the earlier ones.
    ///
    /// # Errors
    /// Those of [`BalancerSnapshot::take`].
    pub async fn snapshot(&mut self) -> Result<BalancerSnapshot, Error> {
        let mut snapshot = BalancerSnapshot::take(self.client).await?;
        self.traffic.estimate(&mut snapshot.cluster, self.clock.ticks());
        Ok(snapshot)
    }
}

/// How a run ended, if it did not fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunOutcome {
    /// The goals were reached, after this number of moves.
    Done(usize),
    /// The operator has ended the run. No move and no throttle is left.
    Interrupted,
}

/// The moves of one command.
pub struct PlanRun<'a, O> {
    watcher: ClusterWatcher<'a>,
    goals: Goals,
    limits: MoveLimits,
    mover: Mover,
    operator: &'a mut O,
    /// The error that ends the run, as soon as its moves are cancelled.
    error: Option<RunError>,
    /// Remaining number of follow-up plans. See [`MAX_FOLLOW_UPS`].
    follow_ups_left: usize,
    /// The number of finished moves when the last plan began, and the number of plans since that count last
    /// changed.
    idle: (usize, usize),
    /// Number of steps that only waited for a cordon to take effect.
    cordon_wait_steps: usize,
    /// False if the cluster has refused a cordon, as it does before `metadata.version` 4.3.
    has_cordons: bool,
}

impl<'a, O: Operator> PlanRun<'a, O> {
    /// Prepares a run without sending a request.
    pub fn new(watcher: ClusterWatcher<'a>, goals: Goals, limits: MoveLimits, operator: &'a mut O) -> Self {
        Self {
            watcher,
            goals,
            limits,
            mover: Mover::default(),
            operator,
            error: None,
            follow_ups_left: MAX_FOLLOW_UPS,
            idle: (0, 0),
            cordon_wait_steps: 0,
            has_cordons: true,
        }
    }

    /// Carries out the plan, and further ones if the cluster changes meanwhile. Waits while the cluster is
    /// unhealthy or does not answer.
    ///
    /// # Errors
    /// The cluster refuses a request, another tool cancels a move, or a broker cannot be drained any more.
    pub async fn carry_out(mut self, plan: &Plan) -> Result<RunOutcome, RunError> {
        self.begin(plan);
        let mut refusals = 0;
        let mut is_stopping = false;
        loop {
            if !is_stopping && self.operator.should_stop() {
                is_stopping = true;
                self.mover.stop();
            }
            let begin = self.watcher.clock.ticks();
            match self.step(is_stopping).await.map_err(Error::retriable_if_temporary) {
                Ok((cluster, progress)) => {
                    if let Some(outcome) = self.review(&cluster, &progress)? {
                        return Ok(outcome);
                    }
                    refusals = 0;
                }
                Err(error) if is_fatal(&error) || (!error.is_retriable() && refusals >= MAX_REFUSALS) => {
                    // The first fatal error makes the run cancel its moves before it ends. If that fails too,
                    // the run ends at once with the first error.
                    if let Some(first) = self.error.replace(error.into()) {
                        return Err(first);
                    }
                    self.mover.stop();
                }
                Err(error) => {
                    refusals += usize::from(!error.is_retriable());
                    self.operator.pause(Some(error.to_string()));
                }
            }
            let took = Duration::from_millis((self.watcher.clock.ticks().0 - begin.0).unsigned_abs());
            self.operator.wait(pause_after(took)).await;
        }
    }

    fn begin(&mut self, plan: &Plan) {
        // After a move off a full disk, the disk looks as full as before until the broker has deleted the
        // replica's files. A follow-up plan would move even more replicas off it, so none is made.
        if plan.moves.iter().any(|one| one.reason == Reason::Disk) {
            self.follow_ups_left = 0;
        }
        self.mover.begin(plan.moves.clone());
    }

    /// Takes a snapshot, cordons the leaving brokers, and sends the mover's requests.
    async fn step(&mut self, is_stopping: bool) -> Result<(Cluster, Progress), Error> {
        let cluster = self.watcher.snapshot().await?.cluster;
        if !is_stopping && self.error.is_none() && self.has_cordons {
            match self.cordon(&cluster).await {
                Err(error) if error.code() == ErrorCode::INVALID_CONFIG => {
                    self.has_cordons = false;
                    self.operator.note("Cordons need metadata.version 4.3. Create no topics or partitions until the broker has left.");
                }
                result => result?,
            }
        }
        let (actions, progress) =
            self.mover.step(&cluster, &self.goals, self.limits, self.watcher.clock.ticks());
        send_actions(self.watcher.client, &actions)
            .await
            .inspect_err(|error| self.mover.on_request_failed(error.code()))?;
        Ok((cluster, progress))
    }

    /// Returns the leaving brokers that still accept replicas.
    fn uncordoned(&self, cluster: &Cluster) -> impl Iterator<Item = NodeId> {
        let accepts = |broker: &&Broker| broker.dirs.iter().any(|dir| !dir.cordoned && !dir.offline);
        self.goals.leaving.iter().filter_map(|id| cluster.broker(*id)).filter(accepts).map(|broker| broker.id)
    }

    /// Cordons the leaving brokers. A broker that is down is cordoned when it comes back.
    async fn cordon(&self, cluster: &Cluster) -> Result<(), Error> {
        for id in self.uncordoned(cluster) {
            let cordon = [("cordoned.log.dirs".to_owned(), Some("*".to_owned()))];
            self.watcher
                .client
                .alter_configs(&Resource::new(ConfigScope::Broker, id.to_string()), &cordon)
                .await?;
        }
        Ok(())
    }

    /// Shows the progress. After the end of a plan, returns the outcome or begins another plan.
    fn review(&mut self, cluster: &Cluster, progress: &Progress) -> Result<Option<RunOutcome>, RunError> {
        self.operator.show(progress, self.watcher.clock.ticks());
        if self.goals.only_leaving && progress.pause.is_some() {
            // Leader changes are not worth keeping a drain waiting.
            self.mover.drop_leader_changes();
        }
        let is_reached = is_reached(cluster, &self.goals);
        let has_one_goal = self.goals.only_leaving || self.goals.factor.is_some();
        let done = Ok(Some(RunOutcome::Done(progress.finished)));
        match progress.end {
            Some(PlanEnd::Stopped) => {
                return self.error.take().map_or(Ok(Some(RunOutcome::Interrupted)), Err);
            }
            Some(PlanEnd::Cancelled) => {
                return impossible("another tool has cancelled a move. Run the same command to continue");
            }
            // The run only ends once a snapshot shows the cordon, because a topic may be created on the
            // broker between a snapshot and the cordon.
            Some(_) if self.has_cordons && self.uncordoned(cluster).next().is_some() => {
                self.cordon_wait_steps += 1;
                if self.cordon_wait_steps > MAX_REFUSALS {
                    return impossible("a broker ignores cordoned.log.dirs. Update the broker");
                }
                return Ok(None);
            }
            Some(_) if has_one_goal && is_reached => return done,
            Some(PlanEnd::Done) if is_reached && self.follow_ups_left == 0 => return done,
            // The goal is reached, and the remaining moves only wait for unhealthy replicas. They belong to
            // another command or to the continuous balancer, so this run need not wait for them.
            None if has_one_goal && is_reached && self.mover.is_blocked(cluster) => return done,
            None if self.mover.ignores_pause(cluster, &self.goals) => self.operator.pause(None),
            _ => self.operator.pause(progress.pause.as_ref().map(ToString::to_string)),
        }
        if progress.end.is_some() {
            return self.plan_again(cluster, progress);
        }
        if self.mover.is_outdated() {
            // A new plan is only made once the running moves have ended, but they may wait for a broker that
            // is down. The replacement of permanently failed replicas must not wait for that.
            self.mover.replace_lost(cluster, &self.goals);
        }
        Ok(None)
    }

    /// Begins another plan, unless the goals are reached or the moves are paused.
    fn plan_again(&mut self, cluster: &Cluster, progress: &Progress) -> Result<Option<RunOutcome>, RunError> {
        // A pause normally postpones the next plan. The drain of a dead broker does not wait for other
        // unhealthy brokers, however, so that it can end with the list of partitions that cannot move.
        let pause_applies =
            progress.pause.is_some() && self.goals.leaving.iter().all(|id| cluster.is_running(*id));
        if pause_applies && self.goals.factor.is_none() && self.goals.failed_dirs.is_empty() {
            return Ok(None);
        }
        // Sizes and traffic change all the time, so only the plan that the user has seen may move replicas to
        // balance them.
        self.goals.pinned =
            cluster.partitions().map(|(topic, partition)| (topic.id, partition.index)).collect();
        let next = plan(cluster, &self.goals);
        if let Some(factor) = &self.goals.factor
            && cluster.partition(&factor.topic, 0).is_none()
        {
            return impossible(format!("topic {} was deleted meanwhile", factor.topic));
        }
        // The new plan cannot begin during a pause unless it has an urgent move. Its goals are checked anyway
        // if a leaving broker is down, as explained above.
        let must_wait = progress.pause.is_some() && !has_urgent_move(cluster, &next, &self.goals);
        if !(must_wait && pause_applies) {
            check_goals(cluster, &next, &self.goals)?;
        }
        if must_wait {
            return Ok(None);
        }
        if next.moves.is_empty() && is_reached(cluster, &self.goals) {
            return Ok(Some(RunOutcome::Done(progress.finished)));
        }
        if let Some(name) = progress.stuck.clone()
            && next.moves.is_empty()
        {
            return impossible(Problem::NoReplacement(name).to_string());
        }
        // Only a plan that was carried out completely uses up a follow-up.
        self.follow_ups_left =
            self.follow_ups_left.saturating_sub(usize::from(progress.end == Some(PlanEnd::Done)));
        // Counts the consecutive plans during which no move has finished.
        self.idle = (progress.finished, if self.idle.0 == progress.finished { self.idle.1 + 1 } else { 0 });
        if self.idle.1 > MAX_IDLE_PLANS {
            return impossible("no planned move can begin. Check ottla cluster status");
        }
        self.operator.note(&format!("The cluster has changed. Moves of the new plan: {}.", next.moves.len()));
        self.begin(&next);
        Ok(None)
    }
}

/// True if another attempt cannot succeed.
fn is_fatal(error: &Error) -> bool {
    const FINAL: &[ErrorCode] = &[
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        ErrorCode::TOPIC_AUTHORIZATION_FAILED,
        ErrorCode::POLICY_VIOLATION,
        ErrorCode::SASL_AUTHENTICATION_FAILED,
        ErrorCode::UNSUPPORTED_VERSION,
    ];
    FINAL.contains(&error.code())
}
