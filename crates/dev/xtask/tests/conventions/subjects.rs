//! Checks the layout of `crates/` (ADR 0035).

use std::path::Path;

use super::{crate_name, entries, files, root};
use crate::assert_no_violations;

/// The maximum number of entries in `crates/`. A longer list hides the main parts.
const MAX_SUBJECTS: usize = 21;

#[test]
fn subjects_are_few() {
    let count = entries(Path::new("crates")).len();
    assert!(count <= MAX_SUBJECTS, "crates/ has {count} entries. Move the new crate into a subject.");
}

#[test]
fn every_subject_has_a_readme() {
    let architecture = std::fs::read_to_string(root().join("ARCHITECTURE.md")).expect("the page exists");
    let mut wrong = Vec::new();
    for subject in entries(Path::new("crates")) {
        let readme = format!("{}/README.md", subject.display());
        if !root().join(&readme).exists() || !architecture.contains(&readme) {
            wrong.push(readme);
        }
    }
    assert_no_violations("Write the subject's README, and link to it from ARCHITECTURE.md:", &wrong);
}

#[test]
fn packages_are_named_after_their_directories() {
    let mut wrong = Vec::new();
    for (path, _) in files(Path::new("crates"), "toml") {
        let path = path.display().to_string();
        let Some(directory) = path.strip_suffix("/Cargo.toml") else { continue };
        let parts: Vec<&str> = directory.split('/').collect();
        let expected = match parts[..] {
            // Loggers are named after their crates, and operators configure the logger `ottla_storage`.
            [_, "storage", "manager"] => "storage".to_owned(),
            [_, subject, half @ ("core" | "manager")] => format!("{subject}-{half}"),
            [_, name] | [_, _, name] => name.to_owned(),
            _ => panic!("{directory} must be a subject, or directly in one"),
        };
        if crate_name(Path::new(directory)).as_ref() != Some(&expected) {
            wrong.push(format!("{path}: call the package ottla-{expected}"));
        }
    }
    assert_no_violations(
        "A package has the name of its directory, with the subject before core and manager:",
        &wrong,
    );
}
