//! A node's view of the network: its clocks, and the peers that it cannot reach (ADR 0049).

use serde::{Deserialize, Serialize};

use crate::Build;

/// The view of one node. All times are in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeView {
    /// Node id.
    pub id: i32,
    /// Version and commit.
    pub build: Option<Build>,
    /// The node's uncorrected system clock.
    pub machine_ms: i64,
    /// The node's confirmed time, if it has one.
    pub confirmed_ms: Option<i64>,
    /// Time by which the system clock is ahead of the other nodes. Negative if it is behind.
    pub skew_ms: i64,
    /// True if the skew exceeds the tolerance.
    pub is_skewed: bool,
    /// The peers that have not responded for several seconds.
    pub unreachable: Vec<UnreachablePeer>,
}

/// A peer that a node cannot reach.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UnreachablePeer {
    /// Node id. `None` for a bootstrap address.
    pub id: Option<i32>,
    /// `broker` or `controller`.
    pub role: String,
    /// Host and port.
    pub address: String,
    /// The latest error.
    pub cause: String,
    /// Duration of the outage so far.
    pub seconds: u64,
}

/// A network or clock problem, described for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkProblem {
    /// The problem, as a sentence.
    pub evidence: String,
    /// The remedy, as a sentence.
    pub remedy: &'static str,
    /// True if the unreachable peer did not report its own view either, which means that it may simply be
    /// down.
    pub may_be_down: bool,
}

/// Returns the problems found in the views of all nodes that responded.
pub fn find_problems(views: &[NodeView]) -> Vec<NetworkProblem> {
    let mut problems = Vec::new();
    for view in views {
        for UnreachablePeer { id, role, address, cause, seconds } in &view.unreachable {
            let peer = id.map_or_else(|| format!("the {role}"), |id| format!("{role} {id}"));
            problems.push(NetworkProblem {
                evidence: format!(
                    "Node {} cannot reach {peer} at {address} (for {seconds} s): {cause}.",
                    view.id
                ),
                remedy: "Check DNS, routes and firewalls between them.",
                may_be_down: views.iter().all(|other| Some(other.id) != *id),
            });
        }
        problems.extend(view.is_skewed.then(|| NetworkProblem {
            evidence: format!(
                "The clock of node {} is {} the other nodes.",
                view.id,
                skew_text(view.skew_ms)
            ),
            remedy: "Check the time service (NTP) of its machine.",
            may_be_down: false,
        }));
    }
    problems
}

/// Returns a skew in words, such as `12 s ahead of` or `30 days behind`.
pub fn skew_text(skew_ms: i64) -> String {
    let ms = skew_ms.unsigned_abs();
    let units = [(86_400_000, "days"), (3_600_000, "hours"), (60_000, "minutes")];
    let (size, unit) = units.into_iter().find(|(size, _)| ms >= 2 * size).unwrap_or((1000, "s"));
    format!("{} {unit} {}", (ms + size / 2) / size, if skew_ms < 0 { "behind" } else { "ahead of" })
}
