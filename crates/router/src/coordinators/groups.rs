//! Questions to group coordinators.

use std::sync::Arc;

use ottla_coordinator_manager::{Ask, Coordinators, Outcome, groups::Groups};

use crate::{Reply, coordinators::pending::all};

/// Sends a question to the coordinator of a group.
pub(crate) fn ask<Q: Ask<Groups>>(
    coordinators: &Coordinators,
    group_id: &str,
    question: Q,
) -> Reply<Outcome<Q::Answer>> {
    Reply::from(coordinators.submit(group_id, question))
}

/// Sends several questions, each to the coordinator of its group. The answers have the same order.
pub(crate) fn ask_all<Q: Ask<Groups>>(
    coordinators: &Coordinators,
    questions: impl Iterator<Item = (Arc<str>, Q)>,
) -> Reply<Vec<Outcome<Q::Answer>>> {
    all(questions.map(|(group_id, question)| coordinators.submit(&group_id, question)).collect())
}
