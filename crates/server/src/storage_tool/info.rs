//! `ottla storage info`: shows the contents of the log directories.

use std::path::Path;

use ottla_config::BrokerConfig;
use ottla_storage::MetaProperties;

use super::{
    CommandOutput, directories,
    identity::{check_distinct, common_cluster_id, read_one},
    show_id,
};

pub(super) fn run(config: &BrokerConfig) -> CommandOutput {
    let mut dirs = directories(config);
    dirs.sort();
    let mut existing_dirs: Vec<&str> = Vec::new();
    let mut problems: Vec<String> = Vec::new();
    let mut metas = Vec::new();
    for dir in &dirs {
        let path = Path::new(dir);
        let meta = if !path.exists() {
            Err(format!("{dir} does not exist"))
        } else if !path.is_dir() {
            Err(format!("{dir} is not a directory"))
        } else {
            existing_dirs.push(dir);
            read_one(dir).and_then(|meta| meta.ok_or_else(|| format!("{dir} is not formatted.")))
        };
        metas.push(meta.map_err(|problem| problems.push(problem)).ok());
    }
    let one = check_distinct(&dirs).and_then(|()| common_cluster_id(&dirs, &metas, config.node_id, None));
    problems.extend(one.err());
    print(&existing_dirs, metas.iter().flatten().next(), &problems)
}

/// Prints in the format of kafka-storage.sh.
fn print(existing_dirs: &[&str], meta: Option<&MetaProperties>, problems: &[String]) -> CommandOutput {
    let list = |outcome: &mut CommandOutput, title: &str, items: &[&str]| {
        if !items.is_empty() {
            outcome.say(title);
            items.iter().for_each(|item| outcome.say(format!("  {item}")));
            outcome.say("");
        }
    };
    let mut outcome = CommandOutput::default();
    let title = if existing_dirs.len() == 1 { "Found log directory:" } else { "Found log directories:" };
    list(&mut outcome, title, existing_dirs);
    if let Some(meta) = meta {
        let directory =
            meta.directory_id.map(|id| format!("directory.id={}, ", show_id(id))).unwrap_or_default();
        let line = format!(
            "Found metadata: {{cluster.id={}, {directory}node.id={}, version=1}}",
            meta.cluster_id, meta.node_id
        );
        outcome.say(line);
        outcome.say("");
    }
    let problems: Vec<&str> = problems.iter().map(String::as_str).collect();
    let title = if problems.len() == 1 { "Found problem:" } else { "Found problems:" };
    list(&mut outcome, title, &problems);
    outcome.code = u8::from(!problems.is_empty());
    outcome
}
