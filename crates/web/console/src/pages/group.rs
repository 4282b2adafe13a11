//! One group: the reason for its lag, its partitions and its members.

mod facts;

use std::collections::HashMap;

pub(crate) use facts::{Facts, Position};
use futures::future::join_all;
use maud::{Markup, html};
use ottla_client::{Client, ConfigScope, Resource};
use ottla_report::Queue;

use super::groups;
use crate::{
    html::{
        self, ROWS, Tone, UNKNOWN,
        chart::{Series, chart},
        count, number,
    },
    records::Source,
    request::{Reply, Request, Result},
};

/// Age of the next record in milliseconds from which a group counts as behind.
const BEHIND_MS: i64 = 10_000;
const DEAD_LETTERS: &str = "errors.deadletterqueue.topic.name";

/// Returns the heading and the tabs of a group's views.
pub(crate) fn head(request: &Request, id: &str) -> Markup {
    let action = |text, path| html::action(request, text, &html::url(path, &[("group", id)]));
    html! {
        (html::heading(if id.is_empty() { "(empty id)" } else { id }, &html! { (action("Reset offsets", "/groups/reset")) (action("Delete", "/groups/delete")) }))
        (html::tabs(request, &[("/groups/show", "Progress"), ("/groups/configs", "Settings")], &[("group", id)]))
    }
}

pub(crate) async fn show(request: &Request) -> Result<Reply> {
    let client = request.client();
    let id = request.text("group");
    let now = request.now();
    let facts = Facts::gather(client, id).await?;
    let (shown, pages) = html::pages(request, facts.positions.len());
    let positions = &facts.positions[shown];
    let ages = join_all(positions.iter().map(|position| age(request, position, now))).await;
    let oldest = positions
        .iter()
        .zip(&ages)
        .filter_map(|(position, age)| Some((position, (*age)?)))
        .max_by_key(|it| it.1);
    let mut history = Series::new();
    for (time, lag) in facts.reports.all().flat_map(|report| &report.lag_history) {
        // After a change of coordinator, one broker ends its history where the other begins.
        *history.entry(*time).or_default() += lag;
    }
    // Without a leader's answer, the sum would look like progress.
    if facts.positions.iter().all(|position| position.offsets.is_some()) {
        history.insert(u32::try_from(now / 1000).unwrap_or(0), facts.lag() as f32);
    }
    let behind = oldest
        .map_or(if facts.lag() == 0 { "0 s".into() } else { UNKNOWN.into() }, |(_, age)| html::duration(age));
    let live = html! {
        (facts.reports.warning())
        (diagnosis(&facts, oldest))
        (html::tiles(&[
            ("Lag in records", number(facts.lag())), ("Lag in time", behind),
            ("Members", number(facts.listed.members)), ("Type", facts.listed.kind.clone()),
        ]))
        @if facts.is_queue() { (queue(client, &facts).await) }
        (chart("Lag", &[("Now", &history)], now, |lag| count(lag as i64, "record")))
        h2 { "Partitions" }
        @if positions.is_empty() { (html::empty("The group has no offsets and no partitions.")) }
        @else { (partitions(&facts, positions, &ages)) (pages) }
        h2 { "Members " (groups::state(&facts.listed)) }
        (members(&facts))
    };
    Reply::page(format!("Group {id}"), html! { (head(request, id)) (html::live(&live)) })
}

impl Position {
    /// Returns the first offset that the group still has to finish, if there is one.
    fn waiting(&self) -> Option<i64> {
        (self.lag > Some(0)).then_some(self.next?.max(self.offsets.as_ref()?.start))
    }

    /// Returns the link to the record's page. That page offers to skip the record, which share groups cannot.
    fn record_url(&self, facts: &Facts) -> Option<String> {
        let group = if facts.is_queue() {
            String::new()
        } else {
            html::url("", &[("group", &facts.listed.id)]).replacen('?', "&", 1)
        };
        Some(html::record_url(&self.at.topic, self.at.partition, self.waiting()?) + &group)
    }
}

/// Returns the age of the next record in milliseconds. `None` without one, or if the user may not read it.
async fn age(request: &Request, position: &Position, now: i64) -> Option<i64> {
    let source = Source {
        request,
        topic: &position.at.topic,
        partition: position.at.partition,
        leader: position.leader,
    };
    let written = source.first(position.waiting()?, |record, _| record.timestamp).await.ok()??;
    (written >= 0).then(|| (now - written).max(0))
}

