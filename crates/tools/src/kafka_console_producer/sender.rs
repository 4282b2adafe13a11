//! Sends records with the settings and the error messages of Kafka's console producer.

use ottla_client::{Client, ProduceOptions};
use ottla_record_text::OwnedRecord;

use crate::{
    Exception, Result, Settings,
    client::config,
    console, hints,
    topic_writer::{OutgoingRecord, TopicWriter, WriterOptions, codec_named},
};

/// Writes to one topic.
pub(super) struct Sender<'a> {
    client: &'a Client,
    topic: &'a str,
    /// With `--sync`, the tool exits at the first error.
    options: WriterOptions,
    /// `None` until the first record.
    writer: Option<TopicWriter<'a>>,
}

impl<'a> Sender<'a> {
    /// Creates a sender. The topic's metadata is not requested until the first record is sent.
    ///
    /// # Errors
    /// A setting is invalid.
    pub(super) fn new(
        client: &'a Client,
        topic: &'a str,
        settings: &Settings,
        is_sync: bool,
    ) -> Result<Self> {
        let refuse = |key: &str, value: &str, text: &str| {
            Err(config(format!("Invalid value {value} for configuration {key}: {text}")))
        };
        let name = settings.get("compression.type").unwrap_or("none");
        let Some(codec) = codec_named(name) else {
            return refuse("compression.type", name, "String must be one of: none, gzip, snappy, lz4, zstd");
        };
        let acks_all = match settings.get("acks").unwrap_or("all") {
            "all" | "-1" => true,
            // `acks=0` is treated as 1, because without an acknowledgement the tool could not tell when all
            // records have arrived.
            "1" | "0" => false,
            other => return refuse("acks", other, "String must be one of: all, -1, 0, 1"),
        };
        let timeout = settings.millis("request.timeout.ms", 30_000)?;
        let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
        let produce = ProduceOptions { acks_all, timeout_ms, topic_id: None };
        Ok(Self {
            client,
            topic,
            options: WriterOptions { produce, codec, stops_at_error: is_sync },
            writer: None,
        })
    }

    /// Sends records, and waits for the acknowledgements.
    ///
    /// # Errors
    /// With `--sync`, the first error, whether the topic is unavailable or a record fails. Without `--sync`,
    /// errors are only printed.
    pub(super) async fn send(&mut self, records: Vec<OwnedRecord>) -> Result<()> {
        let records: Vec<_> =
            records.into_iter().map(|record| OutgoingRecord { record, ..Default::default() }).collect();
        if !records.is_empty() && self.writer.is_none() {
            let leaders = match hints::leaders_for_writing(self.client, self.topic).await {
                Ok(leaders) => leaders,
                Err(error) => return self.report_failure(records.iter().collect(), error.into()),
            };
            self.writer = Some(TopicWriter::new(self.client, self.topic, leaders, self.options));
        }
        let Some(writer) = &mut self.writer else { return Ok(()) };
        let failed = writer.write(&records).await;
        failed.into_iter().try_for_each(|(records, error)| self.report_failure(records, error.into()))
    }

    /// Returns the error with `--sync`. Otherwise prints it for each record.
    fn report_failure(&self, records: Vec<&OutgoingRecord>, error: Exception) -> Result<()> {
        if self.options.stops_at_error {
            return Err(error.wrap_in_execution_exception());
        }
        for OutgoingRecord { record, .. } in records {
            let size = |text: &Option<Vec<u8>>| {
                text.as_ref().map_or_else(|| "null".into(), |text| format!("{} bytes", text.len()))
            };
            let topic = self.topic;
            let key = size(&record.key);
            let value = size(&record.value);
            console::error(&format!(
                "ERROR Error when sending message to topic {topic} with key: {key}, value: {value} with error:\n{}",
                error.trace()
            ));
        }
        Ok(())
    }
}
