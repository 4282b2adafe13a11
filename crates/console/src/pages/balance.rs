//! The console's pages for balancing the cluster and for draining a broker, which means moving all its
//! replicas away.
//!
//! The balancer's *plan* is a list of *moves*, which are partition reassignments. Carrying it out outlasts
//! the HTTP request, so a background job in this node drives it, with the same code that `ottla cluster` runs
//! in a terminal:
//!
//! 1. [`start`] computes the plan and shows it in a form, with the load of each broker before and after.
//! 2. When the user submits the form, `start` computes the plan again, and [`spawn`] runs it with that user's
//!    permissions.
//! 3. The run writes its progress and its result to the console's single [`BalanceJob`], which [`progress`]
//!    renders on the brokers page.
//! 4. [`stop`] sets a flag in the job, upon which the run cancels its unfinished moves.

use std::{sync::Arc, time::Duration};

use maud::{Html, html};
use ottla_balancer_core::{Goals, Load, MoveLimits, Plan, Progress, plan, with_program};
use ottla_balancer_manager::{
    BalancerSnapshot, CALL_TIMEOUT, ClusterWatcher, Operator, PlanRun, RunOutcome, check_plan,
};
use ottla_security_core::Principal;
use ottla_types::{Millis, NodeId};

use crate::{
    ConsoleState,
    change::Change,
    html::{self, Tone, count, number, size},
    request::{PageError, Reply, Request, Result},
};

/// Above this number of partitions, planning takes a while, so the form is sent without a plan and the
/// browser script requests it afterwards.
const MANY_PARTITIONS: usize = 20_000;

/// The replica moves that a user has started in this console. Only one job runs at a time.
#[derive(Default)]
pub(crate) struct BalanceJob {
    title: String,
    owner: Option<Principal>,
    progress: Progress,
    /// The bytes copied so far, and the milliseconds that this has taken, excluding pauses.
    copied: (u64, i64),
    /// The time of the last progress update.
    last_update: Option<Millis>,
    /// The reason why the moves are paused, if they are.
    pause_reason: Option<String>,
    stop_requested: bool,
    /// The result, once the job has ended.
    outcome: Option<(Tone, String)>,
}

/// Records the progress of a balancer run in the [`BalanceJob`].
struct JobReporter(Arc<ConsoleState>);

impl JobReporter {
    fn with<T>(&self, change: impl FnOnce(&mut BalanceJob) -> T) -> T {
        change(self.0.job.lock().get_or_insert_default())
    }
}

impl Operator for JobReporter {
    fn note(&mut self, text: &str) {
        tracing::info!("Replica moves started in the console: {text}");
    }

    fn pause(&mut self, reason: Option<String>) {
        self.with(|job| job.pause_reason = reason);
    }

    fn show(&mut self, progress: &Progress, now: Millis) {
        self.with(|job| {
            if let Some(before) = job.last_update.replace(now)
                && job.pause_reason.is_none()
            {
                job.copied.1 += now.since(before);
            }
            job.copied.0 += job.progress.bytes_left.saturating_sub(progress.bytes_left);
            job.progress = progress.clone();
        });
    }

    fn should_stop(&mut self) -> bool {
        self.with(|job| job.stop_requested)
    }

    async fn wait(&mut self, time: Duration) {
        tokio::time::sleep(time).await;
    }
}

/// Returns the progress of the job, or its result.
pub(crate) fn progress(request: &Request) -> Html {
    let job = request.shared.job.lock();
    let Some(job) = job.as_ref() else { return html! {} };
    let program = request.command("cluster", &[]);
    if let Some((tone, text)) = &job.outcome {
        // Only the owner sees the result, because an error may name a topic that other users may not see.
        return html! { @if job.owner == request.user { (html::alert(*tone, with_program(text, &program))) } };
    }
    let Progress { finished, moves_left, bytes_left, .. } = &job.progress;
    let (copied, took_ms) = job.copied;
    let fraction = if copied + bytes_left > 0 {
        copied as f64 / (copied + bytes_left) as f64
    } else {
        *finished as f64 / (finished + moves_left) as f64
    };
    html! {
        section.card.job {
            h2 { (job.title) }
            (html::bar(fraction, "Progress of the moves"))
            p {
                (number(finished)) " of " (count(finished + moves_left, "move")) " done, " (size(*bytes_left)) " left"
                @if copied > 0 && *bytes_left > 0 { ", about " (html::duration((*bytes_left as f64 / copied as f64 * took_ms as f64) as i64)) }
                "." @if job.stop_requested { " Stopping." }
            }
            @if job.owner == request.user {
                @if let Some(reason) = &job.pause_reason { p { (html::badge(Tone::Warn, "paused")) " " (with_program(html::sentence(reason), &program)) } }
                div.actions { (html::action(request, "Stop the moves", "/brokers/stop-moves")) }
            }
        }
    }
}

