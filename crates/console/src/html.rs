//! The page layout and the components that pages share. The templates escape every value.

pub(crate) mod chart;
mod diff;
mod prefix;
mod text;

use std::ops::Range;

pub(crate) use diff::difference;
use maud::{DOCTYPE, Html, ToHtml, html};
use ottla_mirror_state::stored::Mirror;
use ottla_security_core::Principal;
pub(crate) use prefix::with_prefix;
pub(crate) use text::*;

use crate::{
    registry,
    request::{PageError, Reply, Request},
};

/// Number of rows on one page of a list.
pub(crate) const ROWS: usize = 50;
/// The content of a cell whose value is not known.
pub(crate) const UNKNOWN: &str = "–";

const SECTIONS: [(&str, &str); 8] = [
    ("/", "Overview"),
    ("/topics", "Topics"),
    ("/schemas", "Schemas"),
    ("/groups", "Groups"),
    ("/brokers", "Brokers"),
    ("/mirrors", "Mirrors"),
    ("/transactions", "Transactions"),
    ("/access", "Access"),
];

/// The meaning of a color. The text always conveys the same meaning, so that nothing depends on color alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tone {
    Bad,
    Warn,
    Plain,
    Good,
}

impl Tone {
    fn class(self) -> &'static str {
        ["bad", "warn", "plain", "good"][self as usize]
    }
}

/// Returns a whole document.
pub(crate) fn document(request: &Request, title: &str, body: &Html) -> Html {
    let is_current = |path: &str| request.path == path || (path != "/" && request.path.starts_with(path));
    let name = request.user.as_ref().filter(|user| **user != Principal::anonymous()).map(Principal::name);
    let exists = |section: &&(&str, &str)| match section.0 {
        "/schemas" => registry::exists(&request.shared.dependencies),
        "/mirrors" => !Mirror::names(&request.shared.dependencies.image.get()).is_empty(),
        _ => true,
    };
    let notice = request.shared.notices.lock().of(request);
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · Ottla" }
                link rel="icon" href="/icon.svg";
                link rel="stylesheet" href="/console.css";
                script src="/console.js" defer {}
            }
            body {
                header {
                    a.skip href="#main" { "Skip to content" }
                    a.brand href="/" { img src="/icon.svg" alt="" width="22" height="22"; "Ottla" }
                    @if request.user.is_some() {
                        nav aria-label="Sections" {
                            @for (path, name) in SECTIONS.iter().filter(exists) {
                                a href=(path) aria-current=[is_current(path).then_some("page")] { (name) }
                            }
                        }
                    }
                    div.user {
                        @if !request.may_change() { (badge(Tone::Plain, "read-only")) }
                        @if let Some(name) = name { span { (name) } }
                        @if name.is_some() && !request.session.is_empty() {
                            form method="post" action="/logout" {
                                input type="hidden" name="token" value=(request.token);
                                button { "Log out" }
                            }
                        }
                    }
                }
                main #main {
                    div #stale .alert.warn role="status" hidden { "The console is not responding. These values are out of date." }
                    @if let Some(notice) = notice { (notice) }
                    (body)
                }
            }
        }
    }
}

pub(crate) fn error_page(error: PageError) -> Reply {
    let title = match error.status.as_u16() {
        403 => "Not allowed",
        404 => "Not found",
        400 => "Invalid request",
        _ => "Not available",
    };
    let body = html! { h1 { (title) } (alert(Tone::Bad, &error.text)) };
    Reply::Page { status: error.status, title: title.into(), body }
}

/// Returns the first heading of a page, with buttons beside it.
pub(crate) fn heading(title: &str, actions: &Html) -> Html {
    html! { div.heading { h1 { (title) } div.actions { (actions) } } }
}

/// Returns a button that leads to the form of a change. A read-only console has no button.
pub(crate) fn action(request: &Request, name: &str, url: &str) -> Html {
    html! { @if request.may_change() { a.button href=(url) { (name) } } }
}

/// Returns the tab bar that links the views of one object.
pub(crate) fn tabs(request: &Request, tabs: &[(&str, &str)], parameters: &[(&str, &str)]) -> Html {
    html! {
        nav.tabs aria-label="Views" {
            @for (path, name) in tabs {
                a href=(url(path, parameters)) aria-current=[(request.path == *path).then_some("page")] { (name) }
            }
        }
    }
}

