//! Golden scripts, which send commands to the controller and compare its metadata records and responses with
//! the expected output. `UPDATE_GOLDENFILES=1` rewrites them. Their contents were compared with the records
//! and responses of Apache Kafka 4.4.0.

use std::{error::Error, fmt::Write, sync::Arc};

use bytes::Bytes;
use goldenscript::{ArgumentConsumer, Command as Line};
use ottla_codec::{
    StrBytes,
    messages::*,
    persisted::metadata::{BeginTransactionRecord, ConfigRecord},
};
use ottla_controller_core::{
    Command, Controller, RequestSender, Settings, SoftState, State, bootstrap_features, supported_features,
};
use ottla_metadata::{MetadataEntry, ResourceType};
use ottla_replica_core::connectivity::{CONNECTIVITY_TAG, ReachabilityReport};
use ottla_replica_core::election::{LogReport, REPORTS_TAG, USED_EPOCH_TAG, encode_reports};
use ottla_security_core::{Principal, quotas::Requester};
use ottla_state_machine::{Ctx, RequestToken, StateMachine};
use ottla_storage_core::recovery::LogLoss;
use ottla_types::{Millis, TopicPartitionId};
use uuid::Uuid;

use crate::support::{format_answer, format_record, parse_command};

test_each_file::test_each_path! { in "crates/controller/core/tests/golden" => golden }

fn golden(path: &std::path::Path) {
    goldenscript::run(&mut Runner::new(), path).expect("the script holds");
}

struct Runner {
    state: State,
    soft: SoftState,
    now: Millis,
    seed: u64,
    /// True if the output is the audit log, instead of records and responses.
    shows_audit: bool,
}

fn text(s: &str) -> StrBytes {
    StrBytes::from_string(s.to_owned())
}

