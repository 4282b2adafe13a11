//! Topic settings for validating records against their schemas (ADR 0077).

use std::sync::Arc;

use super::TopicValues;

/// The subject name strategy, which determines the subject that a record's schema must be registered under.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubjectStrategy {
    /// `TOPIC-key` or `TOPIC-value`.
    Topic,
    /// The full name of the record's type.
    Record,
    /// `TOPIC-NAME`, with the full name of the record's type.
    TopicRecord,
}

/// The validation settings for either the record keys or the record values of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FieldValidation {
    /// `confluent.*.subject.name.strategy`.
    pub strategy: SubjectStrategy,
    /// `ottla.*.payload.validation`: the payload must also conform to its schema.
    pub checks_payload: bool,
}

/// The settings of a topic that validates its record keys, its record values, or both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaValidation {
    /// `None` if keys are not checked.
    pub key: Option<FieldValidation>,
    /// `None` if values are not checked.
    pub value: Option<FieldValidation>,
    /// The context of the subjects, with its leading dot. The default context is a lone dot.
    pub context: String,
    /// True if a batch with an invalid record is rejected, false if invalid records are only counted.
    pub refuses: bool,
}

impl SchemaValidation {
    pub(crate) fn read(from: &TopicValues<'_>) -> Option<Arc<Self>> {
        let key = FieldValidation::read(from, "key");
        let value = FieldValidation::read(from, "value");
        key.or(value)?;
        let text = |name| from.get::<Option<String>>(name).unwrap_or_default();
        let context = match text("confluent.schema.validation.context.name").as_str() {
            "default" => ".".to_owned(),
            name => format!(".{}", name.strip_prefix('.').unwrap_or(name)),
        };
        Some(Arc::new(Self { key, value, context, refuses: text("ottla.schema.validation.mode") != "count" }))
    }
}

impl FieldValidation {
    fn read(from: &TopicValues<'_>, field: &str) -> Option<Self> {
        let checks_payload: bool = from.get(&format!("ottla.{field}.payload.validation"));
        if !checks_payload && !from.get::<bool>(&format!("confluent.{field}.schema.validation")) {
            return None;
        }
        let class: Option<String> = from.get(&format!("confluent.{field}.subject.name.strategy"));
        let strategy = match class.as_deref().and_then(|class| class.rsplit('.').next()) {
            Some("RecordNameStrategy") => SubjectStrategy::Record,
            Some("TopicRecordNameStrategy") => SubjectStrategy::TopicRecord,
            _ => SubjectStrategy::Topic,
        };
        Some(Self { strategy, checks_payload })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BrokerConfig, table::STRATEGIES, validate_topic_override};

    fn rules(pairs: &[(&str, &str)]) -> Option<Arc<SchemaValidation>> {
        let own = pairs.iter().map(|(name, text)| ((*name).into(), (*text).into())).collect();
        BrokerConfig::default().topic(&own).schema_validation.clone()
    }

    #[test]
    fn checks_only_the_fields_that_are_turned_on() {
        assert_eq!(rules(&[("confluent.key.subject.name.strategy", STRATEGIES[1])]), None);
        let found = rules(&[
            ("ottla.key.payload.validation", "true"),
            ("confluent.key.subject.name.strategy", STRATEGIES[2]),
            ("confluent.schema.validation.context.name", "team"),
            ("ottla.schema.validation.mode", "count"),
        ]);
        let key = Some(FieldValidation { strategy: SubjectStrategy::TopicRecord, checks_payload: true });
        let expected = SchemaValidation { key, value: None, context: ".team".into(), refuses: false };
        assert_eq!(found.as_deref(), Some(&expected));
        let value = Some(FieldValidation { strategy: SubjectStrategy::Topic, checks_payload: false });
        let expected = SchemaValidation { key: None, value, context: ".".into(), refuses: true };
        assert_eq!(rules(&[("confluent.value.schema.validation", "true")]).as_deref(), Some(&expected));
    }

    #[test]
    fn refuses_a_strategy_when_it_is_unknown() {
        let set = |class| validate_topic_override("confluent.value.subject.name.strategy", class);
        assert_eq!(set(STRATEGIES[1]), Ok(()));
        assert!(set("com.example.RecordNameStrategy").is_err_and(|text| text.contains(STRATEGIES[0])));
    }
}
