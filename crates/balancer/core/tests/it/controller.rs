//! A model of a cluster that answers the balancer's requests, by the rules of the real controller.

use ottla_balancer_core::{
    Actions, Cluster, ConfigChange, OutageStarts, Partition, Replica, Resource, ThrottleRates,
    ThrottledReplicas,
};
use ottla_types::{NodeId, TopicPartition};

/// The true state of the cluster. A broker's id equals its index.
#[derive(Default)]
pub(crate) struct Controller {
    pub(crate) cluster: Cluster,
    pub(crate) outages: OutageStarts,
}

impl Controller {
    /// Returns the cluster as admin requests show it. Free bytes in the model exclude those of replicas.
    pub(crate) fn snapshot(&self) -> Cluster {
        let mut cluster = self.cluster.clone();
        let partitions = cluster.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        for replica in partitions.flat_map(|partition| &mut partition.replicas) {
            let broker = &mut cluster.brokers[replica.broker as usize];
            broker.dirs[replica.dir.unwrap()].free_bytes -= replica.bytes;
            replica.dir = replica.dir.filter(|&dir| broker.running && !broker.dirs[dir].offline);
        }
        cluster.brokers.iter_mut().filter(|broker| !broker.running).for_each(|broker| broker.dirs.clear());
        cluster
    }

    pub(crate) fn partition(&mut self, name: &TopicPartition) -> &mut Partition {
        let topic = self.cluster.topics.iter_mut().find(|topic| topic.name == name.topic).unwrap();
        &mut topic.partitions[name.partition as usize]
    }

    /// Carries out the requests of one step. Panics if the real controller would refuse a new target.
    pub(crate) fn apply(&mut self, actions: &Actions) {
        actions.config_changes.iter().for_each(|setting| self.set(setting));
        let dir_of = |cluster: &Cluster, id: NodeId, path: &str| {
            cluster.brokers[id as usize].dirs.iter().position(|dir| dir.path == path).unwrap()
        };
        for (name, target) in &actions.reassignments {
            let factor = self.partition(name).target().count();
            assert!(target.as_ref().is_none_or(|target| target.len() == factor), "{name} changes its factor");
        }
        for (name, target) in actions.reassignments.iter().chain(&actions.resizes) {
            match target {
                Some(target) => self.reassign(name, target),
                None => self.cancel(name),
            }
        }
        for (id, name, path) in &actions.dirs {
            let dir = dir_of(&self.cluster, *id, path);
            let replica = self.partition(name).replicas.iter_mut().find(|one| one.broker == *id).unwrap();
            if replica.bytes == 0 && !replica.in_sync {
                replica.dir = Some(dir);
            } else {
                replica.future = (replica.dir != Some(dir)).then_some((dir, 0));
            }
        }
        for name in &actions.elections {
            let partition = self.partition(name);
            if partition.replicas[0].in_sync {
                partition.leader = partition.replicas[0].broker;
            }
        }
    }

    pub(crate) fn set(&mut self, ConfigChange { resource, key, value }: &ConfigChange) {
        let position = |keys: &[&str]| keys.iter().position(|one| one == key).unwrap();
        match resource {
            Resource::Topic(name) => {
                let topic = self.cluster.topics.iter_mut().find(|topic| topic.name == *name).unwrap();
                topic.throttled.0[position(&ThrottledReplicas::KEYS)] = value.clone().unwrap_or_default();
            }
            Resource::Broker(id) => {
                let rate = value.as_ref().map(|rate| rate.parse().unwrap());
                self.cluster.brokers[*id as usize].rates.0[position(&ThrottleRates::KEYS)] = rate;
            }
        }
    }

    pub(crate) fn reassign(&mut self, name: &TopicPartition, target: &[NodeId]) {
        let is_cordoned = |id: &NodeId| self.cluster.brokers[*id as usize].dirs.iter().all(|it| it.cordoned);
        assert!(!target.iter().any(is_cordoned), "{target:?} of {name} has a cordoned broker");
        let partition = self.partition(name);
        let adding: Vec<_> = target.iter().copied().filter(|id| partition.replica(*id).is_none()).collect();
        let removing: Vec<_> = partition.brokers().filter(|id| !target.contains(id)).collect();
        let new = |broker| Replica { broker, dir: Some(0), ..Replica::default() };
        let replicas = target.iter().chain(&removing).map(|&id| *partition.replica(id).unwrap_or(&new(id)));
        partition.replicas = replicas.collect();
        for (old, new) in [(&mut partition.adding, adding), (&mut partition.removing, removing)] {
            if !new.is_empty() {
                *old = new;
            }
        }
        settle(partition);
    }

    pub(crate) fn cancel(&mut self, name: &TopicPartition) {
        let partition = self.partition(name);
        let adding = std::mem::take(&mut partition.adding);
        partition.replicas.retain(|replica| !adding.contains(&replica.broker));
        partition.removing.clear();
        settle(partition);
    }

    /// Lets all replicas of a partition on running brokers catch up, including those in new log directories.
    pub(crate) fn catch_up(&mut self, name: &TopicPartition) {
        let brokers = self.cluster.brokers.clone();
        let works = |replica: &&mut Replica| {
            let broker = &brokers[replica.broker as usize];
            broker.running && !broker.dirs[replica.dir.unwrap()].offline
        };
        let partition = self.partition(name);
        for replica in partition.replicas.iter_mut().filter(works) {
            replica.in_sync = true;
            replica.bytes = partition.bytes;
            replica.dir = replica.future.take().map(|(dir, _)| dir).or(replica.dir);
        }
        settle(partition);
    }

    /// Removes a broker's replica from the ISR, if the broker has one.
    pub(crate) fn fall_behind(&mut self, name: &TopicPartition, id: NodeId) {
        let partition = self.partition(name);
        partition.replicas.iter_mut().filter(|one| one.broker == id).for_each(|one| one.in_sync = false);
        settle(partition);
    }

    /// Takes a log directory offline, with its replicas.
    pub(crate) fn fail_dir(&mut self, id: NodeId, dir: usize) {
        self.cluster.brokers[id as usize].dirs[dir].offline = true;
        for name in self.names() {
            if self.partition(&name).replica(id).is_some_and(|replica| replica.dir == Some(dir)) {
                self.fall_behind(&name, id);
            }
        }
    }

    pub(crate) fn names(&self) -> Vec<TopicPartition> {
        self.cluster.partitions().map(|(topic, partition)| topic.name_of(partition)).collect()
    }
}

/// Ends a reassignment if its whole target is in sync. Elects a leader only if the old one is gone.
fn settle(partition: &mut Partition) {
    if partition.replicas.iter().all(|one| one.in_sync || partition.removing.contains(&one.broker)) {
        let removing = std::mem::take(&mut partition.removing);
        partition.replicas.retain(|replica| !removing.contains(&replica.broker));
        partition.adding.clear();
    }
    if !partition.replica(partition.leader).is_some_and(|leader| leader.in_sync) {
        partition.leader = partition.replicas.iter().find(|one| one.in_sync).map_or(-1, |one| one.broker);
    }
}
