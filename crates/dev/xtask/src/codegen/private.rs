//! Generates Ottla's private APIs, with the same types and tables that Kafka's APIs get.

use anyhow::{Result, ensure};

use super::output::Output;
use super::schema::{Message, Schemas, Type};
use super::{errors, shapes, structs, tables};

/// The lowest key of a private API. Ottla uses this bound to distinguish its private APIs from Kafka's.
const FIRST_KEY: i16 = 30_000;

/// Generates all files.
pub(crate) fn generate(schemas: &Schemas, out: &mut Output) -> Result<()> {
    let requests = schemas.of_kind("request")?;
    let responses = schemas.of_kind("response")?;
    let messages: Vec<_> = requests.values().chain(responses.values()).copied().collect();
    messages.iter().copied().try_for_each(check)?;

    let modules = structs::modules(out, "messages", &messages)?;
    out.file("messages/mod.rs", "The requests and responses of the private APIs.", &modules);
    let table = tables::apis("PRIVATE_APIS", "Every private API", &requests, &responses)?;
    out.file("api_table.rs", "The keys of the private APIs.", &table);
    out.file("errors.rs", "The error codes in responses.", &errors::generate(&responses)?);
    let lookup = shapes::apis(&requests, &responses, "None", out)?;
    out.file("shapes/mod.rs", "The formats of the private requests and responses.", &lookup);

    let rows = tables::macro_rows(&requests)?;
    let list = format!(
        "/// Expands `$each!` with the rows of Kafka's APIs, followed by those of the private APIs.\n\
         #[doc(hidden)]\n#[macro_export]\nmacro_rules! with_private_apis {{\n\
         ($each:ident; $($kafka:tt)*) => {{\n$each! {{\n$($kafka)*\n{rows}}}\n}};\n}}\n"
    );
    out.file("lists.rs", "The private part of `for_each_api!`.", &list);
    let modules = "pub(crate) mod api_table;\nmod errors;\nmod lists;\n\
                   pub(crate) mod messages;\npub(crate) mod shapes;\n";
    out.file("mod.rs", "Modules that `xtask` generates for the private APIs.", modules);
    Ok(())
}

/// Checks the rules that private schemas must follow in addition to Kafka's format.
fn check(message: &Message) -> Result<()> {
    let name = &message.name;
    ensure!(message.api_key >= Some(FIRST_KEY), "{name} needs a key of at least {FIRST_KEY}");
    for field in message.structs.iter().flat_map(|nested| &nested.fields).chain(&message.fields) {
        ensure!(!field.about.is_empty(), "field {} of {name} has no \"about\"", field.name);
        let is_valid_secret = field.is_secret() && field.ty == Type::Bytes && field.nullable.is_empty();
        ensure!(
            field.entity.is_none() || is_valid_secret,
            "field {} of {name}: the only \"entityType\" is \"secret\", for bytes that are never null",
            field.name
        );
    }
    Ok(())
}
