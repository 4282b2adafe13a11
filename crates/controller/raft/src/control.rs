//! Control records that KRaft writes to the metadata log and its snapshots (KIP-595, KIP-630, KIP-853).

use bytes::Bytes;
use ottla_codec::{
    StrBytes,
    persisted::control::{
        ControlType, KRaftVersionRecord, LeaderChangeMessage, SnapshotFooterRecord, SnapshotHeaderRecord,
        VotersRecord, decode_value, encode_value, leader_change_message, voters_record,
    },
};
use ottla_records::{Batch, BatchBuilder};
use ottla_types::{Millis, NodeId, Offset};
use uuid::Uuid;

use crate::{Membership, Voter, VoterEndpoint, membership::MAX_REPLACED};

/// Newest supported `kraft.version`. From 1 on, the voters are in the log.
pub(crate) const KRAFT_VERSION: i16 = 1;
/// Tag of the field in a snapshot's voters record that lists the replaced directories. Kafka ignores it.
const REPLACED_TAG: i32 = 10_000;

fn append<T: ottla_codec::Encodable>(
    batch: &mut BatchBuilder,
    at: Millis,
    kind: ControlType,
    version: i16,
    record: &T,
) {
    let value = encode_value(version, record).expect("the version has every field that is set");
    batch.append(at.0, Some(&kind.key()), Some(&value), &[]);
}

/// Returns the first batch of a leader's term. The first batch of a log also has `kraft.version` and the
/// voters. Static voters are left out, because every node has them in its configuration.
pub(crate) fn election(leader: NodeId, quorum: &Membership, first: bool, at: Millis) -> Bytes {
    // Version 1 could also name directory ids, but Kafka's tools read only version 0.
    let version = 0;
    let voter = |voter: &Voter| leader_change_message::Voter { voter_id: voter.id, ..Default::default() };
    let change = LeaderChangeMessage {
        version,
        leader_id: leader,
        voters: quorum.voters.iter().map(voter).collect(),
        // raft-rs does not report which voters granted their votes. The leader has at least its own vote.
        granting_voters: quorum.voters.iter().filter(|voter| voter.id == leader).map(voter).collect(),
        ..Default::default()
    };
    let mut batch = BatchBuilder::new(0).control(true);
    append(&mut batch, at, ControlType::LeaderChange, version, &change);
    if first {
        append_quorum(&mut batch, quorum, at);
    }
    batch.build()
}

/// Returns the batch that records new voters.
pub(crate) fn voters(voters: &[Voter], at: Millis) -> Bytes {
    let mut batch = BatchBuilder::new(0).control(true);
    append_voters(&mut batch, voters, &[], at);
    batch.build()
}

/// Returns the batch that moves static voters into the log.
pub(crate) fn upgrade(version: i16, voters: &[Voter], at: Millis) -> Bytes {
    let mut batch = BatchBuilder::new(0).control(true);
    append_quorum(&mut batch, &Membership::new(version, voters.to_vec()), at);
    batch.build()
}

/// Appends `kraft.version` and the voters. Static voters are not recorded.
fn append_quorum(batch: &mut BatchBuilder, quorum: &Membership, at: Millis) {
    if quorum.kraft_version == 0 {
        return;
    }
    let version =
        KRaftVersionRecord { version: 0, k_raft_version: quorum.kraft_version, ..Default::default() };
    append(batch, at, ControlType::KRaftVersion, 0, &version);
    if !quorum.voters.is_empty() {
        append_voters(batch, &quorum.voters, &quorum.replaced, at);
    }
}

/// Appends a voters record. Every Ottla controller supports all versions of `kraft.version` up to the newest.
fn append_voters(batch: &mut BatchBuilder, voters: &[Voter], replaced: &[Uuid], at: Millis) {
    let voters = voters.iter().map(|voter| voters_record::Voter {
        voter_id: voter.id,
        voter_directory_id: voter.directory_id,
        endpoints: voter.endpoints.iter().map(endpoint).collect(),
        k_raft_version_feature: voters_record::KRaftVersionFeature {
            min_supported_version: 0,
            max_supported_version: KRAFT_VERSION,
            ..Default::default()
        },
        ..Default::default()
    });
    let mut voters = VotersRecord { version: 0, voters: voters.collect(), ..Default::default() };
    if !replaced.is_empty() {
        let field = replaced.iter().flat_map(|directory| directory.into_bytes()).collect();
        voters.unknown_tagged_fields.insert(REPLACED_TAG, field);
    }
    append(batch, at, ControlType::KRaftVoters, 0, &voters);
}

fn endpoint(at: &VoterEndpoint) -> voters_record::Endpoint {
    voters_record::Endpoint {
        name: StrBytes::from_string(at.name.to_string()),
        host: StrBytes::from_string(at.host.to_string()),
        port: at.port,
        ..Default::default()
    }
}

/// Returns the first batch of a snapshot. `last` is the append time of the last record in the snapshot.
pub(crate) fn snapshot_header(quorum: &Membership, last: Millis, at: Millis) -> Bytes {
    let header =
        SnapshotHeaderRecord { version: 0, last_contained_log_timestamp: last.0, ..Default::default() };
    let mut batch = BatchBuilder::new(0).leader_epoch(0).control(true);
    append(&mut batch, at, ControlType::SnapshotHeader, 0, &header);
    append_quorum(&mut batch, quorum, at);
    batch.build()
}

