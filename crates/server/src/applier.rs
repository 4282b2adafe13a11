//! Applies each new metadata image to the components of this node, like Kafka's metadata publishers.
//!
//! Images come from the Raft quorum on a controller, and from the metadata fetcher on other nodes. Neither
//! may be blocked, but applying an image to a broker can wait for disks and locks. The work therefore has two
//! steps:
//!
//! 1. [`Applier::publish`] runs on the caller's thread. It updates the ACLs and quotas, and stores the image
//!    in `newest`, which the controller's request handlers read.
//! 2. `Applier::apply` passes the image to the replicas, the coordinators and the dynamic configuration, and
//!    only then stores it in `applied`, which the broker's request handlers read. A handler that sees a topic
//!    in the image therefore also finds its replicas.
//!
//! On a broker, step 2 runs on a dedicated thread, and begins only after the broker has registered
//! ([`Applier::start_applying`]). If several images arrive while that thread is busy, it applies only the
//! newest (ADR 0052). A node that is only a controller has no replicas, so it runs step 2 within step 1.

mod replicas;

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use ottla_codec::persisted::metadata::{AccessControlEntryRecord, ClientQuotaRecord};
use ottla_config::{BrokerConfig, restored};
use ottla_metadata::{Image, ImageCell, LeaderRecoveryState, Partition, QuotaEntity, Topic, TopicsDelta};
use ottla_metrics::Metrics;
use ottla_replica_manager::ReplicaManager;
use ottla_router::{AuthorizerCell, DeletedTopics};
use ottla_security_core::{
    acl::{AclReadiness, Authorizer, AuthorizerOptions},
    quotas::Quotas,
};
use ottla_service::{BackgroundThread, halt};
use ottla_types::{Clock, NodeId};
use parking_lot::Mutex;
use tokio::sync::watch;
use uuid::Uuid;

use crate::{
    coordinators::BrokerCoordinators, dynamic_configs, random::incarnation_id, settings,
    storage_tool::join_check,
};

/// Longest sleep of the apply thread. Each new image wakes it early.
const SLEEP: Duration = Duration::from_secs(3_600);

/// The components of a broker to which images are applied.
pub(crate) type BrokerComponents = (Arc<ReplicaManager>, BrokerCoordinators);

/// Applies metadata images in order.
pub(crate) struct Applier {
    /// `None` on a node without the broker role.
    broker_components: Option<BrokerComponents>,
    applied: Arc<ImageCell>,
    /// This node's configuration according to the latest applied image.
    config: watch::Sender<Arc<BrokerConfig>>,
    pub(crate) deleted_topics: Arc<DeletedTopics>,
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
    /// `None` if authorization is disabled.
    pub(crate) authorizer: Option<Arc<AuthorizerCell>>,
    pub(crate) quotas: Arc<Quotas>,
    /// The quorum waits for this lock, so its holder must not wait for a disk.
    publish_state: Mutex<PublishState>,
    /// Applies the images of a broker.
    thread: BackgroundThread,
    /// The latest image, whether or not it has been applied, whereas `applied` holds the latest applied one.
    /// The controller uses this one, because it must not wait for a broker in the same process.
    pub(crate) newest: Arc<ImageCell>,
    /// The random id with which this process registers as a controller. It is new after each startup.
    pub(crate) incarnation: Uuid,
}

#[derive(Default)]
struct PublishState {
    /// True once images may be applied: from the beginning on a controller-only node, and after
    /// `start_applying` on a broker.
    may_apply: bool,
    /// Only for a cluster that was restored from a backup: true once this node's security settings were found
    /// to be no weaker than that cluster's.
    restore_settings_checked: bool,
    /// Tells whether the authorizer may use the ACLs of the images.
    acl_readiness: AclReadiness,
    /// The ACLs that the authorizer has.
    acls: Option<Arc<BTreeMap<Uuid, AccessControlEntryRecord>>>,
    /// The records from which the current quotas were built.
    quotas: Arc<BTreeMap<(QuotaEntity, String), ClientQuotaRecord>>,
}

