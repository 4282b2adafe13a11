//! A controller's most recent audit log entries, which the console shows.

use std::{
    collections::VecDeque,
    sync::{Mutex, PoisonError},
};

use serde::{Deserialize, Serialize};

/// Number of decisions that a controller keeps. Beyond it, the oldest one is dropped.
const MAX_DECISIONS: usize = 50;

/// An entry of the audit log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AuditEntry {
    /// Time of the commit, in milliseconds since 1970.
    pub time: i64,
    /// True if the decision makes data unavailable, or may lose data.
    pub is_warning: bool,
    /// The full message: the change, its reason and its requester.
    pub message: String,
    /// The description of the change alone.
    pub change: String,
    /// The requester's principal, or the component of the node that made the request.
    pub principal: String,
    /// The actual senders, if they forwarded the request on behalf of `principal`.
    pub through: Option<String>,
}

/// The latest decisions of this controller.
#[derive(Debug, Default)]
pub struct RecentAuditEntries(Mutex<VecDeque<AuditEntry>>);

impl RecentAuditEntries {
    /// Adds a decision.
    pub fn add(&self, decision: AuditEntry) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() == MAX_DECISIONS {
            all.pop_front();
        }
        all.push_back(decision);
    }

    /// Returns the decisions, oldest first.
    #[must_use]
    pub fn all(&self) -> Vec<AuditEntry> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }
}
