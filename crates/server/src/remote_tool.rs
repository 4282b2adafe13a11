//! `ottla remote`: commands that need both the tiered storage bucket and the running cluster
//! (docs/tiered-storage.md). The tool opens the bucket with a broker's configuration, and connects to the
//! cluster as a Kafka client.
//!
//! The objects of a deleted topic stay in the bucket for a grace period. `list` shows the topics in the
//! bucket, `undelete` re-creates a deleted one from its objects, and `purge` has the brokers delete them at
//! once.
//!
//! Only one cluster, the *owner*, may change a bucket. It is named by the newest *claim*, an object in the
//! bucket, and the command `claim` writes a new one. A cluster that is restored from the bucket keeps the
//! cluster id, so a claim also names the *incarnation*: the topic id of `__remote_log_metadata`, which is new
//! after each format and each restore.

mod claim;
mod topics;
mod undelete;

use std::process::ExitCode;

use ottla_bucket::Bucket;
use ottla_client::Client;
use ottla_config::BrokerConfig;
use ottla_tiered_core::owner::ClusterIdentity;
use ottla_tiered_manager::owner::read_claims;
use ottla_tools::{commands::Connection, print};
use ottla_types::REMOTE_METADATA_TOPIC;

use crate::cli::{RemoteArgs, RemoteCommand, load_config};

/// Runs the command. The exit code is 1 after an error or a refusal.
pub fn run(args: &RemoteArgs, environment: &[(String, String)]) -> ExitCode {
    match connect_and_execute(args, environment) {
        Ok(text) => print(&text, "", 0),
        Err(problem) => print("", &format!("error: {problem}\n"), 1),
    }
}

fn connect_and_execute(args: &RemoteArgs, environment: &[(String, String)]) -> Result<String, String> {
    let config = load_config(args.config.as_deref(), environment, &[])?.broker;
    let store = config.remote.store.as_ref();
    let store = store.ok_or("no bucket is configured. Name a broker's configuration file with --config")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| format!("cannot start the runtime: {error}"))?.block_on(async {
        let bucket = Bucket::open(store)?;
        let client =
            Connection::without_selected_profile(&args.connection, environment).and_then(|it| it.client());
        let client = client.map_err(|error| error.to_string())?;
        Box::pin(execute(&args.command, &config, &bucket, &client)).await
    })
}

/// Returns the text to print.
async fn execute(
    command: &RemoteCommand,
    config: &BrokerConfig,
    bucket: &Bucket,
    client: &Client,
) -> Result<String, String> {
    match command {
        RemoteCommand::Claim => claim::run(bucket, identity(client).await?).await,
        RemoteCommand::List => topics::list(bucket, client).await,
        RemoteCommand::Undelete(topic) => {
            require_owner(bucket, client).await?;
            undelete::run(bucket, client, config, &topics::choose(bucket, client, topic).await?).await
        }
        RemoteCommand::Purge { topic, yes } => {
            require_owner(bucket, client).await?;
            topics::purge(bucket, &topics::choose(bucket, client, topic).await?, *yes).await
        }
    }
}

/// Fails unless the cluster owns the bucket. Any other cluster, such as one that was restored only as a test,
/// may lack topics that the owner still uses, and these would wrongly be offered for purging or undeleting.
async fn require_owner(bucket: &Bucket, client: &Client) -> Result<(), String> {
    let identity = identity(client).await?;
    read_claims(bucket).await?.generation_of(&identity).map(drop)
}

/// Asks the cluster for its cluster id and incarnation, by which a claim names it.
async fn identity(client: &Client) -> Result<ClusterIdentity, String> {
    let cluster = client.cluster_without_retries().await.map_err(|error| error.to_string())?;
    let topics = client.topics().await.map_err(|error| error.to_string())?;
    let catalog = topics.iter().find(|topic| topic.name == REMOTE_METADATA_TOPIC).ok_or_else(|| {
        format!("the cluster shows no {REMOTE_METADATA_TOPIC}. Allow Describe on it, or create a tiered topic first")
    })?;
    Ok(ClusterIdentity { cluster_id: cluster.id, incarnation: catalog.id })
}
