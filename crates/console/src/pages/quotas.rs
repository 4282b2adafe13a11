//! Quotas of users, clients and addresses (KIP-546).

use maud::html;
use ottla_client::text;
use ottla_codec::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use ottla_config::units;
use ottla_types::SharedSort as _;

use super::acls::head;
use crate::{
    change::Change,
    html::{self, field},
    request::{PageError, Reply, Request, Result},
};

/// The kinds of entities: the name in requests, the label, and the name for `kafka-configs`.
const KINDS: [(&str, &str, &str); 3] =
    [("user", "User", "users"), ("client-id", "Client id", "clients"), ("ip", "IP address", "ips")];
/// The name that stands for all entities without a quota of their own.
const DEFAULT: &str = "<default>";
const KEYS: [(&str, &str); 5] = [
    ("producer_byte_rate", "Bytes per second to produce"),
    ("consumer_byte_rate", "Bytes per second to consume"),
    ("request_percentage", "Percent of a thread's time"),
    ("controller_mutation_rate", "Partitions per second to create or delete"),
    ("connection_creation_rate", "New connections per second of an IP address"),
];

pub(crate) async fn list(request: &Request) -> Result<Reply> {
    let entries = request.client().quotas(None).await;
    let mut quotas = Vec::new();
    for entry in entries.iter().flatten() {
        let parts = entry.entity.iter();
        let entity =
            Vec::from_iter(parts.map(|it| (&*it.entity_type, it.entity_name.as_deref().unwrap_or(DEFAULT))));
        quotas.extend(entry.values.iter().map(|it| (entity.clone(), it.key.as_str(), it.value.to_string())));
    }
    quotas.shared_sort_by(Ord::cmp);
    let (page_range, pages) = html::paginate(request, quotas.len());
    let rows = html! {
        @for (entity, key, value) in &quotas[page_range] {
            tr {
                td.name { @for (kind, name) in entity { (kind) " " code { (name) } " " } }
                td { (KEYS.iter().find(|it| it.0 == *key).map_or(*key, |it| it.1)) }
                td.n { (units::with_unit(key, value).unwrap_or(value.clone())) }
                // The form cannot distinguish an empty name from a missing one, so such quotas get no link.
                td { @if request.may_change() && entity.iter().all(|(_, name)| !name.is_empty()) { a href=(html::url("/access/set-quota", &[&entity[..], &[("key", key), ("value", value)]].concat())) { "Change" } } }
            }
        }
    };
    let body = html! {
        (head(request, &html::action(request, "Add a quota", "/access/set-quota")))
        @if let Err(error) = &entries { (html::empty(&PageError::from(error.clone()).text)) }
        @else if quotas.is_empty() { (html::empty("There are no quotas, so no client is slowed down.")) }
        @else { (html::table("Quotas", &["Applies to", "Limit on each broker", "#Value", "_Action"], &rows)) (pages) }
    };
    Reply::page("Quotas", body)
}

pub(crate) async fn set(request: &Request) -> Result<Reply> {
    let key = request.param_or("key", KEYS[0].0);
    let value = request.text("value").trim();
    let removes = request.is_checked("remove");
    let entity: Vec<_> =
        KINDS.iter().map(|kind| (kind, request.text(kind.0))).filter(|(_, name)| !name.is_empty()).collect();
    let plain = units::plain(key, value).map_err(PageError::invalid);
    let setting = format!("{key}={}", plain.as_deref().unwrap_or("VALUE"));
    let mut words = vec!["--alter"];
    for (kind, name) in &entity {
        words.extend(["--entity-type", kind.2]);
        words.extend(if *name == DEFAULT { vec!["--entity-default"] } else { vec!["--entity-name", name] });
    }
    words.extend(if removes { ["--delete-config", key] } else { ["--add-config", &setting] });
    let whom = html::list(entity.iter().map(|(kind, name)| format!("{} {name}", kind.0)));
    let change = Change {
        title: "Set a quota".into(),
        action: "Save quota",
        fields: html! {
            p { "Name a user, a client id, both, or an IP address. " code { (DEFAULT) } " stands for each one without a quota of its own." }
            @for (kind, label, _) in KINDS { (field(label, kind, request.text(kind), "")) }
            (html::choice(request, "Limit on each broker", "key", &KEYS))
            (field("Value", "value", value, "A rate of bytes may have a unit, such as 10 MB/s."))
            (html::check_box(request, "Remove this quota", "remove"))
        },
        command: request.command("kafka-configs", &words),
        success_message: if removes {
            format!("Removed the quota {key} of {whom}.")
        } else {
            format!("Set the quota {setting} of {whom}.")
        },
        back: "/access/quotas".into(),
        ..Change::default()
    };
    let apply = async {
        let part = |(kind, name): &(&(&str, &str, &str), &str)| {
            EntityData::default()
                .with_entity_type(text(kind.0))
                .with_entity_name((*name != DEFAULT).then(|| text(name)))
        };
        let value = if removes { Ok(0.0) } else { plain?.parse() };
        let value = value.map_err(|_| PageError::invalid("Enter a number as the value."))?;
        let step = OpData::default().with_key(text(key)).with_value(value).with_remove(removes);
        let entry = EntryData::default().with_entity(entity.iter().map(part).collect()).with_ops(vec![step]);
        Ok(request.client().alter_quotas(entry).await?)
    };
    change.show_or_apply(request, apply).await
}
