//! Copies the ACLs of a mirror's source, and finds out who may use each of the two clusters.
//!
//! ACLs follow the source only until the first cutover. An operator who has moved an application then takes
//! its rights away at the old cluster, which must not lock it out of this one.
//!
//! A source silently omits the topics and groups that the mirror's user may not describe. It does refuse a
//! request that names one, whether or not it exists, so a request for a made-up name (a *probe*) shows
//! whether anything can be hidden.

use std::collections::BTreeSet;

use ottla_client::{Destination, Error, text};
use ottla_codec::messages::{DescribeGroupsRequest, DescribeTransactionsRequest};
use ottla_config::SaslCredentials;
use ottla_mirror_core::{
    Note, Status, acls,
    compare::{AccessReport, DifferenceKind},
};
use ottla_mirror_state::Acl;
use ottla_net::peer::PeerError;
use ottla_types::{ErrorCode, MirrorState, is_topic_name};

use crate::{
    link::MirrorLink,
    source::{Source, SourceMetadata, is_unsupported},
};

/// The made-up name. It appears in the source's log of denied requests, so it says where it comes from.
const PROBE: &str = "ottla-mirror-probe";
/// A filter for the ACLs of that literal name, which shows how the source answers without listing them all.
const PROBE_ACLS: Option<(i8, &str, i8)> = Some((Acl::GROUP, PROBE, 3));
const NOT_FOLLOWING: &str = "ACLs no longer follow the source, because a topic has been cut over";
const UNKNOWN_DEFAULT: &str = "allow.everyone.if.no.acl.found, which the source does not show";

impl MirrorLink {
    /// Copies the ACLs, and warns of hidden topics and groups. Removes from `names` the new topics whose ACLs
    /// are not here, because they would be readable without them.
    pub(crate) async fn copy_access(
        &self,
        metadata: &SourceMetadata,
        names: &mut Vec<&str>,
        report: &mut Status,
    ) {
        let acls = self.copy_acls(&metadata.source, report).await;
        let image = self.context.image.get();
        let acls = match acls {
            Ok(acls) => acls,
            Err(text) => {
                report.notes.insert(Note::error(format!("{text}. New topics are skipped until then")));
                return names.retain(|name| image.topic(name).is_some());
            }
        };
        let local: BTreeSet<Acl> = image.security.acls.values().map(Acl::from).collect();
        let missing = Vec::from_iter(acls.difference(&local));
        names.retain(|name| {
            let new = image.topic(name).is_none().then(|| BTreeSet::from([*name]));
            let lacking = new.and_then(|new| missing.iter().find(|acl| acl.matches_any(Acl::TOPIC, &new)));
            let text = lacking.map(|acl| format!("to copy it, add its ACLs here, such as {acl}"));
            report.notes.extend(text.map(|text| Note::of_topic(name, &text)));
            lacking.is_none()
        });
        if let Err(error) = self.find_hidden(metadata, &acls, report).await
            && !is_unsupported(&error)
        {
            report.notes.insert(Note::error(format!("cannot test the source's permissions: {error}")));
        }
    }

    /// Returns the source's ACLs, after copying them if they still follow the source.
    async fn copy_acls(&self, source: &Source, report: &mut Status) -> Result<BTreeSet<Acl>, String> {
        let Some(wanted) = self.context.acls_to_copy(source).await? else { return Ok(BTreeSet::new()) };
        if self.has_cut_over() {
            report.notes.insert(Note::warning(NOT_FOLLOWING.to_owned()));
            return Ok(wanted);
        }
        let image = self.context.image.get();
        for change in acls::changes(&wanted, &image.security.acls, self.mirror.acl_tag) {
            self.alter(change).await.map_err(|text| format!("cannot copy the ACLs: {text}"))?;
        }
        Ok(wanted)
    }

    /// Adds a note if the source may hide selected topics, and one if it may hide selected groups.
    async fn find_hidden(
        &self,
        metadata: &SourceMetadata,
        acls: &BTreeSet<Acl>,
        report: &mut Status,
    ) -> Result<(), Error> {
        let Source { client, settings, fetchers, .. } = &*metadata.source;
        let mut topics = self.probes("topics.include", &|name| settings.selects_topic(name));
        // A source that allows everyone still hides the topics that have ACLs for other users.
        let guarded =
            acls.iter().filter(|acl| acl.resource_type == Acl::TOPIC && settings.selects_topic(&acl.name));
        topics.extend(guarded.map(|acl| acl.name.clone()).filter(|name| !metadata.topics.contains_key(name)));
        let topics = topics.into_iter().map(Into::into).collect();
        let (_, response) = metadata.source.describe_topics(Destination::Any, &topics).await?;
        if response.topics.iter().any(|it| it.error_code == ErrorCode::TOPIC_AUTHORIZATION_FAILED.0) {
            report.notes.insert(hidden(DifferenceKind::Topics));
        }
        // Listing the ACLs needs Describe on the cluster, which shows all groups.
        if metadata.source.lists_acls() {
            return Ok(());
        }
        let groups = self.probes("groups.include", &|id| settings.selects_group(id));
        let request =
            DescribeGroupsRequest::default().with_groups(groups.iter().map(|id| text(id).into()).collect());
        // A broker that is not the coordinator refuses these groups, and an Ottla broker closes a connection
        // that keeps getting that error. The probe therefore has a connection of its own.
        let Some((host, port)) = metadata.brokers.first().map(|it| &it.address) else { return Ok(()) };
        let peer = fetchers.separate(None, host, *port);
        let (_, response) = match peer.request(0..=5, |_| request).await {
            Err(PeerError::Unsupported { .. }) => return Ok(()),
            response => response
                .map_err(|it| Error::from_code(ErrorCode::NETWORK_EXCEPTION, Some(&it.to_string())))?,
        };
        // A user who may describe the cluster sees all groups, and gets an error for those it cannot read.
        if response.groups.iter().any(|it| it.error_code == ErrorCode::GROUP_AUTHORIZATION_FAILED.0)
            && client.acls(PROBE_ACLS).await.is_err()
        {
            report.notes.insert(hidden(DifferenceKind::Groups));
        }
        Ok(())
    }

