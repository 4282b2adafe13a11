//! Handles `OttlaAlterMirror`, the request that creates and changes mirrors (KIP-1279, docs/adr/0079).
//!
//! A *mirror* is a named link that replicates topics and ACLs from a *source* cluster into this one. Its
//! topics are read-only here until a *cutover* ends the replication and makes them writable. The brokers copy
//! the records, and the controller only stores the state.
//!
//! Each request carries one [`MirrorChange`] as JSON. It comes either from an operator's
//! `kafka-cluster-mirrors` or from a broker that runs the mirror, for example when it has found a new topic
//! at the source. This file handles the mirror itself, its settings and its ACLs, and the module `topics`
//! handles the states of its topics. A mirror is *stopped* once the cutover of its last topic has begun, and
//! then copies nothing more from the source.
//!
//! A mirror has no metadata records of its own, so that Kafka can still read the metadata log. It is stored
//! as [internal state](internal_state): hidden `ottla.state.*` keys among the cluster-wide broker configs and
//! the configs of its topics.

mod topics;

use ottla_codec::{
    messages::{
        CreateAclsRequest, OttlaAlterMirrorRequest, OttlaAlterMirrorResponse,
        create_acls_request::AclCreation,
    },
    persisted::metadata::{MetadataRecord, ProducerIdsRecord, RemoveAccessControlEntryRecord},
    text::wire,
};
use ottla_config::{mirror::TOPIC, state::StateWrite};
use ottla_metadata::{ConfigResource, ConfigValues, MetadataEntry};
use ottla_mirror_state::{
    Acl, AlterMirrorRequest, MirrorChange, Settings, Values, from_json,
    stored::{self, MIRRORS, Mirror, OLD_PRODUCER_IDS},
};
use ottla_types::{ApiError, ErrorCode, MirrorState};
use uuid::Uuid;

use crate::{DecisionBuilder, configs::internal_state, truncate_name};

/// Maximum number of mirrors in a cluster.
const MAX_MIRRORS: usize = 64;
/// Maximum length in bytes of a mirror's name, and of its source's cluster id.
const MAX_NAME: usize = 100;
/// Minimum amount by which the next producer id is advanced when the first mirror is created.
const MIN_ID_JUMP: i64 = 1 << 40;
/// Upper bound of the random amount that is added to that. It keeps producer ids exactly representable as
/// JavaScript numbers.
const ID_JUMP_SPREAD: u128 = 1 << 52;

type MirrorResult = Result<(), ApiError>;

fn refusal(text: String) -> ApiError {
    ApiError::new(ErrorCode::INVALID_REQUEST, text)
}

/// Converts an error code and message from the response of a nested request into a result.
fn outcome(code: i16, message: Option<&str>) -> MirrorResult {
    if code == 0 {
        Ok(())
    } else {
        Err(ApiError::new(ErrorCode(code), message.unwrap_or_default().to_owned()))
    }
}

impl DecisionBuilder<'_, '_> {
    /// Applies a change of a mirror atomically: on an error, no records are written.
    pub(crate) fn alter_mirror(&mut self, request: &OttlaAlterMirrorRequest) -> OttlaAlterMirrorResponse {
        let altered = from_json(&request.json).map_err(refusal).and_then(|it| self.change_mirror(it));
        let Err(error) = altered else { return OttlaAlterMirrorResponse::default() };
        self.records.clear();
        OttlaAlterMirrorResponse::default()
            .with_error_code(error.code.0)
            .with_error_message(error.message.unwrap_or_default().into_owned().into())
    }

