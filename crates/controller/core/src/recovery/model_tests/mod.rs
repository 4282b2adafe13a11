//! Checks the election rule in every history of one small partition (docs/adr/0081).
//!
//! The model runs the real rules of the controller and of the replicas. Only logs and messages are models.
//! The numbers of records and of nodes that lose data have bounds, but elections and crashes have none.

mod cluster;
mod fingerprint;
mod node;

use ottla_types::NodeId;
use stateright::{Checker, HasDiscoveries, Model, Property};

use self::cluster::{Cluster, Step};

const KEEPS_COMMITTED: &str = "the leader has all committed records";
const KEEPS_STORED: &str = "the leader has each committed record that a disk has";
const NEEDS_NO_OPERATOR: &str = "a leader is elected when all replicas have reported";
const RECOVERS: &str = "a recovery election keeps a committed record";

/// A wrong election rule, which shows that the checks can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    /// The rule of version 0.3.0: if the last leader has lost its disk, the newest of all logs wins.
    NewestLogWins,
    /// Kafka's rule: the last leader wins, whatever it has.
    LastLeaderWins,
    /// The timeout also ends the wait for members.
    TimeoutSkipsMembers,
    /// Only members can win.
    OthersAreIgnored,
}

/// The bounds of one search.
#[derive(Clone, Copy, Debug)]
struct Scenario {
    /// The replicas at first.
    replicas: &'static [NodeId],
    /// The replicas after a reassignment, which can begin at any time.
    target: Option<&'static [NodeId]>,
    /// The values between which `min.insync.replicas` can change. The first one applies at first.
    minimums: &'static [usize],
    writes: u8,
    /// The number of nodes that can lose data, each as often as it likes.
    lossy_nodes: usize,
    /// True if such a node can lose its whole disk, and not only the end of its log.
    replaces_disks: bool,
    /// True if leaders can delete committed records.
    deletes_records: bool,
    /// Steps that have happened before the search begins.
    prologue: &'static [Step],
    bug: Option<Bug>,
}

impl Scenario {
    /// Returns the number of replicas that every commit needs.
    fn copies(&self) -> usize {
        self.minimums.iter().copied().fold(self.replicas.len(), usize::min)
    }

    /// True if so few nodes lose data that every committed record must survive.
    fn is_within_promise(&self) -> bool {
        self.lossy_nodes < self.copies()
    }

    /// Fails with the shortest history that breaks a property.
    fn verify(self) {
        let checker = self.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        println!("{} states", checker.unique_state_count());
        checker.assert_properties();
    }

    /// Fails unless `bug` breaks `property`.
    fn find(self, bug: Bug, property: &'static str) {
        let search = Self { bug: Some(bug), ..self }.checker();
        let checker = search.finish_when(HasDiscoveries::AnyOf([property].into())).spawn_bfs().join();
        println!("{bug:?}: {:?}", checker.assert_any_discovery(property).into_actions());
    }
}

impl Model for Scenario {
    type State = Cluster;
    type Action = Step;

    fn init_states(&self) -> Vec<Cluster> {
        let take = |cluster: Cluster, step: &Step| cluster.after(self, *step).expect("the step is possible");
        vec![self.prologue.iter().fold(Cluster::new(self), take)]
    }

    fn actions(&self, cluster: &Cluster, steps: &mut Vec<Step>) {
        // After a loss that was allowed, it is no longer defined which records are committed.
        if !cluster.leader_lacks(cluster.committed.len()) {
            cluster.steps(self, steps);
        }
    }

    fn next_state(&self, cluster: &Cluster, step: Step) -> Option<Cluster> {
        cluster.after(self, step)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut all = vec![Property::<Self>::sometimes(RECOVERS, |_, it| {
            it.is_recovering() && !it.committed.is_empty()
        })];
        if self.is_within_promise() {
            all.push(Property::<Self>::always(KEEPS_COMMITTED, |_, it| !it.leader_lacks(it.committed.len())));
        } else {
            all.push(Property::<Self>::always(KEEPS_STORED, |_, it| !it.leader_lacks(it.most_stored())));
        }
        // With one copy, two replaced leaders can continue the log in different ways.
        if self.is_within_promise() && self.copies() > 1 {
            all.push(Property::<Self>::always(NEEDS_NO_OPERATOR, |scenario, it| {
                !it.needs_operator(scenario)
            }));
        }
        all
    }
}

/// Three replicas with `min.insync.replicas=2`, of which one can lose any data.
const USUAL: Scenario = Scenario {
    replicas: &[0, 1, 2],
    target: None,
    minimums: &[2],
    writes: 2,
    lossy_nodes: 1,
    replaces_disks: true,
    deletes_records: false,
    prologue: &[],
    bug: None,
};

/// The first half of figure 8 in the Raft paper. Brokers 0 and 2 have one record, and broker 1 has another one
/// with a newer epoch. Neither is committed, and broker 2 leads alone.
const RIVALS: &[Step] = &[
    Step::Write(0),
    Step::Fetch { follower: 2, receives: true },
    Step::Kill(0),
    Step::Learn(1),
    Step::Write(1),
    Step::Kill(1),
    Step::Learn(2),
];

#[test]
fn keeps_committed_records_when_leaders_have_diverged() {
    let scenario = Scenario { prologue: RIVALS, ..USUAL };
    scenario.verify();
    scenario.find(Bug::NewestLogWins, KEEPS_COMMITTED);
}

#[test]
#[ignore = "the release run has the large searches"]
fn keeps_committed_records_when_one_node_loses_data() {
    USUAL.verify();
    for bug in [Bug::NewestLogWins, Bug::LastLeaderWins, Bug::TimeoutSkipsMembers] {
        USUAL.find(bug, KEEPS_COMMITTED);
    }
}

#[test]
#[ignore = "the release run has the large searches"]
fn keeps_stored_records_when_all_nodes_lose_data() {
    for minimums in [&[1], &[2]] {
        let scenario = Scenario { minimums, lossy_nodes: 3, replaces_disks: minimums == &[1], ..USUAL };
        scenario.verify();
        scenario.find(Bug::OthersAreIgnored, KEEPS_STORED);
    }
}

#[test]
#[ignore = "the release run has the large searches"]
fn keeps_committed_records_when_the_minimum_changes() {
    for (minimums, lossy_nodes) in [(&[2, 3], 1), (&[2, 1], 0)] {
        let scenario = Scenario { minimums, lossy_nodes, prologue: RIVALS, ..USUAL };
        scenario.verify();
        scenario.find(Bug::TimeoutSkipsMembers, KEEPS_COMMITTED);
    }
}

/// In the second scenario, the leader needs fewer replicas than the minimum until the new one has joined.
#[test]
#[ignore = "the release run has the large searches"]
fn keeps_committed_records_when_replicas_move() {
    for (target, minimums) in [(&[0, 2][..], &[2]), (&[0, 1, 2], &[3])] {
        let scenario = Scenario { replicas: &[0, 1], target: Some(target), minimums, writes: 1, ..USUAL };
        scenario.verify();
        scenario.find(Bug::LastLeaderWins, KEEPS_COMMITTED);
    }
}

#[test]
#[ignore = "the release run has the large searches"]
fn keeps_committed_records_when_the_log_start_moves() {
    let scenario = Scenario { deletes_records: true, writes: 3, prologue: RIVALS, ..USUAL };
    scenario.verify();
    scenario.find(Bug::NewestLogWins, KEEPS_COMMITTED);
}