/// Returns the append time of the last record in a snapshot, read from the snapshot's first batch.
pub(crate) fn last_contained(batch: &Batch) -> Option<Millis> {
    let mut records = batch.records().ok()?;
    let record = records.try_next().ok()??;
    let kind = ControlType::from_key(record.key?).ok()??;
    let header: SnapshotHeaderRecord = decode_value(record.value?).ok()?;
    (kind == ControlType::SnapshotHeader).then_some(Millis(header.last_contained_log_timestamp))
}

/// True if a batch is the last one of a snapshot.
pub(crate) fn is_snapshot_footer(batch: &Batch) -> bool {
    let kind = || {
        let mut records = batch.records().ok()?;
        ControlType::from_key(records.try_next().ok()??.key?).ok()?
    };
    batch.header.is_control() && kind() == Some(ControlType::SnapshotFooter)
}

/// Returns the last batch of a snapshot.
pub(crate) fn snapshot_footer(offset: Offset, at: Millis) -> Bytes {
    let footer = SnapshotFooterRecord { version: 0, ..Default::default() };
    let mut batch = BatchBuilder::new(offset).leader_epoch(0).control(true);
    append(&mut batch, at, ControlType::SnapshotFooter, 0, &footer);
    batch.build()
}

impl Membership {
    /// Updates the voters from a batch of the metadata log or of a snapshot.
    ///
    /// # Errors
    /// A description of the problem, if the batch is invalid.
    pub fn apply_batch(&mut self, batch: &Batch) -> Result<(), String> {
        if !batch.header.is_control() {
            return Ok(());
        }
        let describe = |error: &dyn std::fmt::Display| error.to_string();
        let mut records = batch.records().map_err(|error| describe(&error))?;
        while let Some(record) = records.try_next().map_err(|error| describe(&error))? {
            let (Some(key), Some(value)) = (record.key, record.value) else { continue };
            match ControlType::from_key(key).map_err(|error| describe(&error))? {
                Some(ControlType::KRaftVersion) => {
                    let record: KRaftVersionRecord = decode_value(value).map_err(|error| describe(&error))?;
                    self.kraft_version = record.k_raft_version;
                }
                Some(ControlType::KRaftVoters) => {
                    let record: VotersRecord = decode_value(value).map_err(|error| describe(&error))?;
                    self.set_voters(record.voters.iter().map(voter).collect());
                    if let Some(field) = record.unknown_tagged_fields.get(&REPLACED_TAG) {
                        let directories = field.as_chunks().0.iter().take(MAX_REPLACED);
                        self.replaced = directories.copied().map(Uuid::from_bytes).collect();
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn voter(record: &voters_record::Voter) -> Voter {
    let endpoint = |endpoint: &voters_record::Endpoint| VoterEndpoint {
        name: endpoint.name.as_str().into(),
        host: endpoint.host.as_str().into(),
        port: endpoint.port,
    };
    Voter {
        id: record.voter_id,
        directory_id: record.voter_directory_id,
        endpoints: record.endpoints.iter().map(endpoint).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_replaced_directories_in_a_snapshot() {
        let with = |id| vec![Voter { id: 1, directory_id: Uuid::from_u128(id), endpoints: Vec::new() }];
        let mut quorum = Membership::new(1, with(7));
        for directory in [8, 9, 9, 7] {
            quorum.set_voters(with(directory));
        }
        let header = snapshot_header(&quorum, Millis(1), Millis(5));
        let mut found = Membership::default();
        found.apply_batch(&Batch::parse(&header, 0).expect("just built")).expect("valid batch");
        assert_eq!(found.replaced, [9, 8].map(Uuid::from_u128));
    }

    #[test]
    fn reads_voters_from_every_control_batch() {
        let voter = |id: NodeId| Voter {
            id,
            directory_id: Uuid::from_u128(100 + u128::from(id.unsigned_abs())),
            endpoints: vec![VoterEndpoint { name: "CONTROLLER".into(), host: "there".into(), port: 9093 }],
        };
        let quorum = Membership::new(1, vec![voter(1), voter(2)]);
        let parse = |bytes: &Bytes| Batch::parse(bytes, 0).expect("just built");
        for batch in [
            election(1, &quorum, true, Millis(5)),
            snapshot_header(&quorum, Millis(1), Millis(5)),
            upgrade(1, &quorum.voters, Millis(5)),
        ] {
            let mut found = Membership::default();
            found.apply_batch(&parse(&batch)).expect("valid batch");
            assert_eq!(found, quorum);
        }
        let mut found = quorum;
        found.apply_batch(&parse(&voters(&[voter(3)], Millis(9)))).expect("valid batch");
        let replaced = vec![voter(2).directory_id, voter(1).directory_id];
        assert_eq!(found, Membership { replaced, ..Membership::new(1, vec![voter(3)]) });
        let fixed = Membership::new(0, vec![voter(1)]);
        let mut found = Membership::default();
        found.apply_batch(&parse(&election(1, &fixed, true, Millis(5)))).expect("valid batch");
        assert_eq!(found, Membership::default(), "static voters must not be recorded");
    }
}