/// Shows the plan for balancing the cluster, or for draining the broker in the parameter `drain`, and starts
/// the job once the user submits the form.
pub(crate) async fn start(request: &Request) -> Result<Reply> {
    let drained = request.number::<NodeId>("drain")?;
    let throttle = request.param("throttle").unwrap_or("50MiB").trim();
    let limit = request.param("limit").unwrap_or("85").trim();
    let percent = limit.parse().ok().filter(|percent| (1..=100).contains(percent));
    let mut goals = Goals {
        disk_limit_percent: percent.unwrap_or(85),
        leaving: drained.into_iter().collect(),
        only_leaving: drained.is_some(),
        ..Goals::default()
    };
    let image = request.shared.dependencies.image.get();
    let is_large = image.topics.iter().flat_map(|topic| topic.iter()).nth(MANY_PARTITIONS).is_some();
    let defers_plan = is_large && !request.is_post && request.param("plan").is_none();
    let (planned, obstacle) =
        if defers_plan { Default::default() } else { make_plan(request, &mut goals).await? };
    let id = drained.map(|id| id.to_string());
    let title = id.as_ref().map_or("Balance the cluster".into(), |id| format!("Drain broker {id}"));
    let mut subcommand = id.as_ref().map_or(vec!["balance"], |id| vec!["drain", id]);
    goals.keeps_racks = !(request.is_post && request.is_checked("fewer_racks"));
    subcommand.extend((!goals.keeps_racks).then_some("--allow-fewer-racks"));
    subcommand.extend(["--throttle", throttle, "--disk-limit", limit]);
    let change = Change {
        title: title.clone(),
        action: "Start the moves",
        fields: html! {
            p { @if drained.is_some() { "This cordons the broker, and moves all its replicas away." } @else { "This evens out replicas, bytes and leaders." } " Clients keep working meanwhile." }
            (html::field("Throttle", "throttle", throttle, "Bytes per second that each broker may copy, or none."))
            (html::field("Disk limit", "limit", limit, "Highest use of a disk, in percent."))
            // A plan that leaves a partition on fewer racks needs the user's consent. A crafted link must not
            // be able to give it, so only a submitted form can check the box.
            @if defers_plan || planned.fewer_racks.is_some() {
                label.check { input type="checkbox" name="fewer_racks" checked[!goals.keeps_racks]; "Allow fewer racks" }
            }
            input type="hidden" name="fewer_racks" value="";
        },
        preview: html! {
            @if defers_plan { p #late role="status" { "The cluster is large, so " a href=(request.url_with(&[("plan", "now")])) { "the plan" } " takes a moment." } }
            @else if let Some(why) = &obstacle { (html::alert(Tone::Bad, why)) }
            @else { (preview(&planned, &request.command("cluster", &[]))) }
        },
        command: request.command("cluster", &subcommand),
        confirm: id.clone(),
        success_message: format!("Started {}: {}.", count(planned.moves.len(), "move"), title.to_lowercase()),
        back: "/brokers".into(),
        ..Change::default()
    };
    let apply = async {
        obstacle.map_or(Ok(()), |why| Err(PageError::invalid(why)))?;
        if goals.keeps_racks && planned.fewer_racks.is_some() {
            return Err(PageError::invalid(
                "Nothing was changed. Select \"Allow fewer racks\" to accept this plan.",
            ));
        }
        percent.ok_or_else(|| PageError::invalid("Enter a disk limit from 1 to 100."))?;
        let rate =
            throttle.parse::<bytesize::ByteSize>().ok().map(|size| size.0).filter(|rate| *rate >= 1000);
        if rate.is_none() && throttle != "none" {
            return Err(PageError::invalid("Enter a throttle of at least 1kB, such as 50MB, or none."));
        }
        // The job runs in the background, so check now with an empty reassignment request whether the
        // user may move replicas at all.
        request.client().reassign(&Default::default(), ottla_client::ReassignmentCheck::Invalid).await?;
        spawn(request, title, goals, MoveLimits { throttle: rate, moves_per_broker: 4 }, planned)
    };
    change.show_or_apply(request, apply).await
}

/// Returns the plan and, if it cannot be executed, the reason.
async fn make_plan(request: &Request, goals: &mut Goals) -> Result<(Plan, Option<String>)> {
    let snapshot = BalancerSnapshot::take(request.client()).await?;
    if goals.leaving.iter().any(|id| snapshot.cluster.broker(*id).is_none()) {
        return Err(PageError::missing("The cluster has no such broker. Choose one from the list."));
    }
    goals.failed_dirs = snapshot.cluster.brokers_with_offline_dirs();
    let planned = plan(&snapshot.cluster, goals);
    let obstacle = check_plan(&snapshot.cluster, &planned, goals).err();
    let program = request.command("cluster", &[]);
    Ok((planned, obstacle.map(|why| with_program(html::sentence(&why.to_string()), &program))))
}

fn preview(plan: &Plan, program: &str) -> Html {
    let columns: [fn(&Load) -> String; 3] =
        [|it| number(it.replicas), |it| number(it.leaders), |it| size(it.bytes)];
    let rows = html! {
        @for (before, after) in plan.before.iter().zip(&plan.after) {
            tr { td.tight { "Broker " (before.broker) } @for show in columns { td.n { (show(before)) @if show(before) != show(after) { " → " b { (show(after)) } } } } }
        }
    };
    html! {
        @if let Some(racks) = &plan.fewer_racks {
            (html::alert(Tone::Bad, html! { strong { "The plan spreads replicas over fewer racks." } " " (racks) " To avoid this, first add a broker to the missing rack." }))
        }
        p { strong { @if plan.moves.is_empty() { "Nothing needs to move." } @else { "The plan has " (count(plan.moves.len(), "move")) ", and copies " (size(plan.bytes())) "." } } }
        @for problem in &plan.problems { (html::alert(Tone::Warn, with_program(problem, program))) }
        @for id in &plan.without_rack { (html::alert(Tone::Warn, html! { "Broker " (id) " has no broker.rack, so it counts as a separate rack." })) }
        @for id in &plan.failed_dirs { (html::alert(Tone::Warn, html! { "A log directory of broker " (id) " is offline. The plan abandons the replicas in it." })) }
        (html::table("Plan", &["Broker", "#Replicas", "#Leaders", "#On disks"], &rows))
    }
}

/// Runs the plan on a thread of its own, as the user of this request. Fails if another job is still running.
fn spawn(request: &Request, title: String, goals: Goals, limits: MoveLimits, plan: Plan) -> Result<()> {
    let mut job = request.shared.job.lock();
    if job.as_ref().is_some_and(|job| job.outcome.is_none()) {
        return Err(PageError::busy("Other moves are running. Wait until they finish, or stop them."));
    }
    let progress = Progress { moves_left: plan.moves.len(), bytes_left: plan.bytes(), ..Progress::default() };
    *job = Some(BalanceJob { title, owner: request.user.clone(), progress, ..BalanceJob::default() });
    let shared = request.shared.clone();
    let client = request.new_client(CALL_TIMEOUT);
    let drained = goals.leaving.first().copied();
    tokio::task::spawn_blocking(move || {
        let mut reporter = JobReporter(shared.clone());
        let watch = ClusterWatcher::new(&client, &*shared.dependencies.clock);
        let Some(outcome) = shared.run(PlanRun::new(watch, goals, limits, &mut reporter).carry_out(&plan))
        else {
            return;
        };
        let cordon = if drained.is_some() {
            " If the broker was cordoned, remove cordoned.log.dirs from its settings to use it again."
        } else {
            ""
        };
        let tone = match outcome {
            Ok(RunOutcome::Done(_)) => Tone::Good,
            Ok(RunOutcome::Interrupted) => Tone::Plain,
            Err(_) => Tone::Bad,
        };
        let text = match (outcome, drained) {
            (Ok(RunOutcome::Done(_)), Some(id)) => {
                format!("Broker {id} has no replicas. Before you stop it, run: ottla cluster can-stop {id}")
            }
            (Ok(RunOutcome::Done(moves)), None) => format!("Finished {}.", count(moves, "move")),
            (Ok(RunOutcome::Interrupted), _) => {
                format!("The moves were stopped. Finished ones stay.{cordon}")
            }
            (Err(why), _) => format!("The job is not complete. {}{cordon}", html::sentence(&why.to_string())),
        };
        reporter.with(|job| job.outcome = Some((tone, text)));
    });
    Ok(())
}

/// Requests that the running job stop. Only the user who started it may do so.
pub(crate) async fn stop(request: &Request) -> Result<Reply> {
    let change = Change {
        title: "Stop the moves".into(),
        action: "Stop the moves",
        fields: html! { p { "This cancels the running moves, and removes their throttle. Finished moves stay." } },
        command: "# Press Ctrl-C while ottla cluster runs.".into(),
        success_message: "Asked the moves to stop.".into(),
        back: "/brokers".into(),
        ..Change::default()
    };
    let apply = async {
        let mut job = request.shared.job.lock();
        let own = job.as_mut().filter(|job| job.outcome.is_none() && job.owner == request.user);
        own.map(|job| job.stop_requested = true)
            .ok_or_else(|| PageError::invalid("You have no running moves on this node."))
    };
    change.show_or_apply(request, apply).await
}
