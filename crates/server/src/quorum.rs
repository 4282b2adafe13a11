//! Starts this node's controller as a member of the metadata quorum.

use std::sync::Arc;

use anyhow::{Context, Result};
use ottla_config::BrokerConfig;
use ottla_controller_core::{Controller, Settings, State};
use ottla_membership::{
    endpoints::{self, Ports},
    quorum::{
        auto_join, start_member,
        transport::{Identity, Sender},
    },
};
use ottla_metadata::{Endpoint, MetadataEntry, records};
use ottla_raft::{
    Codec, Disk, DriverContext, InitialVoters, MetadataLog as _, Options, RunningDriver, SegmentLog,
    VoterEndpoint,
};
use ottla_storage::LogConfig;
use ottla_types::{METADATA_TOPIC, TopicPartition, millis};
use rand::rngs::StdRng;
use tracing::warn;

use crate::{log_dirs::OpenDirs, node::NodeContext, random::random, storage_tool::scram};

pub(crate) mod initial_voters;

/// Lower bound, in milliseconds, on the timeout for a stalled connection between controllers.
const MIN_CONNECTION_TIMEOUT_MS: i64 = 1000;

/// Opens this node's copy of the metadata log.
pub(crate) fn open_log(config: &BrokerConfig, dirs: &OpenDirs) -> Result<SegmentLog> {
    SegmentLog::open(&dirs.metadata, log_config(config)).context("Opening the metadata log")
}

/// Starts the quorum's driver. Must be called within the Tokio runtime. `config` is the static configuration.
pub(crate) fn start(
    node: &NodeContext,
    config: &BrokerConfig,
    dirs: &OpenDirs,
    log: SegmentLog,
) -> Result<(RunningDriver<Controller>, Sender)> {
    let NodeContext { cluster_id, applier, clock, exporter, security, .. } = node;
    let applier = applier.clone();
    let metrics = exporter.metrics();
    let stopping = log.stopping();
    let dir = dirs.metadata.path().join(TopicPartition::new(METADATA_TOPIC, 0).to_string());
    if log.end() > 0 {
        ottla_raft::quarantine_corrupt_bootstrap(&dir)?;
    }
    let mut bootstrap = initial_voters::bootstrap_records(&dir)?;
    let users = config.layers.static_config.initial_scram_users().iter();
    bootstrap.add_users(users.map(|user| scram::credential_of(user, &mut rand::make_rng::<StdRng>())));
    let settings = Settings {
        node_id: config.node_id,
        cluster_id: cluster_id.clone(),
        num_partitions: config.new_topics.num_partitions,
        default_replication_factor: i16::try_from(config.new_topics.default_replication_factor)
            .unwrap_or(i16::MAX),
        delete_topic_enable: config.new_topics.delete_topic_enable,
        broker_session_timeout_ms: config.broker_session_timeout_ms.into(),
        bootstrap: bootstrap.features,
        bootstrap_records: bootstrap.others,
        config: Arc::new(config.clone()),
    };
    let directory_id = dirs.metadata.meta().directory_id.unwrap_or_default();
    let endpoints = voter_endpoints(config);
    let initial_voters = initial_voters::initial_voters(config, &dir, directory_id, &endpoints)?;
    if matches!(initial_voters, InitialVoters::Join) && log.end() == 0 {
        warn!(
            "This controller is not a voter yet. It waits until the quorum at controller.quorum.bootstrap.servers \
             adds it, which is normal for an added controller or a replaced disk. Only a new cluster that has \
             never had a voter needs ottla storage format with --standalone on one controller, or with \
             --initial-controllers on all"
        );
    }
    let identity = Identity {
        cluster_id: cluster_id.clone(),
        node_id: config.node_id,
        directory_id,
        endpoints: endpoints.clone(),
        timeout: millis(fetch_timeout_ms(config).max(MIN_CONNECTION_TIMEOUT_MS)),
        metrics: metrics.quorum_channel.clone(),
        security: security.controllers.clone(),
        network: node.network.clone(),
    };
    let sender = Sender::new(identity.clone(), config.quorum.bootstrap_servers.clone());
    let options = Options {
        endpoints,
        election_ms: election_ms(config),
        fetch_timeout_ms: fetch_timeout_ms(config),
        max_bytes_between_snapshots: config.quorum.max_record_bytes_between_snapshots.unsigned_abs(),
        max_snapshot_interval_ms: config.quorum.max_snapshot_interval_ms,
        retention_bytes: config.quorum.max_retention_bytes,
        retention_ms: config.quorum.max_retention_ms,
        ..Options::new(config.node_id, directory_id, initial_voters)
    };
    let context = DriverContext {
        codec: codec(),
        initial: State::new(Arc::new(settings)),
        disk: Disk::new(dirs.metadata.store().clone(), log, dir, stopping),
        metrics: metrics.clone(),
        clock: clock.clone(),
        rng: random(),
        publish: Box::new(move |state: &State| applier.publish(Arc::new(state.image.clone()))),
        transport: Box::new(sender.transport()),
    };
    let running = start_member(options, context).context("Starting the metadata quorum")?;
    sender.connect(&running.handle);
    if config.quorum.auto_join {
        let timing =
            auto_join::JoinTiming::new(config.quorum.fetch_timeout_ms, config.quorum.request_timeout_ms);
        auto_join::start(identity, running.handle.clone(), timing).detach();
    }
    Ok((running, sender))
}

fn codec() -> Codec<Controller> {
    Codec {
        encode: records::encode,
        decode: records::decode,
        stamp: MetadataEntry::batch,
        snapshot: State::snapshot,
        is_in_transaction: |state| state.image.open_transaction.is_some(),
        forced_snapshots: State::forced_snapshots,
        empty: State::emptied,
        set_position: State::set_snapshot_position,
    }
}

fn log_config(config: &BrokerConfig) -> LogConfig {
    LogConfig {
        segment_bytes: config.quorum.segment_bytes.unsigned_abs(),
        segment_ms: config.quorum.segment_ms,
        ..LogConfig::default()
    }
}

/// Returns the endpoints of this controller for other controllers.
pub(crate) fn voter_endpoints(config: &BrokerConfig) -> Vec<VoterEndpoint> {
    let endpoint = |at: Endpoint| VoterEndpoint { name: at.name, host: at.host, port: at.port };
    endpoints::of_controller(config, &Ports::new()).into_iter().map(endpoint).collect()
}

/// Returns the time in milliseconds after which a voter that knows no leader starts an election. This is half
/// of `controller.quorum.election.timeout.ms`, because raft adds a random delay.
fn election_ms(config: &BrokerConfig) -> i64 {
    (i64::from(config.quorum.election_timeout_ms) / 2).max(80)
}

/// Returns how long the leader may be silent before voters start an election, in milliseconds. If the
/// leader's process exits, they notice that immediately, without this timeout.
fn fetch_timeout_ms(config: &BrokerConfig) -> i64 {
    config.quorum.fetch_timeout_ms.max(config.quorum.election_timeout_ms).into()
}
