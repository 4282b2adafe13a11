//! Invariants of a transactional id, which debug builds check with each record.

use crate::{
    State::{self, CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit},
    Transaction,
};

/// Returns the invariant that a change breaks. `new` is `None` if the id is deleted.
pub(crate) fn broken_by(old: Option<&Transaction>, new: Option<&Transaction>) -> Option<&'static str> {
    let old = old?;
    if !may_follow(old.state, new.map_or(Empty, |new| new.state)) {
        return Some("each transaction gets one outcome, and then its markers");
    }
    let new = new?;
    if new.producer_id == old.producer_id && new.producer_epoch < old.producer_epoch {
        Some("the epoch of a producer id never goes back")
    } else if old.state == Ongoing && new.partitions.len() < old.partitions.len() {
        Some("a transaction keeps its partitions until it has an outcome")
    } else {
        None
    }
}

fn may_follow(old: State, new: State) -> bool {
    match old {
        Ongoing => matches!(new, Ongoing | PrepareCommit | PrepareAbort),
        PrepareCommit => new == CompleteCommit,
        PrepareAbort => new == CompleteAbort,
        Empty | CompleteCommit | CompleteAbort => new == old || matches!(new, Empty | Ongoing | PrepareAbort),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_when_outcome_changes_or_epoch_goes_back() {
        let with = |state, producer_epoch| Transaction { state, producer_epoch, ..Transaction::new(1) };
        let old = with(PrepareCommit, 2);
        let objects = |state, epoch| broken_by(Some(&old), Some(&with(state, epoch))).is_some();
        assert!(!objects(CompleteCommit, 2));
        assert!(objects(CompleteAbort, 2) && objects(CompleteCommit, 1));
        assert!(broken_by(Some(&old), None).is_some());
    }
}
