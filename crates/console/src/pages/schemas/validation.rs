//! Describes how the brokers validate a topic's records, and how many were invalid.

use maud::{Html, html};
use ottla_client::{ConfigScope, Resource};
use ottla_config::{FieldValidation, Overrides};
use ottla_report::section;
use ottla_schemas_core::InvalidReason;

use crate::{
    cluster, html,
    request::{Request, Result},
};

/// The meaning of each of the [`InvalidReason::NAMES`].
const REASONS: [&str; InvalidReason::NAMES.len()] = [
    "The record has no schema id",
    "The registry has no schema with that id",
    "The schema is not registered under the right subject",
    "The schema cannot be parsed",
    "The data does not match the schema",
];

/// Returns what is checked and, if anything is, the numbers of invalid records.
pub(super) async fn describe(request: &Request, topic: &str) -> Result<Html> {
    let configs = request.client().configs(&[Resource::new(ConfigScope::Topic, topic)], false).await?;
    let entries = configs.iter().flat_map(|config| config.explicit_entries());
    let overrides: Overrides =
        entries.filter_map(|it| Some((it.name.as_str().into(), it.value.as_deref()?.into()))).collect();
    let Some(validation) = request.shared.config().topic(&overrides).schema_validation.clone() else {
        return Ok(html! { p {
            "The brokers do not validate this topic's records. To turn that on, set "
            code { "confluent.value.schema.validation" } " or " code { "ottla.value.payload.validation" } "."
        } });
    };
    let checked = |field: Option<FieldValidation>| match field {
        None => "not checked".into(),
        Some(field) => String::from(if field.checks_payload { "id and data" } else { "schema id" }),
    };
    Ok(html! {
        (html::tiles(&[
            ("Keys", checked(validation.key)),
            ("Values", checked(validation.value)),
            ("Invalid records are", if validation.refuses { "refused" } else { "stored" }.into()),
        ]))
        (invalid_records(request, topic).await?)
    })
}

/// Sums the brokers' counters, which only their metrics contain.
async fn invalid_records(request: &Request, topic: &str) -> Result<Html> {
    let reports = cluster::reports(request.client(), section::METRICS, None).await?;
    if reports.denies(section::METRICS) {
        return Ok(
            html! { p.hint { "The numbers of invalid records need the permission Alter on the cluster." } },
        );
    }
    let count = |reason: &str| -> u64 {
        let name =
            format!(r#"ottla_schema_validation_invalid_records_total{{topic="{topic}",reason="{reason}"}} "#);
        let lines = reports.all().flat_map(|report| report.metrics.lines());
        lines.filter_map(|line| line.strip_prefix(&name)?.parse::<u64>().ok()).sum()
    };
    let rows = html! {
        @for (reason, text) in InvalidReason::NAMES.iter().zip(REASONS) {
            tr { td.wide { (text) } td.n { (html::number(count(reason))) } }
        }
    };
    Ok(html! {
        (reports.warning())
        (html::table("Invalid records", &["Reason", "#Invalid records"], &rows))
        p.hint { "Each broker counts from its last start, and logs the details. A refused batch also loses its valid records." }
    })
}