impl Applier {
    pub(crate) fn new(
        broker_components: Option<BrokerComponents>,
        applied: Arc<ImageCell>,
        config: Arc<BrokerConfig>,
        clock: Arc<dyn Clock>,
        metrics: Arc<Metrics>,
    ) -> Arc<Self> {
        // A node without replicas can apply images at once.
        let state = PublishState { may_apply: broker_components.is_none(), ..PublishState::default() };
        let authorizer = authorizer(&config);
        let quotas = Arc::new(settings::quotas(&config));
        Arc::new(Self {
            broker_components,
            applied,
            config: watch::Sender::new(config),
            deleted_topics: Arc::default(),
            clock,
            metrics,
            authorizer,
            quotas,
            publish_state: Mutex::new(state),
            thread: BackgroundThread::default(),
            newest: Arc::default(),
            incarnation: incarnation_id(),
        })
    }

    /// Watches the configuration of this node, including its dynamic configs (KIP-226).
    pub(crate) fn config(&self) -> watch::Receiver<Arc<BrokerConfig>> {
        self.config.subscribe()
    }

    /// Accepts a new image without blocking on disk I/O. New ACLs and quotas take effect immediately, because
    /// a controller needs them before the broker in this process is registered.
    pub(crate) fn publish(&self, image: Arc<Image>) {
        let mut state = self.publish_state.lock();
        // `restored::AT` marks a cluster that was restored from a backup. A node with weaker security
        // settings would expose the restored data, so it must not run.
        if !state.restore_settings_checked && restored::AT.is_set(image.configs.broker_default()) {
            let config = self.config.borrow().clone();
            join_check::check_start(&config, &image).unwrap_or_else(|why| halt(&why));
            state.restore_settings_checked = true;
        }
        state.acl_readiness.observe(&image, self.is_registered_controller(&image));
        self.update_acls(&mut state, &image);
        let quotas = &image.security.quotas;
        if !Arc::ptr_eq(&state.quotas, quotas) {
            self.quotas.update(quotas.values());
            state.quotas = quotas.clone();
        }
        if state.may_apply {
            // Count unclean elections here rather than in `apply`, which may skip images. A new leader that
            // joined the ISR in a skipped image would look as if it had been elected from outside the ISR.
            let changed = TopicsDelta::between(&self.newest.load(), &image).changed;
            self.metrics
                .unclean_elections
                .add(changed.iter().map(|(old, new)| unclean_elections(old, new)).sum());
        }
        if self.broker_components.is_none() {
            self.apply(&image);
        }
        self.newest.publish(image);
        self.thread.alarm.ring();
    }

    /// Waits until the latest image contains the registration of `broker` with this epoch.
    pub(crate) async fn wait_for_registration(&self, broker: NodeId, epoch: i64) {
        self.newest.watch().until(|image| has_registration(image, broker, epoch)).await;
    }

    /// Applies the latest image and all later ones. Call this only after
    /// [`wait_for_registration`](Self::wait_for_registration) has returned, because an older image shows the
    /// cluster before this broker's restart. With such an image, the broker would delete the logs of newer
    /// topics, and lead partitions that now have another leader.
    ///
    /// # Errors
    /// The thread that applies later images cannot be spawned.
    pub(crate) fn start_applying(self: &Arc<Self>) -> io::Result<()> {
        self.mark_caught_up();
        self.publish_state.lock().may_apply = true;
        self.apply(&self.newest.get());
        let applier = Arc::clone(self);
        self.thread.start("metadata-apply", move || {
            while applier.thread.alarm.sleep(SLEEP) {
                let newest = applier.newest.get();
                if !Arc::ptr_eq(&newest, &applier.applied.load()) {
                    applier.apply(&newest);
                }
            }
        })
    }

    /// Stops and joins the apply thread. Later images are not applied.
    pub(crate) fn stop(&self) {
        self.thread.stop();
    }