    /// Dispatches one change of the named mirror.
    fn change_mirror(
        &mut self,
        AlterMirrorRequest { mirror: name, change }: AlterMirrorRequest,
    ) -> MirrorResult {
        let Some(mirror) = Mirror::find(self.image(), &name)? else {
            return match change {
                MirrorChange::Create(values, cluster_id) => self.create_mirror(&name, &values, &cluster_id),
                _ => Err(refusal(format!("there is no mirror {}. See --list", truncate_name(&name)))),
            };
        };
        match change {
            // Repeating an identical creation succeeds.
            MirrorChange::Create(values, id)
                if !mirror.is_stopped && values == mirror.values && id == mirror.cluster_id =>
            {
                Ok(())
            }
            MirrorChange::Create(..) => {
                Err(refusal(format!("the mirror {name} exists. Use --alter or --start")))
            }
            MirrorChange::Alter(values, id) if id == mirror.cluster_id => {
                Settings::parse(&values).map_err(refusal)?;
                self.set_mirror_values(&name, &mirror.values, &values)
            }
            MirrorChange::Alter(..) => Err(refusal(format!(
                "the mirror {name} copies cluster {}. Create another mirror for another cluster",
                mirror.cluster_id
            ))),
            MirrorChange::Delete => self.delete_mirror(&name, &mirror.values),
            MirrorChange::Start(topics) => self.start_mirror_topics(&name, &topics),
            MirrorChange::Pause(topics) => self.set_mirror_states(&name, &topics, MirrorState::Paused),
            MirrorChange::Resume(topics) => self.set_mirror_states(&name, &topics, MirrorState::Mirroring),
            MirrorChange::Stop(topics) => self.stop_mirror_topics(&name, &topics),
            MirrorChange::StopAt(topics) => self.stop_drained_topics(&name, topics),
            MirrorChange::Recover(consents) => self.store_consents(&name, &consents),
            MirrorChange::Finish(topics) => self.finish_cutover(&name, &topics),
            MirrorChange::Cancel(topic, own_epoch) => self.cancel_cutover(&name, &topic, own_epoch),
            // A stopped mirror refuses the remaining changes, which synchronize this cluster with the source.
            _ if mirror.is_stopped => Err(refusal(format!("the mirror {name} has stopped"))),
            MirrorChange::CopyTopic(topic) => self.sync_mirror_topic(&name, &topic),
            MirrorChange::RaiseEpochs(partitions) => self.raise_mirror_epochs(&name, &partitions),
            MirrorChange::AddAcls(acls) => self.add_copied_acls(mirror.acl_tag, &acls),
            MirrorChange::RemoveAcls(ids) => {
                self.remove_copied_acls(mirror.acl_tag, ids);
                Ok(())
            }
        }
    }

    fn create_mirror(&mut self, name: &str, values: &Values, cluster_id: &str) -> MirrorResult {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        if !(1..=MAX_NAME).contains(&name.len()) || !name.bytes().all(is_allowed) {
            return Err(refusal(format!("a mirror name needs 1 to {MAX_NAME} letters, digits, - and _")));
        }
        if cluster_id.len() > MAX_NAME {
            return Err(refusal(format!("the source's cluster id is longer than {MAX_NAME} bytes")));
        }
        if Mirror::names(self.image()).len() >= MAX_MIRRORS {
            return Err(refusal(format!("a cluster has at most {MAX_MIRRORS} mirrors. Delete one")));
        }
        self.check_all_support_mirrors()?;
        Settings::parse(values).map_err(refusal)?;
        self.set_mirror_values(name, &Values::new(), values)?;
        let (acl_tag, _) = self.new_id().as_u64_pair();
        let mirror = Mirror { cluster_id: cluster_id.to_owned(), acl_tag, ..Mirror::default() };
        self.write_cluster_state([MIRRORS.at(name).write(self.broker_defaults(), Some(&mirror))?])?;
        self.separate_producer_ids()
    }

    /// Refuses mirroring while a Kafka broker is registered, because it would accept writes to mirror topics.
    fn check_all_support_mirrors(&self) -> MirrorResult {
        let Some(broker) = self.image().brokers.values().find(|broker| !broker.supports_mirrors()) else {
            return Ok(());
        };
        let id = broker.id;
        Err(refusal(format!(
            "broker {id} runs Kafka, which would write into mirror topics. Move it to Ottla first"
        )))
    }

    /// Advances the next producer id far beyond the ids of any source cluster, once, when the first mirror is
    /// created. Mirrored batches keep their producer ids, so a new local producer could otherwise get the id
    /// of a mirrored one, and its first batch could be taken for a duplicate.
    ///
    /// The previous next id is stored, because the ids below it can still collide, and a cutover resets their
    /// producer state.
    fn separate_producer_ids(&mut self) -> MirrorResult {
        if OLD_PRODUCER_IDS.is_set(self.broker_defaults()) {
            return Ok(());
        }
        let old = self.image().next_producer_id;
        let next_producer_id =
            old.saturating_add(MIN_ID_JUMP + (self.ctx.random_u128() % ID_JUMP_SPREAD) as i64);
        self.write_cluster_state([OLD_PRODUCER_IDS.write(self.broker_defaults(), Some(&old))?])?;
        self.add(ProducerIdsRecord {
            broker_id: -1,
            broker_epoch: -1,
            next_producer_id,
            ..Default::default()
        });
        Ok(())
    }

