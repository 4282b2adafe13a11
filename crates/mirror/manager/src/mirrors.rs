//! Starts and stops the mirrors on one broker as the metadata changes. If there is no mirror, only the task
//! that watches the metadata runs.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use ottla_metadata::Image;
use ottla_mirror_core::{Action, Query, Status};
use ottla_mirror_state::stored::Mirror;
use ottla_service::Task;
use parking_lot::Mutex;
use tracing::{error, info};

use crate::{MirrorContext, check::check, link::MirrorLink};

/// Timeout for the action of a query. It is short enough that the sender gets an error before its own timeout
/// expires.
const ACTION_TIMEOUT: Duration = Duration::from_secs(25);

/// Runs a link (the connections, state and tasks of one mirror on this broker) for each mirror in the
/// metadata.
pub struct Mirrors {
    context: Arc<MirrorContext>,
    links: Mutex<BTreeMap<String, Arc<MirrorLink>>>,
}

impl Mirrors {
    /// Starts to watch the metadata. Stopping the returned task stops all links.
    pub fn start(context: MirrorContext) -> (Arc<Self>, Task) {
        let mirrors = Arc::new(Self { context: Arc::new(context), links: Mutex::default() });
        let task = Task::start("mirrors", mirrors.clone().watch_metadata());
        (mirrors, task)
    }

    /// Updates the links whenever the default broker configs change, because mirrors are stored there.
    async fn watch_metadata(self: Arc<Self>) {
        let mut tasks = BTreeMap::new();
        let mut images = self.context.image.watch();
        loop {
            let image = images.get();
            self.update_links(&image, &mut tasks);
            let defaults = image.configs.broker_default().clone();
            drop(image);
            images.until(|image| !Arc::ptr_eq(&defaults, image.configs.broker_default())).await;
        }
    }

    /// Starts a link for each new mirror, stops those of deleted mirrors, and replaces those whose settings
    /// have changed.
    fn update_links(&self, image: &Image, tasks: &mut BTreeMap<String, Vec<Task>>) {
        let find = |name: &str| {
            let found = Mirror::find(image, name).inspect_err(|why| error!("The mirror {name} stops: {why}"));
            Some((name.to_owned(), found.ok()??))
        };
        let stored: BTreeMap<_, _> = Mirror::names(image).into_iter().filter_map(find).collect();
        let mut links = self.links.lock();
        links.retain(|name, link| {
            stored
                .get(name)
                .is_some_and(|it| it.values == link.mirror.values && it.acl_tag == link.mirror.acl_tag)
        });
        tasks.retain(|name, _| links.contains_key(name));
        for (name, mirror) in stored {
            links.entry(name.clone()).or_insert_with(|| {
                info!("The mirror {name} connects to cluster {}", mirror.cluster_id.escape_debug());
                let link = Arc::new(MirrorLink::new(name.clone(), mirror, self.context.clone()));
                tasks.insert(name, start_tasks(&link));
                link
            });
        }
    }

    pub(crate) fn links(&self) -> Vec<Arc<MirrorLink>> {
        self.links.lock().values().cloned().collect()
    }

    /// Carries out a query. The list is empty if this broker does not know the mirror.
    pub fn answer(&self, query: Query) -> BoxFuture<'static, Result<Vec<Status>, String>> {
        let mut links = self.links();
        links.retain(|link| query.mirror.is_empty() || link.name == query.mirror);
        let context = self.context.clone();
        let limit = match query.action {
            Action::CompareAccess { timeout_ms } => Duration::from_millis(timeout_ms).min(ACTION_TIMEOUT),
            _ => ACTION_TIMEOUT,
        };
        let work = async move {
            let status = match (query.action, links.first()) {
                (Action::Check(values), _) => check(&query.mirror, &values, &context).boxed().await?,
                (Action::Describe, _) | (_, None) => {
                    return Ok(links.iter().map(|it| it.describe()).collect());
                }
                (Action::CopyTopics, Some(link)) => link.copy_topics().boxed().await,
                // `true`: a planned cutover needs an exact copy.
                (Action::CopyOffsets, Some(link)) => link.copy_offsets(true).boxed().await,
                (Action::CompareEndOffsets, Some(link)) => link.compare_end_offsets().boxed().await?,
                (Action::CompareAccess { .. }, Some(link)) => link.compare_access().boxed().await?,
            };
            Ok(vec![status])
        };
        let timeout_error = move || Err(format!("the source or a coordinator has not answered in {limit:?}"));
        async move { tokio::time::timeout(limit, work).await.unwrap_or_else(|_| timeout_error()) }.boxed()
    }
}

/// Each job has its own task, so that a slow one cannot delay the others.
fn start_tasks(link: &Arc<MirrorLink>) -> Vec<Task> {
    vec![
        Task::start("mirror-source", link.clone().watch_source().boxed()),
        Task::start("mirror-routes", link.clone().manage_fetchers().boxed()),
        Task::start("mirror-topics", link.clone().follow_topics().boxed()),
        Task::start("mirror-groups", link.clone().follow_groups().boxed()),
        Task::start("mirror-ends", link.clone().watch_ends().boxed()),
    ]
}
