//! The latest decisions of a controller, which the console shows.

use std::{
    collections::VecDeque,
    sync::{Mutex, PoisonError},
};

use serde::{Deserialize, Serialize};

/// Number of decisions that a controller keeps. Beyond it, the oldest one is dropped.
const MAX_DECISIONS: usize = 50;

/// A line of the audit log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Decision {
    /// Time of the commit, in milliseconds since 1970.
    pub time: i64,
    /// True if the decision makes data unavailable, or may lose data.
    pub is_warning: bool,
    /// The change, its reason and its sender.
    pub message: String,
    /// Only the change.
    pub change: String,
    /// The sender's principal, or the part of the node that asked.
    pub principal: String,
    /// The true senders, if they have passed on the request in that name.
    pub through: Option<String>,
}

/// The latest decisions of this controller.
#[derive(Debug, Default)]
pub struct Decisions(Mutex<VecDeque<Decision>>);

impl Decisions {
    /// Adds a decision.
    pub fn add(&self, decision: Decision) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() == MAX_DECISIONS {
            all.pop_front();
        }
        all.push_back(decision);
    }

    /// Returns the decisions, oldest first.
    #[must_use]
    pub fn all(&self) -> Vec<Decision> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }
}
