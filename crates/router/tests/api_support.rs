//! Checks that docs/API-SUPPORT.md matches the router's tables. `UPDATE_DOCS=1 cargo test -p ottla-router
//! --test api_support` writes the page again.

use std::{
    fmt::Write as _,
    fs,
    ops::RangeInclusive,
    path::{Path, PathBuf},
};

use ottla_codec::api::{self, Api};
use ottla_router::{SupportedApi, controller_served, served};

const HEAD: &str = "\
# APIs

<!-- Generated from crates/router/src/table.rs and controller_table.rs; do not edit.
     `UPDATE_DOCS=1 cargo test -p ottla-router --test api_support` writes it. -->

This page compares the APIs and versions of Ottla with those of Apache Kafka 4.4. Ottla's ApiVersions
response lists no other APIs.

- The *Kafka 4.4* column omits unstable versions, because Kafka hides them from clients.
- *not yet* means that Ottla closes the connection when it receives such a request, as Kafka does for unknown
  APIs and versions.
";

fn range(versions: &RangeInclusive<i16>) -> String {
    let from = versions.start();
    let to = versions.end();
    if from == to { from.to_string() } else { format!("{from}–{to}") }
}

/// Returns the versions that Kafka serves.
fn kafka(api: &Api) -> String {
    range(&(api.min..=api.max))
}

fn ours(api: &Api, served: &[SupportedApi]) -> String {
    let Some(served) = served.iter().find(|served| served.key == api.key) else {
        return "not yet".to_owned();
    };
    let mut text = range(&served.versions);
    if served.advertised != served.versions {
        write!(text, " (advertised: {})", range(&served.advertised)).expect("strings take everything");
    }
    text
}

fn section(page: &mut String, title: &str, about: &str, apis: &[&Api], served: &[SupportedApi]) {
    let done = apis.iter().filter(|api| served.iter().any(|served| served.key == api.key)).count();
    write!(page, "\n## {title}\n\n{about} Ottla supports {done} of {}.\n\n", apis.len())
        .expect("strings take everything");
    page.push_str("| Key | API | Kafka 4.4 | Ottla |\n|---|---|---|---|\n");
    for api in apis {
        writeln!(page, "| {} | {} | {} | {} |", api.key, api.name, kafka(api), ours(api, served))
            .expect("strings take everything");
    }
}

/// Converts `DescribeTopicPartitions` to `describe_topic_partitions`.
fn file_name(api: &str) -> String {
    let mut name = String::new();
    for c in api.chars() {
        if c.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(c.to_ascii_lowercase());
    }
    name
}

/// Returns the file of an API. Some APIs have another file for controllers.
fn file(api: &str, on_controller: bool) -> PathBuf {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/api");
    let own = dir.join("controller").join(file_name(api) + ".rs");
    if on_controller && own.exists() { own } else { dir.join(file_name(api) + ".rs") }
}

/// Returns the missing parts of an API, from the line "Not done:" in its file's documentation.
fn missing(path: &Path) -> Option<String> {
    let text = fs::read_to_string(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    let head = text.lines().map_while(|line| line.strip_prefix("//!")).map(str::trim);
    let rest = head.skip_while(|line| !line.starts_with("Not done:")).take_while(|line| !line.is_empty());
    let rest = rest.collect::<Vec<_>>().join(" ");
    rest.strip_prefix("Not done:").map(|rest| rest.trim().to_owned())
}

fn render() -> String {
    let served = served();
    let on_controllers = controller_served();
    let mut page = HEAD.to_owned();
    let of = |listed: fn(&Api) -> bool| api::APIS.iter().filter(move |api| listed(api)).collect::<Vec<_>>();
    section(
        &mut page,
        "Broker listeners",
        "These requests come from clients, tools and other brokers.",
        &of(|api| api.broker),
        &served,
    );
    let between = "These requests come from tools and from brokers, which also forward their clients' \
                   requests in an Envelope. Vote, BeginQuorumEpoch and EndQuorumEpoch are used only between \
                   Kafka's controllers, because Ottla's controllers exchange their own Raft messages.";
    section(&mut page, "Controller listeners", between, &of(|api| api.controller), &on_controllers);
    page.push_str("\n## Missing parts of supported APIs\n\n");
    for api in &served {
        if let Some(missing) = missing(&file(api.name, false)) {
            writeln!(page, "- **{}**: {missing}", api.name).expect("strings take everything");
        }
    }
    for api in &on_controllers {
        let path = file(api.name, true);
        let same_text = served.iter().any(|served| served.key == api.key) && path == file(api.name, false);
        if !same_text && let Some(missing) = missing(&path) {
            writeln!(page, "- **{}** on a controller: {missing}", api.name).expect("strings take everything");
        }
    }
    page
}

#[test]
fn the_page_is_up_to_date() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/API-SUPPORT.md");
    let text = render();
    if std::env::var_os("UPDATE_DOCS").is_some() {
        fs::write(&page, &text).expect("the page can be written");
    }
    let found = fs::read_to_string(&page).unwrap_or_default();
    assert!(
        found == text,
        "docs/API-SUPPORT.md is out of date: UPDATE_DOCS=1 cargo test -p ottla-router --test api_support"
    );
}

#[test]
fn the_page_lists_every_supported_api() {
    let page = render();
    for api in served().into_iter().chain(controller_served()) {
        assert!(page.contains(&format!("\n| {} | {} |", api.key, api.name)), "{}", api.name);
    }
}