    /// Replaces the settings of a mirror, each of which is stored under its own key.
    fn set_mirror_values(&mut self, name: &str, before: &Values, after: &Values) -> MirrorResult {
        for key in before.keys().filter(|key| !after.contains_key(*key)).chain(after.keys()) {
            self.write_cluster_state([
                stored::setting(name, key).write(self.broker_defaults(), after.get(key))?
            ])?;
        }
        Ok(())
    }

    fn set_stopped(&mut self, name: &str, is_stopped: bool) -> MirrorResult {
        let key = MIRRORS.at(name);
        let mirror = key.get(self.broker_defaults())?.map(|mirror| Mirror { is_stopped, ..mirror });
        self.write_cluster_state([key.write(self.broker_defaults(), mirror.as_ref())?])
    }

    /// Deletes a mirror with its settings and its topics' state. Refused while one of its topics is
    /// read-only.
    fn delete_mirror(&mut self, name: &str, values: &Values) -> MirrorResult {
        let state = self.state;
        for (topic, configs) in state.image.configs.iter() {
            let Some(topic_mirror) = TOPIC.get(configs)?.filter(|topic_mirror| topic_mirror.name == name)
            else {
                continue;
            };
            if topic_mirror.state.is_read_only() {
                return Err(refusal(format!("the topic {} is still mirrored. Use --stop first", topic.name)));
            }
            self.write_state(topic, stored::release(configs)?)?;
        }
        self.set_mirror_values(name, values, &Values::new())?;
        self.write_cluster_state([MIRRORS.at(name).write(self.broker_defaults(), None)?])
    }

    /// Creates ACLs from the source cluster. The first half of each id is the mirror's `tag`, which tells
    /// them apart from local ACLs.
    fn add_copied_acls(&mut self, tag: u64, acls: &[Acl]) -> MirrorResult {
        let creations = acls.iter().map(|acl| {
            AclCreation::default()
                .with_resource_type(acl.resource_type)
                .with_resource_name(wire(&acl.name))
                .with_resource_pattern_type(acl.pattern_type)
                .with_principal(wire(&acl.principal))
                .with_host(wire(&acl.host))
                .with_operation(acl.operation)
                .with_permission_type(acl.permission)
        });
        let response = self.create_acls(&CreateAclsRequest::default().with_creations(creations.collect()));
        // `create_acls` has assigned random ids, whose first half is now replaced by the tag.
        for entry in &mut self.records {
            if let MetadataEntry::Record(MetadataRecord::AccessControlEntry(acl), _) = entry {
                acl.id = Uuid::from_u64_pair(tag, acl.id.as_u64_pair().1);
            }
        }
        response.results.iter().try_for_each(|it| outcome(it.error_code, it.error_message.as_deref()))
    }

    /// Deletes ACLs that the mirror has created. `ids` are the second halves of their ids.
    fn remove_copied_acls(&mut self, tag: u64, mut ids: Vec<u64>) {
        // Kafka cannot replay a second removal of the same ACL.
        ids.sort_unstable();
        ids.dedup();
        for id in ids.into_iter().map(|id| Uuid::from_u64_pair(tag, id)) {
            if self.image().security.acls.contains_key(&id) {
                self.add(RemoveAccessControlEntryRecord::default().with_id(id));
            }
        }
    }

    fn broker_defaults(&self) -> &ConfigValues {
        self.image().configs.broker_default()
    }

    fn write_cluster_state(&mut self, writes: impl IntoIterator<Item = StateWrite>) -> MirrorResult {
        self.write_state(&ConfigResource::broker_default(), writes)
    }

    /// Adds the records for the writes that change a value. Unlike a compare-and-set from another node, these
    /// writes need no check of the expected value, because they were prepared from the current metadata. That
    /// metadata does not show the records of this request, so a request must write each key only once.
    fn write_state(
        &mut self,
        resource: &ConfigResource,
        writes: impl IntoIterator<Item = StateWrite>,
    ) -> MirrorResult {
        for write in writes.into_iter().filter(|write| write.value != write.expected) {
            self.records.push(internal_state::entry(
                self.state,
                resource,
                &write.key,
                write.value.as_deref(),
            )?);
        }
        Ok(())
    }
}
