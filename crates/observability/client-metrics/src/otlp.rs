//! The messages of OpenTelemetry that clients push: `MetricsData` of `opentelemetry/proto/metrics/v1`.
//!
//! Only the fields that the broker exports are declared. The decoder skips all others, such as histograms,
//! which Kafka's clients do not send.

use prost::Message;

/// Value of `aggregation_temporality` for changes since the previous push.
pub(crate) const DELTA: i32 = 1;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct MetricsData {
    #[prost(message, repeated, tag = "1")]
    pub(crate) resource_metrics: Vec<ResourceMetrics>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ResourceMetrics {
    #[prost(message, optional, tag = "1")]
    pub(crate) resource: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) scope_metrics: Vec<ScopeMetrics>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Resource {
    #[prost(message, repeated, tag = "1")]
    pub(crate) attributes: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ScopeMetrics {
    #[prost(message, repeated, tag = "2")]
    pub(crate) metrics: Vec<Metric>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Metric {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(message, optional, tag = "5")]
    pub(crate) gauge: Option<Gauge>,
    #[prost(message, optional, tag = "7")]
    pub(crate) sum: Option<Sum>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Gauge {
    #[prost(message, repeated, tag = "1")]
    pub(crate) data_points: Vec<NumberDataPoint>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Sum {
    #[prost(message, repeated, tag = "1")]
    pub(crate) data_points: Vec<NumberDataPoint>,
    #[prost(int32, tag = "2")]
    pub(crate) aggregation_temporality: i32,
    #[prost(bool, tag = "3")]
    pub(crate) is_monotonic: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct NumberDataPoint {
    #[prost(message, repeated, tag = "7")]
    pub(crate) attributes: Vec<KeyValue>,
    #[prost(double, optional, tag = "4")]
    pub(crate) as_double: Option<f64>,
    #[prost(sfixed64, optional, tag = "6")]
    pub(crate) as_int: Option<i64>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct KeyValue {
    #[prost(string, tag = "1")]
    pub(crate) key: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) value: Option<AnyValue>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct AnyValue {
    #[prost(string, optional, tag = "1")]
    pub(crate) string_value: Option<String>,
    #[prost(bool, optional, tag = "2")]
    pub(crate) bool_value: Option<bool>,
    #[prost(int64, optional, tag = "3")]
    pub(crate) int_value: Option<i64>,
    #[prost(double, optional, tag = "4")]
    pub(crate) double_value: Option<f64>,
}

impl NumberDataPoint {
    /// Returns the value, or 0 if there is none.
    pub(crate) fn value(&self) -> f64 {
        self.as_double.or(self.as_int.map(|value| value as f64)).unwrap_or_default()
    }
}

impl KeyValue {
    /// Creates an attribute with a string value.
    pub(crate) fn new(key: &str, value: &str) -> Self {
        let value = AnyValue { string_value: Some(value.to_owned()), ..AnyValue::default() };
        Self { key: key.to_owned(), value: Some(value) }
    }

    /// Returns the value as text. Empty for lists and bytes.
    pub(crate) fn text(&self) -> String {
        let Some(value) = &self.value else { return String::new() };
        let number = || value.int_value.map(|value| value.to_string());
        let truth = || value.bool_value.map(|value| value.to_string());
        let real = || value.double_value.map(|value| value.to_string());
        value.string_value.clone().or_else(number).or_else(truth).or_else(real).unwrap_or_default()
    }
}