/// Marks a part of a page that the browser script refreshes periodically.
pub(crate) fn live(part: &Html) -> Html {
    html! { div #live { (part) } p.hint { button #pause hidden { "Pause updates" } } }
}

pub(crate) fn alert(tone: Tone, text: impl ToHtml) -> Html {
    html! { div class={ "alert " (tone.class()) } role=(if tone == Tone::Bad { "alert" } else { "status" }) { (text) } }
}

pub(crate) fn badge(tone: Tone, text: &str) -> Html {
    html! { span class={ "badge " (tone.class()) } { (text) } }
}

/// Returns a command with a button that copies it.
pub(crate) fn command(label: &str, command: &str) -> Html {
    html! { div.command { div { span.hint { (label) } button.copy type="button" { "Copy" } } pre { (command) } } }
}

/// Returns a row of tiles, each with a label and a large value.
pub(crate) fn tiles(tiles: &[(&str, String)]) -> Html {
    html! { dl.tiles { @for (name, value) in tiles { div { dt { (name) } dd { (value) } } } } }
}

/// Returns the placeholder for an empty list.
pub(crate) fn empty(text: &str) -> Html {
    html! { p.card.empty { (text) } }
}

/// Returns a table. In `columns`, the prefix `#` marks a numeric column, and `_` a header that is visually
/// hidden.
pub(crate) fn table(name: &str, columns: &[&str], rows: &Html) -> Html {
    html! {
        div.table role="region" aria-label=(name) tabindex="0" {
            table {
                thead { tr { @for column in columns {
                    th.n[column.starts_with('#')] scope="col" {
                        span.unseen[column.starts_with('_')] { (column.trim_start_matches(['#', '_'])) }
                    }
                } } }
                tbody { (rows) }
            }
        }
    }
}

/// Returns the rows that the current page shows, and links to the other pages.
pub(crate) fn paginate(request: &Request, total: usize) -> (Range<usize>, Html) {
    let last = total.div_ceil(ROWS).max(1);
    let page = request.number("page").ok().flatten().unwrap_or(1).clamp(1, last);
    let rows = (page - 1) * ROWS..total.min(page * ROWS);
    let link = |to: usize| request.url_with(&[("page", &to.to_string())]);
    let links = html! {
        @if last > 1 {
            nav.pages aria-label="Pages" {
                span.hint { (number(rows.start + 1)) " to " (number(rows.end)) " of " (number(total)) }
                @if page > 1 { a.button href=(link(page - 1)) rel="prev" { "Previous" } }
                @if page < last { a.button href=(link(page + 1)) rel="next" { "Next" } }
            }
        }
    };
    (rows, links)
}

/// Returns a form that filters a list by the parameter `q`. The form keeps the parameters in `kept`.
pub(crate) fn filter(request: &Request, label: &str, kept: &[&str], more: &Html) -> Html {
    html! {
        form.filter role="search" action=(request.path) {
            @for name in kept { input type="hidden" name=(name) value=(request.text(name)); }
            input type="search" name="q" value=(request.text("q")) aria-label=(label) placeholder=(label);
            (more)
            button { "Search" }
        }
    }
}

/// Returns a case-insensitive predicate for the search text in the parameter `q`.
pub(crate) fn matcher(request: &Request) -> impl Fn(&str) -> bool + use<> {
    let search_text = request.text("q").trim().to_lowercase();
    move |name| search_text.is_empty() || name.to_lowercase().contains(&search_text)
}

/// Returns an input with its label and help.
pub(crate) fn field(label: &str, name: &str, value: &str, help: &str) -> Html {
    html! {
        label.field {
            span { (label) }
            input name=(name) value=(value) autocomplete="off" spellcheck="false";
            @if !help.is_empty() { span.hint { (help) } }
        }
    }
}

/// Returns a drop-down list. Each option is a value and its label.
pub(crate) fn choice(request: &Request, label: &str, name: &str, options: &[(&str, &str)]) -> Html {
    html! {
        label.field {
            span { (label) }
            select name=(name) {
                @for (value, text) in options { option value=(value) selected[*value == request.text(name)] { (text) } }
            }
        }
    }
}

pub(crate) fn check_box(request: &Request, label: &str, name: &str) -> Html {
    check_box_with(label, name, request.is_checked(name))
}

pub(crate) fn check_box_with(label: &str, name: &str, is_checked: bool) -> Html {
    html! {
        label.check { input type="checkbox" name=(name) checked[is_checked]; (label) }
        // A browser sends nothing for an unchecked box. Without this empty value, the parameter in the URL
        // would apply instead.
        input type="hidden" name=(name) value="";
    }
}

/// Returns a progress bar for a fraction between 0 and 1.
pub(crate) fn bar(fraction: f64, label: &str) -> Html {
    let fraction = if fraction.is_finite() { fraction.clamp(0.0, 1.0) } else { 0.0 };
    html! { progress value=(format!("{fraction:.3}")) aria-label=(label) {} }
}

pub(crate) fn topic_link(name: &str) -> Html {
    html! { a href=(url("/topics/show", &[("topic", name)])) { (name) } }
}

pub(crate) fn group_link(id: &str) -> Html {
    html! { a href=(url("/groups/show", &[("group", id)])) { @if id.is_empty() { "(empty id)" } (id) } }
}

pub(crate) fn record_url(topic: &str, partition: i32, offset: i64) -> String {
    url(
        "/topics/record",
        &[("topic", topic), ("partition", &partition.to_string()), ("offset", &offset.to_string())],
    )
}
