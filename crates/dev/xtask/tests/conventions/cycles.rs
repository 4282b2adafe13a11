//! Checks that the modules of a crate have no import cycles.
//!
//! Only sibling modules are compared, each together with its children, so a child may use its parent. An
//! import counts as a dependency on the module that defines the name, even if it goes through re-exports.
//! Dependencies through method calls are not detected.

use std::collections::{BTreeMap, BTreeSet};

use super::{code, lines_without_tests, sources};
use crate::assert_no_violations;

/// The crates that must stay free of import cycles.
const CRATES: &[&str] = &["config", "storage", "groups", "replica-manager", "tiered-manager"];

/// The keywords that precede the name of an item.
const ITEMS: &[&str] = &["struct", "enum", "trait", "type", "const", "static", "fn"];

/// The names from the crate's root to a module or an item.
type Path<'a> = Vec<&'a str>;

#[derive(Default)]
struct Module<'a> {
    items: BTreeSet<&'a str>,
    imports: Vec<Path<'a>>,
}

/// Splits the code of a file into words and single punctuation marks.
fn tokens(text: &str) -> Vec<&str> {
    let is_mark = |c: char| !c.is_alphanumeric() && c != '_';
    let pieces = lines_without_tests(text).flat_map(|(_, line)| code(line).split_inclusive(is_mark));
    let pairs = pieces.map(|piece| piece.split_at(piece.trim_end_matches(is_mark).len()));
    pairs.flat_map(|(word, mark)| [word, mark.trim()]).filter(|token| !token.is_empty()).collect()
}

/// Reads a use tree such as `a::{b, c::d}`, relative to `path`, and adds the full path of each leaf to
/// `found`.
fn read_paths<'a>(tokens: &mut &[&'a str], mut path: Path<'a>, found: &mut Vec<Path<'a>>) {
    match tokens.split_off_first().copied().expect("a path is complete") {
        "{" => {
            while tokens[0] != "}" {
                read_paths(tokens, path.clone(), found);
                *tokens = tokens.strip_prefix(&[","]).unwrap_or(*tokens);
            }
            *tokens = &tokens[1..];
            return;
        }
        "crate" => path.clear(),
        "super" => path.truncate(path.len() - 1),
        "self" => {}
        name => path.push(name),
    }
    if tokens.starts_with(&[":", ":"]) {
        *tokens = &tokens[2..];
        read_paths(tokens, path, found);
    } else {
        found.push(path);
    }
}

fn parse<'a>(path: &[&'a str], text: &'a str) -> Module<'a> {
    let mut module = Module::default();
    let all = tokens(text);
    let mut rest = &all[..];
    while let [first, second, ..] = *rest {
        if matches!(first, "crate" | "super") && second == ":" {
            read_paths(&mut rest, path.to_vec(), &mut module.imports);
            continue;
        }
        rest = &rest[1..];
        if first == "use" {
            read_paths(&mut rest, path.to_vec(), &mut module.imports);
        } else if ITEMS.contains(&first) {
            module.items.insert(second);
        }
    }
    module
}

/// Returns the module that defines the item at `path`, or `None` if the item belongs to another crate.
/// `seen` has the paths that were tried, because a parent and its child may import `*` from each other.
fn owner<'a>(
    modules: &BTreeMap<Path<'a>, Module<'a>>,
    path: &[&'a str],
    seen: &mut BTreeSet<Path<'a>>,
) -> Option<Path<'a>> {
    if !seen.insert(path.to_vec()) {
        return None;
    }
    let (at, module) = (0..=path.len()).rev().find_map(|len| modules.get_key_value(&path[..len]))?;
    let Some(&name) = path.get(at.len()).filter(|name| **name != "*" && !module.items.contains(**name))
    else {
        return Some(at.clone());
    };
    module.imports.iter().find_map(|import| {
        let (&last, from) = import.split_last()?;
        let may_have_name = (last == name || last == "*") && from != &at[..] && modules.contains_key(from);
        may_have_name.then(|| owner(modules, &[from, &path[at.len()..]].concat(), seen))?
    })
}

/// Returns the imports that are part of a cycle. `files` has each file's path below `src` and its text.
fn circles(files: &[(&str, &str)]) -> Vec<String> {
    let mut modules = BTreeMap::new();
    for (file, text) in files {
        let names = file.trim_end_matches(".rs").split('/');
        let path: Path<'_> = names.filter(|name| !matches!(*name, "lib" | "mod")).collect();
        modules.insert(path.clone(), parse(&path, text));
    }
    let mut edges = BTreeSet::new();
    for (from, module) in &modules {
        for to in module.imports.iter().filter_map(|import| owner(&modules, import, &mut BTreeSet::new())) {
            if let Some(fork) = from.iter().zip(&to).position(|(a, b)| a != b) {
                edges.insert((from[..=fork].join("::"), to[..=fork].join("::")));
            }
        }
    }
    // An edge on a cycle has both a predecessor and a successor, so remove all other edges until nothing
    // changes.
    loop {
        let all = edges.clone();
        edges.retain(|(from, to)| all.iter().any(|it| it.1 == *from) && all.iter().any(|it| it.0 == *to));
        if edges == all {
            return edges.iter().map(|(from, to)| format!("{from} uses {to}")).collect();
        }
    }
}

#[test]
fn modules_form_no_circles() {
    let sources = sources();
    for name in CRATES {
        let own = sources.iter().filter(|source| source.krate == *name && !source.is_test());
        let files: Vec<_> =
            own.filter_map(|it| Some((it.path.to_str()?.split_once("/src/")?.1, it.text.as_str()))).collect();
        assert!(!files.is_empty(), "there is no crate {name}");
        let rule = format!("Modules of {name} form a cycle. Move shared data down, or the caller up:");
        assert_no_violations(&rule, &circles(&files));
    }
}

#[test]
fn finds_circle_when_re_exports_hide_it() {
    let files = [
        ("lib.rs", "pub use a::A; pub use b::*;"),
        ("a.rs", "pub struct A;"),
        ("b.rs", "use crate::{A, c::{self, C}}; pub struct B;"),
        ("c.rs", "use std::fmt; pub struct C;"),
        ("a/child.rs", "use super::A; fn f(_: crate::B) {}"),
    ];
    assert_eq!(circles(&files), ["a uses b", "b uses a"]);
    assert!(circles(&files[..4]).is_empty());
}