    /// Records that the latest image contains everything that was committed before this process started, so
    /// that the authorizer can begin to use its ACLs.
    pub(crate) fn mark_caught_up(&self) {
        let mut state = self.publish_state.lock();
        state.acl_readiness.mark_caught_up();
        self.update_acls(&mut state, &self.newest.get());
    }

    /// True if the image contains the controller registration of this run of the process.
    fn is_registered_controller(&self, image: &Image) -> bool {
        let own = image.controllers.get(&self.config.borrow().node_id);
        own.is_some_and(|own| own.incarnation_id == self.incarnation)
    }

    /// Rebuilds the authorizer if the ACLs of the image are complete and have changed.
    fn update_acls(&self, state: &mut PublishState, image: &Image) {
        let acls = &image.security.acls;
        if let Some(authorizer) = &self.authorizer
            && state.acl_readiness.is_complete(image)
            && state.acls.as_ref().is_none_or(|known| !Arc::ptr_eq(known, acls))
        {
            let options = authorizer.load().options().clone();
            authorizer.store(Arc::new(Authorizer::new(options, acls.values().cloned())));
            state.acls = Some(acls.clone());
        }
    }

    /// Applies an image to the replicas, the coordinators and the configuration, and then publishes it to the
    /// request handlers.
    fn apply(&self, image: &Arc<Image>) {
        let before = self.config.borrow().clone();
        let config = before.reconfigure(image.configs.broker_default(), image.configs.broker(before.node_id));
        if let Some((replicas, coordinators)) = &self.broker_components {
            replicas.apply_image(image, &config);
            if !Arc::ptr_eq(&before, &config) {
                coordinators.reconfigure(&config);
            }
            coordinators.apply_image(image);
        }
        // The names of deleted topics must be added before the image is published, because a handler that
        // does not find a topic id in the image looks for the name in `deleted_topics`.
        let delta = TopicsDelta::between(&self.applied.load(), image);
        // Log nothing for the first image after startup, whose replicas the broker already had.
        if self.broker_components.is_some()
            && self.applied.load().position.offset >= 0
            && let Some(line) = replicas::describe(config.node_id, &delta)
        {
            tracing::info!("{line}");
        }
        let deleted = delta.deleted;
        if !deleted.is_empty() {
            self.deleted_topics.add(deleted.iter().map(|topic| &topic.name), self.clock.ticks());
        }
        dynamic_configs::report_outdated(&self.applied.load(), image);
        dynamic_configs::report_missing_store(&config, &self.applied.load(), image);
        if !Arc::ptr_eq(&before, &config) {
            dynamic_configs::report(&config, &before);
            if dynamic_configs::has_elr(image) && !dynamic_configs::has_elr(&self.applied.load()) {
                dynamic_configs::report_lower_minimum(&config, &before);
            }
            self.config.send_replace(config);
        }
        // This comes last, because publishing releases the response to the request that made the change.
        self.applied.publish(image.clone());
    }
}

fn authorizer(config: &BrokerConfig) -> Option<Arc<AuthorizerCell>> {
    let authorizer = &config.authorizer;
    let options = AuthorizerOptions {
        super_users: authorizer.super_users.clone(),
        allows_without_acls: authorizer.allows_without_acls,
    };
    authorizer.is_enabled.then(|| Arc::new(AuthorizerCell::from_pointee(Authorizer::not_ready(options))))
}

/// True if the image contains the registration with this epoch, or a later state in which the broker has been
/// registered again or removed. The epoch is the offset of the registration record, although with some of
/// Kafka's controllers it is only close to that offset.
fn has_registration(image: &Image, broker: NodeId, epoch: i64) -> bool {
    image.position.offset >= epoch && image.broker(broker).is_none_or(|known| known.epoch >= epoch)
}

/// Counts the partitions whose new leader was previously in neither the ISR nor the ELR.
fn unclean_elections(before: &Topic, topic: &Topic) -> u64 {
    let is_unclean = |(old, new): &(&Arc<Partition>, &Arc<Partition>)| {
        // At the end of a reassignment, one change can add the last new replica to the ISR and make it the
        // leader. That election is clean.
        let is_moved =
            old.replicas != new.replicas && new.leader_recovery_state == LeaderRecoveryState::Recovered;
        new.has_leader() && !old.is_in_sync(new.leader) && !old.elr.contains(&new.leader) && !is_moved
    };
    before.partitions.iter().zip(&topic.partitions).filter(is_unclean).count() as u64
}