/// Says why a group lags, and what to do. `oldest` is the partition with the oldest waiting record.
fn diagnosis(facts: &Facts, oldest: Option<(&Position, i64)>) -> Markup {
    let worst = oldest.map(|it| it.0).or(facts.positions.first());
    let is_behind = |position: &&Position| position.lag.unwrap_or(0) > facts.lag() / 4 * 3;
    let has_lost =
        |it: &&Position| it.next.zip(it.offsets.as_ref()).is_some_and(|(next, offsets)| next < offsets.start);
    let members = facts.listed.members;
    let (tone, fact, remedy) = if let Some(offline) = facts.positions.iter().find(|it| it.offsets.is_none()) {
        (
            Tone::Bad,
            format!("No leader answers for {}.", offline.at),
            "The group cannot read there. The overview says what to do.",
        )
    } else if !matches!(facts.listed.state.as_str(), "Stable" | "Empty") {
        (
            Tone::Warn,
            "The group is rebalancing.".into(),
            "If this lasts, look for members that restart, or poll too rarely.",
        )
    } else if let Some(late) = facts.positions.iter().find(has_lost) {
        (
            Tone::Warn,
            format!("Records of {} were deleted before the group read them.", late.at),
            "Read sooner, or keep records longer.",
        )
    } else if facts.positions.iter().all(|it| it.next.is_none()) {
        (Tone::Plain, "The group has committed no offset.".into(), "Its lag is unknown until it does.")
    } else if facts.lag() == 0 {
        (Tone::Good, "The group has finished all records.".into(), "")
    } else if members == 0 {
        (Tone::Warn, "The group has no members, so its records wait.".into(), "Start its consumers.")
    } else if oldest.is_some_and(|(_, age)| age < BEHIND_MS) {
        (Tone::Good, "The group keeps up.".into(), "Its waiting records are only seconds old.")
    } else if let Some(stuck) = facts.positions.first().filter(is_behind)
        && facts.positions.len() > 1
    {
        (
            Tone::Warn,
            format!("Most lag is in {}.", stuck.at),
            "Its member may be stuck at a record, or one key may have most records.",
        )
    } else if members < facts.positions.len() || facts.is_queue() {
        (
            Tone::Warn,
            format!("The group is behind with {}.", count(members, "member")),
            "Its consumers may be stuck or too slow. More members can share the work.",
        )
    } else {
        (
            Tone::Warn,
            "The group is behind, although each partition has its own member.".into(),
            "Its consumers may be stuck or too slow. More members need more partitions.",
        )
    };
    html::alert(
        tone,
        &html! {
            strong { (fact) } " " (remedy)
            @if tone != Tone::Good && let Some(url) = worst.and_then(|it| it.record_url(facts)) { " " a href=(url) { "Show the oldest waiting record" } }
        },
    )
}

/// Returns the figures of a share group, and the way to its dead letters.
async fn queue(client: &Client, facts: &Facts) -> Markup {
    let sum =
        |of: fn(&Queue) -> i64| number(facts.reports.all().flat_map(|it| &it.queues).map(of).sum::<i64>());
    let resource = [Resource::new(ConfigScope::Group, &facts.listed.id)];
    let config = client
        .describe_configs(&resource, Some(&[DEAD_LETTERS]), false)
        .await
        .ok()
        .and_then(|mut all| all.pop()?.ok());
    html! {
        (html::tiles(&[("Open records", sum(|it| it.open)), ("Retries", sum(|it| it.retries)), ("Waiting for a dead letter", sum(|it| it.waiting_for_dead_letter))]))
        @match config.as_ref().map(|config| config.value(DEAD_LETTERS).unwrap_or_default()) {
            None => {},
            Some("") => p.hint { "Rejected records are dropped. Set " code { (DEAD_LETTERS) } " to keep them." },
            Some(topic) => p { a href=(html::url("/topics/records", &[("topic", topic)])) { "Dead letters in " (topic) } ". Open one to send it again." },
        }
    }
}

fn partitions(facts: &Facts, positions: &[Position], ages: &[Option<i64>]) -> Markup {
    let owners: HashMap<_, _> =
        facts.members.iter().flat_map(|it| it.partitions.iter().map(move |at| (at, it))).collect();
    let known = |value: Option<i64>| value.map_or(UNKNOWN.into(), number);
    let rows = html! {
        @for (position, age) in positions.iter().zip(ages) {
            tr {
                td.name { (html::topic_link(&position.at.topic)) }
                td.n { (position.at.partition) }
                td.name { @match owners.get(&position.at) { Some(member) => (member.client_id), None => span.hint { "none" } } }
                td.n { (known(position.next)) }
                td.n { (known(position.offsets.as_ref().map(|offsets| offsets.end))) }
                td.n { (known(position.lag)) }
                td.n { (age.map_or(UNKNOWN.into(), html::duration)) }
                td.tight { @if let Some(url) = position.record_url(facts) { a href=(url) aria-label={ "Next record of " (position.at) } { "Next record" } } }
            }
        }
    };
    html::table(
        "Partitions",
        &["Topic", "#Partition", "Member", "#Position", "#End", "#Lag", "#Lag in time", "_Link"],
        &rows,
    )
}

fn members(facts: &Facts) -> Markup {
    let rows = html! {
        @for member in facts.members.iter().take(ROWS) {
            tr { td.name { (member.client_id) div.hint { (member.id) } } td { (member.host) } td.wide { (html::list(&member.partitions)) } }
        }
    };
    html! {
        @if facts.members.is_empty() { (html::empty("No member reads a partition.")) }
        @else { (html::table("Members", &["Client", "Host", "Partitions"], &rows)) }
        @if facts.members.len() > ROWS { p.hint { "These are the first " (ROWS) ". " code { (facts.tool()) } " lists all." } }
    }
}
