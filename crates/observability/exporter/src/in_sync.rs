//! Implements `/health/in-sync`, which reports whether this node has caught up since its startup, so that a
//! rolling restart may stop the next node.
//!
//! The check considers only this node's own replicas and its own ability to vote. If a leader also waited for
//! its followers, it would stay unready for as long as another broker is down.

use std::sync::Arc;

use ottla_metadata::{BrokerRegistration, Partition, directory::INELIGIBLE};
use ottla_types::FirstFew;

use crate::Exporter;

/// A partition with the name of its topic and its index.
type NamedPartition<'a> = (&'a str, i32, &'a Partition);

impl Exporter {
    /// Returns one sentence for each thing that `/health/in-sync` waits for. Once the node has been in sync,
    /// only its readiness is checked.
    pub(crate) async fn in_sync_waits(self: Arc<Self>) -> Vec<String> {
        if let Some(reason) = self.why_unready() {
            return vec![reason.to_owned()];
        }
        let mut was_in_sync = self.was_in_sync.clone().lock_owned().await;
        if *was_in_sync {
            return Vec::new();
        }
        // Scanning many partitions would block an async worker thread.
        let check = tokio::task::spawn_blocking(move || {
            let waits = self.present_waits();
            *was_in_sync = waits.is_empty();
            waits
        });
        check.await.unwrap_or_else(|_| vec!["The node is shutting down.".to_owned()])
    }

    fn present_waits(&self) -> Vec<String> {
        let mut waits = Vec::new();
        if let Some(controller) = self.controller.get() {
            // If the node is also a broker, its registration already proves that the process has caught up.
            let has_caught_up = self.broker.get().is_some() || (controller.has_caught_up)();
            let awaits_vote = controller.quorum.borrow().awaits_vote;
            waits.extend(of_controller(has_caught_up, awaits_vote).map(str::to_owned));
        }
        if let Some(broker) = self.broker.get() {
            let image = self.node.image.get();
            let mut partitions = image
                .topics
                .iter()
                .flat_map(|topic| topic.iter().map(|(index, partition)| (&*topic.name, index, &**partition)));
            let own = image.broker(self.node.id).map(|own| &**own);
            waits.extend(of_broker(own, broker.epoch, &mut partitions));
        }
        waits
    }
}

/// Returns the thing that a controller waits for.
fn of_controller(has_caught_up: bool, awaits_vote: bool) -> Option<&'static str> {
    if awaits_vote {
        Some("This controller may not vote yet. It needs an answer from every voter, and their metadata.")
    } else if !has_caught_up {
        Some("This controller waits for the metadata of an active controller.")
    } else {
        None
    }
}

/// Returns the things that a broker waits for. `epoch` is the broker epoch of this process. `own` and
/// `partitions` come from one image of the metadata.
fn of_broker(
    own: Option<&BrokerRegistration>,
    epoch: i64,
    partitions: &mut dyn Iterator<Item = NamedPartition<'_>>,
) -> Vec<String> {
    // Older metadata still shows the ISRs from before the restart. The broker must also be unfenced, because
    // until then even the partitions that it could lead have no leader, and would be skipped below.
    let Some(own) = own.filter(|own| own.epoch >= epoch && own.is_active()) else {
        return vec!["This broker waits until the active controller has registered and unfenced it.".into()];
    };
    let [mut behind, mut ineligible, mut offline] = <[FirstFew; 3]>::default();
    for (topic, index, partition) in partitions {
        let Some(dir) = partition.directory_of(own.id) else { continue };
        // A replica cannot catch up without a leader. A replica that a reassignment is adding is not awaited
        // either, because that may take days, and the partition did not depend on it before the restart.
        let is_awaited = partition.has_leader() && !partition.adding_replicas.contains(&own.id);
        if !is_awaited || partition.is_in_sync(own.id) {
            continue;
        }
        // A replica that has left the ISR on its own and must not be elected, for example while it repairs
        // its log, has the special directory id `INELIGIBLE` in the metadata.
        let list = match dir {
            INELIGIBLE => &mut ineligible,
            dir if own.has_online_dir(dir) => &mut behind,
            _ => &mut offline,
        };
        list.push(format_args!("{topic}-{index}"));
    }
    let lists = [
        (behind, "Replicas that still catch up with their leaders"),
        (ineligible, "Replicas that are ineligible because of a repair, a resync, or a hung or full disk"),
        (offline, "Replicas in an offline log directory, which need a new disk or another broker"),
    ];
    lists.iter().filter(|(list, _)| list.count() > 0).map(|(list, what)| format!("{what}: {list}.")).collect()
}