#[cfg(test)]
mod tests {
    use ottla_codec::persisted::metadata::{
        FeatureLevelRecord, PartitionRecord, RegisterBrokerRecord, RegisterControllerRecord, TopicRecord,
    };
    use ottla_metadata::{MetadataEntry, feature::METADATA_VERSION};
    use ottla_replica_manager::ReplicaOptions;
    use ottla_security_core::{
        Principal,
        acl::{Operation, Resource},
    };
    use ottla_storage::{DirOptions, LogDir, MetaProperties};
    use ottla_types::{Clock, Millis, SystemClock};
    use uuid::Uuid;

    use super::*;

    /// Returns the image before a restart: broker 1 is registered with epoch 10 and leads the topic's only
    /// partition.
    fn before_restart() -> Image {
        let topic = Uuid::from_u128(7);
        let partition = PartitionRecord::default()
            .with_topic_id(topic)
            .with_partition_id(0)
            .with_replicas(vec![1, 2])
            .with_isr(vec![1, 2])
            .with_leader(1);
        let mut image = Image::new();
        let register = RegisterBrokerRecord::default().with_broker_id(1).with_broker_epoch(10);
        image.apply(&MetadataEntry::at_level(register, i16::MAX));
        image.apply(&MetadataEntry::at_level(
            TopicRecord::default().with_name("t".into()).with_topic_id(topic),
            i16::MAX,
        ));
        image.apply(&MetadataEntry::at_level(partition, i16::MAX));
        at(image, 30)
    }

    fn at(mut image: Image, offset: i64) -> Image {
        image.position.offset = offset;
        image
    }

    fn registered(mut image: Image, epoch: i64) -> Image {
        let register = RegisterBrokerRecord::default().with_broker_id(1).with_broker_epoch(epoch);
        image.apply(&MetadataEntry::at_level(register, i16::MAX));
        at(image, epoch)
    }

    #[test]
    fn counts_no_unclean_election_when_a_reassignment_ends() {
        let before = before_restart();
        let counted = |replicas: &[i32], recovery: i8| {
            let record = PartitionRecord::default().with_topic_id(Uuid::from_u128(7)).with_partition_id(0);
            let record = record.with_replicas(replicas.to_vec()).with_isr(vec![3]).with_leader(3);
            let mut after = before.clone();
            after.apply(&MetadataEntry::at_level(record.with_leader_recovery_state(recovery), i16::MAX));
            unclean_elections(before.topic("t").expect("exists"), after.topic("t").expect("exists"))
        };
        assert_eq!([counted(&[3], 0), counted(&[3], 1)], [0, 1]);
    }

    /// Returns the applier of a controller that allows everything without ACLs.
    fn permissive() -> Arc<Applier> {
        let mut config = BrokerConfig::default();
        config.authorizer.is_enabled = true;
        config.authorizer.allows_without_acls = true;
        Applier::new(None, Arc::default(), Arc::new(config), Arc::new(SystemClock::new()), Arc::default())
    }

    fn allows(applier: &Applier) -> bool {
        let client = Principal::anonymous();
        let address = [127, 0, 0, 1].into();
        let authorizer = applier.authorizer.as_ref().expect("enabled").load_full();
        authorizer.decide(&client, address, Operation::ClusterAction, Resource::CLUSTER).allowed
    }

    /// Returns the image after the first record of a cluster.
    fn of_version(level: i16) -> Image {
        let mut image = Image::new();
        let version =
            FeatureLevelRecord::default().with_name(METADATA_VERSION.into()).with_feature_level(level);
        image.apply(&MetadataEntry::at_level(version, i16::MAX));
        image
    }

