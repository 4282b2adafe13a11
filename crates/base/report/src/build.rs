//! The version and the commit of a node's binary.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Identifies a binary. The commit is passed in from `main`, so that a new commit does not recompile any
/// library.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Build {
    /// The version, such as `1.2.3`.
    pub version: String,
    /// The short commit hash, with the suffix `-modified` if there were uncommitted changes. `None` if it is
    /// unknown.
    pub commit: Option<String>,
}

impl Build {
    /// Returns the build with this version. An empty commit is unknown.
    pub fn new(version: &str, commit: Option<&str>) -> Self {
        Self { version: version.to_owned(), commit: commit.filter(|id| !id.is_empty()).map(str::to_owned) }
    }
}

impl fmt::Display for Build {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.commit {
            Some(commit) => write!(f, "{} ({commit})", self.version),
            None => f.write_str(&self.version),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_the_commit_when_it_is_known() {
        let shown = [Some("abc1234"), Some(""), None].map(|commit| Build::new("1.2.3", commit).to_string());
        assert_eq!(shown, ["1.2.3 (abc1234)", "1.2.3", "1.2.3"]);
    }
}
