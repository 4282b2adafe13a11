//! Checks the Markdown pages: their links, their indexes, and the code that they name.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use super::{entries, root, sources, tree, with_text};
use crate::assert_no_violations;

/// Returns the files and directories of the repository. Other directories in the root may hold a node's data.
fn paths() -> Vec<PathBuf> {
    let mut paths = entries(&root());
    for directory in ["compat-tests", "crates", "deploy", "docs", "scripts"] {
        paths.extend(tree(Path::new(directory)));
    }
    paths
}

fn is_page(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

/// Returns the path and text of every Markdown page.
fn pages() -> Vec<(PathBuf, String)> {
    paths().into_iter().filter(|path| is_page(path)).filter_map(with_text).collect()
}

/// Returns the parts of a page outside of fenced code.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    text.split("```").step_by(2)
}

/// Returns the targets of a page's links within the repository.
fn links(text: &str) -> impl Iterator<Item = &str> {
    let starts = prose(text).flat_map(|part| part.split("](").skip(1));
    starts.filter_map(|rest| rest.split(')').next()).filter(|link| !link.contains("://"))
}

/// Returns the anchor that GitHub gives a heading, or `None` for another line.
fn anchor(line: &str) -> Option<String> {
    let title = line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' ')?;
    let mut anchor = title.to_lowercase().replace(' ', "-");
    anchor.retain(|c| c.is_alphanumeric() || "-_".contains(c));
    Some(anchor)
}

/// True if the file of a link on `page` exists, and has the link's heading.
fn resolves(page: &Path, link: &str) -> bool {
    let (file, heading) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    if heading.is_empty() {
        return root().join(target).exists();
    }
    let Some((_, text)) = with_text(target) else { return false };
    prose(&text).flat_map(str::lines).filter_map(anchor).any(|found| found == heading)
}

/// Returns the identifiers and other words of a text.
fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

#[test]
fn links_between_pages_work() {
    let mut wrong = Vec::new();
    for (page, text) in pages() {
        for link in links(&text).filter(|link| !resolves(&page, link)) {
            wrong.push(format!("{} links to {link}", page.display()));
        }
    }
    assert_no_violations("The file or the heading does not exist. Correct the link:", &wrong);
}

#[test]
fn rejects_link_when_file_or_heading_is_missing() {
    let text = "[a](#start) [b](../README.md#run) [c](#gone) [d](gone.md) [e](../README.md#gone)";
    let broken: Vec<_> = links(text).filter(|link| !resolves(Path::new("docs/README.md"), link)).collect();
    assert_eq!(broken, ["#gone", "gone.md", "../README.md#gone"]);
}

/// Comments, error messages, scripts and alerts refer to pages by their paths from the repository root.
#[test]
fn pages_that_code_names_exist() {
    let decisions = entries(Path::new("docs/adr"));
    let ends_path = |c: char| !c.is_alphanumeric() && !"/.-_#".contains(c);
    let mut wrong = Vec::new();
    for (path, text) in paths().into_iter().filter_map(with_text) {
        let lines = text.lines().filter(|line| line.contains("docs/"));
        for name in lines.flat_map(|line| line.split(ends_path)).filter(|word| word.starts_with("docs/")) {
            let name = name.trim_end_matches('.');
            // An ADR may be referred to by its number alone.
            let is_decision =
                decisions.iter().any(|adr| adr.to_string_lossy().split('-').next() == Some(name));
            if !is_decision && !resolves(Path::new("README.md"), name) {
                wrong.push(format!("{} names {name}", path.display()));
            }
        }
    }
    assert_no_violations("The page or the heading does not exist. Correct the path:", &wrong);
}

#[test]
fn every_page_is_in_its_index() {
    let (summary, contents) = with_text("docs/SUMMARY.md".into()).expect("the table of contents");
    let mut wrong = Vec::new();
    for page in tree(Path::new("docs")).iter().filter(|path| is_page(path) && **path != summary) {
        if !links(&contents).any(|link| summary.with_file_name(link) == *page) {
            wrong.push(page.display().to_string());
        }
    }
    assert_no_violations("mdBook builds only the pages that docs/SUMMARY.md lists. Add these:", &wrong);
}

/// A path may omit its leading directories. Types and functions may be defined anywhere in the code.
#[test]
fn guides_to_the_code_name_existing_code() {
    let paths = paths();
    let sources = sources();
    let identifiers: HashSet<&str> = sources.iter().flat_map(|source| words(&source.text)).collect();
    let exists = |name: &str| {
        if name.contains('/') || name.ends_with(".rs") {
            // A leading slash marks a page of the HTTP server.
            return name.starts_with('/') || paths.iter().any(|path| path.ends_with(name));
        }
        match name.rsplit_once("::") {
            Some((owner, function)) if function.starts_with(char::is_lowercase) => {
                let declaration = format!("fn {function}");
                words(owner).all(|word| identifiers.contains(word))
                    && sources.iter().any(|source| source.text.contains(&declaration))
            }
            _ => {
                paths.iter().any(|path| path == Path::new(name))
                    || words(name).all(|word| identifiers.contains(word))
            }
        }
    };
    let mut wrong = Vec::new();
    for (page, text) in pages() {
        if page.starts_with("crates") || page.ends_with("ARCHITECTURE.md") {
            let quoted = prose(&text).flat_map(|part| part.split('`').skip(1).step_by(2));
            for name in quoted.filter(|name| !name.contains(['<', ' ', '(']) && !exists(name)) {
                wrong.push(format!("{} names {name}", page.display()));
            }
        }
    }
    assert_no_violations("The code was moved or renamed. Correct the page:", &wrong);
}
