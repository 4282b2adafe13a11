//! Creates raft's state (its log, term, vote and members) at startup, on a disk where raft has never run or
//! where that state is unusable. By then, recovery has verified the Kafka-format metadata log, which is
//! stored separately.
//!
//! - A single voter starts a new raft log that continues the metadata log.
//! - Any other member may have forgotten votes and acknowledged entries, so it starts out *rejoining*: it
//!   does not count as a voter until it has caught up with the others. The store marks this with `lost_term`,
//!   which is 0 on an unused disk and otherwise a term that the lost state had reached. The member reports
//!   that term to the other voters, so that voters with empty disks cannot start a new cluster next to the
//!   existing one.
//!
//! Raft identifies members by a *raft id*, which is derived from the node id and the directory id. Static
//! voters have a *plain* raft id, derived from the node id alone.

use std::sync::Arc;

use uuid::Uuid;

use super::scan::LogScan;
use crate::{
    InitialVoters, Membership, MetadataLog, Options, RaftError,
    core::generation_start,
    disk::KeyValueStore,
    node_of, raft_id,
    store::{CompactionPoint, InitialState, RaftStore},
};

/// Returns the raft ids of the voters. As in Kafka, voters in the metadata log replace the configured ones.
fn voters(quorum: &Membership) -> Vec<u64> {
    quorum.voters.iter().map(|voter| raft_id(voter.id, voter.directory_id)).collect()
}

/// Returns the raft id of this member among `voters`.
fn own_id(voters: &[u64], options: &Options) -> u64 {
    let plain = raft_id(options.node_id, Uuid::nil());
    if voters.contains(&plain) { plain } else { raft_id(options.node_id, options.directory_id) }
}

/// True if this member is the only voter. `raft` is its raft state, if that is usable.
pub(super) fn is_alone(raft: Option<&RaftStore>, quorum: &Membership, options: &Options) -> bool {
    match raft {
        Some(raft) => {
            matches!(raft.conf_state().voters[..], [only] if node_of(only) == Some(options.node_id))
        }
        None => voters(quorum) == [own_id(&voters(quorum), options)],
    }
}

/// What a new state is created from.
pub(super) struct NewStore<'a> {
    pub(super) keys: Arc<dyn KeyValueStore>,
    /// Raft's unusable previous state.
    pub(super) old: Option<&'a RaftStore>,
    pub(super) scan: &'a LogScan,
    /// The last term that the Kafka-format files show this node to have taken part in.
    pub(super) term: u64,
    pub(super) options: &'a Options,
}

impl NewStore<'_> {
    /// Starts a new quorum from the metadata log, in a later term than any that the directory names.
    pub(super) fn for_single_voter(self, log: &mut dyn MetadataLog) -> Result<RaftStore, RaftError> {
        let end = self.scan.end;
        if end > 0 {
            tracing::info!("The metadata quorum starts from the metadata log, which ends at offset {end}");
            // From now on, this log has the only copy of its records.
            log.sync()?;
        }
        let term = self.term.max(u64::try_from(self.scan.epoch).unwrap_or(0));
        self.found(term, None)
    }

    /// Creates the state of a founding member, whose log begins after the scanned batches.
    fn found(self, term: u64, lost_term: Option<u64>) -> Result<RaftStore, RaftError> {
        let voters = voters(&self.scan.quorum);
        // The first index stands for all records before raft started. A member that joins later lacks this
        // entry, so the leader sends it a snapshot. If there are such records, a learner may still have an
        // earlier raft log, whose indexes must not be used again (ADR 0092).
        let index = match self.scan.end {
            0 => (!voters.is_empty()).into(),
            _ => generation_start(term),
        };
        let start = CompactionPoint { index, term, offset: self.scan.end };
        let raft_id = own_id(&voters, self.options);
        // An empty disk needs no sync, because nothing depends on this write before the first vote or entry,
        // and writing those syncs this write too.
        let sync = self.old.is_some();
        RaftStore::create(self.keys, InitialState { raft_id, voters, start, term, lost_term }, sync)
    }

    /// Creates the state of a member that must consult the other voters before it votes. This applies to
    /// every first startup, because an empty disk may be a replacement in an existing cluster.
    ///
    /// The intact part of the metadata log is kept, because it may be the last copy.
    pub(super) fn for_rejoining(
        self,
        corruption: Option<RaftError>,
        log: &mut dyn MetadataLog,
    ) -> Result<RaftStore, RaftError> {
        let Self { old, scan, options, .. } = self;
        // The term is at least 1 if there are records or corruption, and 0 only on a disk that shows no sign
        // of earlier use.
        let old_term = old.map_or(0, |old| old.compaction_point().term.max(old.lost_term().unwrap_or(0)));
        let lost_term = old_term.max((scan.end > 0 || corruption.is_some()).into());
        if lost_term == 0 {
            return self.found(0, Some(0));
        }
        match corruption {
            Some(error) => tracing::warn!(
                "This controller has lost a part of its state: {}. It gets the metadata from the active \
                 controller, and does not vote until it is up to date",
                error.problem()
            ),
            None => tracing::info!(
                "The metadata log has records that raft's store lacks, because Kafka has used this directory \
                 or the store was lost. This controller does not vote until it has heard from all voters"
            ),
        }
        // The metadata log has no raft ids, so the voters are left empty. This member keeps its previous raft
        // id, or derives one from the configuration.
        let is_static = matches!(options.initial_voters, InitialVoters::Static(_));
        let guess = raft_id(options.node_id, if is_static { Uuid::nil() } else { options.directory_id });
        let term = self.term.max(old.map_or(0, |old| old.hard_state().term));
        let state = InitialState::empty(old.map_or(guess, RaftStore::raft_id), scan.end, term, lost_term);
        // Write the store before truncating the log. After a crash in between, a truncated log without the
        // new store could name this member as the only voter.
        let store = RaftStore::create(self.keys, state, true)?;
        scan.truncate_log(log)?;
        log.sync()?;
        Ok(store)
    }
}
