//! Lists the workspace's crates and sources for the tests.

mod cycles;
mod formatting;
mod pages;
mod subjects;

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// A crate of the workspace. `name` lacks the prefix `ottla-`.
pub(crate) struct Crate {
    pub(crate) name: String,
    /// The directory of `crates/` that contains it.
    pub(crate) subject: String,
    pub(crate) dependencies: Vec<Dependency>,
}

/// A dependency of a crate.
pub(crate) struct Dependency {
    pub(crate) name: String,
    /// True if only tests need it.
    pub(crate) dev: bool,
}

/// A Rust file below a crate's directory.
pub(crate) struct Source {
    /// Relative to the root of the repository.
    pub(crate) path: PathBuf,
    /// Name of its crate, without the prefix `ottla-`.
    pub(crate) krate: String,
    pub(crate) text: String,
}

impl Source {
    /// True if `xtask codegen` wrote the file.
    pub(crate) fn is_generated(&self) -> bool {
        self.path.components().any(|part| part.as_os_str() == "generated")
    }

    /// True if the file holds only tests.
    pub(crate) fn is_test(&self) -> bool {
        let path = self.path.to_string_lossy();
        !path.contains("/src/") || path.contains("/tests/") || path.ends_with("tests.rs")
    }
}

/// Returns the root of the repository.
pub(crate) fn root() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.ancestors().nth(3).expect("this crate is three levels below the root").to_owned()
}

/// Returns every crate of the workspace.
pub(crate) fn crates() -> Vec<Crate> {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--offline", "--format-version", "1"])
        .current_dir(root())
        .output()
        .expect("cargo can be run");
    assert!(output.status.success(), "cargo metadata: {}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("cargo prints JSON");
    let text = |value: &Value, key: &str| value[key].as_str().unwrap_or_default().to_owned();
    let list = |value: &Value, key: &str| value[key].as_array().cloned().unwrap_or_default();
    let dependency =
        |value: &Value| Dependency { name: text(value, "name"), dev: text(value, "kind") == "dev" };
    list(&metadata, "packages")
        .iter()
        .map(|package| Crate {
            name: text(package, "name").trim_start_matches("ottla-").to_owned(),
            subject: subject(&text(package, "manifest_path")),
            dependencies: list(package, "dependencies").iter().map(dependency).collect(),
        })
        .collect()
}

/// Returns the subject of the crate whose manifest has this absolute path.
fn subject(manifest: &str) -> String {
    let (_, below) = manifest.rsplit_once("/crates/").expect("every crate is below crates/");
    below.split('/').next().unwrap_or_default().to_owned()
}

/// Returns every Rust file of every crate.
pub(crate) fn sources() -> Vec<Source> {
    let source = |(path, text): (PathBuf, String)| {
        let krate = path.ancestors().find_map(crate_name).expect("a source file belongs to a crate");
        Source { krate, path, text }
    };
    files(&root().join("crates"), "rs").into_iter().map(source).collect()
}

/// Returns the name of the crate in a directory of the repository, without the prefix `ottla-`.
fn crate_name(directory: &Path) -> Option<String> {
    let manifest = std::fs::read_to_string(root().join(directory).join("Cargo.toml")).ok()?;
    let name = manifest.lines().find_map(|line| line.strip_prefix("name = \"ottla-"))?;
    Some(name.trim_end_matches('"').to_owned())
}

/// Returns the entries of a directory, relative to the root. Leaves out hidden ones and the output of builds.
fn entries(directory: &Path) -> Vec<PathBuf> {
    let root = root();
    let mut found = Vec::new();
    for entry in std::fs::read_dir(root.join(directory)).expect("a directory of the repository") {
        let entry = entry.expect("an entry");
        let name = entry.file_name().to_string_lossy().into_owned();
        if !name.starts_with('.') && !["target", "node_modules", "__pycache__"].contains(&name.as_str()) {
            found.push(entry.path().strip_prefix(&root).expect("it is below the root").to_owned());
        }
    }
    found.sort();
    found
}

/// Returns all files and directories below a directory, relative to the root.
fn tree(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in entries(directory) {
        if root().join(&path).is_dir() {
            found.extend(tree(&path));
        }
        found.push(path);
    }
    found
}

/// Returns a path with the contents of its file, or `None` if it is not a text file.
fn with_text(path: PathBuf) -> Option<(PathBuf, String)> {
    let text = std::fs::read_to_string(root().join(&path)).ok()?;
    Some((path, text))
}

/// Returns the relative path and the text of all files with an extension below a directory of the repository.
fn files(directory: &Path, extension: &str) -> Vec<(PathBuf, String)> {
    let matches = |path: &PathBuf| path.extension().is_some_and(|found| found == extension);
    let found: Vec<_> = tree(directory).into_iter().filter(matches).filter_map(with_text).collect();
    assert!(!found.is_empty(), "no .{extension} files below {}", directory.display());
    found
}

/// Returns the numbered lines of a file up to its module of tests.
pub(crate) fn lines_without_tests(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut lines = text.lines().zip(1..).map(|(line, number)| (number, line)).peekable();
    std::iter::from_fn(move || {
        let (number, line) = lines.next()?;
        let tests = line.trim() == "#[cfg(test)]"
            && lines.peek().is_some_and(|(_, next)| {
                next.trim_start().starts_with("mod ") && next.trim_end().ends_with('{')
            });
        (!tests).then_some((number, line))
    })
    .fuse()
}

/// Returns a line without its comment.
pub(crate) fn code(line: &str) -> &str {
    line.split("//").next().unwrap_or_default()
}