fn key<T: std::str::FromStr>(args: &mut ArgumentConsumer<'_>, name: &str) -> Result<Option<T>, Box<dyn Error>>
where
    T::Err: Error + 'static,
{
    Ok(args.take_key(name).map(str::parse).transpose()?)
}

fn ids(list: &str) -> Vec<i32> {
    list.split(',').filter(|id| !id.is_empty()).map(|id| id.parse().expect("a broker id")).collect()
}

fn uuids(list: &str) -> Vec<Uuid> {
    list.split(',').filter_map(|id| id.parse().ok()).map(Uuid::from_u128).collect()
}

impl Runner {
    fn new() -> Self {
        let state = State::new(Arc::new(Settings {
            node_id: 1,
            cluster_id: "test".into(),
            num_partitions: 4,
            default_replication_factor: 1,
            delete_topic_enable: true,
            broker_session_timeout_ms: 9000,
            bootstrap: bootstrap_features(),
            bootstrap_records: Vec::new(),
            config: Arc::default(),
        }));
        let soft = Controller::lead(&state, Millis(0));
        Self { state, soft, now: Millis(0), seed: 1, shows_audit: false }
    }

    /// Decides and applies a command, and writes its records and responses to `out`.
    fn decide_and_apply(&mut self, command: Command, out: &mut String) {
        let seed = &mut self.seed;
        let mut rng = || {
            *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            *seed ^ (*seed >> 29)
        };
        let mut ctx = Ctx {
            now: self.now,
            wall: Millis(1_000_000 + self.now.0),
            earliest: Millis(1_000_000 + self.now.0),
            rng: &mut rng,
        };
        let decision = Controller::decide(&self.state, &mut self.soft, &mut ctx, RequestToken(1), command);
        if self.shows_audit {
            decision.records.iter().for_each(|entry| Controller::apply(&mut self.state, entry));
            for line in Controller::take_audit(&mut self.soft) {
                let level = if line.is_warning { "WARN" } else { "INFO" };
                let _ = writeln!(out, "{level} {} {}: {}", line.event, line.count, line.message);
            }
            return;
        }
        for entry in &decision.records {
            Controller::apply(&mut self.state, entry);
            let _ =
                writeln!(out, "@{} {}", self.state.image.position.offset, format_record(&self.state, entry));
        }
        for (_, answer) in &decision.responses {
            out.push_str(&format_answer(answer));
        }
        check_invariants(&self.state);
    }
}

/// Checks rules that hold for every partition after every decision.
fn check_invariants(state: &State) {
    for topic in state.image.topics.iter() {
        for (index, partition) in topic.iter() {
            let at = format!("{}-{index}: {partition:?}", topic.name);
            assert!(
                partition.isr.iter().all(|node| partition.replicas.contains(node)),
                "in-sync set has a broker that is no replica: {at}"
            );
            assert!(
                partition.leader == -1 || partition.isr.contains(&partition.leader),
                "leader is not in sync: {at}"
            );
            assert!(
                partition.elr.iter().all(|node| !partition.isr.contains(node)),
                "replica is both in sync and eligible: {at}"
            );
        }
    }
}

impl Runner {
    fn register(&self, args: &mut ArgumentConsumer<'_>) -> Result<Command, Box<dyn Error>> {
        use broker_registration_request::{Feature, Listener};
        let id: i32 = key(args, "id")?.unwrap_or(1);
        let previous: i64 = key(args, "previous")?.unwrap_or(-1);
        let incarnation: u128 = key(args, "incarnation")?.unwrap_or(1);
        let mut incarnation = uuid::Builder::from_u128(incarnation);
        if key(args, "ottla")?.unwrap_or(false) {
            incarnation.set_version(uuid::Version::Custom);
        }
        let rack: Option<String> = key(args, "rack")?;
        let cluster: Option<String> = key(args, "cluster")?;
        let own = || vec![Uuid::from_u128(1000 + u128::from(id.unsigned_abs()))];
        let dirs = args.take_key("dirs").map_or_else(own, uuids);
        let mirrors = ottla_metadata::FeatureRange { name: "ottla.mirror.version".into(), min: 0, max: 1 };
        let mirrors = key(args, "mirrors")?.unwrap_or(false).then_some(mirrors);
        let features = supported_features().into_iter().chain(mirrors).map(|range| {
            Feature::default()
                .with_name(text(&range.name))
                .with_min_supported_version(range.min)
                .with_max_supported_version(range.max)
        });
        Ok(Command::RegisterBroker(
            BrokerRegistrationRequest::default()
                .with_broker_id(BrokerId(id))
                .with_cluster_id(text(cluster.as_deref().unwrap_or("test")))
                .with_incarnation_id(incarnation.into_uuid())
                .with_listeners(vec![Listener::default().with_name(text("PLAINTEXT")).with_port(9092)])
                .with_features(features.collect())
                .with_rack(rack.as_deref().map(text))
                .with_log_dirs(dirs)
                .with_previous_broker_epoch(previous),
        ))
    }

    fn heartbeat(&self, args: &mut ArgumentConsumer<'_>) -> Result<Command, Box<dyn Error>> {
        let id: i32 = key(args, "id")?.unwrap_or(1);
        let registered = self.state.image.broker(id).map_or(-1, |broker| broker.epoch);
        let epoch = key(args, "epoch")?.unwrap_or(registered);
        let offset = key(args, "offset")?.unwrap_or(self.state.image.position.offset);
        let offline = args.take_key("offline").map(uuids).unwrap_or_default();
        let cordoned = args.take_key("cordoned").map(uuids);
        let reports = self.reports(args)?.map(|bytes| (REPORTS_TAG, bytes));
        let keeps_followers = key(args, "keeps_followers")?.unwrap_or(false);
        // The value is `unknown`, or the name of a topic.
        let unreplicated = match key::<String>(args, "unreplicated")?.as_deref() {
            Some("unknown") => None,
            name => {
                Some(name.and_then(|it| self.state.image.topic(it)).map(|it| it.id).into_iter().collect())
            }
        };
        let reach = key::<String>(args, "unreachable")?.map(|ids| {
            let unreachable = ids.split(',').filter_map(|id| id.parse().ok()).collect();
            (CONNECTIVITY_TAG, ReachabilityReport { unreachable, keeps_followers, unreplicated }.encode())
        });
        let wants: Vec<&str> = std::iter::from_fn(|| args.next_pos()).collect();
        let unknown_tagged_fields = reports.into_iter().chain(reach).collect();
        Ok(Command::BrokerHeartbeat(
            BrokerHeartbeatRequest::default()
                .with_unknown_tagged_fields(unknown_tagged_fields)
                .with_broker_id(BrokerId(id))
                .with_broker_epoch(epoch)
                .with_current_metadata_offset(offset)
                .with_offline_log_dirs(offline)
                .with_cordoned_log_dirs(cordoned)
                .with_want_fence(wants.contains(&"fence"))
                .with_want_shut_down(wants.contains(&"shutdown")),
        ))
    }

    /// Builds a log report for each leaderless partition from the arguments `log=END` and `broken=true`. A
    /// heartbeat without `log` has no reports, like one from a Kafka broker.
    fn reports(&self, args: &mut ArgumentConsumer<'_>) -> Result<Option<Bytes>, Box<dyn Error>> {
        let Some(end) = key(args, "log")? else { return Ok(None) };
        let loss = key(args, "broken")?.unwrap_or(false).then_some(LogLoss::End);
        let mut reports = Vec::new();
        for topic in self.state.image.topics.iter() {
            for (partition, state) in topic.iter().filter(|(_, state)| !state.has_leader()) {
                let leader_epoch = state.leader_epoch;
                let epochs = if end > 0 { vec![(0, 0)] } else { Vec::new() };
                let log = LogReport { leader_epoch, start: 0, end, epochs, loss };
                reports.push((TopicPartitionId { topic: topic.id, partition }, log));
            }
        }
        Ok(Some(encode_reports(&reports)))
    }

    fn create(&self, args: &mut ArgumentConsumer<'_>) -> Result<Command, Box<dyn Error>> {
        use create_topics_request::{CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig};
        let partitions: i32 = key(args, "partitions")?.unwrap_or(1);
        let rf: i16 = key(args, "rf")?.unwrap_or(1);
        let validate: bool = key(args, "validate")?.unwrap_or(false);
        let assign: Option<String> = key(args, "assign")?;
        let names: Vec<String> = std::iter::from_fn(|| args.next_pos().map(str::to_owned)).collect();
        let configs: Vec<CreatableTopicConfig> = std::iter::from_fn(|| args.next_key())
            .map(|(key, value)| {
                let value = (value != "null").then(|| text(value));
                CreatableTopicConfig::default().with_name(text(key)).with_value(value)
            })
            .collect();
        let assignments: Vec<CreatableReplicaAssignment> = assign
            .iter()
            .flat_map(|all| all.split(';'))
            .map(|one| {
                let (index, replicas) = one.split_once(':').expect("index:replicas");
                CreatableReplicaAssignment::default()
                    .with_partition_index(index.parse().expect("a number"))
                    .with_broker_ids(ids(replicas).into_iter().map(BrokerId).collect())
            })
            .collect();
        let topics = names.iter().map(|name| {
            CreatableTopic::default()
                .with_name(TopicName(text(name)))
                .with_num_partitions(partitions)
                .with_replication_factor(rf)
                .with_assignments(assignments.clone())
                .with_configs(configs.clone())
        });
        Ok(Command::CreateTopics(
            CreateTopicsRequest::default().with_topics(topics.collect()).with_validate_only(validate),
        ))
    }

    fn delete(&self, args: &mut ArgumentConsumer<'_>) -> Result<Command, Box<dyn Error>> {
        use delete_topics_request::DeleteTopicState;
        let id = |name: &str| self.state.image.topic(name).map_or(Uuid::from_u128(77), |topic| topic.id.0);
        let mut states = Vec::new();
        while let Some(arg) = args.next_pos() {
            states.push(match arg.split_once(':') {
                Some(("id", name)) => DeleteTopicState::default().with_name(None).with_topic_id(id(name)),
                Some(("both", name)) => {
                    DeleteTopicState::default().with_name(Some(TopicName(text(name)))).with_topic_id(id(name))
                }
                Some(("neither", _)) => DeleteTopicState::default().with_name(None),
                _ => DeleteTopicState::default().with_name(Some(TopicName(text(arg)))),
            });
        }
        Ok(Command::DeleteTopics(DeleteTopicsRequest::default().with_topics(states)))
    }

    fn grow(&self, args: &mut ArgumentConsumer<'_>) -> Result<Command, Box<dyn Error>> {
        use create_partitions_request::{CreatePartitionsAssignment, CreatePartitionsTopic};
        let count: i32 = key(args, "count")?.unwrap_or(1);
        let validate: bool = key(args, "validate")?.unwrap_or(false);
        let assign: Option<String> = key(args, "assign")?;
        let assignments = assign.map(|all| {
            all.split(';')
                .filter(|one| *one != "none")
                .map(|one| {
                    CreatePartitionsAssignment::default()
                        .with_broker_ids(ids(one).into_iter().map(BrokerId).collect())
                })
                .collect::<Vec<_>>()
        });
        let names: Vec<String> = std::iter::from_fn(|| args.next_pos().map(str::to_owned)).collect();
        let topics = names.iter().map(|name| {
            CreatePartitionsTopic::default()
                .with_name(TopicName(text(name)))
                .with_count(count)
                .with_assignments(assignments.clone())
        });
        Ok(Command::CreatePartitions(
            CreatePartitionsRequest::default().with_topics(topics.collect()).with_validate_only(validate),
        ))
    }

    fn alter(&self, args: &mut ArgumentConsumer<'_>) -> Result<Command, Box<dyn Error>> {
        use incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
        let validate: bool = key(args, "validate")?.unwrap_or(false);
        let kind = match args.next_pos() {
            Some("topic") => 2,
            Some("broker") => 4,
            Some("metrics") => 16,
            Some("group") => 32,
            other => return Err(format!("no resource type {other:?}").into()),
        };
        let name = args.next_pos().unwrap_or("").to_owned();
        let configs = std::iter::from_fn(|| args.next_key())
            .map(|(key, value)| {
                let (operation, key) = key.split_once(':').expect("operation:key");
                let operation =
                    ["set", "delete", "append", "subtract"].iter().position(|name| *name == operation);
                AlterableConfig::default()
                    .with_name(text(key))
                    .with_config_operation(operation.map_or(9, |at| at as i8))
                    .with_value((value != "null").then(|| text(value)))
            })
            .collect();
        let resource = AlterConfigsResource::default()
            .with_resource_type(kind)
            .with_resource_name(text(&name))
            .with_configs(configs);
        Ok(Command::IncrementalAlterConfigs(
            IncrementalAlterConfigsRequest::default()
                .with_resources(vec![resource])
                .with_validate_only(validate),
        ))
    }

    fn alter_partition(&self, args: &mut ArgumentConsumer<'_>) -> Result<Command, Box<dyn Error>> {
        use alter_partition_request::{BrokerState, PartitionData, TopicData};
        let name = args.next_pos().unwrap_or("").to_owned();
        let from: i32 = key(args, "from")?.unwrap_or(1);
        let isr: String = key(args, "isr")?.unwrap_or_default();
        let topic = self.state.image.topic(&name);
        let partition = topic.and_then(|topic| topic.partition(0));
        let used: Option<i32> = key(args, "used_epoch")?;
        let used = used.map(|epoch| (USED_EPOCH_TAG, epoch.to_be_bytes().to_vec().into()));
        let mut data = PartitionData::default();
        data.unknown_tagged_fields.extend(used);
        let data = data
            .with_partition_index(key(args, "partition")?.unwrap_or(0))
            .with_leader_epoch(
                key(args, "leader_epoch")?.unwrap_or(partition.map_or(0, |it| it.leader_epoch)),
            )
            .with_partition_epoch(
                key(args, "partition_epoch")?.unwrap_or(partition.map_or(0, |it| it.partition_epoch)),
            )
            .with_leader_recovery_state(key(args, "recovery")?.unwrap_or(0))
            .with_new_isr(ids(&isr).into_iter().map(BrokerId).collect());
        // Version 3 sends members with their epochs, and leaves the other field empty.
        let data = match key::<String>(args, "epochs")? {
            None => data,
            Some(epochs) => {
                let epochs = epochs.split(',').map(str::parse::<i64>).collect::<Result<Vec<_>, _>>()?;
                let member = |(id, epoch): (i32, i64)| {
                    BrokerState::default().with_broker_id(BrokerId(id)).with_broker_epoch(epoch)
                };
                let members = ids(&isr).into_iter().zip(epochs).map(member).collect();
                data.with_new_isr(Vec::new()).with_new_isr_with_epochs(members)
            }
        };
        let id = topic.map_or(Uuid::from_u128(77), |topic| topic.id.0);
        Ok(Command::AlterPartition(
            AlterPartitionRequest::default()
                .with_broker_id(BrokerId(from))
                .with_broker_epoch(self.state.image.broker(from).map_or(-1, |broker| broker.epoch))
                .with_topics(vec![TopicData::default().with_topic_id(id).with_partitions(vec![data])]),
        ))
    }
}

impl goldenscript::Runner for Runner {
    type Command = Line;

    fn run(&mut self, line: &Line, _: &goldenscript::Context) -> Result<String, Box<dyn Error>> {
        let mut args = line.consume_args();
        // `as=USER` charges the user's quota. `old=true` simulates a client that does not know
        // THROTTLING_QUOTA_EXCEEDED.
        let payer = args.take_key("as").map(str::to_owned);
        // `by=USER` names the sender for the audit log.
        let sender = args.take_key("by").map(Principal::user);
        let is_old = key(&mut args, "old")?.unwrap_or(false);
        let mut out = String::new();
        let command = match line.name.as_str() {
            "time" => {
                self.now = self.now.plus(args.next_pos().map_or(Ok(0), str::parse)?);
                for command in Controller::due(&self.state, &mut self.soft, self.now) {
                    let _ = writeln!(out, "{command:?}");
                    self.decide_and_apply(command, &mut out);
                }
                return Ok(out);
            }
            "pause" => {
                let ms = args.next_pos().map_or(Ok(0), str::parse)?;
                self.now = self.now.plus(ms);
                Controller::on_paused(&self.state, &mut self.soft, self.now, ms);
                return Ok(out);
            }
            "configured" => {
                // Sets static configs as if the node had been started with them.
                let mut settings = Settings::clone(&self.state.settings);
                let mut config = ottla_config::Settings::clone(&settings.config.layers.static_config);
                while let Some((name, value)) = args.next_key() {
                    config.set(name, value, ottla_config::Origin::Argument);
                }
                settings.config = Arc::new(ottla_config::BrokerConfig::unchecked(config));
                self.state.settings = Arc::new(settings);
                return Ok(out);
            }
            "open_transaction" => {
                // Kafka's controllers write large decisions in metadata transactions.
                let begin = BeginTransactionRecord::default().with_name(Some(text("cut off")));
                Controller::apply(&mut self.state, &MetadataEntry::at_level(begin, 33));
                return Ok(out);
            }
            "stored" => {
                // Stores configs that no request can write, on a topic or else in the brokers' defaults.
                let topic = args.next_pos();
                let kind = if topic.is_some() { ResourceType::TOPIC } else { ResourceType::BROKER };
                while let Some((name, value)) = args.next_key() {
                    let record = ConfigRecord {
                        resource_type: kind.0,
                        resource_name: text(topic.unwrap_or_default()),
                        name: text(name),
                        value: Some(text(value)),
                        ..Default::default()
                    };
                    Controller::apply(&mut self.state, &MetadataEntry::at_level(record, 33));
                }
                return Ok(out);
            }
            "audit" => {
                self.shows_audit = true;
                return Ok(out);
            }
            "new_controller" => {
                self.soft = Controller::lead(&self.state, self.now);
                return Ok(out);
            }
            "register" => self.register(&mut args)?,
            "heartbeat" => self.heartbeat(&mut args)?,
            "unregister" => {
                let id: i32 = key(&mut args, "id")?.unwrap_or(1);
                Command::UnregisterBroker(UnregisterBrokerRequest::default().with_broker_id(BrokerId(id)))
            }
            "create" => self.create(&mut args)?,
            "delete" => self.delete(&mut args)?,
            "grow" => self.grow(&mut args)?,
            "alter" => self.alter(&mut args)?,
            "alter_partition" => self.alter_partition(&mut args)?,
            "ids" => {
                let id: i32 = key(&mut args, "id")?.unwrap_or(1);
                let epoch = key(&mut args, "epoch")?;
                let epoch = epoch.unwrap_or(self.state.image.broker(id).map_or(-1, |broker| broker.epoch));
                let request = AllocateProducerIdsRequest::default();
                Command::AllocateProducerIds(request.with_broker_id(BrokerId(id)).with_broker_epoch(epoch))
            }
            other => match parse_command(&self.state, self.now, line, &mut args)? {
                Some(command) => command,
                None => return Err(format!("no command {other}").into()),
            },
        };
        args.reject_next()?;
        let metered = |user, command| {
            let client = Requester { user, client_id: String::new(), supports_quota_error: !is_old };
            Command::Metered(client, Box::new(command))
        };
        let command = match payer {
            Some(user) => metered(user, command),
            None => command,
        };
        let command = match sender {
            Some(principal) => {
                let address = [10, 0, 0, 1].into();
                let asker = RequestSender { principal, address, client_id: "cli".into(), relays: Vec::new() };
                Command::WithSender(Arc::new(asker), Box::new(command))
            }
            None => command,
        };
        self.decide_and_apply(command, &mut out);
        Ok(out)
    }
}
