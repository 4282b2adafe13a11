//! Deletes a subject, and sets its compatibility level.

use maud::html;
use ottla_registry_client::{LEVELS, effect_of_deletion};

use super::{level_name, subject_url};
use crate::{
    change::Change,
    html::{self, quoted},
    registry::Registry,
    request::{Reply, Request, Result},
};

/// Returns a command of `ottla schema` for a subject.
fn command(registry: &Registry<'_>, words: &str, subject: &str) -> String {
    let end_of_options = if subject.starts_with('-') { "-- " } else { "" };
    format!("ottla schema {words} --registry {} {end_of_options}{}", quoted(&registry.url()), quoted(subject))
}

pub(crate) async fn delete(request: &Request) -> Result<Reply> {
    let registry = Registry::required(request)?;
    let subject = registry.authorize_subject(request.text("subject")).await?;
    let name = &subject.name;
    let is_permanent = request.is_checked("permanent");
    let versions = html::count(registry.versions(&subject, is_permanent).await?.len(), "version");
    let words = if is_permanent { "delete --permanent --yes" } else { "delete --yes" };
    let change = Change {
        title: format!("Delete the subject {name}"),
        action: "Delete subject",
        fields: html! {
            p { "Producers with " code { "auto.register.schemas=false" } " then no longer find their schemas." }
            (html::check_box(request, "Delete permanently, which cannot be undone", "permanent"))
        },
        preview: html::alert(
            html::Tone::Warn,
            html! { strong { "This deletes " (versions) "." } " " (effect_of_deletion(is_permanent)) },
        ),
        command: command(&registry, words, name),
        confirm: Some(name.clone()),
        success_message: format!(
            "Deleted the subject {name}{}.",
            if is_permanent { " permanently" } else { "" }
        ),
        back: "/schemas".into(),
        ..Change::default()
    };
    change.show_or_apply(request, registry.delete(&subject, is_permanent)).await
}

pub(crate) async fn set_level(request: &Request) -> Result<Reply> {
    let registry = Registry::required(request)?;
    let subject = registry.authorize_subject(request.text("subject")).await?;
    let name = &subject.name;
    // The same request sets the level of a whole context, which needs other permissions and has no versions.
    registry.versions(&subject, false).await?;
    let current = registry.level(&subject).await?;
    let level = request.param_or("level", &current);
    let change = Change {
        title: format!("Set the compatibility level of {name}"),
        action: "Set level",
        fields: html! {
            label.field {
                span { "Level" }
                select name="level" { @for it in LEVELS { option value=(it) selected[it == level] { (level_name(it)) } } }
                span.hint {
                    "Backward: a new version must read the records of the previous one. Forward: the previous \
                     version must read the new records. Full: both. Transitive: the same for all earlier versions."
                }
            }
        },
        command: command(&registry, &format!("compatibility --set {}", quoted(level)), name),
        success_message: format!("Set the compatibility level of the subject {name} to {level}."),
        back: subject_url(name, None),
        ..Change::default()
    };
    change.show_or_apply(request, registry.set_level(&subject, level)).await
}