    #[test]
    fn denies_requests_until_a_new_controller_has_caught_up() {
        let applier = permissive();
        let mut image = of_version(25);
        applier.publish(Arc::new(Image::new()));
        assert!(!allows(&applier), "the log is empty");
        applier.publish(Arc::new(image.clone()));
        assert!(!allows(&applier), "ACLs may follow");
        for (incarnation, is_this_start) in [(Uuid::from_u128(1), false), (applier.incarnation, true)] {
            let register = RegisterControllerRecord::default()
                .with_controller_id(BrokerConfig::default().node_id)
                .with_incarnation_id(incarnation);
            image.apply(&MetadataEntry::at_level(register, i16::MAX));
            applier.publish(Arc::new(image.clone()));
            assert_eq!(allows(&applier), is_this_start);
        }
    }

    #[test]
    fn uses_acls_without_the_registration_of_a_controller() {
        let restarted = permissive();
        restarted.publish(Arc::new(of_version(25)));
        let broker = permissive();
        let old = permissive();
        for (applier, level) in [(&broker, 25), (&old, 14)] {
            applier.publish(Arc::new(Image::new()));
            applier.publish(Arc::new(of_version(level)));
        }
        broker.mark_caught_up();
        assert_eq!([restarted, broker, old].map(|applier| allows(&applier)), [true; 3]);
    }

    #[test]
    fn distinguishes_this_start_from_earlier_ones() {
        assert!(!has_registration(&before_restart(), 1, 40));
        assert!(
            !has_registration(&at(before_restart(), 50), 1, 40),
            "the broker is not registered again yet"
        );
        assert!(has_registration(&registered(before_restart(), 40), 1, 40));
        assert!(
            has_registration(&registered(before_restart(), 60), 1, 40),
            "another process has replaced this one"
        );
        assert!(has_registration(&at(Image::new(), 50), 1, 40), "the broker was unregistered");
    }

    #[tokio::test]
    async fn applies_nothing_before_this_start_is_registered() {
        let home = tempfile::tempdir().expect("a temporary directory");
        let meta = MetaProperties { cluster_id: "test".into(), node_id: 1, directory_id: None };
        meta.format(home.path()).expect("formats");
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
        let dir = LogDir::open(home.path(), DirOptions::default(), clock.clone()).expect("opens");
        let options = ReplicaOptions::new(1);
        let config = options.config.clone();
        let replicas = ReplicaManager::open(options, vec![dir], clock.clone()).expect("opens");
        let coordinators =
            BrokerCoordinators::start(&config, &replicas, &clock, ottla_net::peer::PeerOptions::default());
        let cell = Arc::new(ImageCell::default());
        let broker_components = Some((replicas.clone(), coordinators));
        let applier = Applier::new(broker_components, cell.clone(), config, clock, Arc::default());

        applier.publish(Arc::new(before_restart()));
        let waiting = tokio::spawn({
            let applier = applier.clone();
            async move { applier.wait_for_registration(1, 40).await }
        });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        assert!(replicas.topic("t").is_none() && cell.load().topic("t").is_none());
        assert!(applier.newest.load().topic("t").is_some(), "controllers need the latest credentials");

        let mut image = registered(before_restart(), 40);
        let partition = PartitionRecord::default()
            .with_topic_id(Uuid::from_u128(7))
            .with_partition_id(0)
            .with_replicas(vec![1, 2])
            .with_isr(vec![2])
            .with_leader(2)
            .with_leader_epoch(1);
        image.apply(&MetadataEntry::at_level(partition, i16::MAX));
        image.position.timestamp = Millis(0);
        applier.publish(Arc::new(image));
        waiting.await.expect("registered");
        applier.start_applying().expect("a thread");
        let replica = replicas.topic("t").and_then(|topic| topic.partition(0).cloned()).expect("hosted");
        assert!(!replica.view().is_leader && cell.load().topic("t").is_some());

        applier.publish(Arc::new(at(Image::clone(&cell.get()), 50)));
        cell.watch().until(|image| image.position.offset == 50).await;
        applier.stop();
    }
}
