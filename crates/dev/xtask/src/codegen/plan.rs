//! Decides which of Kafka's schemas are generated, and into which modules.

use std::fmt::Write as _;

use anyhow::Result;

use super::output::Output;
use super::schema::{Message, Schemas};
use super::{errors, records, shapes, structs, tables};

/// Records of control batches, and the data of the files next to a log.
const CONTROL: &str = "
    ControlRecordTypeSchema EndTxnMarker KRaftVersionRecord LeaderChangeMessage SnapshotFooterRecord
    SnapshotHeaderRecord VotersRecord
";
const FILES: &str = "AbortedTxn ProducerSnapshot";

/// Records of tiered storage that brokers write.
const REMOTE: &str = "RemoteLogSegmentMetadataRecord RemoteLogSegmentMetadataUpdateRecord";

/// Data inside the records of classic groups. Tools print this data as JSON.
const EMBEDDED: &str = "ConsumerProtocolSubscription ConsumerProtocolAssignment";

/// Names of the records of the coordinators' topics, without `Key` and `Value`, by type.
const OFFSETS: &str = "
    LegacyOffsetCommit OffsetCommit GroupMetadata ConsumerGroupMetadata ConsumerGroupPartitionMetadata
    ConsumerGroupMemberMetadata ConsumerGroupTargetAssignmentMetadata ConsumerGroupTargetAssignmentMember
    ConsumerGroupCurrentMemberAssignment ConsumerGroupRegularExpression ShareGroupMetadata
    ShareGroupMemberMetadata ShareGroupTargetAssignmentMetadata ShareGroupTargetAssignmentMember
    ShareGroupCurrentMemberAssignment ShareGroupStatePartitionMetadata StreamsGroupMetadata
    StreamsGroupMemberMetadata StreamsGroupTargetAssignmentMetadata StreamsGroupTargetAssignmentMember
    StreamsGroupCurrentMemberAssignment StreamsGroupTopology
";
const TRANSACTIONS: &str = "TransactionLog";
const SHARE: &str = "ShareSnapshot ShareUpdate";

/// Generates all files.
pub(crate) fn generate(schemas: &Schemas, out: &mut Output) -> Result<()> {
    let metadata: Vec<_> = schemas.of_kind("metadata")?.into_values().collect();
    let all = records::metadata(&metadata)?;
    group(out, "metadata", "The records of the metadata log.", &metadata, &all)?;

    let control = schemas.list(CONTROL)?;
    group(out, "control", "The records of control batches.", &control, "")?;
    let files = schemas.list(FILES)?;
    group(out, "files", "The data of the binary files next to a log.", &files, "")?;
    group(out, "remote", "The records of `__remote_log_metadata`.", &schemas.list(REMOTE)?, "")?;

    for (module, topic, names) in [
        ("offsets", "__consumer_offsets", OFFSETS),
        ("transactions", "__transaction_state", TRANSACTIONS),
        ("share", "__share_group_state", SHARE),
    ] {
        coordinator(schemas, out, module, topic, names)?;
    }

    let requests = schemas.of_kind("request")?;
    let responses = schemas.of_kind("response")?;
    let table = tables::apis("APIS", "Every API with a version", &requests, &responses)?;
    out.file("api_table.rs", "The API keys of Apache Kafka 4.4.", &(table + &tables::index(&requests)));
    out.file("errors.rs", "The error codes in responses.", &errors::generate(&responses)?);
    shapes::generate(&requests, &responses, out)?;
    lists(schemas, &requests, out)?;
    let mut modules = String::from("pub(crate) mod api_table;\nmod errors;\npub(crate) mod lists;\n");
    for module in "control files metadata offsets remote shapes share transactions".split(' ') {
        writeln!(modules, "pub(crate) mod {module};")?;
    }
    out.file("mod.rs", "Modules that `xtask` generates.", &modules);
    Ok(())
}

/// Returns every persisted record as `(module, name)`.
fn persisted(schemas: &Schemas) -> Result<Vec<(&'static str, String)>> {
    let mut all: Vec<(&str, String)> = schemas
        .of_kind("metadata")?
        .into_values()
        .map(|message| ("metadata", message.name.clone()))
        .collect();
    all.extend(CONTROL.split_whitespace().map(|name| ("control", name.to_owned())));
    all.extend(FILES.split_whitespace().map(|name| ("snapshot", name.to_owned())));
    all.extend(REMOTE.split_whitespace().map(|name| ("remote", name.to_owned())));
    for (module, names) in [("offsets", OFFSETS), ("transactions", TRANSACTIONS), ("share", SHARE)] {
        for name in names.split_whitespace() {
            all.extend(["Key", "Value"].map(|half| (module, format!("{name}{half}"))));
        }
    }
    Ok(all)
}

/// Generates macros that list all messages and records, for code that treats all of them alike. Also
/// generates the formats of the records.
fn lists(
    schemas: &Schemas,
    requests: &std::collections::BTreeMap<i16, &Message>,
    out: &mut Output,
) -> Result<()> {
    let apis = tables::macro_rows(requests)?;
    let mut records = String::new();
    let mut of_records = Vec::new();
    for (module, name) in persisted(schemas)? {
        writeln!(records, "{module}::{name};")?;
        of_records.push(schemas.get(&name)?);
    }
    of_records.extend(schemas.list(EMBEDDED)?);
    let body = format!(
        "/// Expands `$each!` with `key => request type, response type;` of every API, \
         private ones included.\n\
         #[macro_export]\nmacro_rules! for_each_api {{\n\
         ($each:ident) => {{\n$crate::with_private_apis! {{\n$each;\n{apis}}}\n}};\n}}\n\n\
         /// Calls `$each!` with a list of `module::type;` for every persisted record.\n#[macro_export]\n\
         macro_rules! for_each_record {{\n($each:ident) => {{\n$each! {{\n{records}}}\n}};\n}}\n"
    );
    out.file("lists.rs", "Macros that list every API and every persisted record.", &body);
    shapes::records(&of_records, out)
}

fn coordinator(schemas: &Schemas, out: &mut Output, module: &str, topic: &str, names: &str) -> Result<()> {
    let mut messages = Vec::new();
    for name in names.split_whitespace() {
        messages.push(schemas.get(&format!("{name}Key"))?);
        messages.push(schemas.get(&format!("{name}Value"))?);
    }
    let all = records::coordinator(&messages, topic)?;
    group(out, module, &format!("The records of `{topic}`."), &messages, &all)
}

/// Generates a module per message below `module`, and a `module/mod.rs` that re-exports them. `more` is
/// appended to that file.
fn group(out: &mut Output, module: &str, about: &str, messages: &[&Message], more: &str) -> Result<()> {
    let modules = structs::modules(out, module, messages)?;
    out.file(format!("{module}/mod.rs"), about, &format!("{modules}{more}"));
    Ok(())
}
