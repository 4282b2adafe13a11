//! The set of leader replicas that have followers. The periodic check for lagging followers visits only
//! these.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use ottla_types::TopicPartitionId;
use parking_lot::Mutex;

/// Leaders with followers. Replicas that no longer lead stay until the next [`retain`](Self::retain).
pub(crate) struct LeadersWithFollowers<T>(Mutex<HashMap<TopicPartitionId, Weak<T>>>);

impl<T> Default for LeadersWithFollowers<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> LeadersWithFollowers<T> {
    /// Adds a leader. Call it after the replica has become the leader. Otherwise a concurrent
    /// [`retain`](Self::retain) could remove the replica again.
    pub(crate) fn add(&self, id: TopicPartitionId, leader: &Arc<T>) {
        self.0.lock().insert(id, Arc::downgrade(leader));
    }

    /// Returns the replicas that still lead and removes the others. `leads` runs under the lock, so a replica
    /// that is added at the same time is not lost.
    pub(crate) fn retain(&self, leads: impl Fn(&T) -> bool) -> Vec<Arc<T>> {
        let mut leaders = Vec::new();
        self.0.lock().retain(|_, replica| {
            let leader = replica.upgrade().filter(|replica| leads(replica));
            let keep = leader.is_some();
            leaders.extend(leader);
            keep
        });
        leaders
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{
            atomic::{AtomicBool, Ordering},
            mpsc,
        },
        time::Duration,
    };

    use ottla_types::TopicId;

    use super::*;

    const ID: TopicPartitionId = TopicPartitionId { topic: TopicId::METADATA, partition: 0 };

    fn leads(replica: &AtomicBool) -> bool {
        replica.load(Ordering::Acquire)
    }

    #[test]
    fn removes_a_replica_until_it_is_added_again() {
        let followed = LeadersWithFollowers::default();
        let replica = Arc::new(AtomicBool::new(true));
        followed.add(ID, &replica);
        followed.add(ID, &replica);
        assert_eq!(followed.retain(leads).len(), 1);
        replica.store(false, Ordering::Release);
        assert_eq!(followed.retain(leads).len(), 0);
        replica.store(true, Ordering::Release);
        assert_eq!(followed.retain(leads).len(), 0);
        followed.add(ID, &replica);
        assert_eq!(followed.retain(leads).len(), 1);
        drop(replica);
        assert_eq!(followed.retain(leads).len(), 0);
    }

    #[test]
    fn keeps_a_replica_that_leads_again_during_its_removal() {
        let followed = LeadersWithFollowers::default();
        let replica = Arc::new(AtomicBool::new(false));
        followed.add(ID, &replica);
        let (checked, check) = mpsc::channel();
        let (done, added) = mpsc::channel();
        std::thread::scope(|scope| {
            let followed = &followed;
            let replica = &replica;
            scope.spawn(move || {
                check.recv().expect("checked");
                replica.store(true, Ordering::Release);
                followed.add(ID, replica);
                done.send(()).expect("the other thread waits");
            });
            followed.retain(|replica| {
                let led = leads(replica);
                checked.send(()).expect("the other thread waits");
                // Gives the other thread time to add the replica before the removal takes effect.
                let _ = added.recv_timeout(Duration::from_millis(50));
                led
            });
            added.recv().expect("added");
        });
        assert_eq!(followed.retain(leads).len(), 1);
    }
}
