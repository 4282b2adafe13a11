//! Checks the structure of the workspace: the dependencies between crates, the limits of pure crates, and
//! rules for all source files. Every failure names the file and the remedy.

mod house;

use std::fmt::Write as _;
use std::path::Path;

use house::{Crate, Source, code, crates, lines_without_tests, sources};

/// Crates by layer. A crate may only depend on crates of lower layers.
const LAYERS: &[&[&str]] = &[
    &["types", "metrics", "schema-format"],
    &["state-machine", "codec", "records", "report", "clock", "avro", "protobuf", "json-schema"],
    &["metadata", "config", "storage-core"],
    &["replica-core", "share-state"],
    &[
        "controller-core",
        "groups",
        "share-core",
        "transactions",
        "security-core",
        "tls",
        "client-metrics",
        "tiered-core",
        "balancer-core",
        "diagnosis",
        "schemas-core",
        "mirror-core",
        "mirror-state",
    ],
    &["service"],
    &["storage", "raft", "net", "bucket"],
    &["replica-manager", "sasl-providers", "client", "http"],
    &["membership", "balancer-manager"],
    &["coordinator-manager", "tiered-manager", "gatherer", "schemas-manager"],
    &["share-manager", "backup", "mirror-manager"],
    &["router", "exporter", "tools", "console"],
    &["server"],
];

/// Allowed dependencies within a layer, each with its reason.
const BESIDE: &[(&str, &str)] = &[
    // The raft log and the metadata log are in a log dir.
    ("raft", "storage"),
    // The controller computes SCRAM credentials.
    ("controller-core", "security-core"),
    // Plans and findings share the rule for the loss of a rack.
    ("diagnosis", "balancer-core"),
    // The controller stores the state of mirrors.
    ("controller-core", "mirror-state"),
    ("mirror-core", "mirror-state"),
    // The filters of mirrors name the parts of ACLs.
    ("mirror-state", "security-core"),
];

/// Tools outside of the layers. They may use every crate, but no crate may use them.
const TOOLS: &[&str] = &["xtask", "bench", "fuzz", "sim"];

/// The highest pure layer. Crates up to here get bytes and events, and return values, without I/O.
const PURE: usize = 4;

/// Libraries for I/O or async runtimes, which pure crates must not use.
const IMPURE_DEPENDENCIES: &[&str] =
    &["tokio", "rocksdb", "raft", "rustls", "rustix", "socket2", "mio", "tokio-rustls", "libc", "nix"];

/// Allowed exceptions. `tls` makes configurations of rustls, and opens no connection (ADR 0028).
const PURE_USES: &[(&str, &str)] = &[("tls", "rustls")];

/// Standard modules that pure crates must not use.
const IMPURE_MODULES: &[&str] = &["std::fs", "std::net", "std::thread"];

/// The maximum number of lines in a source file before its tests.
const MAX_LINES: usize = 800;

/// Files that are longer. Do not add files here, split them instead.
const LONG_FILES: &[&str] = &[];

/// Fails with the rule and all places that break it.
fn verdict(rule: &str, wrong: &[String]) {
    let mut text = String::new();
    for line in wrong {
        writeln!(text, "  {line}").expect("a string takes all");
    }
    assert!(wrong.is_empty(), "{rule}\n{text}");
}

fn layer(name: &str) -> Option<usize> {
    LAYERS.iter().position(|layer| layer.contains(&name))
}

fn is_pure(name: &str) -> bool {
    layer(name).is_some_and(|layer| layer <= PURE)
}

#[test]
fn crates_depend_on_lower_layers_only() {
    let mut wrong = Vec::new();
    for Crate { name, dependencies } in crates() {
        if TOOLS.contains(&name.as_str()) {
            continue;
        }
        let Some(from) = layer(&name) else {
            wrong.push(format!("crate {name} is in no layer: add it to LAYERS (or TOOLS) of this test"));
            continue;
        };
        for used in dependencies.iter().filter_map(|d| d.name.strip_prefix("ottla-")).filter(|d| *d != name) {
            match layer(used) {
                Some(to) if to < from || BESIDE.contains(&(name.as_str(), used)) => {}
                Some(to) => wrong.push(format!("{name} (layer {from}) uses {used} (layer {to})")),
                None => wrong.push(format!("{name} uses {used}, which is in no layer")),
            }
        }
    }
    verdict("A crate may only depend on lower layers. Move the code down, or invert the dependency:", &wrong);
}

#[test]
fn pure_crates_use_nothing_impure() {
    let mut wrong = Vec::new();
    for Crate { name, dependencies } in crates().into_iter().filter(|c| is_pure(&c.name)) {
        for used in dependencies.iter().filter(|d| !d.dev && IMPURE_DEPENDENCIES.contains(&d.name.as_str())) {
            if !PURE_USES.contains(&(name.as_str(), used.name.as_str())) {
                wrong.push(format!("ottla-{name} depends on {}", used.name));
            }
        }
    }
    verdict(
        "A pure crate does no I/O and has no runtime. Return an effect, and let a driver do the I/O:",
        &wrong,
    );
}