    /// Returns a name for each pattern of a setting, such as `orders` and [`PROBE`] for `orders.*`, so that
    /// a user whose rights cover just these patterns gets no warning. A more complex pattern stands for
    /// itself.
    fn probes(&self, key: &str, selects: &dyn Fn(&str) -> bool) -> BTreeSet<String> {
        let patterns = self.mirror.values.get(key).map_or(".*", String::as_str).split(',');
        let names = patterns.map(|it| it.trim().replace(".*", PROBE).replace(".+", PROBE).replace('\\', ""));
        names.filter(|name| !name.is_empty() && (selects(name) || !is_topic_name(name))).collect()
    }

    /// Reports the ACLs and users of both clusters, with a note for each part that cannot be compared.
    pub(crate) async fn compare_access(&self) -> Result<Status, String> {
        let source = self.refresh().await?.source.clone();
        let mut access = AccessReport::default();
        let AccessReport { source: there, here, .. } = &mut access;
        let mut unknown = Vec::new();
        let image = self.context.image.get();
        let authorizer = self.context.replicas.config().authorizer.clone();
        let failed = |error| format!("cannot compare the permissions with the source: {error}");
        let local: BTreeSet<Acl> = image.security.acls.values().map(Acl::from).collect();
        if source.settings.acls.is_off() {
            unknown.push("ACLs, because acls.include is empty".to_owned());
        } else {
            let listed = source.acls().await?;
            there.allows_everyone = allows_everyone(&source, listed.as_ref()).await.map_err(failed)?;
            here.allows_everyone = Some(!authorizer.is_enabled || authorizer.allows_without_acls);
            if listed.is_none() && there.allows_everyone.is_none() {
                unknown.push("ACLs, because the source does not list them".to_owned());
            } else {
                here.acls.extend(local.iter().filter(|acl| source.settings.acls.selects(acl)).cloned());
                unknown.extend(there.allows_everyone.is_none().then(|| UNKNOWN_DEFAULT.to_owned()));
            }
            there.acls = listed.unwrap_or_default();
        }
        match source.client.users(&[]).await {
            Ok(users) => {
                there.users.extend(users.iter().map(|it| format!("User:{}", it.user.as_str())));
                here.users.extend(image.security.scram.keys().map(|(user, _)| format!("User:{user}")));
            }
            Err(error) if error.is_retriable() => return Err(failed(error)),
            Err(error) => unknown.push(format!("SCRAM users ({error})")),
        }
        access.exempt.extend(local.into_iter().filter(Acl::lets_alter_cluster).map(|acl| acl.principal));
        access.exempt.extend(authorizer.super_users);
        if let Some(SaslCredentials::Password(own)) = &source.settings.security.auth {
            access.exempt.insert(format!("User:{}", own.username));
        }
        let cut_over = self.topics().into_iter().filter(|it| it.state == MirrorState::Stopped);
        access.cut_over.extend(cut_over.map(|it| it.topic.name.to_string()));
        let notes = unknown.iter().map(|text| Note::warning(format!("not compared: {text}"))).collect();
        Ok(Status { access: Some(access), deleted_acls: self.deleted_acls(), notes, ..self.empty_report() })
    }
}

/// Finds out whether the source lets everyone use a resource without ACLs. No request shows that setting, so
/// only two cases can be seen: the source has no authorizer, or it denies a resource that has no ACL. If it
/// allows that resource, the mirror's user may just be a super user.
async fn allows_everyone(source: &Source, acls: Option<&BTreeSet<Acl>>) -> Result<Option<bool>, Error> {
    let answer = match acls {
        None => source.client.acls(PROBE_ACLS).await.map(|_| ErrorCode::NONE),
        Some(acls) if acls.iter().any(|acl| acl.matches_any(Acl::TRANSACTIONAL_ID, &[PROBE].into())) => {
            return Ok(None);
        }
        Some(_) => {
            let request =
                DescribeTransactionsRequest::default().with_transactional_ids(vec![text(PROBE).into()]);
            let response = source.client.once_in_versions(0..=0, Destination::Any, |_| request).await;
            response.map(|(_, it)| ErrorCode(it.transaction_states.first().map_or(0, |it| it.error_code)))
        }
    };
    match answer.or_else(|error| if error.is_retriable() { Err(error) } else { Ok(error.code()) })? {
        ErrorCode::SECURITY_DISABLED => Ok(Some(true)),
        code => Ok((code == ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED).then_some(false)),
    }
}

fn hidden(kind: DifferenceKind) -> Note {
    let text = format!(
        "the source hides the {kind} that the mirror's user may not describe, so some may not be copied. \
         Allow Describe on all {kind} there, or limit {kind}.include to those that are allowed"
    );
    Note::difference(kind, None, &text)
}
