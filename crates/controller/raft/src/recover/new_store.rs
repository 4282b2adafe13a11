//! Creates raft's state (its log, term, vote and members) at startup, on a disk where raft has never run or
//! where that state is unusable. By then, recovery has replayed the Kafka-format metadata log, which is
//! stored separately.
//!
//! - A single voter starts a new raft log that continues the metadata log.
//! - Any other member may have forgotten votes and acknowledged entries, so it starts out *rejoining*: it
//!   does not count as a voter until it has caught up with the others. The store marks this with `lost_term`,
//!   which is 0 on an unused disk and otherwise the last term of the lost state. The member reports that term
//!   to the other voters, so that voters with empty disks cannot start a new cluster next to the existing
//!   one.
//!
//! Raft identifies members by a *raft id*, which is derived from the node id and the directory id. Static
//! voters have a *plain* raft id, derived from the node id alone.

use uuid::Uuid;

use super::replay::ReplayedState;
use crate::{
    InitialVoters, Membership, MetadataLog, Options, RaftError,
    disk::KeyValueStore,
    node_of, raft_id,
    store::{InitialState, RaftStore},
};

/// Raft's unusable previous state, or the bare key-value store if there is no previous state.
type PreviousStore = Result<RaftStore, Box<dyn KeyValueStore>>;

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

/// Starts a new quorum from the metadata log, in a later term than the log and `recorded_term`.
pub(super) fn for_single_voter<S>(
    old: PreviousStore,
    replayed: &ReplayedState<S>,
    recorded_term: u64,
    log: &mut dyn MetadataLog,
    options: &Options,
) -> Result<RaftStore, RaftError> {
    if replayed.end > 0 {
        tracing::info!(
            "The metadata quorum starts from the metadata log, which ends at offset {}",
            replayed.end
        );
        // From now on, this log has the only copy of its records.
        log.sync()?;
    }
    let voters = voters(&replayed.quorum);
    let term = recorded_term.max(u64::try_from(replayed.epoch).unwrap_or(0));
    let raft_id = own_id(&voters, options);
    RaftStore::create(old, InitialState { raft_id, voters, term, offset: replayed.end, lost_term: None })
}

/// Creates the state of a member that must consult the other voters before it votes. This applies to every
/// first startup, because an empty disk may be a replacement in an existing cluster.
///
/// The intact part of the metadata log is kept until a leader's snapshot replaces it, because it may be the
/// last copy.
pub(super) fn for_rejoining<S>(
    old: PreviousStore,
    replayed: &ReplayedState<S>,
    corruption: Option<RaftError>,
    log: &mut dyn MetadataLog,
    options: &Options,
) -> Result<RaftStore, RaftError> {
    let old_store = old.as_ref().ok();
    // Find the last term of the lost state. It is at least 1 if there are records or corruption, and 0 only
    // on a disk that shows no sign of earlier use.
    let terms = [
        u64::from(replayed.end > 0 || corruption.is_some()),
        u64::try_from(replayed.epoch).unwrap_or(0),
        old_store
            .map_or(0, |old_store| old_store.compaction_point().term.max(old_store.lost_term().unwrap_or(0))),
    ];
    let lost_term = terms.into_iter().max().filter(|term| *term > 0);
    let voters = voters(&replayed.quorum);
    let mut initial_state = InitialState {
        raft_id: own_id(&voters, options),
        voters,
        term: 0,
        offset: replayed.end,
        lost_term: Some(0),
    };
    if lost_term.is_none() {
        return RaftStore::create(old, initial_state);
    }
    let why =
        corruption.map_or("raft's store lacks entries of the metadata log".into(), |error| error.problem());
    tracing::warn!(
        "This controller has lost a part of its state: {why}. It gets the metadata from the active controller, \
         and does not vote until it is up to date"
    );
    // The metadata log has no raft ids, so the voters are left empty until the leader's snapshot brings them.
    // This member keeps its previous raft id, or derives one from the configuration.
    let is_static = matches!(options.initial_voters, InitialVoters::Static(_));
    let guess = raft_id(options.node_id, if is_static { Uuid::nil() } else { options.directory_id });
    initial_state.raft_id = old_store.map_or(guess, RaftStore::raft_id);
    initial_state.voters = Vec::new();
    initial_state.lost_term = lost_term;
    // Write the store before truncating the log. After a crash in between, a truncated log without the new
    // store could name this member as the only voter.
    let store = RaftStore::create(old, initial_state)?;
    replayed.truncate_log(log)?;
    log.sync()?;
    Ok(store)
}