#[test]
fn pure_sources_do_no_io() {
    let mut wrong = Vec::new();
    for Source { path, krate, text } in sources().into_iter().filter(|s| is_pure(&s.krate) && !s.is_test()) {
        for (number, line) in lines_without_tests(&text) {
            for module in IMPURE_MODULES.iter().filter(|module| code(line).contains(*module)) {
                wrong.push(format!("{}:{number} mentions {module} ({krate} is pure)", path.display()));
            }
        }
    }
    verdict("A pure crate does not touch files, sockets or threads. Let the caller do it:", &wrong);
}

/// Files whose tasks only sleep, and are aborted. Other workers cannot rescue such tasks (ADR 0052).
const DIRECT_SPAWNS: &[&str] = &["net/src/shared.rs"];

#[test]
fn background_work_uses_the_service_crate() {
    let marks = [
        "tokio::spawn(",
        "task::spawn(",
        "runtime.spawn(",
        "thread::spawn(",
        "Builder::new().name(",
        "JoinHandle",
        "AbortHandle",
        "catch_unwind",
    ];
    let mut wrong = Vec::new();
    for Source { path, krate, text } in sources().into_iter().filter(|s| !s.is_test()) {
        let is_in_node = layer(&krate).is_some() && krate != "tools";
        if !is_in_node || krate == "service" || DIRECT_SPAWNS.iter().any(|file| path.ends_with(file)) {
            continue;
        }
        for (number, line) in lines_without_tests(&text) {
            for mark in marks.iter().filter(|mark| code(line).contains(*mark)) {
                wrong.push(format!("{}:{number} has {mark}", path.display()));
            }
        }
    }
    verdict("Use Task, Thread or spawn_job of ottla-service, and catch no panic (ADR 0036):", &wrong);
}

#[test]
fn every_file_begins_with_documentation() {
    let headless = |source: &Source| {
        let mut lines = source.text.lines().map(str::trim).filter(|line| !line.is_empty());
        // Attributes of a crate may precede its documentation.
        !lines.find(|line| !line.starts_with("#!")).is_some_and(|line| line.starts_with("//!"))
    };
    let wrong: Vec<_> = sources()
        .iter()
        .filter(|s| headless(s))
        .map(|s| format!("{} has no documentation", s.path.display()))
        .collect();
    verdict("Every file begins with a //! comment that says what it is for:", &wrong);
}

#[test]
fn no_file_is_too_long() {
    let mut wrong = Vec::new();
    for source in sources().iter().filter(|s| !s.is_generated() && !s.is_test()) {
        let lines = lines_without_tests(&source.text).count();
        let listed = LONG_FILES.iter().any(|path| Path::new(path) == source.path);
        if lines > MAX_LINES && !listed {
            wrong.push(format!("{} has {lines} lines before its tests: split it", source.path.display()));
        } else if lines <= MAX_LINES && listed {
            wrong.push(format!("{} is short enough now: remove it from LONG_FILES", source.path.display()));
        }
    }
    for gone in LONG_FILES.iter().filter(|path| !house::root().join(path).exists()) {
        wrong.push(format!("{gone} does not exist: remove it from LONG_FILES"));
    }
    verdict(&format!("A source file has at most {MAX_LINES} lines before its tests:"), &wrong);
}

#[test]
fn sources_have_no_unfinished_marks() {
    // The words are split, so that this test does not find itself.
    let marks = [
        concat!("FIX", "ME"),
        concat!("TO", "DO"),
        concat!("XX", "X:"),
        concat!("#[ig", "nore"),
        concat!("dbg", "!("),
        concat!("todo", "!("),
        concat!("unimplemented", "!("),
    ];
    let mut wrong = Vec::new();
    for source in sources().iter().filter(|s| !s.is_generated()) {
        for (number, line) in source.text.lines().enumerate() {
            for mark in marks.iter().filter(|mark| line.contains(*mark)) {
                wrong.push(format!("{}:{} has {mark}", source.path.display(), number + 1));
            }
        }
    }
    verdict("Finish the code, or describe the rest in an issue:", &wrong);
}

/// Each handler below `router/src/api` needs a line in a table. The compiler checks the reverse.
#[test]
fn every_handler_is_in_the_table() {
    let router = house::root().join("crates/router/src");
    let read = |name: &str| std::fs::read_to_string(router.join(name)).expect("a table of crates/router/src");
    let table = read("table.rs") + &read("controller_table.rs");
    let table: String = table.lines().map(|line| format!("{}\n", code(line))).collect();
    let mut wrong = Vec::new();
    let mut found = false;
    for source in sources().iter().filter(|s| s.path.starts_with("crates/router/src/api") && !s.is_test()) {
        let code = lines_without_tests(&source.text).map(|(_, line)| code(line));
        for handler in code.filter_map(|line| line.split_once(" Handler for ").map(|it| it.1)) {
            let handler = handler.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default();
            found = true;
            // The last form is a handler without fields.
            let made = ["::", "(", " {", ")"].map(|after| format!("::{handler}{after}"));
            if !made.iter().any(|made| table.contains(made)) {
                wrong.push(format!(
                    "{}: {handler} has no line in table.rs or controller_table.rs",
                    source.path.display()
                ));
            }
        }
    }
    assert!(found, "no `impl Handler for` below crates/router/src/api, where this test looks for them");
    verdict("An API needs its handler and a line in a table of crates/router/src:", &wrong);
}
