//! Hung disks, and withdrawals of replicas (AssignReplicasToDirs).
//!
//! Simulates `watchdog.rs`, `assignments.rs` and `Hosting::resume` of `ottla-replica-manager`.

use std::{collections::BTreeSet, sync::Arc};

use ottla_controller_core::{Answer, Command};
use ottla_metadata::{Image, directory};
use ottla_replica_core::requests::{self, ReplicaDirs};
use ottla_types::{Millis, NodeId, TopicPartitionId};

use super::{Asked, Broker, REQUEST_TIMEOUT_MS, dirs::log_dir};
use crate::{disk::Disk, env::Env, message::Message};

/// `ottla.log.dir.hang.timeout.ms`.
const HANG_MS: i64 = 400;

/// A disk that does not answer.
pub(super) struct Hang {
    /// The time at which the replicas withdraw. `None` once they have.
    timeout: Option<Millis>,
    /// The last metadata that the replicas have applied.
    applied: Arc<Image>,
    withdrawn: BTreeSet<TopicPartitionId>,
}

/// Replicas whose dirs the controller may not know.
#[derive(Default)]
pub(super) struct Assignments {
    pub(super) queued: BTreeSet<TopicPartitionId>,
    pub(super) sent: Option<(Asked, ReplicaDirs)>,
}

impl Broker {
    /// Notices that the disk hangs, or that it answers again.
    pub(super) fn watch_disk(&mut self, env: &mut Env<'_>, disk: &mut Disk) {
        self.watch_dirs(env, disk);
        if env.hangs {
            let timeout = Some(env.now.plus(HANG_MS));
            let applied = Arc::clone(&self.image);
            let hang = self.hang.get_or_insert(Hang { timeout, applied, withdrawn: BTreeSet::new() });
            if hang.timeout.take_if(|at| *at <= env.now).is_some() {
                hang.withdrawn.extend(self.replicas.keys().filter(|tp| {
                    let partition = self.image.partition_by_id(tp.topic, tp.partition);
                    partition.is_some_and(|it| it.can_do_without(self.id))
                }));
                self.assignments.queued.extend(&hang.withdrawn);
            }
        } else if let Some(hang) = self.hang.take() {
            let missed = std::mem::replace(&mut self.image, hang.applied);
            self.on_metadata(env, disk, missed);
            self.assignments.queued.extend(hang.withdrawn);
        }
    }

    /// Reports the dirs that differ from the metadata, one request at a time.
    pub(super) fn report_dirs(&mut self, env: &mut Env<'_>, disk: &Disk) {
        if let Some((_, dirs)) = self.assignments.sent.take_if(|(asked, _)| asked.deadline <= env.now) {
            self.assignments.queued.extend(dirs.into_keys());
        }
        if self.assignments.sent.is_some() {
            return;
        }
        let mut dirs = ReplicaDirs::new();
        for tp in std::mem::take(&mut self.assignments.queued) {
            let Some(place) = disk.dirs.get(&tp) else { continue };
            let withdraws = self.hang.as_ref().is_some_and(|hang| hang.withdrawn.contains(&tp))
                || self.repairs.get(&tp).is_some_and(|case| case.withdraws(env));
            let dir = if withdraws { directory::WITHDRAWN } else { log_dir(self.id, *place) };
            let partition = self.image.partition_by_id(tp.topic, tp.partition);
            if partition.and_then(|it| it.directory_of(self.id)).is_some_and(|known| known != dir) {
                dirs.insert(tp, dir);
            }
        }
        if dirs.is_empty() {
            return;
        }
        let id = env.id();
        let command =
            Box::new(Command::AssignReplicasToDirs(requests::assign_dirs(self.id, self.epoch, &dirs)));
        env.send(self.hint, Message::Command { id, command });
        self.assignments.sent = Some((Asked { id, deadline: env.now.plus(REQUEST_TIMEOUT_MS) }, dirs));
    }

    /// Ends the request, or lets it be sent again soon.
    pub(super) fn dirs_answered(&mut self, now: Millis, answer: Result<Box<Answer>, Option<NodeId>>) {
        if matches!(answer.as_deref(), Ok(Answer::AssignReplicasToDirs(it)) if it.error_code == 0) {
            self.assignments.sent = None;
        } else if let Some((asked, _)) = &mut self.assignments.sent {
            asked.deadline = now.plus(50);
        }
    }
}