#[cfg(test)]
mod tests {
    use ottla_metadata::{
        LeaderRecoveryState,
        directory::{LOST, UNASSIGNED},
    };
    use ottla_types::NO_LEADER;

    use super::*;

    const EPOCH: i64 = 70;
    const BEHIND: &str = "Replicas that still catch up with their leaders: t-0.";

    /// Returns the registration of broker 1.
    fn registered() -> BrokerRegistration {
        BrokerRegistration {
            id: 1,
            epoch: EPOCH,
            incarnation_id: Default::default(),
            listeners: Vec::new(),
            features: Vec::new(),
            rack: None,
            fenced: false,
            in_controlled_shutdown: false,
            log_dirs: Vec::new(),
            cordoned_log_dirs: None,
        }
    }

    /// Returns a partition whose replica on broker 1 is out of sync.
    fn lagging() -> Partition {
        Partition {
            replicas: vec![1, 2, 3],
            directories: vec![UNASSIGNED; 3],
            isr: vec![2, 3],
            removing_replicas: Vec::new(),
            adding_replicas: Vec::new(),
            elr: Vec::new(),
            last_known_elr: Vec::new(),
            leader: 2,
            leader_recovery_state: LeaderRecoveryState::Recovered,
            leader_epoch: 0,
            partition_epoch: 0,
        }
    }

    fn waits(partitions: &[Partition]) -> Vec<String> {
        let mut named = partitions.iter().zip(0..).map(|(partition, index)| ("t", index, partition));
        of_broker(Some(&registered()), EPOCH, &mut named)
    }

    #[test]
    fn waits_when_an_own_replica_is_out_of_sync() {
        assert_eq!(waits(&[lagging()]), [BEHIND]);
        assert_eq!(waits(&[Partition { elr: vec![1], ..lagging() }]), [BEHIND]);
        assert_eq!(waits(&[Partition { removing_replicas: vec![1], ..lagging() }]), [BEHIND]);
        assert_eq!(waits(&[Partition { adding_replicas: vec![3], ..lagging() }]), [BEHIND]);
    }

    #[test]
    fn does_not_wait_for_the_replicas_of_other_brokers() {
        let follows = Partition { isr: vec![2, 1], ..lagging() };
        let leads = Partition { leader: 1, isr: vec![1], ..lagging() };
        let foreign = Partition { replicas: vec![2, 3, 4], ..lagging() };
        assert_eq!(waits(&[follows, leads, foreign]), [""; 0]);
    }

    #[test]
    fn does_not_wait_without_a_leader_or_for_a_move() {
        let leaderless = Partition { leader: NO_LEADER, isr: Vec::new(), ..lagging() };
        let added = Partition { adding_replicas: vec![1], ..lagging() };
        assert_eq!(waits(&[leaderless, added]), [""; 0]);
    }

    #[test]
    fn names_ineligible_replicas_and_offline_log_dirs() {
        let [ineligible, lost] =
            [INELIGIBLE, LOST].map(|dir| Partition { directories: vec![dir; 3], ..lagging() });
        let expected = [
            BEHIND,
            "Replicas that are ineligible because of a repair, a resync, or a hung or full disk: t-1.",
            "Replicas in an offline log directory, which need a new disk or another broker: t-2.",
        ];
        assert_eq!(waits(&[lagging(), ineligible, lost]), expected);
    }

    #[test]
    fn names_only_a_few_partitions() {
        assert!(waits(&vec![lagging(); 100])[0].ends_with(", t-26 and 73 more."));
    }

    #[test]
    fn waits_when_the_metadata_is_old_or_the_broker_is_fenced() {
        let waits = |own: Option<&BrokerRegistration>| of_broker(own, EPOCH, &mut std::iter::empty()).len();
        assert_eq!(waits(Some(&registered())), 0);
        assert_eq!(waits(None), 1);
        assert_eq!(waits(Some(&BrokerRegistration { epoch: EPOCH - 1, ..registered() })), 1);
        assert_eq!(waits(Some(&BrokerRegistration { fenced: true, ..registered() })), 1);
    }

    #[test]
    fn waits_until_a_controller_has_caught_up_and_may_vote() {
        assert_eq!(of_controller(true, false), None);
        assert!(of_controller(true, true).is_some_and(|text| text.contains("may not vote")));
        assert!(of_controller(false, false).is_some_and(|text| text.contains("waits for the metadata")));
    }
}
