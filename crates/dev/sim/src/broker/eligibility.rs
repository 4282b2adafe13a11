//! Handles hung disks, and marks replicas as ineligible so that they leave the ISR (AssignReplicasToDirs).
//!
//! Simulates `watchdog.rs`, `assignments.rs`, `resyncs.rs` and `Hosting::resume` of `ottla-replica-manager`.

use std::{collections::BTreeSet, sync::Arc};

use ottla_controller_core::{Command, CommandResponse};
use ottla_metadata::{Image, directory};
use ottla_replica_core::{
    hosting::has_replaced,
    requests::{self, Proposals, ReplicaDirs},
};
use ottla_types::{Millis, TopicPartitionId};

use super::{Broker, ResponseHandler, dirs::log_dir, requests::RETRY_MS};
use crate::{env::Env, message::Message};

/// `ottla.log.dir.hang.timeout.ms`.
const HANG_MS: i64 = 400;

/// The state of a broker whose disk does not respond.
#[derive(Default)]
pub(super) struct Hang {
    /// When the replicas will mark themselves ineligible. `None` once they have done so.
    timeout: Option<Millis>,
    /// The last metadata that the replicas have applied.
    applied: Arc<Image>,
    ineligible: BTreeSet<TopicPartitionId>,
    pub(super) answers: Vec<(Proposals, Message)>,
}

impl Broker {
    /// Stops the replicas in a failed log directory, and detects when the disk hangs or responds again.
    pub(super) fn watch_disk(&mut self, env: &mut Env<'_>) {
        while let Some(&tp) = self.replicas.keys().find(|tp| self.disk.is_offline(**tp)) {
            self.stop_replica(env, tp);
        }
        if env.hangs {
            let timeout = Some(env.now.plus(HANG_MS));
            let applied = Arc::clone(&self.image);
            let hang = self.hang.get_or_insert_with(|| Hang { timeout, applied, ..Hang::default() });
            if hang.timeout.take_if(|at| *at <= env.now).is_some() {
                hang.ineligible.extend(self.replicas.keys().filter(|tp| {
                    let partition = self.image.partition_by_id(tp.topic, tp.partition);
                    partition.is_some_and(|it| it.has_other_isr_member(self.id))
                }));
                self.unreported.extend(&hang.ineligible);
            }
        } else if let Some(hang) = self.hang.take() {
            let missed = std::mem::replace(&mut self.image, hang.applied);
            self.on_metadata(env, missed);
            self.unreported.extend(hang.ineligible);
            hang.answers.into_iter().for_each(|(asked, answer)| self.proposals_answered(env, asked, answer));
        }
    }

    /// Marks incomplete replicas as ineligible, and finishes their resyncs once they have caught up.
    fn watch_resyncs(&mut self) {
        for (tp, replica) in &self.replicas {
            let log = self.disk.logs.get_mut(tp).filter(|it| it.loss.is_some() || it.old_end.is_some());
            if log.is_none() && !self.broken.contains(tp) {
                continue;
            }
            let Some(assigned) = self.image.partition_by_id(tp.topic, tp.partition) else { continue };
            let own = &replica.partition;
            if let Some(log) = log
                && let Some(verdict) =
                    log.old_end.and_then(|old| has_replaced(own, assigned.is_eligible(self.id), old))
            {
                log.end_resync(verdict);
            }
            let must_leave_isr =
                own.loss().is_some_and(|loss| loss.must_be_ineligible(assigned.replicas.len()));
            if if must_leave_isr { self.broken.insert(*tp) } else { self.broken.remove(tp) } {
                self.disk.logs.entry(*tp).and_modify(|log| log.sync_to(log.end()));
                self.unreported.insert(*tp);
            }
        }
    }

    /// Reports the directory assignments that differ from the metadata, with at most one request in flight.
    pub(super) fn report_dirs(&mut self, env: &mut Env<'_>) {
        self.watch_resyncs();
        if self.next_dirs.is_none_or(|at| at > env.now) {
            return;
        }
        let mut dirs = ReplicaDirs::new();
        for tp in std::mem::take(&mut self.unreported) {
            let Some(place) = self.disk.dirs.get(&tp) else { continue };
            let must_leave_isr = self.hang.as_ref().is_some_and(|hang| hang.ineligible.contains(&tp))
                || self.broken.contains(&tp)
                || self.repairs.get(&tp).is_some_and(|case| case.must_leave_isr(env));
            let dir = if must_leave_isr { directory::INELIGIBLE } else { log_dir(self.id, *place) };
            let partition = self.image.partition_by_id(tp.topic, tp.partition);
            if partition.and_then(|it| it.directory_of(self.id)).is_some_and(|known| known != dir) {
                dirs.insert(tp, dir);
            }
        }
        if !dirs.is_empty() {
            let request = requests::assign_dirs(self.id, self.epoch, &dirs);
            self.next_dirs = None;
            self.ask_controller(env, Command::AssignReplicasToDirs(request), ResponseHandler::Dirs(dirs));
        }
    }

    /// Handles the response to AssignReplicasToDirs, and schedules a retry if the request failed.
    pub(super) fn dirs_answered(&mut self, env: &mut Env<'_>, dirs: ReplicaDirs, response: Message) {
        self.next_dirs = Some(env.now);
        let answer = self.controller_response(env, response);
        if !matches!(answer, Some(CommandResponse::AssignReplicasToDirs(it)) if it.error_code == 0) {
            self.next_dirs = Some(env.now.plus(RETRY_MS));
            self.unreported.extend(dirs.into_keys());
        }
    }
}
