//! Handles `OttlaAlterMirror`, the request that creates and changes mirrors (KIP-1279, docs/adr/0079).
//!
//! A *mirror* is a named link that replicates topics and ACLs from a *source* cluster into this one. Its
//! topics are read-only here until a *cutover* ends the replication and makes them writable. The brokers copy
//! the records, and the controller only stores the state.
//!
//! Each request carries one [`MirrorChange`] as JSON. It comes either from an operator's
//! `kafka-cluster-mirrors` or from a broker that runs the mirror, for example when it has found a new topic
//! at the source. This file handles the mirror itself, its settings and its ACLs, and the module `topics`
//! handles the states of its topics. A mirror is *stopped* after the cutover of its last topic, and then
//! copies nothing more from the source.
//!
//! A mirror has no metadata records of its own, so that Kafka can still read the metadata log. It is stored
//! as [internal state](internal_state): hidden `ottla.state.*` keys among the cluster-wide broker configs and
//! the configs of its topics.

mod topics;

use ottla_codec::messages::create_acls_request::AclCreation;
use ottla_config::{mirror::TOPIC, state::StateWrite};
use ottla_mirror_state::{
    Acl, AlterMirrorRequest, MirrorChange, Settings, Values, from_json,
    stored::{self, MIRRORS, Mirror},
};

use crate::{
    configs::{alter_values, internal_state},
    prelude::*,
    truncate_name,
};

/// Maximum number of mirrors in a cluster.
const MAX_MIRRORS: usize = 64;
/// Maximum length in bytes of a mirror's name, and of its source's cluster id.
const MAX_NAME: usize = 100;
/// Maximum number of deleted ACLs that a mirror remembers. Older ones are forgotten.
const MAX_DELETED_ACLS: usize = 25;
/// Maximum number of characters that it keeps of each, so that the list always fits into one config value.
const MAX_ACL_CHARS: usize = 200;

type MirrorResult = Result<(), ApiError>;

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
        let altered = from_json(&request.json).map_err(invalid_request).and_then(|it| self.change_mirror(it));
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
                _ => Err(invalid_request(format!("there is no mirror {}. See --list", truncate_name(&name)))),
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
                Err(invalid_request(format!("the mirror {name} exists. Use --alter or --start")))
            }
            MirrorChange::Alter(values, id) if id == mirror.cluster_id => {
                self.pause_excluded_topics(&name, &mirror.values, &values)?;
                self.set_mirror_values(&name, &mirror.values, &values)
            }
            MirrorChange::Alter(..) => Err(invalid_request(format!(
                "the mirror {name} copies cluster {}. Create another mirror for another cluster",
                mirror.cluster_id
            ))),
            MirrorChange::Delete => self.delete_mirror(&name, &mirror.values),
            MirrorChange::Start(topics) => self.start_mirror_topics(&name, &mirror.values, &topics),
            MirrorChange::Pause(topics) => self.pause_mirror_topics(&name, &topics),
            MirrorChange::Resume(topics) => self.resume_mirror_topics(&name, &mirror.values, &topics),
            MirrorChange::Stop(topics) => self.stop_mirror_topics(&name, &topics),
            // A stopped mirror refuses the remaining changes, which synchronize this cluster with the source.
            _ if mirror.is_stopped => Err(invalid_request(format!("the mirror {name} has stopped"))),
            MirrorChange::CopyTopic(topic) => self.sync_mirror_topic(&name, &topic),
            MirrorChange::SetAside(topics) => self.set_topics_aside(&name, topics),
            MirrorChange::Doubt(topics) => self.doubt_mirror_topics(&name, &topics),
            MirrorChange::CopyGroupConfigs(id, changes) => {
                self.records.extend(alter_values(self.state, ResourceType::GROUP, &id, &changes)?);
                Ok(())
            }
            MirrorChange::RaiseEpochs(partitions) => self.raise_mirror_epochs(&name, &partitions),
            MirrorChange::AddAcls(_) | MirrorChange::RemoveAcls(_) if mirror.has_cut_over => {
                Err(invalid_request("they no longer follow the source, because a topic has been cut over"))
            }
            MirrorChange::AddAcls(acls) => self.add_copied_acls(mirror.acl_tag, &acls),
            MirrorChange::RemoveAcls(ids) => self.remove_copied_acls(&name, mirror.acl_tag, ids),
        }
    }

    fn create_mirror(&mut self, name: &str, values: &Values, cluster_id: &str) -> MirrorResult {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        if !(1..=MAX_NAME).contains(&name.len()) || !name.bytes().all(is_allowed) {
            return Err(invalid_request(format!(
                "a mirror name needs 1 to {MAX_NAME} letters, digits, - and _"
            )));
        }
        if cluster_id.len() > MAX_NAME {
            return Err(invalid_request(format!("the source's cluster id is longer than {MAX_NAME} bytes")));
        }
        if Mirror::names(self.image()).len() >= MAX_MIRRORS {
            return Err(invalid_request(format!("a cluster has at most {MAX_MIRRORS} mirrors. Delete one")));
        }
        self.check_all_support_mirrors()?;
        Settings::parse(values).map_err(invalid_request)?;
        self.set_mirror_values(name, &Values::new(), values)?;
        self.leave_old_producer_ids();
        let (acl_tag, _) = self.new_id().as_u64_pair();
        let mirror = Mirror { cluster_id: cluster_id.to_owned(), acl_tag, ..Mirror::default() };
        self.write_cluster_state([MIRRORS.at(name).write(self.broker_defaults(), Some(&mirror))?])
    }

    /// Refuses mirroring while a Kafka broker is registered, because it would accept writes to mirror topics.
    fn check_all_support_mirrors(&self) -> MirrorResult {
        let Some(broker) = self.image().brokers.values().find(|broker| !broker.supports_mirrors()) else {
            return Ok(());
        };
        let id = broker.id;
        Err(invalid_request(format!(
            "broker {id} runs Kafka, which would write into mirror topics. Move it to Ottla first"
        )))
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

    /// Changes the stored state of a mirror. A request can do that only once.
    fn update_mirror(&mut self, name: &str, change: impl FnOnce(&mut Mirror)) -> MirrorResult {
        let key = MIRRORS.at(name);
        let Some(mut mirror) = key.get(self.broker_defaults())? else { return Ok(()) };
        change(&mut mirror);
        self.write_cluster_state([key.write(self.broker_defaults(), Some(&mirror))?])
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
            if topic_mirror.state.follows_source() {
                return Err(invalid_request(format!(
                    "the topic {} is still mirrored. Use --stop --drain first",
                    topic.name
                )));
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
    fn remove_copied_acls(&mut self, name: &str, tag: u64, mut ids: Vec<u64>) -> MirrorResult {
        // Kafka cannot replay a second removal of the same ACL.
        ids.sort_unstable();
        ids.dedup();
        let mut deleted = Vec::new();
        for id in ids.into_iter().map(|id| Uuid::from_u64_pair(tag, id)) {
            if let Some(acl) = self.image().security.acls.get(&id).map(Acl::from) {
                deleted.push((self.ctx.wall.0, format!("{:.MAX_ACL_CHARS$}", acl.to_string())));
                self.add(RemoveAccessControlEntryRecord::default().with_id(id));
            }
        }
        self.update_mirror(name, |mirror| {
            mirror.deleted_acls.splice(..0, deleted);
            mirror.deleted_acls.truncate(MAX_DELETED_ACLS);
        })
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
