//! Chooses the initial voters of this node's quorum: those written by formatting, or else those in
//! `controller.quorum.voters`. Without either, the node joins the quorum at the bootstrap servers, or becomes
//! the only voter if these name no other controller.

use std::{net::IpAddr, path::Path};

use anyhow::{Result, bail};
use ottla_codec::persisted::metadata::{MetadataRecord, UserScramCredentialRecord};
use ottla_config::BrokerConfig;
use ottla_controller_core::bootstrap_features;
use ottla_metadata::records;
use ottla_raft::{InitialVoters, Membership, RaftError, SnapshotId, Voter, VoterEndpoint, checkpoint};
use uuid::Uuid;

/// Returns the initial voters of the quorum. `dir` is the directory of the metadata log.
pub(super) fn initial_voters(
    config: &BrokerConfig,
    dir: &Path,
    directory_id: Uuid,
    endpoints: &[VoterEndpoint],
) -> Result<InitialVoters> {
    if let Some(formatted) = Membership::bootstrap(dir)? {
        return Ok(InitialVoters::Dynamic(formatted.voters));
    }
    let static_voters = &config.quorum.voters;
    if !static_voters.is_empty() {
        if !static_voters.iter().any(|voter| voter.id == config.node_id) {
            bail!(
                "controller.quorum.voters does not name this controller, node.id {}. Every controller of a static \
                 quorum must be in it",
                config.node_id
            );
        }
        let name = endpoints.first().map_or_else(|| "CONTROLLER".into(), |own| own.name.clone());
        let voter = |voter: &ottla_config::Voter| Voter {
            id: voter.id,
            directory_id: Uuid::nil(),
            endpoints: vec![VoterEndpoint {
                name: name.clone(),
                host: voter.host.as_str().into(),
                port: voter.port,
            }],
        };
        return Ok(InitialVoters::Static(static_voters.iter().map(voter).collect()));
    }
    // No other controller is configured, so this one is the only voter.
    if config.quorum.bootstrap_servers.iter().all(|server| is_own(server, endpoints)) {
        let alone = Voter { id: config.node_id, directory_id, endpoints: endpoints.to_vec() };
        return Ok(InitialVoters::Dynamic(vec![alone]));
    }
    Ok(InitialVoters::Join)
}

/// True if the configuration names no voter but this node.
pub(crate) fn is_only_voter(config: &BrokerConfig) -> bool {
    if !config.is_controller {
        return false;
    }
    if !config.quorum.voters.is_empty() {
        return config.quorum.voters.iter().all(|voter| voter.id == config.node_id);
    }
    let endpoints = super::voter_endpoints(config);
    config.quorum.bootstrap_servers.iter().all(|server| is_own(server, &endpoints))
}

/// True if the address belongs to one of this node's controller listeners.
fn is_own((host, port): &(String, u16), endpoints: &[VoterEndpoint]) -> bool {
    let loopback = |host: &str| {
        host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    };
    endpoints.iter().any(|own| {
        own.port == *port && (own.host.eq_ignore_ascii_case(host) || (loopback(&own.host) && loopback(host)))
    })
}

/// The file in `metadata.log.dir` where Kafka up to 4.3 keeps the bootstrap records. Later versions keep them
/// in the bootstrap snapshot.
pub(crate) const OLD_BOOTSTRAP_FILE: &str = "bootstrap.checkpoint";

/// The bootstrap records of a new cluster, as chosen by formatting.
pub(crate) struct BootstrapRecords {
    /// Feature levels, limited to those of this release. Unknown features and those with level 0 are left
    /// out.
    pub(crate) features: Vec<(String, i16)>,
    /// The other records, such as users.
    pub(crate) others: Vec<MetadataRecord>,
}

impl BootstrapRecords {
    /// Adds the users that environment variables define. Users from formatting come later in the list, so
    /// they take precedence.
    ///
    /// Adds none to a cluster that was restored from a backup, because that would bring back users that had
    /// been deleted or changed in the original cluster.
    pub(crate) fn add_users(&mut self, users: impl Iterator<Item = UserScramCredentialRecord>) {
        // Only the bootstrap records of a restored cluster contain a producer id allocation.
        if !self.others.iter().any(|record| matches!(record, MetadataRecord::ProducerIds(_))) {
            self.others.splice(..0, users.map(MetadataRecord::UserScramCredential));
        }
    }
}

/// Reads the first records of a new cluster from the bootstrap snapshot. `dir` is the directory of the
/// metadata log. Without such records there or in [`OLD_BOOTSTRAP_FILE`], the cluster gets the features of
/// this release.
pub(crate) fn bootstrap_records(dir: &Path) -> Result<BootstrapRecords> {
    let mut features = bootstrap_features();
    let mut others = Vec::new();
    let mut batches = match checkpoint::read(dir, SnapshotId::BOOTSTRAP) {
        Err(RaftError::File { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        read => read?,
    };
    let old_file = dir.with_file_name(OLD_BOOTSTRAP_FILE);
    if batches.iter().all(|batch| batch.header.is_control())
        && let Ok(bytes) = std::fs::read(&old_file)
    {
        // The file outlives its purpose, so its corruption must not stop an existing cluster.
        batches = checkpoint::parse(bytes.into()).unwrap_or_else(|error| {
            tracing::warn!(
                "{} is corrupt, which only matters for a new cluster: {error}",
                old_file.display()
            );
            Vec::new()
        });
    }
    let mut formatted = Vec::new();
    for batch in batches.iter().filter(|batch| !batch.header.is_control()) {
        let entries = records::decode(batch, 0)
            .map_err(|why| anyhow::anyhow!("The bootstrap snapshot is corrupt: {why}"))?;
        for entry in &entries {
            match entry.record() {
                Some(MetadataRecord::FeatureLevel(level)) => {
                    formatted.push((level.name.to_string(), level.feature_level));
                }
                other => others.extend(other.cloned()),
            }
        }
    }
    if formatted.is_empty() {
        return Ok(BootstrapRecords { features, others });
    }
    for (name, level) in &mut features {
        let known = formatted.iter().find(|(formatted, _)| formatted == name);
        *level = known.map_or(0, |(_, known)| (*known).min(*level));
    }
    features.retain(|(_, level)| *level > 0);
    Ok(BootstrapRecords { features, others })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adds_no_users_when_the_cluster_is_restored() {
        let count_after = |other: MetadataRecord| {
            let mut first = BootstrapRecords { features: Vec::new(), others: vec![other] };
            first.add_users(std::iter::once(UserScramCredentialRecord::default()));
            first.others.len()
        };
        assert_eq!(count_after(MetadataRecord::UserScramCredential(Default::default())), 2);
        assert_eq!(count_after(MetadataRecord::ProducerIds(Default::default())), 1);
    }

    #[test]
    fn recognizes_its_own_address() {
        let endpoint =
            |host: &str, port| VoterEndpoint { name: "CONTROLLER".into(), host: host.into(), port };
        let own = |host: &str, port, at| is_own(&(host.to_owned(), port), &[at]);
        assert!(own("localhost", 9093, endpoint("localhost", 9093)));
        assert!(own("127.0.0.1", 9093, endpoint("LocalHost", 9093)), "another name of this machine");
        assert!(own("Kafka-1.example", 9093, endpoint("kafka-1.example", 9093)));
        assert!(!own("localhost", 9094, endpoint("localhost", 9093)), "another process on this machine");
        assert!(!own("localhost", 9093, endpoint("kafka-1.example", 9093)));
        assert!(!own("kafka-2.example", 9093, endpoint("kafka-1.example", 9093)));
    }
}
