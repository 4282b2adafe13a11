//! Command line options shared by both console consumers.

use crate::options::{Opt, flag, value};

pub(crate) const COMMAND_PROPERTY: Opt =
    value("command-property", "KEY=VALUE", "A setting of the consumer. May be repeated.");
pub(crate) const CONSUMER_PROPERTY: Opt =
    value("consumer-property", "KEY=VALUE", "Deprecated. Use --command-property.");
pub(crate) const ENABLE_SYSTEST_EVENTS: Opt =
    flag("enable-systest-events", "Prints shutdown_complete at the end.");
pub(crate) const FORMATTER: Opt =
    value("formatter", "CLASS", "Only org.apache.kafka.tools.consumer.DefaultMessageFormatter is supported.");
pub(crate) const FORMATTER_CONFIG: Opt =
    value("formatter-config", "FILE", "File with settings like those of --formatter-property.");
pub(crate) const FORMATTER_PROPERTY: Opt = value(
    "formatter-property",
    "KEY=VALUE",
    "Parts of a record to print: print.key, print.offset, key.separator and others.",
);
pub(crate) const KEY_DESERIALIZER: Opt =
    value("key-deserializer", "CLASS", "Java class for keys, such as the LongDeserializer of Kafka.");
pub(crate) const MAX_MESSAGES: Opt = value("max-messages", "N", "Exits after this number of records.");
pub(crate) const PROPERTY: Opt = value("property", "KEY=VALUE", "Deprecated. Use --formatter-property.");
pub(crate) const TIMEOUT_MS: Opt = value("timeout-ms", "MS", "Exits if no record arrives for this long.");
pub(crate) const TOPIC: Opt = value("topic", "NAME", "The topic to read.");
pub(crate) const VALUE_DESERIALIZER: Opt =
    value("value-deserializer", "CLASS", "Java class for values, such as the LongDeserializer of Kafka.");
